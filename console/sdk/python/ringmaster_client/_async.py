"""The client for asyncio. It runs the synchronous client in threads, so a blocked event loop stops no renewal."""

import asyncio
import contextlib
import inspect
import math
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterable
from functools import partial
from time import monotonic
from typing import Any, Self, TypeVar, Unpack, get_args, overload

from . import _keys, _values
from ._claim import Claim
from ._client import Client
from ._errors import RingError
from ._keys import UNCONDITIONAL
from ._live_map import LiveMap
from ._lock import Lock, acquire
from ._queue import Ticket
from ._registration import Registration
from ._scope import PerProcess, Scope
from ._settings import Duration, Options
from ._transport import Kind, Request
from ._values import Entry, Receipt
from ._watch import Event
from ._workers import Workers

T = TypeVar("T")

_THREADS = 128
"""For each kind of call. It is more than run at once, because an unanswered write keeps its thread."""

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
        self._lock.__enter__()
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


R = TypeVar("R", AsyncLock, AsyncRegistration, LiveMap)


class Opening(Coroutine[Any, Any, R]):
    """A coroutine that also works with `async with`."""

    def __init__(self, open: Callable[[], Coroutine[Any, Any, R]]) -> None:
        self._open: Callable[[], Coroutine[Any, Any, R]] = open
        # created at once, so that Python warns of a missing `await`
        self._first: Coroutine[Any, Any, R] = open()
        self._was_awaited = False
        self._entered: R | None = None

    def send(self, value: Any, /) -> Any:
        return self._first.send(value)

    def throw(self, *error: Any) -> Any:
        return self._first.throw(*error)

    def close(self) -> None:
        self._first.close()

    def __await__(self) -> Generator[Any, None, R]:
        was_awaited, self._was_awaited = self._was_awaited, True
        return (self._open() if was_awaited else self._first).__await__()

    async def __aenter__(self) -> R:
        opened = await self
        if self._entered is not None:
            # `__aexit__` could not distinguish the two blocks
            await opened.__aexit__(RuntimeError)
            raise RuntimeError("another `async with` block still uses this object; call the client again for each")
        self._entered = await opened.__aenter__()
        return opened

    async def __aexit__(self, *error: object) -> None:
        entered, self._entered = self._entered, None
        if entered is not None:
            await entered.__aexit__(*error)


class AsyncClient:
    """Like `Client`, whose methods have the details. A cancelled write has an unknown outcome."""

    def __init__(self, endpoints: str | Iterable[str] | None = None, **options: Unpack[Options]) -> None:
        self._client = Client(endpoints, **options)
        self._nodes = self._client._nodes
        self._calls = PerProcess(lambda: {kind: Workers(_THREADS) for kind in get_args(Kind)})

    def _run(self, kind: str, function: Callable[..., T], *arguments: object) -> Awaitable[T]:
        return self._calls.get()[kind].run(partial(function, *arguments))

    async def _call(self, request: Request) -> Any:
        return (await self._run(request.kind, self._nodes.call, request)).body

    async def get(self, key: str) -> Entry | None:
        """Reads a key; `None` if it is absent."""
        return await self._run("read", _keys.read_entry, self._nodes, _keys.get(key))

    async def get_many(self, keys: Iterable[str]) -> dict[str, Entry]:
        """Reads any number of keys in batches, and returns those that exist, in the given order."""
        entries: dict[str, Entry] = {}
        for batch, request in _keys.batches(keys):
            entries |= await self._run("read", _keys.read_batch, self._nodes, batch, request)
        return entries

    async def put(
        self,
        key: str,
        value: Any,
        *,
        ttl: Duration | None = None,
        keep_ttl: bool = False,
        if_match: str | None = UNCONDITIONAL,
        if_absent: bool = False,
        context: str | None = None,
    ) -> Receipt:
        """Writes `bytes`, or anything else as JSON."""
        if_match = _keys.condition(if_match, if_absent)
        # encoded here, because other tasks may modify the value while a thread reads it
        request = _keys.put(
            key, value, ttl=ttl, keep_ttl=keep_ttl, if_match=if_match, if_absent=if_absent, context=context
        )
        return _values.receipt(await self._call(request))

    async def delete(self, key: str, *, if_match: str | None = UNCONDITIONAL) -> Receipt:
        """Deletes a key."""
        return _values.receipt(await self._call(_keys.delete(key, _keys.condition(if_match))))

    async def renew(self, key: str, ttl: Duration, *, if_match: str | None = UNCONDITIONAL) -> Receipt:
        """Keeps a value that has a TTL for at least `ttl` more."""
        return _values.receipt(await self._call(_keys.renew(key, ttl, _keys.condition(if_match))))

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
        update = _keys.Update(self._nodes, key, default, ttl)
        try:
            await _wait_for(update.turn, self._nodes.scopes()[-1])
            while True:
                value = change(await self._run("read", update.read))
                if inspect.isawaitable(value):
                    value = await value
                if await self._run("write", update.write, value):
                    return value
        finally:
            update.turn.leave()

    async def list(self, prefix: str = "") -> AsyncIterator[str]:
        """Iterates over the keys with a prefix, in byte order."""
        cursor = None
        while True:
            page = await self._call(_keys.list_page(prefix, cursor))
            for key in page["keys"]:
                yield key
            if not (cursor := page.get("cursor")):
                return

    async def items(self, prefix: str = "") -> AsyncIterator[tuple[str, Entry]]:
        """Like `list`, with the entry of each key."""
        cursor = None
        while True:
            items, cursor = await self._run("items", _keys.read_items, self._nodes, prefix, cursor)
            for item in items:
                yield item
            if not cursor:
                return

    def watch(self, prefix: str) -> AsyncGenerator[Event, None]:
        """Iterates over the state of the keys with a prefix, and then over their changes."""
        return _Events(self._client.watch(prefix))

    def watch_key(self, key: str) -> AsyncGenerator[Event, None]:
        """Like `watch`, for one key."""
        return _Events(self._client.watch_key(key))

    def live_map(self, prefix: str, *, linger: Duration = 0) -> Opening[LiveMap]:
        """Loads the keys with a prefix, and keeps them current in the background. Reading the map needs no `await`."""

        async def live_map() -> LiveMap:
            return await _waits.get().open(partial(self._client.live_map, prefix, linger=linger))

        return Opening(live_map)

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
            claim = Claim(self._nodes, key, ttl, timeout, holder)
            try:
                await _wait_for(claim.turn, self._nodes.scopes()[-1], claim.deadline)
                claim.check_turn()
                return AsyncLock(await _waits.get().open(partial(acquire, claim)))
            except BaseException:
                claim.turn.leave()
                raise

        return Opening(lock)

    async def close(self) -> None:
        """Ends all calls, maps and watches, and releases the locks and registrations of this process."""
        await _finish(self._client.close)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


async def _wait_for(turn: Ticket, client: Scope, until: float = math.inf) -> None:
    """Like `Ticket.wait`, but takes no thread, because any number of calls may be waiting."""
    loop, woken = asyncio.get_running_loop(), asyncio.Event()

    def wake() -> None:
        # the loop may be closed
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(woken.set)

    turn.wake = wake
    turn.join()
    try:
        client.add(wake)
        while (pause := min(turn.poll(), until - monotonic())) > 0:
            timer = loop.call_later(pause, woken.set)
            try:
                await woken.wait()
            finally:
                timer.cancel()
            woken.clear()
            client.check()
    finally:
        client.discard(wake)


class _Events(AsyncGenerator[Event, None]):
    """The events of a watch. A cancellation would end a real generator; this one keeps the event for the next call."""

    def __init__(self, events: Generator[Event, None, None]) -> None:
        self._events, self._scope = events, Scope()
        self._next: asyncio.Future[Event | None] | None = None

    async def asend(self, _: None, /) -> Event:
        while not self._scope.cancelled:
            self._next = self._next or _waits.get().start(partial(next, self._events, None), self._scope)
            if self._next.done():
                done, self._next = self._next, None
                if event := done.result():
                    return event
                break
            await asyncio.wait([self._next])
        raise StopAsyncIteration

    async def athrow(self, error: Any, value: Any = None, traceback: Any = None, /) -> Event:
        self._end()
        raise value or error

    def _end(self) -> None:
        self._scope.cancel()
        if self._next:
            # the loop may be closed
            with contextlib.suppress(RuntimeError):
                self._next.cancel()
        # if a thread is still in the generator, the cancellation ends it there
        with contextlib.suppress(ValueError):
            self._events.close()

    __del__ = _end
