"""What applications do with a cluster. Each function is one action, and its weight is its share of the mix."""

import itertools
import time
from collections.abc import Awaitable, Callable
from random import Random

from connections import Http, Redis

DATA, BATCH = "/api/v1/data", "/api/v1/batch"
USERS = 6000
TEXT = "".join(Random(0).choices("abcdefghijklmnopqrstuvwxyz0123456789  -_", k=1 << 19))
serial = itertools.count()

RELEASE = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) else return 0 end"
LIMIT = """
redis.call('zremrangebyscore', KEYS[1], 0, ARGV[1] - 2000)
if redis.call('zcard', KEYS[1]) >= 200 then return 0 end
redis.call('zadd', KEYS[1], ARGV[1], ARGV[2])
redis.call('pexpire', KEYS[1], 2000)
return 1
"""


def user(random: Random) -> int:
    """A few users are much more active than the rest."""
    return int(USERS * random.random() ** 2)


def text(random: Random, median: int = 120) -> str:
    start, length = random.randrange(1 << 17), int(median * random.lognormvariate(0, 1))
    return TEXT[start : start + length + 1]


def value(random: Random) -> object:
    if random.random() < 0.6:
        return text(random)
    return {"id": random.getrandbits(40), "name": f'Zoë "{text(random, 10)}"', "tags": [text(random, 5), 0.5, None], "on": True}


def new_key(random: Random, folder: str) -> str:
    return f"{folder}:{random.getrandbits(32):08x}-{next(serial)}"


async def read_profile(http: Http, random: Random) -> None:
    await http.send("GET", f"{DATA}/users:{user(random)}")


async def read_any(http: Http, random: Random) -> None:
    query = random.choice(["", "", "", "?consistency=one", "?consistency=all"])
    await http.send("GET", f"{DATA}/users:{random.randrange(USERS * 5 // 4)}{query}")


async def write_profile(http: Http, random: Random) -> None:
    await http.send("PUT", f"{DATA}/users:{user(random)}", {"value": value(random)})


async def write_status(http: Http, random: Random) -> None:
    await http.send("PUT", f"{DATA}/status", {"value": text(random)})


async def edit_profile(http: Http, random: Random) -> None:
    path = f"{DATA}/users:{user(random)}"
    context = (await http.send("GET", path)).json().get("context")
    if context and random.random() < 0.7:
        await http.send("PUT", path, {"value": value(random)}, f'If-Match: "{context}"')
    else:
        await http.send("PUT", path, {"value": value(random), "context": context})


async def place_order(http: Http, random: Random) -> None:
    await http.send("PUT", f"{DATA}/{new_key(random, 'orders')}", {"value": value(random)}, "If-None-Match: *")


async def log_in(http: Http, random: Random) -> None:
    ttl = random.choice([2, 5, 1800])
    await http.send("PUT", f"{DATA}/sessions:{user(random)}", {"value": text(random), "ttl": ttl})


async def keep_session(http: Http, random: Random) -> None:
    await http.send("POST", f"{DATA}/sessions:{user(random)}/renew", {"ttl": 10})


async def log_out(http: Http, random: Random) -> None:
    await http.send("DELETE", f"{DATA}/sessions:{user(random)}")


async def take_lock(http: Http, random: Random) -> None:
    path = f"{DATA}/locks:{random.randrange(8)}"
    taken = await http.send("PUT", path, {"value": next(serial), "ttl": 2}, "If-None-Match: *")
    if taken.status == 200:
        await http.send("DELETE", path, None, f'If-Match: "{taken.json()["context"]}"')


async def change_setting(http: Http, random: Random) -> None:
    await http.send("PUT", f"{DATA}/config%2Fapp%2F{random.randrange(200)}", {"value": value(random)})


async def cache_file(http: Http, random: Random) -> None:
    path = f"{DATA}/files:{random.randrange(50)}"
    await http.send("PUT", path, text(random, 30_000).encode())
    await http.send("GET", path, None, "Accept: application/octet-stream")


async def read_friends(http: Http, random: Random) -> None:
    await http.send("POST", f"{BATCH}/get", {"keys": list({f"users:{user(random)}" for _ in range(30)})})


async def store_events(http: Http, random: Random) -> None:
    """Some batches stay, some expire, and some are deleted."""
    keys, fate = [new_key(random, "events") for _ in range(random.choice([10, 50, 200]))], random.random()
    more = {"ttl": 3} if fate < 0.2 else {}
    await http.send("POST", f"{BATCH}/put", {"entries": [{"key": key, "value": value(random), **more} for key in keys]})
    if fate > 0.8:
        await http.send("POST", f"{BATCH}/delete", {"entries": [{"key": key} for key in keys]})


async def browse(http: Http, random: Random) -> None:
    await http.send("GET", f"{DATA}?prefix=users:{random.randrange(10, 60)}&limit=50")


async def monitor(http: Http, random: Random) -> None:
    await http.send("GET", random.choice(["/metrics", "/readyz", "/api/v1/status", "/api/v1/figures", "/api/v1/top"]))


async def cache_get(redis: Redis, random: Random) -> None:
    await redis.send(["GET", f"cache:{user(random) // 4}"])


async def cache_set(redis: Redis, random: Random) -> None:
    deadline: list[object] = random.choice([[], ["EX", 600], ["PX", 3000]])
    await redis.send(["SET", f"cache:{user(random) // 4}", text(random), *deadline])


async def cache_pipeline(redis: Redis, random: Random) -> None:
    keys = [f"cache:{user(random) // 4}" for _ in range(8)]
    await redis.send(*(["GET", key] for key in keys[:4]), ["MGET", *keys], ["EXISTS", keys[0]], ["DEL", keys[7]])


async def count_visit(redis: Redis, random: Random) -> None:
    key = f"visits:{random.choice([0, user(random), user(random)])}"
    await redis.send(*[["INCR", key]] * random.choice([1, 1, 1, 1, 16]))


async def hash_session(redis: Redis, random: Random) -> None:
    key = f"session:{user(random)}"
    await redis.send(["HGETALL", key])
    await redis.send(["MULTI"], ["HSET", key, "seen", next(serial), "data", text(random)], ["EXPIRE", key, 20], ["EXEC"])


async def redis_lock(redis: Redis, random: Random) -> None:
    key, holder = f"lock:{random.randrange(50)}", next(serial)
    await redis.send(["SET", key, holder, "NX", "PX", 2000])
    await redis.send(["EVAL", RELEASE, 1, key, holder])


async def limit_rate(redis: Redis, random: Random) -> None:
    await redis.send(["EVAL", LIMIT, 1, f"limit:{random.randrange(10)}", time.time_ns() // 1_000_000, next(serial)])


HTTP_MIX: dict[Callable[[Http, Random], Awaitable[None]], float] = {
    read_profile: 40,
    read_any: 6,
    write_profile: 18,
    write_status: 2,
    edit_profile: 5,
    place_order: 6,
    log_in: 6,
    keep_session: 2,
    log_out: 2,
    take_lock: 1,
    change_setting: 2,
    cache_file: 0.3,
    read_friends: 0.4,
    store_events: 0.6,
    browse: 0.2,
    monitor: 0.2,
}
REDIS_MIX: dict[Callable[[Redis, Random], Awaitable[None]], float] = {
    cache_get: 45,
    cache_set: 25,
    cache_pipeline: 2,
    count_visit: 12,
    hash_session: 5,
    redis_lock: 3,
    limit_rate: 4,
}
