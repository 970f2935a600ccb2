"""Chooses the node for a request, and decides what is retried.

A write goes to one node at a time, which has just responded, and to the next only if nothing was stored.
"""

import math
import random
from time import monotonic
from typing import Protocol

from ._errors import RingError, with_outcome
from ._scope import PerProcess, Scope, current_scope
from ._settings import Endpoint, Settings
from ._transport import FRESH, Request, Response, Transport

_HEALTH = Request("health", "GET", "/healthz", expects=None)
_FIRST_PATIENCE = 1.0
"""How long a node may be silent before a read or health check tries the next one. It doubles after a timeout."""

# the module's own generator would disturb a program that has seeded it
_jitter = random.SystemRandom()


class Backoff:
    """Random pauses that double, until a deadline."""

    def __init__(self, seconds: float = math.inf, first: float = 0.02, longest: float = 1.0) -> None:
        self.deadline = monotonic() + seconds
        self._next, self._longest = first, longest

    def is_over(self) -> bool:
        return monotonic() >= self.deadline

    def pause(self, scope: Scope) -> None:
        scope.sleep(min(self._next * _jitter.uniform(0.5, 1), self.deadline - monotonic()))
        self._next = min(2 * self._next, self._longest)


class Closable(Protocol):
    def close(self) -> None: ...


class Nodes:
    """The endpoints of a client, and what it has opened on them."""

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self._transports = PerProcess(lambda: Transport(settings))
        self._dependents: PerProcess[dict[int, Closable]] = PerProcess(dict)
        # the endpoint at which requests begin, and when it last responded; one tuple, so that threads need no mutex
        self._first = (0, -math.inf)

    @property
    def scope(self) -> Scope:
        """That of the running call."""
        return current_scope.get() or self._transports.get().scope

    def adopt(self, dependent: Closable) -> None:
        """Closes it with the client."""
        self._transports.get().scope.check()
        self._dependents.get()[id(dependent)] = dependent

    def forget(self, dependent: Closable) -> None:
        self._dependents.get().pop(id(dependent), None)

    def close(self) -> None:
        try:
            for dependent in self._dependents.get().copy().values():
                dependent.close()
        finally:
            self._transports.get().close()

    def leave(self, endpoint: Endpoint) -> None:
        """The next request begins at another endpoint."""
        endpoints, index = self.settings.endpoints, self._first[0]
        if endpoints[index] is endpoint:
            self._first = ((index + 1) % len(endpoints), -math.inf)

    def send_once(self, request: Request, timeout: float) -> Response:
        """For a blocking read, whose silence is no failure of the node."""
        return self._transports.get().send(self.settings.endpoints[self._first[0]], request, timeout)

    def call(
        self,
        request: Request,
        backoff: Backoff | None = None,
        timeout: float = math.inf,
        avoid: Endpoint | None = None,
    ) -> Response:
        """Makes rounds over the nodes until one returns a result, a retry would be unsafe, or `backoff` is over."""
        settings, transport = self.settings, self._transports.get()
        endpoints = settings.endpoints
        backoff = backoff or Backoff(settings.retry_for)
        timeout = min(timeout, settings.timeout)
        patience = _FIRST_PATIENCE if len(endpoints) > 1 and settings.retry_for else timeout
        failures: dict[Endpoint, RingError] = {}
        not_before: dict[Endpoint, float] = {}
        refusal: RingError | None = None
        may_have_effect = False
        while True:
            first = self._first[0]
            for endpoint in endpoints[first:] + endpoints[:first]:
                if endpoint is avoid or not_before.get(endpoint, -math.inf) > monotonic():
                    continue
                try:
                    return self._attempt(transport, endpoint, request, min(patience, timeout), timeout)
                except RingError as error:
                    is_cancelled = self.scope.cancelled or transport.scope.cancelled
                    is_for_next = (error.temporary or error._is_rejection) and not is_cancelled
                    if is_for_next:
                        self.leave(endpoint)
                    elif error.code:
                        self._first = (endpoints.index(endpoint), monotonic())
                    if request.kind == "write" and error.outcome != "none":
                        raise
                    may_have_effect |= error.outcome != "none"
                    if is_cancelled:
                        raise with_outcome(RingError("the client is closed"), error.outcome) from None
                    if not is_for_next:
                        raise
                    failures[endpoint], not_before[endpoint] = error, monotonic() + error._retry_after
            # a node that was slow in the first round may still accept the token
            is_hasty = patience <= _FIRST_PATIENCE < timeout and any(e._is_timeout for e in failures.values())
            reason = _most_informative(list(failures.values()))
            # a node's earlier reason says more than a closed port
            refusal = reason if reason.code or reason._is_rejection else refusal
            if backoff.is_over() or (reason._is_rejection and not is_hasty):
                raise with_outcome(refusal or reason, "unknown" if may_have_effect else "none")
            if any(error._is_timeout for error in failures.values()):
                patience *= 2
            backoff.pause(self.scope)

    def _attempt(
        self, transport: Transport, endpoint: Endpoint, request: Request, patience: float, timeout: float
    ) -> Response:
        endpoints = self.settings.endpoints
        if request.kind in ("write", "watch"):
            index, responded = self._first
            if endpoints[index] is not endpoint or monotonic() - responded > FRESH:
                _check_health(transport, endpoint, patience)
            patience = timeout
        response = transport.send(endpoint, request, patience)
        self._first = (endpoints.index(endpoint), monotonic())
        if response.was_forwarded:
            self.leave(endpoint)
        return response


def _check_health(transport: Transport, endpoint: Endpoint, timeout: float) -> None:
    """A write to a silent node would have an unknown outcome, which a failed check has not."""
    try:
        transport.send(endpoint, _HEALTH, timeout)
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
