"""A lock that is held: its renewals, its block and its release. `LockState` decides what each event means.

`held` asks with the current time, so a starved renewal thread cannot hide a loss.
"""

import math
import os
import threading
from collections.abc import Callable
from time import monotonic
from typing import Self

from . import _keys
from ._claim import Claim
from ._errors import ClosedError, LockLostError, RingError, log
from ._failover import Backoff
from ._ownership import LOSSES, RENEWED, WORKING, LockEvent, LockState, Phase
from ._scope import Scope, Wakeup, current_scope
from ._settings import Duration, seconds
from ._transport import Response


def acquire(claim: Claim) -> "Lock":
    try:
        # `close` interrupts the attempt, and waits for its withdrawal
        claim.nodes.dependents.add(claim, lambda: None)
        return Lock(claim, claim.acquire())
    except BaseException:
        claim.withdraw()
        raise


class Lock:
    """A lock that a background thread renews every sixth of its TTL.

    It serves one `with` block. Leaving that releases it, and raises `LockLostError` if it was lost before.
    """

    def __init__(self, claim: Claim, granted: Response) -> None:
        self.fence: int = granted.body["fence"]
        """The fencing token: greater than that of every earlier holder."""
        self._claim, self._context = claim, granted.body["context"]
        self._state = LockState(claim.ttl, granted.sent)
        self._pid = os.getpid()
        self._work, self._renewals = Scope(), Scope("heartbeat")
        self._release_once = threading.Lock()
        self._extend_turn()
        try:
            claim.nodes.dependents.add(claim, self._stop)
            self._renewals.spawn(f"lock {claim.key}", self._keep_renewing, self._abandon)
        except BaseException:
            self._apply("release")
            raise

    def _extend_turn(self) -> None:
        """The next caller ends this turn at the deadline, even if the renewal thread is starved."""
        self._claim.turn.lease = (self._state.deadline, None)

    def _abandon(self, _: RingError) -> None:
        self._apply("crash")

    def _phase(self) -> Phase:
        if os.getpid() != self._pid:
            self._state.apply("fork", monotonic())
        return self._state.phase(monotonic())

    def _apply(self, event: LockEvent) -> Phase:
        """Returns the phase that the event met."""
        if self._phase() == "inherited":
            # the mutexes of its scopes may be locked for ever
            return "inherited"
        before = self._state.apply(event, monotonic())
        if self._phase() in LOSSES:
            self._claim.turn.leave()
        if self._phase() not in WORKING:
            self._work.cancel()
        if self._phase() not in RENEWED:
            self._renewals.cancel()
        return before

    def held(self) -> bool:
        """Whether work under the lock may continue. It sends no request, and once false it stays false."""
        return self._phase() in WORKING

    def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Waits until `held()` is false, and returns false if the timeout ends first."""
        deadline = math.inf if timeout is None else monotonic() + seconds("timeout", timeout)
        caller = current_scope.get() or Scope()
        while self.held() and monotonic() < deadline and not caller.cancelled:
            Wakeup().wait(min(self._state.deadline, deadline) - monotonic(), (self._work, caller))
        return not self.held()

    def _keep_renewing(self) -> None:
        claim = self._claim
        backoff, failure = Backoff(), None
        while self._phase() in RENEWED:
            claim.nodes.sleep(self._state.renewed + claim.ttl / 6 - monotonic())
            try:
                if self._phase() in RENEWED and self._renew():
                    backoff, failure = Backoff(), None
                    continue
            except RingError as error:
                # even a rejected token may pass, so only the clock decides
                failure = error
            backoff.pause(claim.nodes)
        self._warn(failure)

    def _renew(self) -> bool:
        claim = self._claim
        try:
            renewed = claim.send(_keys.renew(claim.key, claim.ttl, self._context), self._state.deadline - monotonic())
        except RingError as error:
            if not _keys.is_gone(error):
                raise
            # the context can change while the claim stays
            if error.code == "PRECONDITION_FAILED" and (found := claim.read()).is_own:
                self._context = found.context
            else:
                self._apply("replaced")
                self._warn(None)
            return False
        self._state.renew(renewed.sent, monotonic())
        self._extend_turn()
        return True

    def _warn(self, failure: RingError | None) -> None:
        if loss := LOSSES.get(self._phase()):
            log.warning("the lock %r is lost: %s%s", self._claim.key, loss, f" ({failure})" if failure else "")

    def _stop(self) -> Callable[[float], None] | None:
        self._apply("close")
        return None if self._phase() in RENEWED else self._release

    def release(self) -> None:
        """Frees the lock for the next holder. If no node is reachable, that is logged, and the lock expires."""
        self._release(math.inf)

    def _release(self, until: float) -> None:
        before = self._apply("release")
        if os.getpid() != self._pid or not self._release_once.acquire(blocking=False):
            return
        if not self._claim.release(self._context, until) and before in RENEWED:
            self._apply("missing at release")
            self._warn(None)

    close = release

    def _raise_loss(self, phase: Phase) -> None:
        if loss := LOSSES.get(phase):
            raise LockLostError(f"the lock {self._claim.key!r} was lost: {loss}")

    def __enter__(self) -> Self:
        phase = self._apply("enter")
        if phase == "held":
            return self
        self._raise_loss(phase)
        if phase == "closed":
            raise ClosedError(f"the client is closed, and has released the lock {self._claim.key!r}")
        state = "was released" if phase == "released" else "is in a `with` block"
        raise RuntimeError(f"the lock {self._claim.key!r} {state}; call `lock` of the client for each block")

    def __exit__(self, error_type: object, *_: object) -> None:
        self.release()
        if not error_type:
            self._raise_loss(self._phase())
