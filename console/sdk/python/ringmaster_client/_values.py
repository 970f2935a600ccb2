"""Values, and their form in requests and responses."""

import base64
import json
from collections import Counter
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

_BODY_BYTES = 6 << 20
"""More than the largest value in base64."""


@dataclass(frozen=True, slots=True)
class Entry:
    """What a read found."""

    value: Any
    """Parsed JSON, or `bytes`."""
    context: str
    """Identifies this version, for `if_match` or `context`."""
    siblings: tuple[Any, ...] = ()
    """The other values that were written concurrently; usually none."""
    ttl: float | None = None
    """The seconds until the value expires."""


@dataclass(frozen=True, slots=True)
class Receipt:
    """The result of a write or renewal."""

    context: str
    ttl: float | None = None
    fence: int | None = None
    """The fencing token of a conditional write or renewal."""


def encode(value: Any) -> dict[str, Any]:
    """The fields of a request that hold this value."""
    if isinstance(value, bytes | bytearray | memoryview):
        return {"value": {"base64": base64.b64encode(bytes(value)).decode()}, "raw": True}
    return {"value": value}


def serialize(fields: dict[str, Any]) -> bytes:
    body = json.dumps(fields, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()
    if len(body) > _BODY_BYTES:
        raise ValueError("the value is too large: nodes accept 1 MiB by default, and 4 MiB at most")
    if body.count(b"{") > 1:
        json.loads(body, object_pairs_hook=_check_names)
    return body


def _check_names(pairs: list[tuple[str, Any]]) -> None:
    """`json.dumps` turns the keys 1 and "1" into one name, and a read would return only the last."""
    if len(dict(pairs)) < len(pairs):
        [(name, _)] = Counter(name for name, _ in pairs).most_common(1)
        raise ValueError(f"JSON cannot hold a dict in which several keys become {name!r}")


def decode(version: dict[str, Any]) -> Any:
    value = version["value"]
    return base64.b64decode(value["base64"]) if version.get("raw") is True else value


def entry(read: dict[str, Any]) -> Entry:
    # the first sibling is the value itself, and one without a value is a delete
    others = read.get("siblings", ())[1:]
    return Entry(decode(read), read["context"], tuple(decode(s) for s in others if "value" in s), read.get("ttl"))


def receipt(written: dict[str, Any]) -> Receipt:
    return Receipt(written["context"], written.get("ttl"), written.get("fence"))


def parse_noting_loss(body: bytes) -> Any:
    """Like `json.loads`; the field `rounded` has a number that a `float` would change."""
    rounded = []

    def parse_float(text: str) -> float:
        if Decimal(repr(float(text))) != Decimal(text):
            rounded.append(text)
        return float(text)

    parsed = json.loads(body, parse_float=parse_float)
    return parsed | {"rounded": rounded[0]} if rounded and isinstance(parsed, dict) else parsed
