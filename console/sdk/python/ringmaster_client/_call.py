"""The attempts of one call, and what it has learned from them.

A read stays open while the next node is asked, and the first result counts. A write or watch goes to one node at a
time, which has just responded; until one has, health checks take the place of the read.
"""

import math
from functools import partial
from time import monotonic

from ._choice import SILENCE, Choice
from ._errors import ClosedError, Outcome, RingError, with_outcome
from ._queue import Queue, Ticket
from ._scope import Scope
from ._settings import Endpoint
from ._transport import Exchange, Request, Response, Transport

_HEALTH = Request("health", "GET", "/healthz", expects=None)
_POLL = 0.01
"""A call waits for several responses in turn. A thread for each could not start while Python exits."""


class Call:
    """Its methods return `None` after a failure that allows another attempt, and raise any other."""

    def __init__(
        self,
        transport: Transport,
        choice: Choice,
        request: Request,
        scopes: tuple[Scope, ...],
        queue: Queue,
        timeout: float,
        until: float,
        avoid: Endpoint | None,
    ) -> None:
        self._transport, self._choice, self._request, self._scopes = transport, choice, request, scopes
        self._queue, self._timeout, self._until = queue, timeout, until
        self.ticket = Ticket(queue)
        """Its place during a round, and while it has open requests."""
        self._is_exclusive = request.kind in ("write", "watch")
        self._patience = SILENCE
        """How long a node may be silent before the next attempt begins. It doubles after a silent round."""
        self.open: list[Exchange] = []
        """The requests without a response, the oldest first."""
        self.outcome: Outcome = "none"
        self._failures: dict[Endpoint, RingError] = {}
        self._not_before = {avoid: math.inf}
        self._refusal: RingError | None = None

    def ask_all(self, last_round: float) -> Response | None:
        """Asks each node once. No round begins after the moment `last_round`."""
        endpoints = self._choice.in_order()
        for endpoint in endpoints:
            failure = self._failures.get(endpoint)
            # again if its health check has ended early, because a slower node has got the write, and refused it
            while self._failures.get(endpoint) is failure and self._may_ask(endpoint):
                if self._is_exclusive and self._choice.has_just_responded(endpoint):
                    response = self._send_alone(endpoint)
                else:
                    is_last = endpoint is endpoints[-1] and monotonic() + self._patience >= last_round
                    response = self._ask(endpoint, math.inf if is_last and not self.open else self._patience)
                if response:
                    return response
        return None

    def _may_ask(self, endpoint: Endpoint) -> bool:
        return self._not_before.get(endpoint, -math.inf) <= monotonic() < self._until

    def _time_left(self) -> float:
        return max(min(self._timeout, self._until - monotonic()), 0.001)

    def _ask(self, endpoint: Endpoint, patience: float) -> Response | None:
        request = _HEALTH if self._is_exclusive else self._request
        self._choice.note_request(endpoint)
        try:
            exchange = self._transport.start(endpoint, request, self._time_left(), self._scopes, patience)
        except RingError as error:
            self._note(endpoint, error)
            return None
        self.open.append(exchange)
        response = self.collect(monotonic() + patience, exchange)
        if not response and exchange in self.open:
            self._note(endpoint, exchange.failure(TimeoutError("timed out")))
        return response

    def collect(self, end: float, awaited: Exchange | None = None) -> Response | None:
        """Waits for a result of any open request: until the moment `end`, and only while `awaited` is open."""
        while self.open and (not awaited or awaited in self.open):
            for exchange in self.open[::-1]:
                seconds = min(end - monotonic(), _POLL if len(self.open) > 1 else math.inf)
                if exchange in self.open and (response := self._receive(exchange, seconds)):
                    return response
            if monotonic() >= end:
                break
        return None

    def _receive(self, exchange: Exchange, seconds: float) -> Response | None:
        try:
            response = self._transport.receive(exchange, seconds)
        except RingError as error:
            self.open.remove(exchange)
            # any response to a health check shows that the node runs, except a proxy's report that it does not
            if not self._is_exclusive or error.status is None or (error.temporary and not error.code):
                self._note(exchange.endpoint, error)
                return None
        else:
            if not response:
                return None
            self.open.remove(exchange)
            if not self._is_exclusive:
                return self._accept(exchange.endpoint, response)
        self.close()
        return self._send_alone(exchange.endpoint)

    def _send_alone(self, endpoint: Endpoint) -> Response | None:
        self._choice.note_request(endpoint)
        # while it is unanswered, the call that gets its place checks the node first, on a new connection
        self.ticket.lease = (monotonic() + SILENCE, partial(self._choice.suspect, endpoint))
        try:
            response = self._transport.send(endpoint, self._request, self._time_left(), self._scopes)
        except RingError as error:
            self._note(endpoint, error)
            return None
        finally:
            self.ticket.lease = None
        return self._accept(endpoint, response)

    def _accept(self, endpoint: Endpoint, response: Response) -> Response:
        self._queue.served = monotonic()
        self._choice.prefer(endpoint)
        if response.was_forwarded:
            self._choice.leave(endpoint)
        return response

    def _note(self, endpoint: Endpoint, error: RingError) -> None:
        """Raises the error, unless another node may do better."""
        is_cancelled = any(scope.cancelled for scope in self._scopes)
        is_for_next = (error.temporary or error._is_rejection) and not is_cancelled
        if error._is_timeout:
            self._choice.suspect(endpoint)
        elif is_for_next:
            self._choice.note_response(endpoint)
            self._choice.leave(endpoint)
        elif error.code:
            self._choice.prefer(endpoint)
            self._queue.served = monotonic()
        if self._request.kind == "write" and error.outcome != "none":
            self._queue.fail(error)
            raise error
        self._failures[endpoint], self._not_before[endpoint] = error, monotonic() + error._retry_after
        if error.outcome != "none":
            self.outcome = "unknown"
        if is_cancelled:
            raise with_outcome(ClosedError("the client is closed"), self.outcome) from None
        if not is_for_next:
            raise error

    def end_round(self, is_last: bool) -> None:
        """Raises the call's error, unless another round may succeed."""
        has_timeout = any(error._is_timeout for error in self._failures.values())
        # a node that was slow in the first round may still accept the token
        is_hasty = has_timeout and self._patience <= SILENCE < self._timeout
        reason = _most_informative(list(self._failures.values()))
        self._queue.fail(reason)
        # a node's earlier reason is more useful than a closed port
        if reason.code or reason._is_rejection:
            self._refusal = reason
        if is_last or (reason._is_rejection and not is_hasty):
            raise with_outcome(self._refusal or reason, self.outcome)
        if has_timeout:
            self._patience *= 2

    def close(self) -> None:
        """Ends the open requests."""
        while self.open:
            self.open.pop().close()


def _most_informative(errors: list[RingError]) -> RingError:
    """The error of a node that accepts the token, or else a rejection, or else all reasons together."""
    responses = [error for error in errors if error.code and error.temporary]
    responses = responses or [error for error in errors if error._is_rejection]
    if responses or len(errors) == 1:
        return (responses or errors)[-1]
    together = RingError(f"no node is reachable ({'; '.join(map(str, errors)) or 'timed out'})")
    together.temporary = True
    return together
