"""Why a call failed, and whether its write may be stored."""

import json
import logging
import traceback
from typing import Any, Literal

Outcome = Literal["none", "unknown", "stored"]

_MAY_TAKE_EFFECT = "; the write may still take effect"
_NETWORK_MODULES = (__name__.removesuffix("_errors"), "socket.", "ssl.", "http.", "gevent.", "eventlet.")

log = logging.getLogger("ringmaster_client")


class RingError(Exception):
    """A call failed. Unless it is an `UnknownOutcomeError`, `outcome` says whether the write was stored."""

    outcome: Outcome = "none"
    code: str | None = None
    """The node's error code, such as `PRECONDITION_FAILED`; `None` if no node responded."""
    status: int | None = None
    request_id: str | None = None
    details: Any = None
    temporary = False
    """The cause may pass. Only `outcome` says whether a write is safe to repeat."""
    _retry_after = 0.0
    _is_timeout = False
    _is_rejection = False
    """The node refused the token, or the client refused the node's certificate."""


class UnknownOutcomeError(RingError):
    """The write may have taken effect, may do so later, or never will."""

    outcome: Outcome = "unknown"


class ClosedError(RingError):
    """The client was closed before or during the call."""


class LockHeldError(RingError):
    """Another process or caller still held the lock when the timeout ended."""


class LockLostError(RingError):
    """The lock was lost before its `with` block ended."""


def with_outcome(error: RingError, outcome: Outcome) -> RingError:
    return error if outcome == error.outcome else restated(error, outcome)


def restated(error: RingError, outcome: Outcome, introduction: str = "") -> RingError:
    """A copy with another outcome."""
    message = introduction + str(error).removesuffix(_MAY_TAKE_EFFECT)
    changed = UnknownOutcomeError(message + _MAY_TAKE_EFFECT) if outcome == "unknown" else RingError(message)
    vars(changed).update(vars(error), outcome=outcome)
    return changed


def is_of_application(error: BaseException) -> bool:
    """Whether the application has raised this `OSError` during a call, as a handler of SIGALRM raises `TimeoutError`."""
    if not isinstance(error, OSError) or error.errno is not None:
        return False
    *_, (frame, _) = traceback.walk_tb(error.__traceback__)
    return not f"{frame.f_globals.get('__name__')}.".startswith(_NETWORK_MODULES)


def died(name: str, cause: BaseException) -> RingError:
    """The error of a map, lock or registration whose background thread has ended."""
    error = RingError(f"the thread of the {name} has died: {cause!r}")
    error.__cause__ = cause
    return error


def unreachable(address: str, cause: Exception) -> RingError:
    error = RingError(f"{address}: {str(cause) or type(cause).__name__}")
    error.temporary, error._is_timeout = True, isinstance(cause, TimeoutError)
    return error


def of_response(address: str, status: int, body: bytes) -> tuple[RingError, Outcome]:
    """The error for a response that is no result, and its outcome if the request was a write."""
    try:
        fields = json.loads(body)
    except ValueError:
        fields = None
    outcome: Outcome
    if isinstance(fields, dict) and isinstance(fields.get("code"), str) and "error" in fields:
        error = RingError(f"{address}: {fields['error']}")
        error.code, error.request_id, error.details = fields["code"], fields.get("request_id"), fields.get("details")
        stated = error.details.get("outcome") if isinstance(error.details, dict) else None
        if stated is None:
            outcome = "unknown" if error.code == "INTERNAL" else "none"
        else:
            outcome = stated if stated in ("none", "stored") else "unknown"
    else:
        error = RingError(f"{address}: HTTP {status} is not the response of a ringd node")
        outcome = "none" if 400 <= status < 500 else "unknown"
    error.status = status
    error.temporary = (status in (408, 429) or status >= 500) and error.code != "READ_ONLY"
    error._is_rejection = status in (401, 403)
    return error, outcome
