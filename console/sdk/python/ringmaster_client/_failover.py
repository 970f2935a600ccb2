"""Queues the calls of a client, and repeats their rounds over the nodes while that is safe."""

import atexit
import math
import os
import random
from time import monotonic
from typing import get_args
from weakref import WeakValueDictionary

from ._call import Call
from ._choice import Choice
from ._dependents import Dependents
from ._errors import restated
from ._queue import Queue, Ticket
from ._scope import Background, PerProcess, Scope, Wakeup, current_scope
from ._settings import Endpoint, Settings
from ._transport import Kind, Request, Response, Transport

_CALLS_AT_ONCE = 32
_TURN = 1.0
"""How long an update keeps others of its key waiting. Its function may be slow, or update that key itself."""
_CLEANUP_MIN = 3.0
"""With a shorter `retry_for`, releases still have the time to pass a silent node."""

# the module's own generator would disturb a program that has seeded it
_jitter = random.SystemRandom()
_closing: dict[Wakeup, int] = {}
"""The calls of `close` that are running, each with its process ID."""


@atexit.register
def _await_closes() -> None:
    """The `ClosedError` of a call may end the main thread while `close` still sends its releases from another."""
    for done, pid in list(_closing.items()):
        if pid == os.getpid():
            done.wait(math.inf)


class Backoff:
    """Random pauses that double, until a deadline."""

    def __init__(self, seconds: float = math.inf, first: float = 0.02, longest: float = 1.0) -> None:
        self.deadline = monotonic() + seconds
        self._next, self._longest = first, longest

    def is_over(self) -> bool:
        return monotonic() >= self.deadline

    def next_pause(self) -> float:
        pause, self._next = self._next * _jitter.uniform(0.5, 1), min(2 * self._next, self._longest)
        return min(pause, self.deadline - monotonic())

    def pause(self, nodes: "Nodes") -> None:
        nodes.sleep(self.next_pause())


class _Process:
    """What a client has in one process."""

    def __init__(self, settings: Settings) -> None:
        self.scope = Scope()
        self.transport = Transport(settings)
        self.choice = Choice(settings.endpoints, self.transport)
        self.dependents = Dependents(self.scope)
        self.queues = {kind: Queue(_CALLS_AT_ONCE) for kind in get_args(Kind) + get_args(Background)}
        self.update_turns: WeakValueDictionary[str, Queue] = WeakValueDictionary()
        self.lock_turns: WeakValueDictionary[str, Queue] = WeakValueDictionary()

    def scopes(self) -> tuple[Scope, ...]:
        """Those that end the running call."""
        scope = current_scope.get()
        if not scope:
            return (self.scope,)
        return (scope,) if scope.background else (scope, self.scope)


class Nodes:
    """The endpoints of a client, and what it has opened on them."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self._process = PerProcess(lambda: _Process(settings))

    @property
    def dependents(self) -> Dependents:
        return self._process.get().dependents

    def scopes(self) -> tuple[Scope, ...]:
        return self._process.get().scopes()

    def check(self) -> None:
        """Raises `ClosedError` if the running call has to end."""
        for scope in self.scopes():
            scope.check()

    def sleep(self, seconds: float) -> None:
        Wakeup().wait(seconds, self.scopes())
        self.check()

    def update_turn(self, key: str) -> Ticket:
        """A place among the updates of this key."""
        return Ticket(self._process.get().update_turns.setdefault(key, Queue(1, _TURN)))

    def lock_turn(self, key: str) -> Ticket:
        """A place among the callers of this lock."""
        return Ticket(self._process.get().lock_turns.setdefault(key, Queue(1)))

    def cleanup_deadline(self) -> float:
        """When a `close` or a withdrawal that begins now stops trying."""
        return monotonic() + max(self.settings.retry_for, _CLEANUP_MIN)

    def close(self) -> None:
        process = self._process.get()
        done = Wakeup()
        try:
            _closing[done] = os.getpid()
            process.scope.cancel()
            process.dependents.close(self.cleanup_deadline())
        finally:
            _closing.pop(done, None)
            done.set()
            process.transport.close()

    def leave(self, endpoint: Endpoint) -> None:
        """The next request begins at another endpoint."""
        self._process.get().choice.leave(endpoint)

    def send_once(self, request: Request, timeout: float) -> Response:
        """For a blocking read, whose silence is no failure of the node."""
        process = self._process.get()
        return process.transport.send(process.choice.first, request, timeout, process.scopes())

    def call(
        self,
        request: Request,
        backoff: Backoff | None = None,
        timeout: float = math.inf,
        avoid: Endpoint | None = None,
        until: float = math.inf,
    ) -> Response:
        """Makes rounds over the nodes until one returns a result, a retry would be unsafe, or `backoff` is over.

        The moment `until` also ends the attempts that are running.
        """
        settings, process = self.settings, self._process.get()
        scopes = process.scopes()
        if scopes[0].background == "release":
            # one silent node must leave time for the other releases
            timeout = min(timeout, (until - monotonic()) / 2)
        queue, queued = process.queues[scopes[0].background or request.kind], request.created
        timeout, backoff = min(timeout, settings.timeout), backoff or Backoff(settings.retry_for)
        call = Call(process.transport, process.choice, request, scopes, queue, timeout, until, avoid)
        try:
            while True:
                if not call.open:
                    joined = monotonic()
                    call.ticket.wait(scopes, until)
                    # queueing counts against the time for retries only since a call was last served
                    backoff.deadline = min(backoff.deadline + max(queued, queue.served) - joined, until)
                    if failure := queue.stall(request.created, max(settings.timeout, settings.retry_for)):
                        raise restated(failure, call.outcome, "the calls before this one have failed: ")
                response = call.ask_all(backoff.deadline)
                if not response and call.open and backoff.is_over():
                    # the oldest attempt gets its whole timeout
                    response = call.collect(math.inf, call.open[0])
                if response:
                    return response
                call.end_round(backoff.is_over())
                if not call.open:
                    call.ticket.leave()
                    backoff.pause(self)
                elif response := call.collect(monotonic() + backoff.next_pause()):
                    return response
                if not call.open:
                    call.ticket.leave()
                    call.ticket = Ticket(queue)
                queued = monotonic()
        finally:
            call.close()
            call.ticket.leave()
