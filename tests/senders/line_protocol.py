"""Writes one point with each of InfluxDB's two clients. The arguments are the port and a token."""

import sys

import influxdb
import influxdb_client
from influxdb_client.client.write_api import SYNCHRONOUS

port, token = sys.argv[1:]
fields = {"level": 1.5, "count": 2, "open": True, "note": 'two\nlines, "quoted"'}

old = influxdb.InfluxDBClient("127.0.0.1", int(port), "user", token, "plant", gzip=True)
assert old.ping()
old.create_database("plant")
assert old.get_list_database()
old.write_points([{"measurement": "tank", "tags": {"client": "python 1"}, "fields": fields}])

with influxdb_client.InfluxDBClient(f"http://127.0.0.1:{port}", token, org="works", enable_gzip=True) as new:
    assert new.ping()
    point = {"measurement": "tank", "tags": {"client": "python 2"}, "fields": fields}
    new.write_api(SYNCHRONOUS).write("plant", record=point)
