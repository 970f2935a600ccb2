"""Cancels blocking calls from another thread, and separates the state of forked processes."""

import os
import threading
from collections.abc import Callable
from contextvars import ContextVar
from typing import Generic, TypeVar

from ._errors import RingError

T = TypeVar("T")


class Scope:
    """Calls in a scope end when it is cancelled: their sockets are shut down, and their pauses end."""

    def __init__(self) -> None:
        # reentrant, because the garbage collector may close a watch at any point
        self._mutex = threading.RLock()
        self._interrupts: set[Callable[[], object]] = set()
        self.cancelled = False

    def cancel(self) -> None:
        with self._mutex:
            self.cancelled = True
            while self._interrupts:
                self._interrupts.pop()()

    def check(self) -> None:
        if self.cancelled:
            raise RingError("the client is closed")

    def add(self, interrupt: Callable[[], object]) -> None:
        with self._mutex:
            self.check()
            self._interrupts.add(interrupt)

    def discard(self, interrupt: Callable[[], object]) -> None:
        """After this, the interrupt is not called."""
        with self._mutex:
            self._interrupts.discard(interrupt)

    def sleep(self, seconds: float) -> None:
        woken = threading.Event()
        self.add(woken.set)
        try:
            woken.wait(max(seconds, 0))
        finally:
            self.discard(woken.set)
        self.check()

    def run(self, function: Callable[[], T]) -> T:
        previous = current_scope.set(self)
        try:
            return function()
        finally:
            current_scope.reset(previous)

    def spawn(self, name: str, function: Callable[[], None]) -> None:
        """Runs the function in a background thread, until it returns or the scope is cancelled."""

        def run() -> None:
            try:
                self.run(function)
            except RingError:
                if not self.cancelled:
                    raise

        threading.Thread(target=run, name=f"ringmaster {name}", daemon=True).start()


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
