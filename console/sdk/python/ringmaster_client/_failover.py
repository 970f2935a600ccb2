"""Chooses the node for a request, and decides what is retried.

A write goes to one node at a time, which has just responded, and to the next only if nothing was stored.
"""

import atexit
import math
import os
import random
from functools import partial
from time import monotonic
from typing import get_args
from weakref import WeakValueDictionary

from ._dependents import Dependents
from ._errors import ClosedError, Outcome, RingError, restated, with_outcome
from ._queue import Queue, Ticket
from ._scope import Background, PerProcess, Scope, Wakeup, current_scope
from ._settings import Endpoint, Settings
from ._transport import FRESH, Kind, Request, Response, Transport

_CALLS_AT_ONCE = 32
_TURN = 1.0
"""How long an update keeps others of its key waiting. Its function may be slow, or update that key itself."""
_HEALTH = Request("health", "GET", "/healthz", expects=None)
_FIRST_PATIENCE = 1.0
"""How long a node may be silent before a read or health check is sent again. It doubles after a timeout."""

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

    def pause(self, nodes: "Nodes") -> None:
        nodes.sleep(min(self._next * _jitter.uniform(0.5, 1), self.deadline - monotonic()))
        self._next = min(2 * self._next, self._longest)


class _Process:
    """What a client has in one process."""

    def __init__(self, settings: Settings) -> None:
        self.scope = Scope()
        self.transport = Transport(settings)
        self.dependents = Dependents(self.scope)
        self.queues = {kind: Queue(_CALLS_AT_ONCE) for kind in get_args(Kind) + get_args(Background)}
        self.turns: WeakValueDictionary[str, Queue] = WeakValueDictionary()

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
        # the endpoint at which requests begin, and when it last responded; one tuple, so that threads need no mutex
        self._first = (0, -math.inf)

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

    def turn(self, key: str) -> Ticket:
        """A place among the updates of this key."""
        return Ticket(self._process.get().turns.setdefault(key, Queue(1, _TURN)))

    def close(self) -> None:
        process = self._process.get()
        done = Wakeup()
        try:
            _closing[done] = os.getpid()
            process.scope.cancel()
            process.dependents.close()
        finally:
            _closing.pop(done, None)
            done.set()
            process.transport.close()

    def leave(self, endpoint: Endpoint) -> None:
        """The next request begins at another endpoint."""
        endpoints, index = self.settings.endpoints, self._first[0]
        if endpoints[index] is endpoint:
            self._first = ((index + 1) % len(endpoints), -math.inf)

    def send_once(self, request: Request, timeout: float) -> Response:
        """For a blocking read, whose silence is no failure of the node."""
        process = self._process.get()
        return process.transport.send(self.settings.endpoints[self._first[0]], request, timeout, process.scopes())

    def call(
        self,
        request: Request,
        backoff: Backoff | None = None,
        timeout: float = math.inf,
        avoid: Endpoint | None = None,
    ) -> Response:
        """Makes rounds over the nodes until one returns a result, a retry would be unsafe, or `backoff` is over."""
        settings, process = self.settings, self._process.get()
        scopes = process.scopes()
        queue = process.queues[scopes[0].background or request.kind]
        backoff = backoff or Backoff(settings.retry_for)
        call = _Call(request, min(timeout, settings.timeout), avoid, scopes)
        if not settings.retry_for:
            call.patience = call.timeout
        queued = request.created
        while True:
            ticket, joined = Ticket(queue), monotonic()
            try:
                ticket.wait(scopes)
                # queueing counts against the time for retries only since a call was last served
                backoff.deadline += max(queued, queue.served) - joined
                if failure := queue.stall(request.created, max(settings.timeout, settings.retry_for)):
                    raise restated(failure, call.outcome, "the calls before this one have failed: ")
                if len(settings.endpoints) == 1 and monotonic() + call.patience >= backoff.deadline:
                    # the last attempt, and no other node is waiting for one
                    call.patience = call.timeout
                if response := self._round(process, call, ticket):
                    return response
            finally:
                ticket.leave()
            call.end_round(backoff.is_over())
            backoff.pause(self)
            queued = monotonic()

    def _round(self, process: _Process, call: "_Call", ticket: Ticket) -> Response | None:
        """Asks each node once. `None` if all have failed in a way that allows another round."""
        endpoints, first = self.settings.endpoints, self._first[0]
        for endpoint in endpoints[first:] + endpoints[:first]:
            if not call.may_ask(endpoint):
                continue
            try:
                response = self._attempt(process.transport, endpoint, call, ticket)
                ticket.queue.served = monotonic()
                return response
            except RingError as error:
                is_cancelled = any(scope.cancelled for scope in call.scopes)
                is_for_next = (error.temporary or error._is_rejection) and not is_cancelled
                if is_for_next:
                    self.leave(endpoint)
                elif error.code:
                    self._first = (endpoints.index(endpoint), monotonic())
                    ticket.queue.served = monotonic()
                if error._is_timeout:
                    # behind a balancer, they may lead to the same silent node
                    process.transport.close_idle(endpoint)
                if call.request.kind == "write" and error.outcome != "none":
                    ticket.queue.fail(error)
                    raise
                call.note(endpoint, error)
                if is_cancelled:
                    raise with_outcome(ClosedError("the client is closed"), call.outcome) from None
                if not is_for_next:
                    raise
        ticket.queue.fail(call.reason())
        return None

    def _attempt(self, transport: Transport, endpoint: Endpoint, call: "_Call", ticket: Ticket) -> Response:
        endpoints, patience = self.settings.endpoints, min(call.patience, call.timeout)
        if call.request.kind in ("write", "watch"):
            index, responded = self._first
            if endpoints[index] is not endpoint or monotonic() - responded > FRESH:
                _check_health(transport, endpoint, patience, call.scopes)
            patience = call.timeout
            ticket.lease = (monotonic() + _FIRST_PATIENCE, partial(self._suspect, transport, endpoint))
        try:
            response = transport.send(endpoint, call.request, patience, call.scopes)
        finally:
            ticket.lease = None
        self._first = (endpoints.index(endpoint), monotonic())
        if response.was_forwarded:
            self.leave(endpoint)
        return response

    def _suspect(self, transport: Transport, endpoint: Endpoint) -> None:
        """A write is unanswered, so the one that gets its place checks the node first, on a new connection."""
        transport.close_idle(endpoint)
        self.leave(endpoint)


class _Call:
    """What one call has learned in its rounds."""

    def __init__(self, request: Request, timeout: float, avoid: Endpoint | None, scopes: tuple[Scope, ...]) -> None:
        self.request, self.timeout, self.scopes = request, timeout, scopes
        self.patience = _FIRST_PATIENCE
        self.outcome: Outcome = "none"
        self._failures: dict[Endpoint, RingError] = {}
        self._not_before = {avoid: math.inf}
        self._refusal: RingError | None = None

    def may_ask(self, endpoint: Endpoint) -> bool:
        return endpoint not in self._not_before or self._not_before[endpoint] <= monotonic()

    def note(self, endpoint: Endpoint, error: RingError) -> None:
        self._failures[endpoint], self._not_before[endpoint] = error, monotonic() + error._retry_after
        if error.outcome != "none":
            self.outcome = "unknown"

    def reason(self) -> RingError:
        return _most_informative(list(self._failures.values()))

    def end_round(self, is_last: bool) -> None:
        """Raises the call's error, unless another round may succeed."""
        has_timeout = any(error._is_timeout for error in self._failures.values())
        # a node that was slow in the first round may still accept the token
        is_hasty = has_timeout and self.patience <= _FIRST_PATIENCE < self.timeout
        reason = self.reason()
        # a node's earlier reason is more useful than a closed port
        if reason.code or reason._is_rejection:
            self._refusal = reason
        if is_last or (reason._is_rejection and not is_hasty):
            raise with_outcome(self._refusal or reason, self.outcome)
        if has_timeout:
            self.patience *= 2


def _check_health(transport: Transport, endpoint: Endpoint, timeout: float, scopes: tuple[Scope, ...]) -> None:
    """A write to a silent node would have an unknown outcome, which a failed check has not."""
    try:
        transport.send(endpoint, _HEALTH, timeout, scopes)
    except RingError as error:
        # any response shows that the node runs, except a proxy's report that it does not
        if error.status is None or (error.temporary and not error.code):
            raise


def _most_informative(errors: list[RingError]) -> RingError:
    """The error of a node that accepts the token, or else a rejection, or else all reasons together."""
    responses = [error for error in errors if error.code and error.temporary]
    responses = responses or [error for error in errors if error._is_rejection]
    if responses or len(errors) == 1:
        return (responses or errors)[-1]
    together = RingError(f"no node is reachable ({'; '.join(map(str, errors))})")
    together.temporary = True
    return together
