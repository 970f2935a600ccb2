"""A key that exists while its process runs.

A heartbeat is a renewal, which wakes no watcher. None replaces the value of another client, so two processes with
one key do not take turns.
"""

import json
import math
import os
import threading
from collections.abc import Callable
from typing import Any, Self

from . import _keys, _values
from ._errors import RingError, log
from ._failover import Backoff, Nodes
from ._ownership import RegistrationState
from ._scope import Scope


class Registration:
    """A key that a background thread renews every third of its TTL, and writes again if it is gone."""

    def __init__(self, nodes: Nodes, key: str, value: Any, ttl: float) -> None:
        self.error: RingError | None = None
        """Why the last heartbeat failed. The heartbeats continue, unless it says that their thread has died."""
        self._nodes, self._key, self._ttl = nodes, key, ttl
        # a copy, in the form in which a read returns it
        value = _values.decode(json.loads(_values.serialize(_values.encode(value))))
        self._state = RegistrationState(value, nodes.call(_keys.put(key, value, ttl=ttl)).body["context"])
        self._pid = os.getpid()
        self._heartbeats, self._close_once = Scope("heartbeat"), threading.Lock()
        try:
            nodes.dependents.add(self, self._stop)
            self._heartbeats.spawn(f"registration {key}", self._keep_registered, self._abandon)
        except BaseException:
            self.close()
            raise

    def _abandon(self, error: RingError) -> None:
        self.error = error

    def _keep_registered(self) -> None:
        while True:
            self._nodes.sleep(min(self._ttl / 3, 1) if self.error else self._ttl / 3)
            try:
                self._beat()
                self.error = None
            except RingError as error:
                self._heartbeats.check()
                if not self.error:
                    log.warning("cannot renew the registration %r: %s; retrying", self._key, error)
                self.error = error

    def _beat(self) -> None:
        nodes, key, ttl, state = self._nodes, self._key, self._ttl, self._state
        try:
            nodes.call(_keys.renew(key, ttl, state.renewed), Backoff(ttl / 3), timeout=ttl / 3)
            return
        except RingError as error:
            if not _keys.is_gone(error):
                raise
        found = _keys.read(nodes, _keys.get(key))
        step = state.step("value" in found, "value" in found and _values.decode(found))
        if step == "fail":
            raise RingError(f"another client has replaced the value of {key!r}")
        if step == "write":
            request = _keys.put(key, state.value, ttl=ttl, if_match=found["context"])
        else:
            request = _keys.renew(key, ttl, found["context"])
        state.acknowledge(step, nodes.call(request, timeout=ttl / 3).body["context"])

    def _stop(self) -> Callable[[float], None]:
        self._heartbeats.cancel()
        return self._close

    def close(self) -> None:
        """Deletes the key, unless another client has written it since. A failure is logged, and the key expires."""
        self._close(math.inf)

    def _close(self, until: float) -> None:
        if os.getpid() != self._pid or not self._close_once.acquire(blocking=False):
            return
        self._heartbeats.cancel()
        try:
            Scope("release").run(lambda: self._nodes.call(_keys.delete(self._key, self._state.written), until=until))
        except RingError as error:
            if not _keys.is_gone(error):
                log.warning("cannot delete the registration %r: %s; it expires with its TTL", self._key, error)
        finally:
            self._nodes.dependents.remove(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
