"""A Flask application with sessions, a lock and a rate limit. Usage: flask_site.py PORT"""

import sys
import time

import limits
import redis
from clients import client, limiter
from flask import Flask, jsonify, request, session
from flask_session import Session

LOCK_TTL = 2
HOLD = 0.2
LIMIT = limits.parse("100000/hour")

app = Flask(__name__)
app.config.from_object("flask_settings")
Session(app)


@app.get("/flask-session")
def user():
    if "user" in request.args:
        session["user"] = request.args["user"]
    return {"user": session.get("user")}


@app.get("/redis-py-lock")
def hold():
    """Returns from when until when it held the lock, or null."""
    lock = client.lock("python-lock", timeout=LOCK_TTL)
    # one percent for clock drift, as in redlock
    valid_until = time.monotonic() + 0.99 * LOCK_TTL
    if not lock.acquire(blocking=False):
        return jsonify(None)
    acquired = time.monotonic()
    time.sleep(HOLD)
    held = [acquired, min(time.monotonic(), valid_until)]
    try:
        lock.extend(HOLD)
        lock.reacquire()
        lock.release()
    except redis.RedisError:
        app.logger.exception("the lock was not released")
        return held, 500
    return held


@app.get("/limits")
def count():
    limiter.hit(LIMIT, "all")
    return jsonify(LIMIT.amount - limiter.get_window_stats(LIMIT, "all").remaining)


app.run("127.0.0.1", int(sys.argv[1]))
