"""Limits how many calls run at once. The others wait in the order of their arrival.

The first tickets in one list are those that run. Each step on that list is atomic, so there is no mutex, and a signal
handler can make calls too.
"""

import contextlib
import math
from collections.abc import Callable, Sequence
from time import monotonic

from ._errors import RingError
from ._scope import Scope, Wakeup

_LONGEST_WAIT = 1.0
"""No lease is shorter, so a waiter oversleeps none that begins during its wait."""


class Queue:
    def __init__(self, width: int, lease: float | None = None) -> None:
        """With `lease`, each ticket loses its place after so many seconds."""
        self.width, self.lease = width, lease
        self.tickets: list[Ticket] = []
        self.served = -math.inf
        """When a node last gave one of its calls a result."""
        self.busy_since = -math.inf
        """When a ticket last found it empty."""
        self._failure: tuple[float, RingError | None] = (-math.inf, None)

    def fail(self, error: RingError) -> None:
        """Notes that no node has served a call."""
        self._failure = (monotonic(), error)

    def stall(self, since: float, seconds: float) -> RingError | None:
        """The last error, if the calls after `since` have only failed for so long."""
        failed, error = self._failure
        return error if failed - max(since, self.served) >= seconds else None

    def admit(self) -> None:
        for ticket in self.tickets[: self.width]:
            if not ticket.is_admitted:
                if self.lease:
                    ticket.lease = (monotonic() + self.lease, None)
                ticket.is_admitted = True
                if ticket.wake:
                    ticket.wake()


class Ticket:
    """The place of one call. Its owner calls `leave` in any case."""

    def __init__(self, queue: Queue) -> None:
        self.queue = queue
        self.is_admitted = self._has_joined = False
        self.wake: Callable[[], None] | None = None
        self.lease: tuple[float, Callable[[], None] | None] | None = None
        """When a waiter may take its place while the call continues, and what that waiter does first."""

    def join(self) -> None:
        """Takes the last place. A ticket does so only once."""
        if not self._has_joined:
            self._has_joined = True
            if not self.queue.tickets:
                self.queue.busy_since = monotonic()
            self.queue.tickets.append(self)
            self.queue.admit()

    def leave(self) -> None:
        with contextlib.suppress(ValueError):
            self.queue.tickets.remove(self)
        self.queue.admit()

    def poll(self) -> float:
        """Ends the leases that are over. Returns how long to wait for `wake` before the next poll; 0 if admitted."""
        now, pause = monotonic(), _LONGEST_WAIT
        for running in self.queue.tickets[: self.queue.width]:
            end, on_end = running.lease or (math.inf, None)
            if end > now:
                pause = min(pause, end - now)
                continue
            if on_end:
                on_end()
            running.leave()
        # an exception from a signal handler may have cut a `leave` short
        self.queue.admit()
        return 0 if self.is_admitted else pause

    def wait(self, scopes: Sequence[Scope], until: float = math.inf) -> None:
        """Joins the queue, and returns when it is admitted, or at the moment `until`."""
        self.join()
        while not self.is_admitted:
            wakeup = Wakeup()
            self.wake = wakeup.set
            wakeup.wait(min(self.poll(), until - monotonic()), scopes)
            for scope in scopes:
                scope.check()
            if monotonic() >= until:
                return
