"""Reads a prefix with its values, and prints the seconds that this takes."""

import json
import sys
import time
from base64 import b64decode, b64encode
from http.client import HTTPConnection

from ringmaster_client import Client

store, address, prefix, end, keys = sys.argv[1:]
began = time.perf_counter()
if store == "ringd":
    values = {key: entry.value for key, entry in Client(address).items(prefix)}
else:
    connection = HTTPConnection(address)
    wanted = {"key": b64encode(prefix.encode()).decode(), "range_end": b64encode(end.encode()).decode()}
    connection.request("POST", "/v3/kv/range", json.dumps(wanted))
    found = json.load(connection.getresponse())["kvs"]
    values = {b64decode(pair["key"]).decode(): b64decode(pair["value"]).decode() for pair in found}
print(time.perf_counter() - began)
sys.exit(len(values) != int(keys))
