"""Runs blocking calls for asyncio, and passes the cancellation of a task on to its call."""

import asyncio
import contextlib
import threading
from collections import deque
from collections.abc import Callable
from typing import Any, Protocol, TypeVar

from ._errors import RingError
from ._scope import Scope


class Closable(Protocol):
    def close(self) -> None: ...


T = TypeVar("T")
C = TypeVar("C", bound=Closable)

_IDLE_SECONDS = 30.0


class Workers:
    """A pool of daemon threads. With those of `ThreadPoolExecutor`, an open watch would keep Python from exiting."""

    def __init__(self, limit: float) -> None:
        self._limit = limit
        self._changed = threading.Condition(threading.Lock())
        self._jobs: deque[Callable[[], None]] = deque()
        self._threads = self._idle = 0

    def submit(self, job: Callable[[], None]) -> None:
        with self._changed:
            if len(self._jobs) >= self._idle and self._threads < self._limit:
                threading.Thread(target=self._work, name="ringmaster worker", daemon=True).start()
                self._threads += 1
            self._jobs.append(job)
            self._changed.notify()

    def _work(self) -> None:
        while True:
            with self._changed:
                self._idle += 1
                self._changed.wait_for(lambda: self._jobs, _IDLE_SECONDS)
                self._idle -= 1
                if not self._jobs:
                    self._threads -= 1
                    return
                job = self._jobs.popleft()
            job()

    def start(self, function: Callable[[], T], scope: Scope) -> asyncio.Future[T]:
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()

        def finish(setter: Callable[[Any], None], result: object) -> None:
            if not future.done():
                setter(result)

        def job() -> None:
            outcome: tuple[Callable[[Any], None], object]
            try:
                scope.check()
                outcome = (future.set_result, scope.run(function))
            except BaseException as error:
                outcome = (future.set_exception, error)
            # the loop may be closed
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(finish, *outcome)

        self.submit(job)
        return future

    async def run(self, function: Callable[[], T], scope: Scope | None = None, cancellable: bool = True) -> T:
        scope = scope or Scope()
        try:
            return await self.start(function, scope)
        except asyncio.CancelledError:
            if cancellable:
                scope.cancel()
            raise

    async def open(self, function: Callable[[], C]) -> C:
        """Like `run`. If the task is cancelled just as the call succeeds, this closes its result."""
        scope = Scope()

        def open_in_scope() -> C:
            opened = function()

            def close_later() -> None:
                self.submit(opened.close)

            try:
                scope.add(close_later)
            except RingError:
                close_later()
                raise
            return opened

        return await self.run(open_in_scope, scope)
