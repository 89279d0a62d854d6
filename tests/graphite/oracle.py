"""Runs graphite-web in this process, on Whisper files in a folder.

It also notices the requests to which a difference in `docs/use/graphite.md` applies.
"""

import json
import logging
import os
import sys
from pathlib import Path
from typing import Any, Callable

Points = list[tuple[int, float]]


class Oracle:
    def __init__(self, folder: Path) -> None:
        settings = {
            "SECRET_KEY": "test",
            "TIME_ZONE": "UTC",
            "ALLOWED_HOSTS": ["*"],
            "INDEX_FILE": str(folder / "index"),
            **{name: str(folder) for name in ["STORAGE_DIR", "LOG_DIR", "CONF_DIR"]},
            "WHISPER_DIR": str(folder / "whisper"),
        }
        (folder / "whisper").mkdir()
        (folder / "oracle_settings.py").write_text("".join(f"{k} = {v!r}\n" for k, v in settings.items()))
        sys.path.append(str(folder))
        os.environ.update(GRAPHITE_SETTINGS_MODULE="oracle_settings", DJANGO_SETTINGS_MODULE="graphite.settings")

        import django
        from django.core.management import call_command
        from django.test import Client

        django.setup()
        call_command("migrate", run_syncdb=True, verbosity=0)
        logging.disable()
        self.folder = folder
        self.client = Client(raise_request_exception=False)
        self.difference: str | None = None
        self.watch_functions()

    def write(self, name: str, step: int, points: Points, now: int) -> None:
        import whisper
        from graphite.storage import STORE
        from graphite.tags.utils import TaggedSeries

        file = self.folder / "whisper" / (TaggedSeries.encode(name, sep="/") + ".wsp")
        file.parent.mkdir(parents=True, exist_ok=True)
        whisper.create(str(file), [(step, 400 * 86400 // step)], sparse=True)
        whisper.update_many(str(file), points, now)
        STORE.tagdb.tag_series(name)

    def ask(self, route: str, fields: list[tuple[str, str]]) -> tuple[int, Any]:
        from urllib.parse import urlencode

        self.difference = None
        response = self.client.get(f"{route}?{urlencode(fields + [('noCache', '1')])}")
        return response.status_code, json.loads(response.content) if response.status_code == 200 else None

    def note(self, applies: bool, difference: str) -> None:
        if applies:
            self.difference = difference

    def watch_functions(self) -> None:
        from graphite.functions import SeriesFunctions
        from graphite.render import functions
        from graphite.render.grammar_unsafe import grammar

        def watch(names: list[str], check: Callable[..., Any]) -> None:
            for name in names:
                original = SeriesFunctions()[name]

                def watched(context: Any, *args: Any, original: Any = original, **keywords: Any) -> Any:
                    return check(lambda: original(context, *args, **keywords), *args, **keywords)

                watched.__dict__.update(original.__dict__)
                SeriesFunctions()[name] = functions.SeriesFunctions[name] = watched

        def percent(run: Callable[[], Any], parts: list[Any], total: Any = None, *nodes: Any) -> Any:
            every = parts + (total if isinstance(total, list) else [])
            has_pairs = bool(nodes) or isinstance(total, list) and len(total) == len(parts)
            has_steps = len({series.step for series in every}) > 1
            has_times = len({(series.start, series.end, series.step, len(series)) for series in every}) > 1
            results = run()
            self.note(has_steps and not has_pairs, "asPercent of several steps")
            self.note(has_times and isinstance(total, (int, float)), "asPercent of several steps")
            self.note(has_times and any("MISSING" in one.name for one in results), "asPercent of several steps")
            return results

        def moving(run: Callable[[], Any], inputs: list[Any], windowSize: Any, *_: Any, **__: Any) -> Any:
            longest = max((series.step for series in inputs), default=0)
            results = run()
            has_steps = any(series.step != longest for series in results)
            self.note(has_steps and not isinstance(windowSize, str), "window of points over several steps")
            return results

        def transform(run: Callable[[], Any], inputs: list[Any], default: Any = 0, referenceSeries: Any = None) -> Any:
            longest = max(map(len, referenceSeries or []), default=0)
            self.note(any(len(series) < longest for series in inputs), "transformNull with a longer reference")
            return run()

        def percentile(run: Callable[[], Any], inputs: list[Any], n: Any, *_: Any, **__: Any) -> Any:
            self.note(not 0 <= float(n) <= 100, "a wrong argument")
            return run()

        def first_path(name: str, original: Any = functions._getFirstPathExpression) -> Any:
            self.note(not grammar.matches(name), "nodes of a name that is no expression")
            return original(name)

        def delta(value: Any, *rest: Any, original: Any = functions._nonNegativeDelta) -> Any:
            # With bounds, the original fails at the first null, and so could hardly be compared.
            return (None, None) if value is None else original(value, *rest)

        functions._nonNegativeDelta = delta
        watch(["asPercent", "pct"], percent)
        watch([f"moving{name}" for name in ["Window", "Average", "Median", "Sum", "Min", "Max"]], moving)
        watch(["nPercentile", "percentileOfSeries", "removeAbovePercentile", "removeBelowPercentile"], percentile)
        watch(["transformNull"], transform)
        functions._getFirstPathExpression = first_path
