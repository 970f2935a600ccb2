"""The key of a lock, as `docs/using/locks.md` specifies it: what its values mean, how it is acquired and freed."""

import math
import os
import secrets
import socket
import sys
from dataclasses import dataclass
from datetime import UTC, datetime
from time import monotonic
from typing import Any

from . import _keys
from ._errors import LockHeldError, RingError, log
from ._failover import Backoff, Nodes
from ._scope import Scope
from ._settings import Duration, seconds
from ._transport import Request, Response

_LONGEST_WAIT = 5.0
"""A waiter notices within this time that its node is paused."""
_GRACE = 1.0
"""An attempt that is running when the timeout ends gets this much more."""
_PAUSE_MIN = 0.02
_RUN, _YIELD = 1.0, 0.15
"""After its callers have passed a lock on for `_RUN`, a client leaves it to other processes for `_YIELD`."""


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

    def __init__(self, nodes: Nodes, key: str, ttl: Duration, timeout: Duration | None, holder: str | None) -> None:
        self.nodes, self.key, self.ttl = nodes, _keys.check_key(key), seconds("ttl", ttl, least=1)
        self._holder = str(holder or socket.gethostname())
        self._timeout = math.inf if timeout is None else seconds("timeout", timeout)
        self.deadline = monotonic() + self._timeout
        self.turn = nodes.lock_turn(key)
        """Its place among the client's callers of this lock. It ends with the acquisition, or with the lock."""
        self._id = secrets.token_hex(8)
        self._named: str | None = None
        """The free version that an attempt has named, while that attempt may have won or may still win."""

    def send(self, request: Request, retry_for: float, until: float = math.inf) -> Response:
        """Leaves time for another node within the TTL, if one is silent."""
        backoff = Backoff(retry_for, longest=min(1, self.ttl / 12))
        return self.nodes.call(request, backoff, timeout=self.ttl / 3, until=until)

    def read(self, retry_until: float = math.inf, until: float = math.inf) -> State:
        backoff = Backoff(min(self.nodes.settings.retry_for, retry_until - monotonic()))
        found = _keys.read(self.nodes, _keys.get(self.key), backoff, until)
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

    def check_turn(self) -> None:
        if not self.turn.is_admitted:
            raise LockHeldError(f"the lock {self.key!r} is held or awaited by an earlier caller of this client")

    def _take_turn(self) -> None:
        self.turn.wait(self.nodes.scopes(), self.deadline)
        self.check_turn()
        # a waiter in another process learns of each release too late to win against the next caller here
        if monotonic() - self.turn.queue.busy_since >= _RUN:
            self.nodes.sleep(min(_YIELD, self.deadline - monotonic()))
            self.turn.queue.busy_since = monotonic()

    def acquire(self) -> Response:
        """The response that has granted the lock, to a request sent less than a third of the TTL ago."""
        self._take_turn()
        # a timeout of 0 is no wait, so the attempt has the time of any other call
        retry_until = self.deadline if self._timeout else monotonic() + self.nodes.settings.retry_for
        until = self.deadline + _GRACE if self._timeout else math.inf
        pauses, has_warned = Backoff(), False
        # the first unknown outcome since the lock was last seen with another holder
        unknown: RingError | None = None
        while True:
            try:
                state = self.read(retry_until, until)
                if state.blockers and not state.is_own:
                    unknown, pauses, has_warned = None, Backoff(), False
                    self._wait(state)
                    continue
                granted = self._attempt(state, retry_until, until)
                if monotonic() - granted.sent < self.ttl / 3:
                    return granted
            except RingError as error:
                self.nodes.check()
                if error.outcome != "none" and not unknown:
                    # the next read shows whether it has won
                    unknown = error
                elif not _keys.is_gone(error):
                    is_full = error.code == "READ_ONLY" and self._timeout > 0
                    if not (error.temporary or error.outcome != "none" or is_full) or monotonic() >= retry_until:
                        if unknown:
                            raise unknown from error
                        raise
                    if not has_warned:
                        log.warning("cannot acquire the lock %r: %s; retrying", self.key, error)
                    has_warned = True
            self.nodes.sleep(min(pauses.next_pause(), max(retry_until - monotonic(), _PAUSE_MIN)))

    def _attempt(self, state: State, retry_until: float, until: float) -> Response:
        before, self._named = self._named, self._named or state.context
        retry_for = min(self.nodes.settings.retry_for, retry_until - monotonic())
        try:
            return self.send(self._request_for(state), retry_for, until)
        except RingError as error:
            if error.outcome == "none":
                self._named = before
            raise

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

    def _wait(self, state: State) -> None:
        """Returns when the key may have changed, and at the latest when its value is due to expire."""
        began = monotonic()
        if began >= self.deadline:
            value = state.blockers[-1]
            holder = f"{value['holder']} (pid {value['pid']})" if _id_of(value) else "a value that is no claim"
            raise LockHeldError(f"the lock {self.key!r} is held by {holder}")
        expires = math.inf if state.ttl is None else max(state.ttl, 0.05)
        left = self.deadline - began
        # if the node hangs, the other half is left for the next one
        limit = min(left, max(left / 2, 1), expires, _LONGEST_WAIT)
        context = state.context
        try:
            context = self.nodes.send_once(_keys.wait(self.key, context, math.ceil(limit)), limit).body["context"]
        except RingError as error:
            context = error.details["context"] if error.code == "KEY_NOT_FOUND" else context
        if context == state.context:
            # a node that drains or fails responds early
            self.nodes.sleep(began + min(limit, 1) - monotonic())

    def release(self, context: str, until: float) -> bool:
        """Returns false if another client had removed the claim. A failure is logged."""
        try:
            is_intact = Scope("release").run(lambda: self._delete(context, until))
        except BaseException:
            self.withdraw()
            raise
        self.turn.leave()
        self.nodes.dependents.remove(self)
        return is_intact

    def withdraw(self) -> None:
        """Undoes the attempts in the background. Python waits for that before it exits."""

        def withdraw() -> None:
            try:
                self._delete(None, self.nodes.cleanup_deadline())
            finally:
                self.nodes.dependents.remove(self)

        self.turn.leave()
        if self._named:
            Scope("release").spawn(f"withdrawal {self.key}", withdraw, lambda _: None, daemon=False)
        else:
            self.nodes.dependents.remove(self)

    def _delete(self, context: str | None, until: float) -> bool:
        """Deletes the claim, or the free version on which it could still win. Its condition makes a repeat safe."""
        retry_for = self.nodes.settings.retry_for
        backoff, may_be_deleted = Backoff(min(retry_for, until - monotonic())), False
        try:
            context = context or self._own_version(until)
            while context:
                try:
                    self.send(_keys.delete(self.key, context), retry_for, until)
                    return True
                except RingError as error:
                    if error.outcome == "none" and not _keys.is_gone(error):
                        raise
                    may_be_deleted |= error.outcome != "none"
                    failed, context = context, self._own_version(until)
                    if context == failed and backoff.is_over():
                        raise
                if context:
                    backoff.pause(self.nodes)
            return may_be_deleted
        except RingError as error:
            log.warning("cannot release the lock %r: %s; it expires with its TTL", self.key, error)
            return True

    def _own_version(self, until: float) -> str | None:
        state = self.read(until=until)
        return state.context if state.is_own or state.context == self._named else None
