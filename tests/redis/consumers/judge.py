#!/usr/bin/env python3
"""Runs third-party session stores, locks, limiters and caches against a Redis URL, and judges their behaviour.

Two processes of each language's driver stand for two application hosts. Run `install` first.
"""

# A driver reads one request a line, `CONSUMER OPERATION ARGUMENT`.
# It replies `ok VALUE`, `error MESSAGE`, or `unsupported` if the library has no such operation.
#
#   all      open URL -> the library's version
#   session  create USER -> ID, read ID -> USER or nothing, refresh ID, rotate ID -> new ID, destroy ID
#   lock     acquire NAME -> true or false without waiting, extend NAME, release NAME
#   limiter  hit NAME -> true or false
#   cache    put NAME, get NAME -> NAME or nothing, evict NAME, clear NAME, health NAME -> UP

import argparse
import hashlib
import os
import select
import socket
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote, urlsplit

HERE = Path(__file__).resolve().parent
INSTALLED = HERE.parents[2] / "target/redis-consumers"

LIMIT = 5
# The TTL of sessions and locks, and the window of limiters. A long window rarely ends during a check.
SECONDS = 86400
# The judge shortens a TTL to this instead of waiting for it to run down.
AGED_SECONDS = 300
# Long enough for Spring Boot to start beside all other drivers.
TIMEOUT = 120
CACHE_SECONDS = 20
CACHED_KEYS = 20

DRIVERS = {
    "python": [INSTALLED / "python/bin/python", "-B", HERE / "driver.py"],
    "node": ["node", HERE / "driver.cjs"],
    "php": ["php", HERE / "driver.php"],
    "ruby": ["ruby", HERE / "driver.rb"],
    "go": [INSTALLED / "go/driver"],
    "java": ["java", f"@{INSTALLED}/java/options", "consumers.Driver"],
    "rust": [INSTALLED / "rust/debug/driver"],
}
ENVIRONMENT = {"LIMIT": str(LIMIT), "TTL": str(SECONDS), "NODE_PATH": str(INSTALLED / "node/node_modules")}


class Failure(Exception):
    pass


def require(condition, reason):
    if not condition:
        raise Failure(reason)


class Host:
    """One process of a driver. It restarts at the next request after a crash or a timeout."""

    def __init__(self, language, url):
        self.command, self.url = DRIVERS[language], url
        self.process = self.consumer = self.log = None

    def open(self, consumer):
        if not self.process:
            self.log = tempfile.TemporaryFile()
            self.process = subprocess.Popen(
                self.command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self.log,
                env=os.environ | ENVIRONMENT,
                bufsize=0,
            )
        self.consumer = consumer.name
        return self("open", urlsplit(self.url)._replace(path=f"/{consumer.database}").geturl())

    def __call__(self, operation, argument, optional=False):
        """Returns the value of the reply, or None for an optional operation that the library lacks."""
        try:
            self.process.stdin.write(f"{self.consumer} {operation} {argument}\n".encode())
            replied = select.select([self.process.stdout], [], [], TIMEOUT)[0]
            line = self.process.stdout.readline().decode(errors="replace") if replied else ""
        except BrokenPipeError:
            replied, line = True, ""
        status, _, value = line.strip().partition(" ")
        if status == "ok":
            return value
        if status == "unsupported" and optional:
            return None
        require(status != "error", f"{operation}: {value}")
        self.log.seek(0)
        log = " ".join(self.log.read().decode(errors="replace").split())[-400:]
        self.close()
        require(replied, f"{operation}: no reply within {TIMEOUT} s")
        raise Failure(f"{operation}: the driver replied {line!r}" if line else f"{operation}: the driver exited: {log}")

    def close(self):
        if self.process:
            with self.process, self.log:
                self.process.kill()
            self.process = None


class Store:
    """The judge's own connection, for what no library shows: the database and the TTL of its keys."""

    def __init__(self, url, consumer):
        self.url, self.consumer, self.stream = urlsplit(url), consumer, None

    def connect(self):
        with socket.create_connection((self.url.hostname, self.url.port or 6379), TIMEOUT) as connection:
            self.stream = connection.makefile("rwb")
        if self.url.password:
            self("AUTH", unquote(self.url.password))

    def close(self):
        if self.stream:
            self.stream.close()

    def __call__(self, *words):
        words = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        self.stream.write(b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words))
        self.stream.flush()
        return self.reply(words[0].decode())

    def reply(self, command):
        line = self.stream.readline().strip()
        kind, rest = line[:1], line[1:]
        if kind == b"*":
            return [self.reply(command) for _ in range(int(rest))]
        if kind == b"$":
            return self.stream.read(int(rest) + 2)[:-2]
        require(kind in (b":", b"+"), f"the judge's {command}: {rest.decode() or 'connection closed'}")
        return int(rest) if kind == b":" else rest

    def scan(self, database, name):
        self("SELECT", database)
        keys, cursor = set(), None
        while cursor != b"0":
            cursor, page = self("SCAN", cursor or 0, "MATCH", f"*{self.consumer.in_key(name)}*", "COUNT", 10000)
            keys.update(page)
        return keys

    def keys(self, name):
        if not self.stream:
            self.connect()
        database = self.consumer.database
        require(not database or not self.scan(0, name), f"a key of database {database} is visible in database 0")
        keys = self.scan(database, name)
        require(keys, f"no key was stored in database {database}")
        return keys

    def require_ttl(self, name, reason):
        """Returns the keys of a session, lock or limit, after checking that each has a fresh TTL."""
        keys = self.keys(name)
        require(all(self("TTL", key) > AGED_SECONDS for key in keys), reason)
        return keys

    def age(self, keys):
        for key in keys:
            self("EXPIRE", key, AGED_SECONDS)


def session(first, second, store, user):
    def require_user(session_id, reason):
        require(all(host("read", session_id) == user for host in (first, second)), reason)

    session_id = first("create", user)
    require(first("read", session_id) == user, "the session was not stored")
    require(second("read", session_id) == user, "the second host does not see the session")
    store.age(store.require_ttl(session_id, "the session has no TTL, or a wrong one"))
    second("refresh", session_id)
    store.require_ttl(session_id, "a refresh did not renew the TTL")
    require_user(session_id, "a refresh lost the session")
    if (rotated := first("rotate", session_id, optional=True)) is not None:
        require(rotated != session_id, "the session ID did not change")
        require_user(rotated, "the change of ID lost the session")
        store.require_ttl(rotated, "the change of ID lost the TTL")
        require(not second("read", session_id), "the old session ID is still valid")
        session_id = rotated
    second("destroy", session_id)
    require(not first("read", session_id), "the session is still valid after logout")


def lock(first, second, store, name):
    require(first("acquire", name) == "true", "a free lock was refused")
    require(second("acquire", name) == "false", "both hosts hold the lock")
    store.age(store.require_ttl(name, "the lock has no TTL, or a wrong one"))
    if first("extend", name, optional=True) is not None:
        store.require_ttl(name, "an extension did not renew the TTL")
        require(second("acquire", name) == "false", "both hosts hold the lock after its extension")
    first("release", name)
    require(second("acquire", name) == "true", "the lock is still taken after its release")
    require(first("acquire", name) == "false", "both hosts hold the lock after it changed hands")
    second("release", name)


def limiter_without_ttl(first, second, _store, name):
    allowed = [(first, second)[hit % 2]("hit", name) == "true" for hit in range(LIMIT + 2)]
    require(sum(allowed) == LIMIT, f"allowed {sum(allowed)} of {len(allowed)} requests, with a limit of {LIMIT}")
    require(all(allowed[:LIMIT]), "refused a request before the limit was reached")


def limiter(first, second, store, name):
    limiter_without_ttl(first, second, store, name)
    # A window that is aligned with the clock may be about to end, so any TTL will do.
    require(all(store("TTL", key) != -1 for key in store.keys(name)), "the count has no TTL, so it never resets")


def cache(first, second, _store, name):
    def becomes(host, value, reason):
        """A cache may write and invalidate in the background."""
        deadline = time.monotonic() + CACHE_SECONDS
        while host("get", name) != value:
            require(time.monotonic() < deadline, reason)
            time.sleep(0.05)

    require(first("health", name, optional=True) in (None, "UP"), "the health check fails")
    for removal in ("evict", "clear"):
        becomes(second, "", "a value was found before it was stored")
        first("put", name)
        becomes(second, name, "the second host does not see the value")
        if first(removal, name, optional=removal == "clear") is not None:
            becomes(second, "", f"the second host still has the value after `{removal}`")


def client_side_cache(first, second, store, name):
    """A reply races with its invalidation, so one key may pass by chance."""
    for number in range(CACHED_KEYS):
        cache(first, second, store, f"{name}-{number}")


def sha256(session_id):
    return hashlib.sha256(session_id.encode()).hexdigest()


@dataclass
class Consumer:
    name: str
    check: Callable
    database: int = 0
    # Maps a session ID, or the name of a lock or limit, to a part of its keys.
    in_key: Callable = str
    # Why the consumer is expected to fail on ringd.
    needs: str = ""


CONSUMERS = {
    "python": [
        Consumer("django-sessions", session),
        Consumer("django-redis-sessions", session, database=1),
        Consumer("flask-session", session),
        Consumer("starsessions", session),
        Consumer("aiohttp-session", session),
        Consumer("beaker-session", session),
        Consumer("redis-py-lock", lock),
        Consumer("django-redis-lock", lock, database=1),
        Consumer("pottery-redlock", lock),
        Consumer("sherlock", lock),
        Consumer("beaker-lock", lock),
        Consumer("python-redis-lock", lock, needs="a list, and two keys in a script"),
        Consumer("limits-fixed-window", limiter),
        Consumer("limits-moving-window", limiter, needs="a list"),
        Consumer("limits-sliding-window", limiter, needs="two keys in a script"),
        Consumer("flask-limiter", limiter),
        Consumer("slowapi", limiter),
        Consumer("django-ratelimit", limiter, database=1),
        Consumer("django-rest-framework", limiter),
        Consumer("fastapi-limiter", limiter_without_ttl),
        Consumer("pyrate-limiter-gcra", limiter),
        Consumer("throttled-token-bucket", limiter),
        Consumer("throttled-gcra", limiter),
    ],
    "node": [
        Consumer("connect-redis", session),
        Consumer("koa-redis", session, database=1),
        Consumer("redlock-4", lock),
        Consumer("redlock-5", lock),
        Consumer("sesamecare-redlock", lock),
        Consumer("redis-semaphore-mutex", lock),
        Consumer("redis-semaphore", lock),
        Consumer("rate-limit-redis", limiter),
        Consumer("rate-limit-redis-pool", limiter),
        Consumer("rate-limiter-flexible", limiter),
        Consumer("fastify-rate-limit", limiter),
        Consumer("ratelimiter", limiter),
        Consumer("async-ratelimiter", limiter, database=1),
        Consumer("rolling-rate-limiter", limiter),
        Consumer("bottleneck", limiter, needs="pub/sub, and several keys in a script"),
    ],
    "php": [
        Consumer("phpredis-session", session, database=1),
        Consumer("predis-session", session),
        Consumer("symfony-session", session),
        Consumer("laravel-session", session),
        Consumer("phpredis-session-lock", lock, database=1),
        Consumer("symfony-lock", lock),
        Consumer("laravel-lock", lock, database=1),
        Consumer("symfony-rate-limiter", limiter),
        Consumer("laravel-rate-limiter", limiter, database=1),
        Consumer("laravel-throttle", limiter),
        Consumer("laravel-funnel", limiter, needs="a key for each slot in one script"),
    ],
    "ruby": [
        Consumer("redis-rack", session, in_key=sha256),
        Consumer("redis-actionpack", session, in_key=sha256),
        Consumer("rails-cache-sessions", session, database=1, in_key=sha256),
        Consumer("rack-attack", limiter),
        Consumer("rack-attack-rails-cache", limiter, database=1),
    ],
    "go": [
        Consumer("redistore", session, database=1),
        Consumer("macaron-session", session),
        Consumer("scs", session),
        Consumer("gin-sessions", session, database=1),
        Consumer("fiber-session", session),
        Consumer("redsync", lock),
        Consumer("redsync-redigo", lock, database=1),
        Consumer("redislock", lock),
        Consumer("rueidislock", lock, needs="notifications of changed keys"),
        Consumer("redis-rate", limiter),
        Consumer("ulule-limiter", limiter, database=1),
        # These are only clients: their locks are the recipes of the Redis documentation.
        Consumer("go-redis-watch-lock", lock, database=1),
        Consumer("redigo-script-lock", lock),
        Consumer("rueidis-script-lock", lock, database=1),
        Consumer("rueidis-cache", client_side_cache),
        Consumer("rueidis-static-ttl", client_side_cache, database=1),
        Consumer("rueidisaside", client_side_cache),
        Consumer("valkey-go-script-lock", lock),
        Consumer("valkey-go-cache", client_side_cache, database=1),
        Consumer("valkey-go-static-ttl", client_side_cache),
    ],
    "java": [
        Consumer("spring-session-lettuce", session),
        Consumer("spring-session-jedis", session, database=1),
        Consumer("spring-session-indexed", session, needs="CONFIG, pub/sub and sets"),
        Consumer("spring-cache-lettuce", cache),
        Consumer("spring-cache-jedis", cache, database=1),
        Consumer("lettuce-frontend", client_side_cache, needs="notifications of changed keys"),
        Consumer("lettuce-frontend-optin", client_side_cache, needs="notifications of changed keys"),
        Consumer("shedlock-lettuce", lock),
        Consumer("shedlock-jedis", lock, database=1),
        Consumer("spring-lock-lettuce", lock),
        Consumer("spring-lock-jedis", lock, database=1),
        Consumer("spring-lock-pub-sub", lock, needs="pub/sub"),
        Consumer("spring-cloud-gateway", limiter, needs="two keys in a script"),
        Consumer("bucket4j-lettuce", limiter, database=1),
        Consumer("bucket4j-jedis", limiter),
        Consumer("redisson-lock", lock, needs="pub/sub, and several keys in a script"),
        Consumer("redisson-limiter", limiter, needs="several keys in a script"),
        # Jedis is only a client too.
        Consumer("jedis-script-lock", lock),
        Consumer("jedis-watch-lock", lock, database=1),
    ],
    "rust": [Consumer("tower-sessions", session, database=1)],
}
ALL = [consumer for group in CONSUMERS.values() for consumer in group]


def judge(language, consumers, urls):
    """Returns each consumer with its version, and the reason if it failed."""
    outcomes = []
    with ExitStack() as stack:
        first, second = (stack.enter_context(closing(Host(language, url))) for url in urls)
        for consumer in consumers:
            version, reason = "?", None
            try:
                version = first.open(consumer)
                second.open(consumer)
                with closing(Store(urls[0], consumer)) as store:
                    consumer.check(first, second, store, uuid.uuid4().hex)
            except (Failure, OSError) as failure:
                reason = str(failure)
            outcomes.append((consumer, version, reason))
    return outcomes


class ListFailing(argparse.Action):
    def __call__(self, parser, *_):
        print(*(consumer.name for consumer in ALL if consumer.needs), sep="\n")
        parser.exit()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url", metavar="URL", help="redis://[default:PASSWORD@]HOST:PORT")
    parser.add_argument("names", metavar="NAME", nargs="*", help="consumers, languages or `working`; all by default")
    parser.add_argument("--list-failing", action=ListFailing, nargs=0, help="print the consumers that fail on ringd")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--real-redis", action="store_true", help="expect every consumer to work")
    mode.add_argument("--second-url", help="give the second host another store, and expect every consumer to fail")
    options = parser.parse_intermixed_args()
    names = set(options.names or CONSUMERS)
    if "working" in names:
        names = names - {"working"} | {consumer.name for consumer in ALL if not consumer.needs}
    if unknown := names - set(CONSUMERS) - {consumer.name for consumer in ALL}:
        parser.error(f"no such consumer or language: {', '.join(sorted(unknown))}")
    urls = (options.url, options.second_url or options.url)

    total = working = unexpected = 0
    with ThreadPoolExecutor(len(CONSUMERS)) as pool:
        runs = {
            language: pool.submit(judge, language, [one for one in group if names & {language, one.name}], urls)
            for language, group in CONSUMERS.items()
        }
        for language, run in runs.items():
            for consumer, version, reason in run.result():
                needs = "one store for both hosts" if options.second_url else consumer.needs
                should_fail = bool(needs) and not options.real_redis
                if reason is None:
                    outcome = f"FAILED: works, but should need {needs}" if should_fail else "ok"
                else:
                    outcome = f"fails as expected (needs {needs}): {reason}" if should_fail else f"FAILED: {reason}"
                print(f"{language:6} {consumer.name:24} {version:13} {outcome}", flush=True)
                total += 1
                working += reason is None
                unexpected += (reason is None) == should_fail
    print(f"{working} of {total} consumers work")
    print(f"{total - unexpected} passed, {unexpected} failed")
    return 1 if unexpected else 0


if __name__ == "__main__":
    sys.exit(main())
