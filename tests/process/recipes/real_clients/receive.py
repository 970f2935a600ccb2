"""Prints the values below a prefix, once for each way in which `requests` and `httpx` can receive them."""

import json
import sys
from urllib.parse import quote

import httpx
import requests

API = f"http://{sys.argv[1]}/api/v1"
WATCH = f"{API}/watch?prefix=&once=true"


def values(lines):
    """Takes JSON lines or Server-Sent Events, as text or bytes."""
    found = {}
    for line in lines:
        text = line.decode() if isinstance(line, bytes) else line
        if text and not text.startswith("id:"):
            event = json.loads(text.removeprefix("data: "))
            if event["type"] == "put":
                found[event["key"]] = event["value"]
    return found


results = {}
for accept in ["application/x-ndjson", "text/event-stream"]:
    headers = {"Accept": accept}
    with requests.get(WATCH, headers=headers, stream=True) as response:
        results[f"requests {accept}"] = values(response.iter_lines(decode_unicode=True))
    with httpx.stream("GET", WATCH, headers=headers, timeout=None) as response:
        results[f"httpx {accept}"] = values(response.iter_lines())
keys = json.loads(sys.argv[2])
for client in [requests, httpx]:
    results[f"{client.__name__} wait"] = {
        key: client.get(f"{API}/data/{quote(key, safe='')}?wait=300", timeout=None).json()["value"]
        for key in keys
    }
print(json.dumps(results))
