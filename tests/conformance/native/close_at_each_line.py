"""Closes the client at each line of a program in turn, as a signal handler can. `RINGMASTER_ENDPOINTS` names a node."""

import contextlib
import faulthandler
import logging
import sys
import threading
import time

from ringmaster_client import Client, ClosedError, UnknownOutcomeError, _dependents

PATIENCE = 60
# the block cannot end while `close` runs inside it
_dependents._GRACE = 0
logging.disable()
other = Client()


def lock(ring, key):
    with ring.lock(key, ttl=600) as lock:
        lock.wait_lost(0.001)
        assert other.get(key), "the block runs without its lock"


def register(ring, key):
    ring.register(f"{key}/instance", 1, ttl=600).close()


def update(ring, key):
    ring.update(f"{key}/counter", lambda n: n + 1, default=0)


def follow(ring, key):
    with ring.live_map(key) as live:
        assert key not in live
    next(ring.watch(key))


def run(program, key, at_line):
    """Calls `at_line` before each line of the client and of `threading`."""
    ring = Client()

    def trace(frame, event, _):
        if not frame.f_globals["__name__"].startswith(("ringmaster_client", "threading")):
            return None
        if event == "line":
            at_line(ring, (frame.f_code.co_filename, frame.f_lineno))
        return trace

    faulthandler.dump_traceback_later(PATIENCE, exit=True)
    with contextlib.suppress(ClosedError, UnknownOutcomeError):
        sys.settrace(trace)
        try:
            program(ring, key)
        finally:
            sys.settrace(None)
    ring.close()
    while threading.active_count() > 1:
        time.sleep(0.001)
    assert not other.get(key), "a claim is left"


tried = set()
for program in (lock, register, update, follow):
    lines = set()
    run(program, program.__name__, lambda _, line, lines=lines: lines.add(line))
    for number, wanted in enumerate(sorted(lines - tried)):
        run(program, f"{program.__name__}-{number}.", lambda ring, line, at=wanted: line == at and ring.close())
    tried |= lines
print(f"closed at {len(tried)} lines")
assert len(tried) > 300
