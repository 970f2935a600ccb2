"""A copy of a prefix in memory. It changes only at `synced`, so readers never see a part of a reset."""

import contextlib
import math
import threading
from collections.abc import ItemsView, Iterator, KeysView, Mapping, ValuesView
from time import monotonic
from types import MappingProxyType
from typing import Any, Self

from ._errors import RingError, log
from ._failover import Backoff, Nodes
from ._keys import check_prefix
from ._scope import PerProcess, Scope
from ._watch import follow

_CATCH_UP = 1.0
"""How long the first reads in a forked process wait for a current state."""


class _Follower:
    """The background thread of a map in one process."""

    def __init__(self) -> None:
        self.scope = Scope()
        self.start_once = threading.Lock()
        self.created = monotonic()
        self.has_result = threading.Event()


class LiveMap(Mapping[str, Any]):
    """A read-only mapping of the keys with a prefix, which a background thread keeps current.

    While no node serves it, it keeps its last state, and its `age` grows.
    """

    def __init__(self, nodes: Nodes, prefix: str) -> None:
        self._nodes, self._prefix = nodes, check_prefix(prefix)
        self._state: tuple[dict[str, Any], float] = ({}, -math.inf)
        self._followers = PerProcess(_Follower)
        self._is_closed = False
        self.error: RingError | None = None
        """Why no node accepts the watch, such as a revoked token. The map keeps trying."""

        scope, follower = nodes.scope, self._followers.get()
        scope.add(follower.has_result.set)
        try:
            self._start(follower)
            follower.has_result.wait()
            scope.check()
            if self.error:
                raise self.error
        except BaseException:
            self.close()
            raise
        finally:
            scope.discard(follower.has_result.set)

    def _start(self, follower: _Follower) -> None:
        if follower.start_once.acquire(blocking=False):
            self._nodes.adopt(self)
            follower.scope.spawn(f"map {self._prefix}", lambda: self._run(follower))

    def _run(self, follower: _Follower) -> None:
        backoff = Backoff(first=1, longest=5)
        while True:
            try:
                self._apply_events(follower)
            except RingError as error:
                follower.scope.check()
                if follower.has_result.is_set() and not self.error:
                    log.warning("the live map of %r is not current: %s; retrying", self._prefix, error)
                self.error = error
                follower.has_result.set()
            backoff.pause(follower.scope)

    def _apply_events(self, follower: _Follower) -> None:
        # the next state, once it differs from the published one
        pending: dict[str, Any] | None = None
        with contextlib.closing(follow(self._nodes, {"prefix": self._prefix})) as events:
            for event in events:
                if event.type == "reset":
                    pending = {}
                elif event.type == "synced":
                    self._state = (self._state[0] if pending is None else pending, monotonic() - event.age)
                    pending, self.error = None, None
                    follower.has_result.set()
                elif event.type != "stale":
                    pending = self._state[0].copy() if pending is None else pending
                    if event.type == "put":
                        pending[event.key] = event.value
                    else:
                        pending.pop(event.key, None)

    def _current(self) -> tuple[dict[str, Any], float]:
        follower = self._followers.get()
        if not follower.has_result.is_set() and not self._is_closed:
            self._start(follower)
            follower.has_result.wait(max(follower.created + _CATCH_UP - monotonic(), 0))
        return self._state

    def snapshot(self) -> Mapping[str, Any]:
        """The current state, which never changes."""
        return MappingProxyType(self._current()[0])

    @property
    def age(self) -> float:
        """The map has every write that was acknowledged more than this many seconds ago; normally below 10."""
        _, complete_at = self._current()
        return monotonic() - complete_at

    def __getitem__(self, key: str) -> Any:
        return self._current()[0][key]

    def __len__(self) -> int:
        return len(self._current()[0])

    def __iter__(self) -> Iterator[str]:
        return iter(self._current()[0])

    # the inherited views would look up each key in a later state
    def keys(self) -> KeysView[str]:
        return self._current()[0].keys()

    def values(self) -> ValuesView[Any]:
        return self._current()[0].values()

    def items(self) -> ItemsView[str, Any]:
        return self._current()[0].items()

    def __repr__(self) -> str:
        return f"LiveMap({self._prefix!r}, {self._state[0]!r})"

    def close(self) -> None:
        """Stops following the prefix. The last state stays readable."""
        self._is_closed = True
        self._nodes.forget(self)
        follower = self._followers.get()
        follower.scope.cancel()
        follower.has_result.set()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
