"""The driver of the Python client, with `--asyncio` that of `AsyncClient`. `../README.md` has its commands."""

import asyncio
import inspect
import json
import logging
import sys
import traceback
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict

from ringmaster_client import AsyncClient, Client, LiveMap, LockHeldError, RingError, UnknownOutcomeError

IS_ASYNC = "--asyncio" in sys.argv
threads = ThreadPoolExecutor(256)
objects = {}
tasks = {}


async def call(function, *arguments, **options):
    if not IS_ASYNC:
        return await asyncio.wrap_future(threads.submit(function, *arguments, **options))
    result = function(*arguments, **options)
    return await result if inspect.isawaitable(result) else result


def state(target):
    if isinstance(target, LiveMap):
        return {"values": dict(target.items()), "age": target.age}
    if hasattr(target, "fence"):
        return {"held": target.held(), "fence": target.fence}
    return {"failing": target.error is not None}


async def execute(id, on, op, key=None, value=None, **options):
    target = objects.get(on)
    match op:
        case "open":
            objects[id] = (AsyncClient if IS_ASYNC else Client)(**options)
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
            return [key async for key in target.list(key)] if IS_ASYNC else await call(list, target.list(key))
        case "watch" | "watch_key" | "live_map" | "lock":
            objects[id] = await call(getattr(target, op), key, **options)
        case "register":
            objects[id] = await call(target.register, key, value, **options)
        case "next":
            event = await call(anext if IS_ASYNC else next, target)
            fields = {"put": [event.key, event.value], "delete": [event.key]}
            return [event.type, *fields.get(event.type, [])]
        case "state":
            return state(target)
        case "release":
            del objects[on]
            await call(target.release if hasattr(target, "fence") else target.close)
        case "cancel":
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
    except RingError as error:
        fields = {"outcome": error.outcome, "code": error.code, "request_id": error.request_id, "message": str(error)}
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
