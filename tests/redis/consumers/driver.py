"""The Python consumers. judge.py describes the protocol."""

import asyncio
import inspect
import os
import sys
import uuid
from functools import partial
from importlib.metadata import version
from types import SimpleNamespace

import aiohttp.test_utils
import aiohttp.web
import aiohttp_session.redis_storage
import beaker.ext.redisnm
import beaker.session
import django
import fastapi
import fastapi_limiter.depends
import flask
import flask_limiter
import flask_session
import limits
import pottery
import pyrate_limiter
import redis
import redis.asyncio
import redis_lock
import sherlock
import slowapi
import starsessions
import starsessions.stores.redis
import throttled
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches
from django.test import RequestFactory, override_settings
from django_ratelimit.core import is_ratelimited

LIMIT = int(os.environ["LIMIT"])
TTL = int(os.environ["TTL"])
RATE = f"{LIMIT} per {TTL} seconds"
DJANGO_CACHE = "django.core.cache.backends.redis.RedisCache"
DJANGO_REDIS = "django_redis.cache.RedisCache"

# Maps a name to its package, and to a function that returns the operations for a URL.
CONSUMERS = {}


def consumer(name, package, **arguments):
    def register(function):
        CONSUMERS[name] = package, partial(function, **arguments)
        return function

    return register


def locks(create, acquire=lambda lock: lock.acquire(blocking=False), extend=None, release=lambda lock: lock.release()):
    held = {}

    def acquire_new(name):
        held[name] = create(name)
        return acquire(held[name])

    operations = {"acquire": acquire_new, "release": lambda name: release(held[name])}
    return operations | ({"extend": lambda name: extend(held[name])} if extend else {})


def allowed(status):
    if status not in (200, 429):
        raise RuntimeError(f"HTTP status {status}")
    return status == 200


async def asgi_status(app, path):
    sent = asyncio.Queue()
    scope = {"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": [], "client": ("test", 0)}
    await app(scope, asyncio.Queue().get, sent.put)
    return sent.get_nowait()["status"]


def use_django_cache(backend, url):
    override_settings(CACHES={"default": {"BACKEND": backend, "LOCATION": url}}).enable()
    return caches["default"]


@consumer("django-sessions", "Django", backend=DJANGO_CACHE)
@consumer("django-redis-sessions", "django-redis", backend=DJANGO_REDIS)
def django_sessions(url, backend):
    use_django_cache(backend, url)

    def create(user):
        session = SessionStore()
        session["user"] = user
        session.save()
        return session.session_key

    def rotate(session_id):
        session = SessionStore(session_id)
        session.cycle_key()
        session.save()
        return session.session_key

    return {
        "create": create,
        "read": lambda session_id: SessionStore(session_id).get("user"),
        "refresh": lambda session_id: SessionStore(session_id).save(),
        "rotate": rotate,
        "destroy": lambda session_id: SessionStore(session_id).flush(),
    }


@consumer("flask-session", "Flask-Session")
def flask_sessions(url):
    app = flask.Flask(__name__)
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.from_url(url))
    flask_session.Session(app)

    def request(view, session_id=""):
        with app.test_request_context(headers={"Cookie": f"session={session_id}"}):
            result = view(flask.session)
            app.process_response(flask.Response())
            return result

    return {
        "create": lambda user: request(lambda session: session.update(user=user) or session.sid),
        "read": partial(request, lambda session: session.get("user")),
        "refresh": partial(request, lambda session: None),
        "rotate": partial(request, lambda session: app.session_interface.regenerate(session) or session.sid),
        "destroy": partial(request, lambda session: session.clear()),
    }


@consumer("starsessions", "starsessions")
def starlette_sessions(url):
    store = starsessions.stores.redis.RedisStore(connection=redis.asyncio.from_url(url))

    async def create(user):
        return await store.write(uuid.uuid4().hex, user.encode(), TTL, TTL)

    async def read(session_id):
        return (await store.read(session_id, TTL)).decode()

    async def refresh(session_id):
        await store.write(session_id, await store.read(session_id, TTL), TTL, TTL)

    return {"create": create, "read": read, "refresh": refresh, "destroy": store.remove}


@consumer("aiohttp-session", "aiohttp-session")
def aiohttp_sessions(url):
    storage = aiohttp_session.redis_storage.RedisStorage(redis.asyncio.from_url(url), max_age=TTL)

    def request(session_id):
        return aiohttp.test_utils.make_mocked_request("GET", "/", {"Cookie": f"{storage.cookie_name}={session_id}"})

    async def save(change, session_id=""):
        session, response = await storage.load_session(request(session_id)), aiohttp.web.Response()
        change(session)
        await storage.save_session(request(session_id), response, session)
        return response.cookies[storage.cookie_name].value

    async def read(session_id):
        return (await storage.load_session(request(session_id))).get("user")

    return {
        "create": lambda user: save(lambda session: session.update(user=user)),
        "read": read,
        "refresh": partial(save, lambda session: session.changed()),
        "destroy": partial(save, lambda session: session.invalidate()),
    }


@consumer("beaker-session", "Beaker")
def beaker_sessions(url):
    def load(session_id=None):
        return beaker.session.Session({}, id=session_id, use_cookies=False, type="ext:redis", url=url, timeout=TTL)

    def save(change, session_id=None):
        session = load(session_id)
        change(session)
        session.save()
        return session.id

    return {
        "create": lambda user: save(lambda session: session.update(user=user)),
        "read": lambda session_id: load(session_id).get("user"),
        "refresh": partial(save, lambda session: None),
        "destroy": partial(save, lambda session: session.delete()),
    }


@consumer("redis-py-lock", "redis")
def redis_py_lock(url):
    return locks(partial(redis.from_url(url).lock, timeout=TTL), extend=lambda lock: lock.extend(TTL))


@consumer("django-redis-lock", "django-redis")
def django_redis_lock(url):
    return locks(partial(use_django_cache(DJANGO_REDIS, url).lock, timeout=TTL), extend=lambda lock: lock.reacquire())


@consumer("pottery-redlock", "pottery")
def pottery_redlock(url):
    masters = {redis.from_url(url)}
    return locks(
        lambda name: pottery.Redlock(key=name, masters=masters, auto_release_time=TTL),
        extend=lambda lock: lock.extend(),
    )


@consumer("sherlock", "sherlock")
def sherlock_lock(url):
    return locks(partial(sherlock.RedisLock, client=redis.from_url(url), expire=TTL), extend=lambda lock: lock.renew())


@consumer("beaker-lock", "Beaker")
def beaker_lock(url):
    return locks(
        lambda name: beaker.ext.redisnm.RedisSynchronizer(name, url),
        acquire=lambda lock: lock.acquire_write_lock(wait=False),
        release=lambda lock: lock.release_write_lock(),
    )


@consumer("python-redis-lock", "python-redis-lock")
def python_redis_lock(url):
    return locks(partial(redis_lock.Lock, redis.from_url(url), expire=TTL), extend=lambda lock: lock.extend())


@consumer("limits-fixed-window", "limits", strategy=limits.strategies.FixedWindowRateLimiter)
@consumer("limits-moving-window", "limits", strategy=limits.strategies.MovingWindowRateLimiter)
@consumer("limits-sliding-window", "limits", strategy=limits.strategies.SlidingWindowCounterRateLimiter)
def limits_limiter(url, strategy):
    return {"hit": partial(strategy(limits.storage.storage_from_string(url)).hit, limits.parse(RATE))}


@consumer("flask-limiter", "Flask-Limiter")
def flask_limit(url):
    app = flask.Flask(__name__)
    app.testing = True
    flask_limiter.Limiter(lambda: flask.request.path, app=app, default_limits=[RATE], storage_uri=url)
    app.add_url_rule("/<name>", "index", lambda name: "")
    return {"hit": lambda name: allowed(app.test_client().get(f"/{name}").status_code)}


@consumer("slowapi", "slowapi")
def slowapi_limit(url):
    app = fastapi.FastAPI()
    limiter = slowapi.Limiter(lambda request: request.url.path, storage_uri=url)

    @app.get("/{name}")
    @limiter.limit(RATE)
    async def index(request: fastapi.Request):
        return ""

    async def hit(name):
        return allowed(await asgi_status(app, f"/{name}"))

    return {"hit": hit}


@consumer("django-ratelimit", "django-ratelimit")
def django_limit(url):
    use_django_cache(DJANGO_REDIS, url)

    def hit(name):
        # The rest of the key is a hash, which the judge could not find.
        with override_settings(RATELIMIT_CACHE_PREFIX=name):
            return not is_ratelimited(RequestFactory().get("/"), name, key="ip", rate=f"{LIMIT}/{TTL}s", increment=True)

    return {"hit": hit}


@consumer("django-rest-framework", "djangorestframework")
def rest_framework_throttle(url):
    # The import reads Django's settings.
    from rest_framework.throttling import AnonRateThrottle

    use_django_cache(DJANGO_CACHE, url)

    class Throttle(AnonRateThrottle):
        rate = f"{LIMIT}/day"

    def hit(name):
        return Throttle().allow_request(SimpleNamespace(user=None, META={"REMOTE_ADDR": name}, headers={}), None)

    return {"hit": hit}


@consumer("fastapi-limiter", "fastapi-limiter")
def fastapi_limit(url):
    client, apps = redis.asyncio.from_url(url), {}

    async def hit(name):
        if name not in apps:
            bucket = await pyrate_limiter.RedisBucket.init([pyrate_limiter.Rate(LIMIT, TTL * 1000)], client, name)
            limit = fastapi_limiter.depends.RateLimiter(pyrate_limiter.Limiter(bucket))
            apps[name] = fastapi.FastAPI(dependencies=[fastapi.Depends(limit)])
            apps[name].get("/")(lambda: "")
        return allowed(await asgi_status(apps[name], "/"))

    return {"hit": hit}


@consumer("pyrate-limiter-gcra", "pyrate-limiter")
def pyrate_gcra(url):
    client = redis.from_url(url)

    def hit(name):
        store = pyrate_limiter.RedisStateStore(client, name)
        bucket = pyrate_limiter.StateBucket([pyrate_limiter.Rate(LIMIT, TTL * 1000)], store=store)
        return pyrate_limiter.Limiter(bucket).try_acquire(name, blocking=False)

    return {"hit": hit}


@consumer("throttled-token-bucket", "throttled-py", using="token_bucket")
@consumer("throttled-gcra", "throttled-py", using="gcra")
def throttled_limit(url, using):
    throttle = throttled.Throttled(using=using, quota=throttled.per_day(LIMIT), store=throttled.RedisStore(server=url))
    return {"hit": lambda name: not throttle.limit(name).limited}


def main():
    settings.configure(SECRET_KEY="test")
    django.setup()
    loop, operations = asyncio.new_event_loop(), {}
    for line in sys.stdin:
        name, operation, argument = line.split()
        try:
            if operation == "open":
                package, create = CONSUMERS[name]
                operations, value = create(argument), version(package)
            elif operation in operations:
                value = operations[operation](argument)
            else:
                print("unsupported", flush=True)
                continue
            if inspect.isawaitable(value):
                value = loop.run_until_complete(value)
            print("ok", str(value).lower() if isinstance(value, bool) else value or "", flush=True)
        except Exception as error:
            print("error", f"{type(error).__name__}:", *str(error).split(), flush=True)


main()
