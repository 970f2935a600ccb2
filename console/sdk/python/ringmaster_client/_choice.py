"""Remembers at which endpoint the requests of a client begin, and since when each node has been silent.

Silence is a fact about a node. It begins with the first request after the node's last response, and continues when
the application cancels that request.
"""

import math
from time import monotonic

from ._settings import Endpoint
from ._transport import FRESH, Transport

SILENCE = 1.0
"""After this time without a response, requests go to the next node."""


class Choice:
    """Each step is one assignment or one operation on a `dict`, so threads need no mutex."""

    def __init__(self, endpoints: list[Endpoint], transport: Transport) -> None:
        self._endpoints, self._transport = endpoints, transport
        self._first = (0, -math.inf)
        """The index of the endpoint at which requests begin, and when it last responded."""
        self._silent_since: dict[Endpoint, float] = {}

    @property
    def first(self) -> Endpoint:
        return self._endpoints[self._first[0]]

    def in_order(self) -> list[Endpoint]:
        first = self.first
        if monotonic() - self._silent_since.get(first, math.inf) >= SILENCE:
            self.suspect(first)
        index = self._first[0]
        return self._endpoints[index:] + self._endpoints[:index]

    def has_just_responded(self, endpoint: Endpoint) -> bool:
        index, responded = self._first
        return self._endpoints[index] is endpoint and monotonic() - responded <= FRESH

    def note_request(self, endpoint: Endpoint) -> None:
        self._silent_since.setdefault(endpoint, monotonic())

    def note_response(self, endpoint: Endpoint) -> None:
        self._silent_since.pop(endpoint, None)

    def prefer(self, endpoint: Endpoint) -> None:
        """The next request begins at this endpoint, which has served a call. Watches leave the silent nodes."""
        now = monotonic()
        self.note_response(endpoint)
        self._first = (self._endpoints.index(endpoint), now)
        for other, since in self._silent_since.copy().items():
            if now - since >= SILENCE:
                self._silent_since.pop(other, None)
                self._transport.end_streams(other, since)

    def leave(self, endpoint: Endpoint) -> None:
        """The next request begins at another endpoint."""
        index = self._first[0]
        if self._endpoints[index] is endpoint:
            self._first = ((index + 1) % len(self._endpoints), -math.inf)

    def suspect(self, endpoint: Endpoint) -> None:
        """Leaves a silent endpoint. Behind a balancer, its idle connections may lead to the same silent node."""
        self._transport.close_idle(endpoint)
        self.leave(endpoint)
