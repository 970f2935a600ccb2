"""The key of a lock, as `docs/using/locks.md` specifies it: what its values mean, how it is acquired and freed."""

import math
import os
import secrets
import sys
from dataclasses import dataclass
from datetime import UTC, datetime
from time import monotonic
from typing import Any

from . import _keys
from ._errors import ClosedError, LockHeldError, RingError, log
from ._failover import Backoff, Nodes
from ._scope import Scope
from ._transport import Request, Response

_LONGEST_WAIT = 10.0
"""A waiter notices within this time that its node is paused."""


@dataclass(frozen=True)
class State:
    context: str
    blockers: list[Any]
    """The values that keep the lock from being free."""
    is_own: bool
    ttl: float | None


def _id_of(value: Any) -> str | None:
    is_claim = isinstance(value, dict) and value.keys() >= {"holder", "pid", "command", "since", "id"}
    return str(value["id"]) if is_claim else None


def _is_release(value: Any) -> bool:
    return isinstance(value, dict) and list(value) == ["released_locks"] and isinstance(value["released_locks"], list)


class Claim:
    """One acquisition of a lock. Its random ID shows after an unknown outcome whether it has won."""

    def __init__(self, nodes: Nodes, key: str, ttl: float, holder: str) -> None:
        self.nodes, self.key, self.ttl, self._holder = nodes, key, ttl, holder
        self._id = secrets.token_hex(8)
        self._named: str | None = None
        """The free version that an attempt has named, while that attempt may have won or may still win."""

    def send(self, request: Request, until: float | None = None) -> Response:
        """Leaves time for another node within the TTL, if one is silent."""
        retry_for = self.nodes.settings.retry_for if until is None else until - monotonic()
        return self.nodes.call(request, Backoff(retry_for, longest=min(1, self.ttl / 12)), timeout=self.ttl / 3)

    def read(self) -> State:
        found = _keys.read(self.nodes, _keys.get(self.key))
        values = [version["value"] for version in found.get("siblings") or [found] if "value" in version]
        released = [str(claim) for value in values if _is_release(value) for claim in value["released_locks"]]
        blockers = [value for value in values if not _is_release(value) and _id_of(value) not in released]
        if "value" not in found:
            # a delete that has won over a claim does not stop its holder
            blockers = [value for value in blockers if _id_of(value)]
        is_own = "value" in found and {_id_of(value) for value in blockers} == {self._id}
        if not is_own and found["context"] != self._named:
            self._named = None
        return State(found["context"], blockers, is_own, found.get("ttl"))

    def acquire(self, timeout: float) -> Response:
        """The response that has granted the lock, to a request sent less than a third of the TTL ago."""
        deadline = monotonic() + timeout
        races = Backoff()
        # the failed attempts since the lock was last seen with another holder
        failure: RingError | None = None
        failures = Backoff()
        while True:
            try:
                state = self.read()
            except RingError as error:
                if failure and not isinstance(error, ClosedError):
                    raise failure from error
                raise
            if state.blockers and not state.is_own:
                failure, races = None, Backoff()
                self._wait(state, deadline)
                continue
            before, self._named = self._named, self._named or state.context
            try:
                granted = self.send(self._request_for(state))
                if monotonic() - granted.sent < self.ttl / 3:
                    return granted
            except RingError as error:
                if error.outcome == "none":
                    self._named = before
                if isinstance(error, ClosedError):
                    raise
                if not _keys.is_gone(error):
                    if error.outcome == "none" or (failure and failures.is_over()):
                        raise failure or error from None
                    if not failure:
                        failure, failures = error, Backoff(self.nodes.settings.retry_for)
            races.pause(self.nodes)

    def _request_for(self, state: State) -> Request:
        if state.is_own:
            return _keys.renew(self.key, self.ttl, state.context)
        claim = {
            "holder": self._holder,
            "pid": os.getpid(),
            # the arguments may be secret
            "command": os.path.basename(sys.argv[0]).encode(errors="replace").decode(),
            "since": datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ"),
            "id": self._id,
        }
        return _keys.put(self.key, claim, ttl=self.ttl, if_match=state.context)

    def _wait(self, state: State, deadline: float) -> None:
        """Returns when the key may have changed, and at the latest when its value is due to expire."""
        began = monotonic()
        if began >= deadline:
            value = state.blockers[-1]
            holder = f"{value['holder']} (pid {value['pid']})" if _id_of(value) else "a value that is no claim"
            raise LockHeldError(f"the lock {self.key!r} is held by {holder}")
        expires = math.inf if state.ttl is None else max(state.ttl, 0.05)
        limit = min(deadline - began, expires, _LONGEST_WAIT)
        context = state.context
        try:
            context = self.nodes.send_once(_keys.wait(self.key, context, math.ceil(limit)), limit).body["context"]
        except RingError as error:
            context = error.details["context"] if error.code == "KEY_NOT_FOUND" else context
        if context == state.context:
            # a node that drains or fails responds early
            self.nodes.sleep(began + min(limit, 1) - monotonic())

    def release(self, context: str) -> bool:
        """Returns false if another client had removed the claim. A failure is logged."""
        try:
            is_intact = Scope("release").run(lambda: self._delete(context))
        except BaseException:
            self.withdraw()
            raise
        self.nodes.dependents.remove(self)
        return is_intact

    def withdraw(self) -> None:
        """Undoes the attempts in the background. Python waits for that before it exits."""

        def withdraw() -> None:
            try:
                self._delete(None)
            finally:
                self.nodes.dependents.remove(self)

        if self._named:
            Scope("release").spawn(f"withdrawal {self.key}", withdraw, daemon=False)
        else:
            self.nodes.dependents.remove(self)

    def _delete(self, context: str | None) -> bool:
        """Deletes the claim, or the free version on which it could still win. Its condition makes a repeat safe."""
        backoff, may_be_deleted = Backoff(self.nodes.settings.retry_for), False
        try:
            context = context or self._own_version()
            while context:
                try:
                    self.send(_keys.delete(self.key, context))
                    return True
                except RingError as error:
                    if error.outcome == "none" and not _keys.is_gone(error):
                        raise
                    may_be_deleted |= error.outcome != "none"
                    failed, context = context, self._own_version()
                    if context == failed and backoff.is_over():
                        raise
                if context:
                    backoff.pause(self.nodes)
            return may_be_deleted
        except RingError as error:
            log.warning("cannot release the lock %r: %s; it expires with its TTL", self.key, error)
            return True

    def _own_version(self) -> str | None:
        state = self.read()
        return state.context if state.is_own or state.context == self._named else None
