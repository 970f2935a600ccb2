"""Keeps a watch connected. It reads from one node at a time, so no key goes back to an older state."""

import contextlib
import json
from collections.abc import Generator
from dataclasses import dataclass
from time import monotonic
from typing import Any, Literal
from urllib.parse import urlencode

from . import _values
from ._errors import RingError, of_response
from ._failover import Backoff, Nodes
from ._settings import Endpoint
from ._transport import Request, Stream

_HEARTBEAT = 5.0
_SILENCE = 15.0
_STALE_PATIENCE = 4.0
"""How long a node may be stale before the watch moves. It doubles, because the next node may be loading too."""


@dataclass(frozen=True, slots=True)
class Event:
    """One event of a watch."""

    type: Literal["reset", "put", "delete", "synced", "stale"]
    key: str = ""
    """Of a `put` or `delete`."""
    value: Any = None
    """Of a `put`, like `context` and `siblings`."""
    context: str = ""
    siblings: tuple[Any, ...] = ()
    age: float = 0.0
    """Of `synced`: the watch has every write that was acknowledged more than this many seconds ago."""
    reason: str = ""
    """Of `stale`."""


def _read_event(stream: Stream) -> tuple[Event, str | None]:
    """The next event of a known type, and the ID with which the watch can resume after it."""
    while True:
        line = stream.read_line(_SILENCE)
        try:
            fields = json.loads(line)
            match fields["type"]:
                case "put":
                    found = _values.entry(fields)
                    return Event("put", fields["key"], found.value, found.context, found.siblings), None
                case "delete":
                    return Event("delete", fields["key"]), None
                case "reset":
                    return Event("reset"), None
                case "synced":
                    return Event("synced", age=fields["age_ms"] / 1000), fields.get("id")
                case "stale":
                    return Event("stale", reason=fields["error"]), None
                case "error":
                    # any other cause may pass; if it does not, the next request is refused
                    status = 413 if fields["code"] == "TOO_LARGE" else 503
                    raise of_response(stream.endpoint.address, status, line)[0]
        except (ValueError, LookupError, TypeError):
            raise of_response(stream.endpoint.address, 200, b"")[0] from None


def follow(nodes: Nodes, query: dict[str, str]) -> Generator[Event, None, None]:
    """Fails like a read until a node has accepted the watch, and afterwards only with an error that cannot pass."""
    last_id: str | None = None

    def connect(backoff: Backoff | None, avoid: Endpoint | None = None) -> Stream:
        headers = {"Last-Event-ID": last_id} if last_id else {}
        request = Request("watch", "GET", f"/api/v1/watch?{urlencode(query)}", headers)
        opened: Stream = nodes.call(request, backoff, avoid=avoid).body
        return opened

    stream: Stream | None = connect(None)
    reconnects, patience = Backoff(), _STALE_PATIENCE
    opened = monotonic()
    stale_since: float | None = None
    try:
        while True:
            try:
                if not stream:
                    reconnects.pause(nodes)
                    stream, opened = connect(Backoff(_HEARTBEAT)), monotonic()
                nodes.check()
                event, resume_id = _read_event(stream)
            except RingError as error:
                nodes.check()
                if not error.temporary:
                    raise
                if stream:
                    nodes.leave(stream.endpoint)
                    stream.close()
                    if monotonic() - opened > _HEARTBEAT:
                        reconnects = Backoff()
                stream, stale_since = None, None
                yield Event("stale", reason=str(error))
                continue
            if event.type != "stale":
                last_id = resume_id
            yield event
            if event.type == "synced":
                stale_since, patience = None, _STALE_PATIENCE
            elif event.type == "stale" and stale_since is None:
                stale_since = monotonic()
            elif event.type == "stale" and stale_since is not None and monotonic() - stale_since >= patience:
                # a stale node still sends changes, so the watch stays unless another node accepts it
                with contextlib.suppress(RingError):
                    old, stream = stream, connect(Backoff(0), avoid=stream.endpoint)
                    old.close()
                    patience *= 2
                stale_since = monotonic()
    finally:
        if stream:
            stream.close()
