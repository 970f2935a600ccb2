"""The driver of the Python client, with `--asyncio` that of `AsyncClient`. `../README.md` has its commands."""

import asyncio
import inspect
import json
import logging
import signal
import sys
import time
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from dataclasses import asdict

from ringmaster_client import AsyncClient, Client, LiveMap, LockHeldError, LockLostError, RingError, UnknownOutcomeError

IS_ASYNC = "--asyncio" in sys.argv
threads = ContextVar("threads")
threads.set(ThreadPoolExecutor(256))
objects = {}
blocks = {}
signalled = []
tasks = {}


async def call(function, *arguments, **options):
    if not IS_ASYNC:
        return await asyncio.wrap_future(threads.get().submit(function, *arguments, **options))
    result = function(*arguments, **options)
    return await result if inspect.isawaitable(result) else result


async def collect(items):
    return [item async for item in items] if IS_ASYNC else await call(list, items)


async def enter(id, manager):
    objects[id] = await call(manager.__aenter__ if IS_ASYNC else manager.__enter__)
    blocks[id] = manager


async def burst(on, count, command):
    async def outcome():
        try:
            await execute(None, on, **command)
            return "ok"
        except RingError as error:
            return error.outcome

    with ThreadPoolExecutor(400) as pool:
        threads.set(pool)
        return Counter(await asyncio.gather(*(outcome() for _ in range(count))))


def state(target):
    if isinstance(target, LiveMap):
        return {"values": dict(target.items()), "age": target.age, "failing": target.error is not None}
    if hasattr(target, "fence"):
        return {"held": target.held(), "fence": target.fence}
    return {"failing": target.error is not None}


async def execute(id, on, op, key=None, value=None, **options):
    target = objects.get(on)
    match op:
        case "open":
            objects[id] = (AsyncClient if IS_ASYNC else Client)(**options)
        case "cpu_time":
            return time.process_time()
        case "get":
            entry = await call(target.get, key)
            return entry and ({"bytes": list(entry.value)} if isinstance(entry.value, bytes) else asdict(entry))
        case "put":
            value = bytes(options.pop("bytes")) if "bytes" in options else value
            return asdict(await call(target.put, key, value, **options))
        case "delete" | "renew":
            return asdict(await call(getattr(target, op), key, **options))
        case "append":

            def append(items):
                items.append(value)
                return items

            return len(await call(target.update, key, append, default=[], **options))
        case "list":
            return await collect(target.list(key))
        case "items":
            return [[key, entry.value] for key, entry in await collect(target.items(key))]
        case "get_many":
            return [[key, entry.value] for key, entry in (await call(target.get_many, options["keys"])).items()]
        case "burst":
            return await burst(on, **options)
        case "with_lock":
            await enter(id, target.lock(key, **options) if IS_ASYNC else await call(target.lock, key, **options))
        case "enter":
            try:
                await enter(on, target)
            except RuntimeError:
                return "reused"
        case "exit":
            error = (ZeroDivisionError, ZeroDivisionError(), None) if options.get("fails") else (None, None, None)
            await call(blocks[on].__aexit__ if IS_ASYNC else blocks[on].__exit__, *error)
        case "close":
            await call(target.close)
        case "signal":
            signal.signal(signal.SIGUSR1, lambda *_: signalled.append(target.close()))
            signal.raise_signal(signal.SIGUSR1)
            closing = signalled.pop()
            if IS_ASYNC:
                await closing
        case "watch" | "watch_key" | "live_map" | "lock":
            objects[id] = await call(getattr(target, op), key, **options)
        case "register":
            objects[id] = await call(target.register, key, value, **options)
        case "next":
            event = await call(anext if IS_ASYNC else next, target, None)
            if not event:
                return ["ended"]
            fields = {"put": [event.key, event.value], "delete": [event.key]}
            return [event.type, *fields.get(event.type, [])]
        case "state":
            return state(target)
        case "release":
            await call(target.release if hasattr(target, "fence") else target.close)
        case "cancel":
            if on in tasks:
                tasks[on].cancel()
        case _:
            raise NotImplementedError(op)


async def answer(command):
    try:
        reply = {"ok": await execute(**{name: value for name, value in command.items() if value is not None})}
    except asyncio.CancelledError:
        reply = {"ok": "cancelled"}
    except LockHeldError:
        reply = {"ok": "busy"}
    except LockLostError:
        reply = {"ok": "lost"}
    except RingError as error:
        code = "closed" if type(error).__name__ == "ClosedError" else error.code
        fields = {"outcome": error.outcome, "code": code, "request_id": error.request_id, "message": str(error)}
        has_right_type = isinstance(error, UnknownOutcomeError) == (error.outcome == "unknown")
        reply = {"error": fields} if has_right_type else {"crash": repr(error)}
    except ValueError as error:
        reply = {"error": {"outcome": "none", "message": str(error)}}
    except Exception:
        reply = {"crash": traceback.format_exc()}
    del tasks[command["id"]]
    print(json.dumps({"id": command["id"]} | reply), flush=True)


async def main():
    logging.disable()
    commands = asyncio.StreamReader(limit=1 << 26)
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(commands), sys.stdin)
    async for line in commands:
        command = json.loads(line)
        tasks[command["id"]] = asyncio.create_task(answer(command))


asyncio.run(main())
