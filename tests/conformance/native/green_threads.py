"""A client with TLS that exists before a fork works in a child that then patches itself, as gunicorn's workers do.

The argument is `gevent` or `eventlet`. The environment names a node, its CA and a token.
"""

import os
import sys
import time

from ringmaster_client import Client

library = sys.argv[1]
ring = Client()
ring.put(f"{library}/flag", "old")
flags = ring.live_map(f"{library}/")

if child := os.fork():
    sys.exit(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))

if library == "gevent":
    from gevent import monkey, spawn

    monkey.patch_all()
else:
    from eventlet import monkey_patch, spawn

    monkey_patch()


def count():
    with ring.lock(f"{library}.lock", ttl=30):
        return ring.update(f"{library}.count", lambda n: n + 1, default=0)


def result(thread):
    return thread.get() if library == "gevent" else thread.wait()


assert sorted(map(result, [spawn(count) for _ in range(8)])) == list(range(1, 9))
assert ring.update(f"{library}/flag", lambda _: "new") == "new"
while flags[f"{library}/flag"] != "new":
    assert not flags.error, flags.error
    time.sleep(0.02)
ring.register(f"{library}.own", 1, ttl=600)
result(spawn(ring.close))
assert not Client().get(f"{library}.own")
