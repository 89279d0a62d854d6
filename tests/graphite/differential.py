"""Sends the same samples and random requests to graphite-web and to a Sarsen node, and compares the answers.

Usage: differential.py URL SEED COUNT. The node's setting `graphite_steps` must be `stats.**:10s`.
"""

import collections
import http.client
import json
import math
import random
import sys
import tempfile
import time
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlparse

from oracle import Oracle, Points

Fields = list[tuple[str, str]]

HISTORY = 8 * 3600
# Maximum share of the requests that fail in graphite-web, or to which a listed difference applies.
UNCOMPARED_MAX = 0.15
PATHS = [
    "app.web1.cpu", "app.db.hits", "app.batch.cpu", "app.web*.cpu", "app.web?.hits", "app.{db,web2}.*", "app.*.cpu",
    "app.*.hits", "app.web[1-2].cpu", "app.**.load", "app.*", "stats.*.count", "stats.dead.count", "stats.[!d]*.count",
    "no.such.path", "disk.used;dc=eu1;host=a", "seriesByTag('name=disk.used')", "seriesByTag('dc=~eu', 'host!=b')",
    'seriesByTag("name=~disk", "dc!=~us")',
]  # fmt: skip
TEXTS = {
    "pattern": ["web", "^app.*cpu$", r"[0-9]+\.", "sum|db"],
    "search": ["(^.*$)", r"app\.(\w+)", "[aeiou]", r"(?P<last>\w+)$"],
    "replace": ["x", "", "$1.y"],
    "tagExpressions": ["name=~disk", "host=a", "dc=eu1", "dc!=us1", "dc="],
}
NAMES = ["total", "a.b.c", "two words"]
TAGS = ["dc", "host", "name"]
INTERVALS = ["5s", "30s", "45s", "1min", "2min", "5minutes", "15min", "1h"]


def sample_series(rng: random.Random, now: int) -> list[tuple[str, int, Points]]:
    def points(step: int, is_counter: bool, presence: float, first: int = 0, last: int = HISTORY) -> Points:
        found = []
        value = 0.0
        for slot in range((now - HISTORY + first) // step * step, now - HISTORY + last - 1, step):
            increase = rng.randrange(40) / 4
            value = (0 if rng.random() < 0.02 else value + increase) if is_counter else rng.randrange(-20, 200) / 4
            if rng.random() < presence:
                found.append((slot + rng.randrange(2), 0.0 if rng.random() < 0.03 else value))
        return found

    steps = {"web1": 10, "web2": 10, "web10": 10, "db": 10, "batch": 30}
    names = [(f"app.{host}.{metric}", step) for host, step in steps.items() for metric in ["cpu", "hits"]]
    names += [("app.web1", 60), ("app.load", 60), ("app.db.disk.load", 15)]
    names += [(f"disk.used;dc={dc};host={host}", 30) for dc, host in [("eu1", "a"), ("eu2", "b"), ("us1", "a")]]
    names += [("disk.free;dc=eu1", 60)]
    return [(name, step, points(step, "hits" in name, 0.93)) for name, step in names] + [
        ("stats.sparse.count", 10, points(10, False, 0.05)),
        ("stats.half.count", 10, points(10, False, 0.5)),
        ("stats.dead.count", 10, points(10, False, 1, last=600)),
        ("stats.new.count", 10, points(10, True, 1, first=HISTORY - 1500)),
    ]


class Generator:
    """Writes expressions from the node's own description of its functions."""

    def __init__(self, rng: random.Random, functions: dict[str, Any]) -> None:
        self.rng = rng
        self.functions = functions

    def expression(self, depth: int) -> str:
        if depth == 0:
            return self.rng.choice(PATHS)

        name = self.rng.choice(sorted(self.functions))
        arguments = []
        is_positional = True
        for parameter in self.functions[name]["params"]:
            if not parameter.get("required") and self.rng.random() < 0.5:
                is_positional = False
            elif is_positional:
                count = self.rng.choice([1, 1, 2]) if parameter.get("multiple") else 1
                arguments += [self.argument(parameter, depth) for _ in range(count)]
            elif not parameter.get("multiple") and parameter["type"] not in ["seriesList", "any"]:
                arguments.append(f"{parameter['name']}={self.argument(parameter, depth)}")
        return f"{name}({self.rng.choice([',', ', ']).join(arguments)})"

    def argument(self, parameter: dict[str, Any], depth: int) -> str:
        rng = self.rng
        name = parameter["name"]

        def quoted(texts: list[str]) -> str:
            quote = rng.choice("'\"")
            return quote + rng.choice(texts) + quote

        match parameter["type"]:
            case "seriesList":
                return self.expression(depth - 1 if rng.random() < 0.8 else 0)
            case "any":
                return rng.choice([self.expression(depth - 1), "None", "200", "2.5"])
            case "float" if name == "xFilesFactor":
                return rng.choice(["0", "0.3", "0.75", "1"])
            case "float":
                return rng.choice(["0", "1", "2", "10", "25.5", "50", "75", "95", "-3", "0.125", "1e3", "'20'"])
            case "integer" | "intOrInf":
                return rng.choice(["30", "60", "7"] if name == "step" else ["0", "1", "2", "3", "5", "-1"])
            case "node":
                return str(rng.randint(-2, 3))
            case "nodeOrTag":
                return quoted(TAGS) if rng.random() < 0.2 else str(rng.randint(-2, 3))
            case "tag":
                return quoted(TAGS)
            case "boolean":
                return rng.choice(["true", "false", "True"])
            case "interval" if name == "timeShift":
                return quoted(INTERVALS + ["-10min", "+5min"])
            case "interval":
                return quoted(INTERVALS)
            case "intOrInterval":
                return quoted(INTERVALS) if rng.random() < 0.5 else rng.choice(["1", "2", "5", "10", "70"])
            case "aggOrSeriesFunc":
                return quoted(parameter["options"] + ["sumSeries", "maxSeries", "countSeries", "multiplySeries"])
            case _ if name == "alignTo":
                return quoted(["days", "hours", "minutes", "seconds"])
            case _ if name == "replace" and rng.random() < 0.3:
                return quoted([r"\1 A", r"<\g<1>>"])
            case _:
                return quoted(parameter.get("options") or TEXTS.get(name, NAMES))

    def render(self, now: int) -> Fields:
        rng = self.rng
        until = now + 30 - rng.choice([0, rng.randrange(3600)])
        fields = [("target", self.expression(rng.choice([1, 2, 2, 3]))) for _ in range(rng.choice([1, 1, 1, 2]))]
        if rng.random() < 0.05:
            fields[0] = ("target", fields[0][1] + "|scale(2) | aliasByNode(0)")
        fields += [("from", str(until - rng.choice([60, 300, rng.randrange(40, 1500)]))), ("until", str(until))]
        if rng.random() < 0.3:
            fields.append(("maxDataPoints", rng.choice(["1", "7", "20", "1000"])))
        if rng.random() < 0.1:
            fields.append(rng.choice([("xFilesFactor", "0.5"), ("noNullPoints", "true")]))
        return fields + [("now", str(now)), ("format", "json")]


def lookups() -> list[tuple[str, Fields]]:
    queries = ["app", "app.*", "app.web*.*", "app.{db,batch}.c?u", "*.db.*", "stats.*.count", "none.*", "app.db.*.*"]
    requests = [(f"/metrics/{route}", [("query", query)]) for route in ["find", "expand"] for query in queries]
    requests += [("/metrics/expand", [("query", "app.*"), ("query", "stats.*.*"), ("leavesOnly", "1")])]
    for fields in [[], [("expr", "name=disk.used")], [("expr", "dc=~eu"), ("expr", "host!=b")], [("limit", "1")]]:
        requests += [("/tags/autoComplete/tags", fields + more) for more in [[], [("tagPrefix", "h")]]]
        for more in [[("tag", "dc")], [("tag", "dc"), ("valuePrefix", "u")], [("tag", "name"), ("valuePrefix", "d")]]:
            requests.append(("/tags/autoComplete/values", fields + more))
    return requests


def mismatch(expected: Any, found: Any, place: str = "") -> str | None:
    """Returns the first place at which two JSON values differ, beyond the rounding of floats."""
    if isinstance(expected, dict) and isinstance(found, dict) and expected.keys() == found.keys():
        parts = ((expected[key], found[key], f"{place}.{key}") for key in expected)
    elif isinstance(expected, list) and isinstance(found, list) and len(expected) == len(found):
        parts = ((a, b, f"{place}[{index}]") for index, (a, b) in enumerate(zip(expected, found)))
    else:
        are_numbers = all(isinstance(value, (int, float)) for value in [expected, found])
        is_close = are_numbers and not place.endswith("[1]") and math.isclose(expected, found, abs_tol=1e-9)
        return None if is_close or expected == found else f"{place}: {expected!r:.300}, but {found!r:.300}"
    return next(filter(None, (mismatch(*part) for part in parts if part[0] != part[1])), None)


def main(url: str, seed: int, count: int, folder: Path) -> bool:
    node = http.client.HTTPConnection(urlparse(url).netloc, timeout=120)

    def post(route: str, body: str, kind: str = "application/x-www-form-urlencoded") -> tuple[int, Any]:
        node.request("POST", urlparse(url).path + route, body, {"Content-Type": kind})
        response = node.getresponse()
        return response.status, json.loads(response.read() or "null")

    oracle = Oracle(folder)
    # The seed also decides the time of day, and so the alignment of all intervals.
    rng = random.Random(seed)
    now = int(time.time()) // 86400 * 86400 - 86400 + rng.randrange(3600, 4 * 3600)
    for name, step, points in sample_series(rng, now):
        oracle.write(name, step, points, now)
        path, *tags = name.split(";")
        labels = {"__name__": path, **dict(tag.split("=") for tag in tags)}
        line = {"metric": labels, "timestamps": [t * 1000 for t, _ in points], "values": [v for _, v in points]}
        assert post("/api/v1/import", json.dumps(line), "application/json")[0] == 204

    generator = Generator(rng, post("/graphite/functions", "")[1])
    outcomes: collections.Counter[str] = collections.Counter()
    for route, fields in lookups() + [("/render", generator.render(now)) for _ in range(count)]:
        expected_status, expected = oracle.ask(route, fields)
        status, found = post("/graphite" + route, urlencode(fields))
        if status in [200, 400] and (expected_status == 500 or oracle.difference):
            outcomes[oracle.difference or "graphite-web fails"] += 1
        elif problem := mismatch([expected_status, expected], [status, None if status == expected_status == 400 else found]):
            outcomes["different"] += 1
            print(f"{route} {fields}\n    {problem}", flush=True)
        else:
            outcomes["equal" if status == 200 else "refused by both"] += 1

    print(f"seed {seed}: {dict(outcomes)}")
    compared = outcomes["equal"] + outcomes["refused by both"]
    return outcomes["different"] == 0 and compared >= (1 - UNCOMPARED_MAX) * outcomes.total()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        sys.exit(0 if main(sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), Path(temporary)) else 1)
