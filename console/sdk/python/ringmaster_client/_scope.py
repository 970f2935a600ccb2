"""Cancels blocking calls from another thread, and separates the state of forked processes.

`close` may run in a signal handler, between any two lines of its own thread. So nothing that it uses has a mutex that
is not reentrant, which rules out `threading.Event` and `Condition`.
"""

import contextlib
import os
import threading
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from typing import Generic, Literal, TypeVar

from ._errors import ClosedError, RingError, died, log

T = TypeVar("T")

Background = Literal["heartbeat", "release"]


class Wakeup:
    """Ends the current or next wait of one thread."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def set(self) -> None:
        with contextlib.suppress(RuntimeError):
            self._lock.release()

    def wait(self, seconds: float, scopes: Sequence["Scope"] = ()) -> None:
        """Also returns when one of the scopes is cancelled."""
        try:
            with contextlib.suppress(ClosedError):
                for scope in scopes:
                    scope.add(self.set)
                self._lock.acquire(timeout=min(max(seconds, 0), threading.TIMEOUT_MAX))
        finally:
            for scope in scopes:
                scope.discard(self.set)


class Scope:
    """Calls in a scope end when it is cancelled: their sockets are shut down, and their pauses end."""

    def __init__(self, background: Background | None = None) -> None:
        self.background = background
        """Calls in a background scope have this queue, and continue after the client is closed."""
        self._mutex = threading.RLock()
        self._interrupts: set[Callable[[], object]] = set()
        self.cancelled = False

    def cancel(self) -> None:
        with self._mutex:
            self.cancelled = True
            # a copy, because the garbage collector may close a watch at any point
            for interrupt in list(self._interrupts):
                self._interrupts.discard(interrupt)
                interrupt()

    def check(self) -> None:
        if self.cancelled:
            raise ClosedError("the client is closed")

    def add(self, interrupt: Callable[[], object]) -> None:
        with self._mutex:
            # in this order, because a signal handler may cancel between the two
            self._interrupts.add(interrupt)
            self.check()

    def discard(self, interrupt: Callable[[], object]) -> None:
        """After this, the interrupt is not called."""
        with self._mutex:
            self._interrupts.discard(interrupt)

    def run(self, function: Callable[[], T]) -> T:
        previous = current_scope.set(self)
        try:
            return function()
        finally:
            current_scope.reset(previous)

    def spawn(
        self, name: str, function: Callable[[], None], on_death: Callable[[RingError], None], daemon: bool = True
    ) -> None:
        """Runs the function in a thread, until it returns or is cancelled. Any other end is logged and reported."""

        def run() -> None:
            try:
                self.run(function)
            except ClosedError:
                pass
            except BaseException as cause:
                error = died(name, cause)
                on_death(error)
                log.error("%s", error, exc_info=cause)

        threading.Thread(target=run, name=f"ringmaster {name}", daemon=daemon).start()


current_scope: ContextVar[Scope | None] = ContextVar("ringmaster_scope", default=None)


class PerProcess(Generic[T]):
    """A value of which each process has its own.

    A forked child must not share its parent's sockets, lacks its threads, and may inherit a locked mutex.
    The process ID also detects forks by C code, which `os.register_at_fork` can miss.
    """

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._values: dict[int, T] = {}

    def get(self) -> T:
        pid = os.getpid()
        try:
            return self._values[pid]
        except KeyError:
            # atomic, so threads that race here get the same value
            return self._values.setdefault(pid, self._create())
