"""The synchronous client."""

import math
import socket
from collections.abc import Callable, Generator, Iterable, Iterator
from typing import Any, Self, TypeVar, Unpack

from . import _keys, _values
from ._claim import Claim
from ._failover import Nodes
from ._live_map import LiveMap
from ._lock import Lock
from ._registration import Registration
from ._settings import Duration, Options, Settings, seconds
from ._values import Entry, Receipt
from ._watch import Event, follow

T = TypeVar("T")


class Client:
    """Reads and writes the keys of one cluster, through any node that responds. Threads and forks may share it."""

    def __init__(self, endpoints: str | Iterable[str] | None = None, **options: Unpack[Options]) -> None:
        """Checks the settings, but connects only for the first call. Endpoints are `host:port`, the nearest first."""
        self._nodes = Nodes(Settings(endpoints, options))

    def get(self, key: str) -> Entry | None:
        """Reads a key; `None` if it is absent."""
        found = _keys.read(self._nodes, _keys.get(key))
        return _values.entry(found) if "value" in found else None

    def put(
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
        """Writes `bytes`, or anything else as JSON. Without `ttl` or `keep_ttl`, the value never expires.

        If `if_match` or `if_absent` does not hold, it raises a `RingError` with the code `PRECONDITION_FAILED`.
        With `context`, it replaces only those versions, and others stay as siblings.
        """
        request = _keys.put(
            key, value, ttl=ttl, keep_ttl=keep_ttl, if_match=if_match, if_absent=if_absent, context=context
        )
        return _values.receipt(self._nodes.call(request).body)

    def delete(self, key: str, *, if_match: str | None = None) -> Receipt:
        """Deletes a key. Without `if_match`, that also succeeds if it is absent."""
        return _values.receipt(self._nodes.call(_keys.delete(key, if_match)).body)

    def renew(self, key: str, ttl: Duration, *, if_match: str | None = None) -> Receipt:
        """Keeps a value that has a TTL for at least `ttl` more. If it is gone, the error's code is `KEY_NOT_FOUND`."""
        return _values.receipt(self._nodes.call(_keys.renew(key, ttl, if_match)).body)

    def update(self, key: str, change: Callable[[Any], T], *, default: Any = None, ttl: Duration | None = None) -> T:
        """Replaces the value by `change(value)` atomically, keeps its deadline, and returns the new value.

        `change` runs again if another write came first, but only one of its results is stored.
        For an absent key it gets `default`, and the new value expires after `ttl`.
        """
        update = _keys.Update(self._nodes, key, default, ttl)
        while True:
            value = change(update.read())
            if update.write(value):
                return value

    def list(self, prefix: str = "") -> Iterator[str]:
        """Iterates over the keys with a prefix, in byte order. It reads page by page, so it is no snapshot."""
        cursor = None
        while True:
            keys, cursor = _keys.list_page(self._nodes, prefix, cursor)
            yield from keys
            if not cursor:
                return

    def watch(self, prefix: str) -> Generator[Event, None, None]:
        """Iterates over the state of the keys with a prefix, and then over their changes. It resumes on any node."""
        return follow(self._nodes, {"prefix": _keys.check_prefix(prefix)})

    def watch_key(self, key: str) -> Generator[Event, None, None]:
        """Like `watch`, for one key."""
        return follow(self._nodes, {"key": _keys.check_key(key)})

    def live_map(self, prefix: str) -> LiveMap:
        """Loads the keys with a prefix, and keeps them current in the background."""
        return LiveMap(self._nodes, prefix)

    def register(self, key: str, value: Any, *, ttl: Duration) -> Registration:
        """Writes a value, and keeps it until the registration is closed, or for `ttl` after this process dies."""
        return Registration(self._nodes, key, value, seconds("ttl", ttl, least=1))

    def lock(self, key: str, *, ttl: Duration, timeout: Duration | None = None, holder: str | None = None) -> Lock:
        """Waits until this process holds the lock. If the process dies, the lock expires after `ttl`.

        If another process still holds it after `timeout`, it raises `LockHeldError`.
        `holder`, by default the host name, appears in `ringmaster list --locks`.
        """
        claim = Claim(self._nodes, key, seconds("ttl", ttl, least=1), str(holder or socket.gethostname()))
        return Lock(claim, claim.acquire(math.inf if timeout is None else seconds("timeout", timeout)))

    def close(self) -> None:
        """Releases the locks and registrations of this process, and ends its maps, watches and connections."""
        self._nodes.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
