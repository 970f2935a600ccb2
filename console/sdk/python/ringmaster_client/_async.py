"""The client for asyncio. It runs the synchronous client in threads, so a blocked event loop stops no renewal."""

import contextlib
import inspect
import math
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterable
from functools import partial
from typing import Any, Generic, Self, TypeVar, Unpack, overload

from . import _keys, _values
from ._client import Client
from ._errors import RingError
from ._live_map import LiveMap
from ._lock import Lock
from ._registration import Registration
from ._scope import PerProcess, Scope
from ._settings import Duration, Options
from ._values import Entry, Receipt
from ._watch import Event
from ._workers import Workers

T = TypeVar("T")

_waits = PerProcess(lambda: Workers(math.inf))
"""For watches and locks, which may block for ever, and so must not take the threads of other calls."""


async def _finish(function: Callable[[], None]) -> None:
    """Runs a release to its end, even if the task is cancelled."""
    await _waits.get().run(function, cancellable=False)


class AsyncLock:
    """Like `Lock`, for `async with`."""

    def __init__(self, lock: Lock) -> None:
        self._lock = lock
        self.fence = lock.fence
        """The fencing token: greater than that of every earlier holder."""

    def held(self) -> bool:
        """Whether work under the lock may continue. It sends no request, and once false it stays false."""
        return self._lock.held()

    async def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Waits until the lock is lost or released, and returns false if the timeout ends first."""
        return await _waits.get().run(partial(self._lock.wait_lost, timeout))

    async def release(self) -> None:
        await _finish(self._lock.release)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: object) -> None:
        await _finish(partial(self._lock.__exit__, *error))


class AsyncRegistration:
    """Like `Registration`, for `async with`."""

    def __init__(self, registration: Registration) -> None:
        self._registration = registration

    @property
    def error(self) -> RingError | None:
        """Why the last heartbeat failed."""
        return self._registration.error

    async def close(self) -> None:
        await _finish(self._registration.close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


R = TypeVar("R", AsyncLock, AsyncRegistration)


class Opening(Generic[R]):
    """Works with both `await` and `async with`."""

    def __init__(self, open: Callable[[], Coroutine[Any, Any, R]]) -> None:
        self._open: Callable[[], Coroutine[Any, Any, R]] = open

    def __await__(self) -> Generator[Any, None, R]:
        return self._open().__await__()

    async def __aenter__(self) -> R:
        self._opened: R = await self
        return self._opened

    async def __aexit__(self, *error: object) -> None:
        await self._opened.__aexit__(*error)


class AsyncClient:
    """Like `Client`, whose methods have the details. A cancelled write has an unknown outcome."""

    def __init__(self, endpoints: str | Iterable[str] | None = None, **options: Unpack[Options]) -> None:
        self._client = Client(endpoints, **options)
        self._calls = PerProcess(lambda: Workers(64))

    async def get(self, key: str) -> Entry | None:
        """Reads a key; `None` if it is absent."""
        return await self._calls.get().run(partial(self._client.get, key))

    async def put(
        self,
        key: str,
        value: Any,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        if_match: str | None = None,
        if_absent: bool = False,
        context: str | None = None,
    ) -> Receipt:
        """Writes `bytes`, or anything else as JSON."""
        # encoded here, because other tasks may modify the value while a thread reads it
        request = _keys.put(
            key, value, ttl=ttl, keep_ttl=keep_ttl, if_match=if_match, if_absent=if_absent, context=context
        )
        return _values.receipt((await self._calls.get().run(partial(self._client._nodes.call, request))).body)

    async def delete(self, key: str, *, if_match: str | None = None) -> Receipt:
        """Deletes a key."""
        return await self._calls.get().run(partial(self._client.delete, key, if_match=if_match))

    async def renew(self, key: str, ttl: Duration, *, if_match: str | None = None) -> Receipt:
        """Keeps a value that has a TTL for at least `ttl` more."""
        return await self._calls.get().run(partial(self._client.renew, key, ttl, if_match=if_match))

    @overload
    async def update(
        self, key: str, change: Callable[[Any], Awaitable[T]], *, default: Any = None, ttl: Duration | None = None
    ) -> T: ...
    @overload
    async def update(
        self, key: str, change: Callable[[Any], T], *, default: Any = None, ttl: Duration | None = None
    ) -> T: ...
    async def update(
        self, key: str, change: Callable[[Any], Any], *, default: Any = None, ttl: Duration | None = None
    ) -> Any:
        """Replaces the value by `change(value)` atomically. `change` runs in the calling task, and may be async."""
        update = _keys.Update(self._client._nodes, key, default, ttl)
        while True:
            value = change(await self._calls.get().run(update.read))
            if inspect.isawaitable(value):
                value = await value
            if await self._calls.get().run(partial(update.write, value)):
                return value

    async def list(self, prefix: str = "") -> AsyncIterator[str]:
        """Iterates over the keys with a prefix, in byte order."""
        cursor = None
        while True:
            keys, cursor = await self._calls.get().run(partial(_keys.list_page, self._client._nodes, prefix, cursor))
            for key in keys:
                yield key
            if not cursor:
                return

    def watch(self, prefix: str) -> AsyncGenerator[Event, None]:
        """Iterates over the state of the keys with a prefix, and then over their changes."""
        return _iterate(self._client.watch(prefix))

    def watch_key(self, key: str) -> AsyncGenerator[Event, None]:
        """Like `watch`, for one key."""
        return _iterate(self._client.watch_key(key))

    async def live_map(self, prefix: str) -> LiveMap:
        """Loads the keys with a prefix, and keeps them current in the background. Reading the map needs no `await`."""
        return await _waits.get().open(partial(self._client.live_map, prefix))

    def register(self, key: str, value: Any, *, ttl: Duration) -> Opening[AsyncRegistration]:
        """Writes a value, and keeps it until the registration is closed, or for `ttl` after this process dies."""

        async def register() -> AsyncRegistration:
            return AsyncRegistration(await _waits.get().open(partial(self._client.register, key, value, ttl=ttl)))

        return Opening(register)

    def lock(
        self, key: str, *, ttl: Duration, timeout: Duration | None = None, holder: str | None = None
    ) -> Opening[AsyncLock]:
        """Waits until this process holds the lock."""

        async def lock() -> AsyncLock:
            acquire = partial(self._client.lock, key, ttl=ttl, timeout=timeout, holder=holder)
            return AsyncLock(await _waits.get().open(acquire))

        return Opening(lock)

    async def close(self) -> None:
        """Releases the locks and registrations of this process, and ends its maps, watches and connections."""
        await _finish(self._client.close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


async def _iterate(events: Generator[Event, None, None]) -> AsyncGenerator[Event, None]:
    scope = Scope()
    try:
        while True:
            yield await _waits.get().run(events.__next__, scope)
    finally:
        scope.cancel()
        # if a thread is still in the generator, the cancellation ends it there
        with contextlib.suppress(ValueError):
            events.close()
