"""The synchronous client."""

from collections.abc import Callable, Generator, Iterable, Iterator
from typing import Any, Self, TypeVar, Unpack

from . import _keys, _values
from ._claim import Claim
from ._failover import Nodes
from ._keys import UNCONDITIONAL
from ._live_map import LiveMap
from ._lock import Lock, acquire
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
        return _keys.read_entry(self._nodes, _keys.get(key))

    def get_many(self, keys: Iterable[str]) -> dict[str, Entry]:
        """Reads any number of keys in batches, and returns those that exist, in the given order. It is no snapshot."""
        entries: dict[str, Entry] = {}
        for batch, request in _keys.batches(keys):
            entries |= _keys.read_batch(self._nodes, batch, request)
        return entries

    def put(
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
        """Writes `bytes`, or anything else as JSON. Without `ttl` or `keep_ttl`, the value never expires.

        If `if_match` or `if_absent` does not hold, it raises a `RingError` with the code `PRECONDITION_FAILED`.
        With `context`, it replaces only those versions, and others stay as siblings.
        """
        if_match = _keys.condition(if_match, if_absent)
        request = _keys.put(
            key, value, ttl=ttl, keep_ttl=keep_ttl, if_match=if_match, if_absent=if_absent, context=context
        )
        return _values.receipt(self._nodes.call(request).body)

    def delete(self, key: str, *, if_match: str | None = UNCONDITIONAL) -> Receipt:
        """Deletes a key. Without `if_match`, that also succeeds if it is absent."""
        return _values.receipt(self._nodes.call(_keys.delete(key, _keys.condition(if_match))).body)

    def renew(self, key: str, ttl: Duration, *, if_match: str | None = UNCONDITIONAL) -> Receipt:
        """Keeps a value that has a TTL for at least `ttl` more. If it is gone, the error's code is `KEY_NOT_FOUND`."""
        return _values.receipt(self._nodes.call(_keys.renew(key, ttl, _keys.condition(if_match))).body)

    def update(self, key: str, change: Callable[[Any], T], *, default: Any = None, ttl: Duration | None = None) -> T:
        """Replaces the value by `change(value)` atomically, keeps its deadline, and returns the new value.

        `change` runs again if another write came first, but only one of its results is stored.
        For an absent key it gets `default`, and the new value expires after `ttl`.
        """
        update = _keys.Update(self._nodes, key, default, ttl)
        try:
            update.turn.wait(self._nodes.scopes())
            while True:
                value = change(update.read())
                if update.write(value):
                    return value
        finally:
            update.turn.leave()

    def list(self, prefix: str = "") -> Iterator[str]:
        """Iterates over the keys with a prefix, in byte order. It reads page by page, so it is no snapshot."""
        cursor = None
        while True:
            page = self._nodes.call(_keys.list_page(prefix, cursor)).body
            yield from page["keys"]
            if not (cursor := page.get("cursor")):
                return

    def items(self, prefix: str = "") -> Iterator[tuple[str, Entry]]:
        """Like `list`, with the entry of each key."""
        cursor = None
        while True:
            items, cursor = _keys.read_items(self._nodes, prefix, cursor)
            yield from items
            if not cursor:
                return

    def watch(self, prefix: str) -> Generator[Event, None, None]:
        """Iterates over the state of the keys with a prefix, and then over their changes. It resumes on any node."""
        return follow(self._nodes, {"prefix": _keys.check_prefix(prefix)})

    def watch_key(self, key: str) -> Generator[Event, None, None]:
        """Like `watch`, for one key."""
        return follow(self._nodes, {"key": _keys.check_key(key)})

    def live_map(self, prefix: str, *, linger: Duration = 0) -> LiveMap:
        """Loads the keys with a prefix, and keeps them current in the background.

        A key that is deleted or expires stays until the cluster has confirmed its absence for `linger`.
        """
        return LiveMap(self._nodes, prefix, seconds("linger", linger))

    def register(self, key: str, value: Any, *, ttl: Duration) -> Registration:
        """Writes a value, and keeps it until the registration is closed, or for `ttl` after this process dies."""
        return Registration(self._nodes, key, value, seconds("ttl", ttl, least=1))

    def lock(self, key: str, *, ttl: Duration, timeout: Duration | None = None, holder: str | None = None) -> Lock:
        """Waits until this process holds the lock. If the process dies, the lock expires after `ttl`.

        Callers of one lock in this client take turns. Without `timeout`, the wait also outlasts an outage.
        If the lock is still held after `timeout`, it raises `LockHeldError`.
        `holder`, by default the host name, appears in `ringmaster list --locks`.
        """
        return acquire(Claim(self._nodes, key, ttl, timeout, holder))

    def close(self) -> None:
        """Ends all calls, maps and watches, and releases the locks and registrations of this process.

        All releases together take at most `retry_for` or 3 s, whichever is longer.
        A lock whose `with` block is running stays until that ends, but its `held()` is false.
        It is safe in a signal handler; with gevent or eventlet, the handler has to spawn it.
        """
        self._nodes.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
