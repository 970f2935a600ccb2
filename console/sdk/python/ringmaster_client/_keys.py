"""The requests for keys, and the steps of an update."""

import copy
import math
from collections.abc import Iterable, Iterator
from time import monotonic
from typing import Any
from urllib.parse import quote, urlencode

from . import _values
from ._errors import RingError
from ._failover import Backoff, Nodes
from ._settings import Duration, seconds
from ._transport import Kind, Request
from ._values import Entry

_KEY_BYTES = 1024
_BATCH_KEYS = 256
_VALUES_PAGE = 5000

UNCONDITIONAL: Any = object()
"""The default of `if_match`. `None` is refused."""


def check_prefix(prefix: str) -> str:
    if not isinstance(prefix, str):
        raise TypeError(f"a key or prefix must be a str, not {type(prefix).__name__}")
    if len(prefix.encode()) > _KEY_BYTES:
        raise ValueError(f"a key or prefix has at most {_KEY_BYTES} bytes")
    return prefix


def check_key(key: str) -> str:
    if not check_prefix(key):
        raise ValueError("a key must not be empty")
    return key


def condition(if_match: str | None, if_absent: bool = False) -> str | None:
    """`entry and entry.context` of an absent key must not turn into a plain write unnoticed."""
    if if_match is None and not if_absent:
        raise TypeError("if_match must be a context, not None; pass if_absent=True to create a key, or omit if_match")
    return None if if_match is UNCONDITIONAL else if_match


def _target(key: str, if_match: str | None = None) -> tuple[str, dict[str, str]]:
    path = "/api/v1/data/" + quote(check_key(key), safe="")
    # lets the node notice a proxy that decodes the path
    headers = {"X-Ring-Encoded-Slash": "1"} if "/" in key else {}
    if if_match is not None:
        headers["If-Match"] = if_match
    return path, headers


def get(key: str) -> Request:
    return Request("read", "GET", *_target(key))


def wait(key: str, context: str, limit: int) -> Request:
    path, headers = _target(key)
    return Request("read", "GET", f"{path}?wait={limit}", headers | {"If-None-Match": f'"{context}"'})


def put(
    key: str,
    value: Any,
    *,
    ttl: Duration | None = None,
    keep_ttl: bool = False,
    if_match: str | None = None,
    if_absent: bool = False,
    context: str | None = None,
) -> Request:
    path, headers = _target(key, if_match)
    headers["Content-Type"] = "application/json"
    if if_absent:
        headers["If-None-Match"] = "*"
    fields = _values.encode(value)
    if ttl is not None:
        fields["ttl"] = seconds("ttl", ttl, least=1)
    if keep_ttl:
        fields["keep_ttl"] = True
    if context is not None:
        fields["context"] = context
    return _write("PUT", path, headers, _values.serialize(fields))


def delete(key: str, if_match: str | None) -> Request:
    return _write("DELETE", *_target(key, if_match))


def _write(method: str, path: str, headers: dict[str, str], body: bytes | None = None) -> Request:
    if "If-Match" in headers or "If-None-Match" in headers:
        # a proxy would repeat a PUT or DELETE, and the 412 of that would hide the success of the first
        return Request("write", "POST", f"{path}/{method.lower()}", headers, body)
    return Request("write", method, path, headers, body)


def renew(key: str, ttl: Duration, if_match: str | None) -> Request:
    path, headers = _target(key, if_match)
    return Request("renewal", "POST", f"{path}/renew?ttl={seconds('ttl', ttl, least=1)}", headers)


def read(nodes: Nodes, request: Request, backoff: Backoff | None = None, until: float = math.inf) -> dict[str, Any]:
    """The response to a read. For an absent key, that is the `details` of the 404, which have no `value`."""
    try:
        found: dict[str, Any] = nodes.call(request, backoff, until=until).body
    except RingError as error:
        if error.code != "KEY_NOT_FOUND":
            raise
        found = error.details
    return found


def read_entry(nodes: Nodes, request: Request) -> Entry | None:
    found = read(nodes, request)
    return _values.entry(found) if "value" in found else None


def list_page(prefix: str, cursor: str | None, limit: int = 1000, *, values: bool = False) -> Request:
    query = {"prefix": check_prefix(prefix), "limit": limit, "cursor": cursor, "values": values and "true"}
    given = urlencode({name: value for name, value in query.items() if value})
    kind: Kind = "items" if values else "read"
    return Request(kind, "GET", f"/api/v1/data?{given}", expects="values" if values else "keys")


def read_items(nodes: Nodes, prefix: str, cursor: str | None) -> tuple[Iterable[tuple[str, Entry]], str | None]:
    """One page of keys with their entries, and the cursor of the next."""
    page = nodes.call(list_page(prefix, cursor, _VALUES_PAGE, values=True)).body
    return [(read["key"], _values.entry(read)) for read in page["values"]], page.get("cursor")


def batches(keys: Iterable[str]) -> Iterator[tuple[list[str], Request]]:
    """Checks all keys before it yields the first batch."""
    if isinstance(keys, str):
        raise TypeError("get_many needs a list of keys, not a str")
    distinct = list(dict.fromkeys(map(check_key, keys)))
    for start in range(0, len(distinct), _BATCH_KEYS):
        batch = distinct[start : start + _BATCH_KEYS]
        headers, body = {"Content-Type": "application/json"}, _values.serialize({"keys": batch})
        yield batch, Request("read", "POST", "/api/v1/batch/get", headers, body, expects="results")


def read_batch(nodes: Nodes, keys: list[str], request: Request) -> dict[str, Entry]:
    """A key that has failed in the batch is read alone, with the usual retries and errors."""
    results = {result["key"]: result for result in nodes.call(request).body["results"]}
    entries = {}
    for key in keys:
        match results.get(key):
            case {"status": 200, "answer": found}:
                entries[key] = _values.entry(found)
            case {"answer": {"code": "KEY_NOT_FOUND"}}:
                pass
            case _ if entry := read_entry(nodes, get(key)):
                entries[key] = entry
    return entries


def is_gone(error: RingError) -> bool:
    """Whether the key lacks the version that the request named, which may be that of a former cluster."""
    return error.code in ("KEY_NOT_FOUND", "PRECONDITION_FAILED", "BAD_CONTEXT")


class Update:
    """Compare-and-set. In its `turn`, the caller alternates `read` and `write` until `write` returns true."""

    def __init__(self, nodes: Nodes, key: str, default: Any, ttl: Duration | None) -> None:
        self._nodes, self._key, self._default = nodes, key, default
        self._ttl = None if ttl is None else seconds("ttl", ttl, least=1)
        self._backoff = Backoff(nodes.settings.retry_for, first=0.002, longest=0.05)
        self._paused = monotonic()
        self._found: dict[str, Any] = {}
        self.turn = nodes.update_turn(check_key(key))

    def read(self) -> Any:
        request = get(self._key)
        request.parse, request.created = _values.parse_noting_loss, self._paused
        self._found = found = read(self._nodes, request)
        if "value" not in found:
            # the caller's function may modify its argument, and may run again
            return copy.deepcopy(self._default)
        if isinstance(found.get("raw"), str):
            raise RingError(f"cannot update {self._key!r}: it is a Redis {found['raw']}, and would become JSON")
        if "rounded" in found:
            raise RingError(f"cannot update {self._key!r}: a float would round its number {found['rounded']}")
        return _values.decode(found)

    def write(self, value: Any) -> bool:
        if value is None:
            raise TypeError("the function of update returned None; return the new value, or store null with put")
        exists = "value" in self._found
        ttl = None if exists else self._ttl
        try:
            self._nodes.call(put(self._key, value, ttl=ttl, keep_ttl=exists, if_match=self._found["context"]))
        except RingError as error:
            # only the pauses count, because a slow node is no sign of contention
            self._backoff.deadline += monotonic() - self._paused
            if error.code != "PRECONDITION_FAILED" or error.outcome != "none" or self._backoff.is_over():
                raise
            self._backoff.pause(self._nodes)
            self._paused = monotonic()
            return False
        return True
