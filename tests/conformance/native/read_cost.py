"""Compares the CPU time of a read with that of `http.client` and `json` on a kept connection, and of the release."""

import asyncio
import http.client
import importlib.util
import json
import os
import statistics
import sys
import time

from ringmaster_client import AsyncClient, Client

READS, ROUNDS, LIMIT, LIMIT_TO_RELEASE = 300, 15, 1.5, 1.15
source = os.environ["RELEASED_CLIENTS"] + "/python/ringmaster_client/__init__.py"
spec = importlib.util.spec_from_file_location("released", source)
released = sys.modules["released"] = importlib.util.module_from_spec(spec)
spec.loader.exec_module(released)
bare = http.client.HTTPConnection(os.environ["RINGMASTER_ENDPOINTS"])
ring, async_ring = Client(), AsyncClient()
ring.put("cost", "v" * 100)


def bare_read():
    bare.request("GET", "/api/v1/data/cost")
    return json.loads(bare.getresponse().read())["value"]


async def cost(read):
    began = time.process_time()
    for _ in range(READS):
        if asyncio.iscoroutine(result := read()):
            await result
    return (time.process_time() - began) / READS


async def compare(name, own, baseline):
    pairs = [(await cost(own), await cost(baseline)) for _ in range(ROUNDS)]
    ratio = statistics.median(a / b for a, b in pairs)
    print(f"{name}: {ratio:.2f} times the CPU time ({statistics.median(a for a, _ in pairs) * 1e6:.0f} µs)")
    return ratio


async def main():
    def read_async():
        return async_ring.get("cost")

    assert await compare("Client, http.client", lambda: ring.get("cost"), bare_read) <= LIMIT
    assert await compare("AsyncClient, to_thread", read_async, lambda: asyncio.to_thread(bare_read)) <= LIMIT
    await compare("AsyncClient, http.client blocking the loop", read_async, bare_read)
    old, old_async = released.Client(), released.AsyncClient()
    assert await compare("Client, released", lambda: ring.get("cost"), lambda: old.get("cost")) <= LIMIT_TO_RELEASE
    assert await compare("AsyncClient, released", read_async, lambda: old_async.get("cost")) <= LIMIT_TO_RELEASE


asyncio.run(main())
