"""The locks, registrations and maps that end with their client."""

from collections.abc import Callable
from time import monotonic

from ._scope import Scope, Wakeup

Stop = Callable[[], Callable[[float], None] | None]
"""Stops a dependent without waiting, and returns the part that sends requests until a deadline, if any."""

_GRACE = 1.0
"""How long `close` waits for blocks and withdrawals. It may run inside a block, which cannot end before it."""
_POLL = 0.005


class Dependents:
    def __init__(self, client: Scope) -> None:
        self._client = client
        self._stops: dict[int, Stop] = {}

    def add(self, dependent: object, stop: Stop) -> None:
        """Raises `ClosedError` if the client is closed; the caller then ends and removes the dependent itself."""
        # in this order, so that either `close` finds it, or it finds the client closed
        self._stops[id(dependent)] = stop
        self._client.check()

    def remove(self, dependent: object) -> None:
        self._stops.pop(id(dependent), None)

    def close(self, until: float) -> None:
        """Call it after the client's scope is cancelled. All releases together end at the moment `until`."""
        deadline = monotonic() + _GRACE
        # all stop first, so that no work continues while a release is slow
        for release in [stop() for stop in self._stops.copy().values()]:
            if release:
                release(until)
        while self._stops and monotonic() < deadline:
            Wakeup().wait(_POLL)
