"""A lock that is held: its renewals, and the moment at which it counts as lost.

`held` computes that moment from the clock, so a starved renewal thread cannot hide a loss.
"""

import contextlib
import math
import os
import threading
from time import monotonic
from typing import Self

from . import _keys
from ._claim import Claim
from ._errors import LockLostError, RingError, log
from ._failover import Backoff
from ._scope import Scope, current_scope
from ._settings import Duration, seconds
from ._transport import Response


class Lock:
    """A lock that a background thread renews every sixth of its TTL.

    Leaving its `with` block releases it, and raises `LockLostError` if it was lost before.
    """

    def __init__(self, claim: Claim, granted: Response) -> None:
        self.fence: int = granted.body["fence"]
        """The fencing token: greater than that of every earlier holder."""
        self._claim, self._context = claim, granted.body["context"]
        self._pid = os.getpid()
        self._mutex = threading.Lock()
        self._renewed = granted.sent
        self._loss: str | None = None
        self._is_released = False
        self._scope = Scope()
        claim.nodes.adopt(self)
        self._scope.spawn(f"lock {claim.key}", self._keep_renewing)

    def held(self) -> bool:
        """Whether work under the lock may continue. It sends no request, and once false it stays false."""
        return self._time_to_loss() > 0

    def _time_to_loss(self, renewed: float | None = None) -> float:
        if os.getpid() != self._pid:
            self._loss = "it belongs to the parent process"
            return 0
        with self._mutex:
            if self._loss or self._is_released:
                return 0
            if monotonic() >= self._deadline():
                self._loss = "no renewal was acknowledged for two thirds of its TTL"
                return 0
            self._renewed = renewed or self._renewed
            return max(self._deadline() - monotonic(), math.ulp(0))

    def _deadline(self) -> float:
        return self._renewed + self._claim.ttl * 2 / 3

    def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Waits until the lock is lost or released, and returns false if the timeout ends first."""
        deadline = math.inf if timeout is None else monotonic() + seconds("timeout", timeout)
        if not self.held():
            return True
        waiter = current_scope.get() or Scope()
        with contextlib.suppress(RingError):
            self._scope.add(waiter.cancel)
            try:
                while (left := self._time_to_loss()) and monotonic() < deadline:
                    waiter.sleep(min(left, deadline - monotonic()))
            finally:
                self._scope.discard(waiter.cancel)
        return not self.held()

    def _keep_renewing(self) -> None:
        claim = self._claim
        backoff, failure = Backoff(), None
        while self.held():
            self._scope.sleep(self._renewed + claim.ttl / 6 - monotonic())
            try:
                if self.held() and self._renew():
                    backoff, failure = Backoff(), None
                    continue
            except RingError as error:
                # even a rejected token may pass, so only the clock decides
                failure = error
            backoff.pause(self._scope)
        self._warn(failure)

    def _renew(self) -> bool:
        claim = self._claim
        try:
            renewed = claim.send(_keys.renew(claim.key, claim.ttl, self._context), until=self._deadline())
        except RingError as error:
            if not _keys.is_gone(error):
                raise
            # the context can change while the claim stays
            if error.code == "PRECONDITION_FAILED" and (state := claim.read()).is_own:
                self._context = state.context
            elif self.held():
                self._loss = "another client has deleted or replaced it"
                self._warn(None)
                self._scope.cancel()
            return False
        return self._time_to_loss(renewed.sent) > 0

    def _warn(self, failure: RingError | None) -> None:
        if self._loss:
            log.warning("the lock %r is lost: %s%s", self._claim.key, self._loss, f" ({failure})" if failure else "")

    def release(self) -> None:
        """Frees the lock for the next holder. If no node is reachable, that is logged, and the lock expires."""
        self._time_to_loss()
        if os.getpid() != self._pid or self._is_released:
            return
        self._is_released = True
        self._scope.cancel()
        self._claim.nodes.forget(self)
        try:
            self._claim.release(self._context)
        except RingError as error:
            log.warning("cannot release the lock %r: %s; it expires with its TTL", self._claim.key, error)

    close = release

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        self.release()
        if self._loss and not error_type:
            raise LockLostError(f"the lock {self._claim.key!r} was lost: {self._loss}")
