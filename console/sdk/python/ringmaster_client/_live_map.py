"""A copy of a prefix in memory, and the thread that keeps it current in each process."""

import contextlib
import math
import sys
import threading
from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from time import monotonic
from types import MappingProxyType
from typing import Any, Self

from ._entries import GONE, Entries
from ._errors import ClosedError, RingError, log
from ._failover import Backoff, Nodes
from ._keys import check_prefix
from ._map_state import MapState
from ._scope import PerProcess, Scope, Wakeup
from ._watch import follow

_CATCH_UP = 1.0
"""How long the first reads in a forked process wait for a current state."""
_NORMAL_AGE = 10.0


class _Follower:
    """The background thread of a map in one process."""

    def __init__(self) -> None:
        self.scope = Scope()
        self.start_once = threading.Lock()
        self.created = monotonic()
        self.loading = Scope()
        """Cancelled at the first state or error."""


def _instruction() -> tuple[object, ...]:
    """The place in the program that has called the method of the map."""
    frame = sys._getframe(3)
    return id(frame), frame.f_code, frame.f_lasti


class _Listing(threading.local):
    """The rest of the entries whose keys a thread has listed last.

    `dict(map)` and `{**map}` list the keys and then look up each one, all within one instruction of the program.
    """

    rest: Iterator[tuple[str, Any]] | None = None
    instruction: tuple[object, ...] = ()

    def begin(self, entries: dict[str, Any]) -> None:
        self.rest, self.instruction = iter(entries.items()), _instruction()

    def take(self, key: str) -> Any:
        """The listed value, if this lookup belongs to such a copy. So a copy never mixes two states."""
        if self.rest:
            listed, value = next(self.rest, (None, GONE))
            if listed is key and _instruction() == self.instruction:
                return value
            self.rest = None
        return GONE


class LiveMap(Mapping[str, Any]):
    """A read-only mapping of the keys with a prefix, which a background thread keeps current.

    While no node serves it, it keeps its last state, and its `age` grows.
    """

    def __init__(self, nodes: Nodes, prefix: str, linger: float) -> None:
        self._nodes, self._prefix = nodes, check_prefix(prefix)
        self._state = MapState(linger)
        self._followers = PerProcess(_Follower)
        self._listing = _Listing()
        self._is_closed = False
        self._refusal: RingError | None = None
        self._stale_reason: str | None = None
        follower = self._followers.get()
        try:
            self._start(follower)
            Wakeup().wait(math.inf, (follower.loading, *nodes.scopes()))
            nodes.check()
            if self._refusal:
                raise self._refusal
        except BaseException:
            self.close()
            raise

    def _start(self, follower: _Follower) -> None:
        if follower.start_once.acquire(blocking=False):
            try:
                self._nodes.dependents.add(self, self.close)
            except ClosedError:
                return self.close()
            follower.scope.spawn(f"map {self._prefix}", lambda: self._run(follower), self._abandon)

    def _abandon(self, error: RingError) -> None:
        self._refusal = error
        self._followers.get().loading.cancel()

    def _run(self, follower: _Follower) -> None:
        backoff = Backoff(first=1, longest=5)
        while True:
            try:
                self._apply_events(follower)
            except RingError as error:
                self._nodes.check()
                if follower.loading.cancelled and not self._refusal:
                    self._warn(error)
                self._refusal = error
                follower.loading.cancel()
            backoff.pause(self._nodes)

    def _apply_events(self, follower: _Follower) -> None:
        has_warned = False
        with contextlib.closing(follow(self._nodes, {"prefix": self._prefix})) as events:
            for event in events:
                self._state.apply(event, monotonic())
                if event.type == "synced":
                    self._refusal, self._stale_reason, has_warned = None, None, False
                    follower.loading.cancel()
                elif event.type == "stale":
                    self._stale_reason = event.reason
                    if follower.loading.cancelled and not has_warned and self.age > _NORMAL_AGE:
                        self._warn(event.reason)
                        has_warned = True

    def _warn(self, reason: object) -> None:
        log.warning("the live map of %r is not current: %s; retrying", self._prefix, reason)

    def _current(self) -> tuple[Entries, float]:
        follower = self._followers.get()
        if not follower.loading.cancelled and not self._is_closed:
            self._start(follower)
            Wakeup().wait(follower.created + _CATCH_UP - monotonic(), (follower.loading,))
        return self._state.published

    @property
    def error(self) -> RingError | None:
        """Why the map is not current: the nodes refuse its watch, its `age` is over 10 s, or its thread has died."""
        if self.age <= _NORMAL_AGE or self._refusal or self._is_closed:
            return self._refusal
        error = RingError(f"the live map of {self._prefix!r} is not current: {self._stale_reason or 'no response'}")
        error.temporary = True
        return error

    def snapshot(self) -> Mapping[str, Any]:
        """The current state, which never changes."""
        return MappingProxyType(self._whole())

    @property
    def age(self) -> float:
        """The map has every write that was acknowledged more than this many seconds ago; normally below 10."""
        _, complete_at = self._current()
        return monotonic() - complete_at

    def _entries(self) -> Entries:
        return self._current()[0]

    def _whole(self) -> dict[str, Any]:
        return self._entries().whole()

    def __getitem__(self, key: str) -> Any:
        value = self._listing.take(key)
        if value is GONE and (value := self._entries().get(key)) is GONE:
            raise KeyError(key)
        return value

    def __len__(self) -> int:
        return self._current()[0].size

    def __contains__(self, key: Any) -> bool:
        return self._entries().get(key) is not GONE

    def get(self, key: str, default: Any = None) -> Any:
        value = self._entries().get(key)
        return default if value is GONE else value

    def __iter__(self) -> Iterator[str]:
        return iter(self._whole())

    # the inherited views would look up each key in a later state
    def keys(self) -> KeysView[str]:
        entries = self._whole()
        self._listing.begin(entries)
        return entries.keys()

    def values(self) -> ValuesView[Any]:
        return self._whole().values()

    def items(self) -> ItemsView[str, Any]:
        return self._whole().items()

    def __repr__(self) -> str:
        return f"LiveMap({self._prefix!r}, {self._state.published[0].whole()!r})"

    def close(self) -> None:
        """Stops following the prefix. The last state stays readable."""
        self._is_closed = True
        self._nodes.dependents.remove(self)
        follower = self._followers.get()
        follower.scope.cancel()
        follower.loading.cancel()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()
