"""A key that exists while its process runs.

A heartbeat is a renewal, which wakes no watcher. None replaces the value of another client, so two processes with
one key do not take turns.
"""

import json
import os
from typing import Any, Self

from . import _keys, _values
from ._errors import RingError, log
from ._failover import Backoff, Nodes
from ._scope import Scope


class Registration:
    """A key that a background thread renews every third of its TTL, and writes again if it is gone."""

    def __init__(self, nodes: Nodes, key: str, value: Any, ttl: float) -> None:
        self.error: RingError | None = None
        """Why the last heartbeat failed. The heartbeats continue after any error."""
        self._nodes, self._key, self._ttl = nodes, key, ttl
        # a copy, in the form in which a read returns it
        self._value = _values.decode(json.loads(_values.serialize(_values.encode(value))))
        self._context = nodes.call(_keys.put(key, self._value, ttl=ttl)).body["context"]
        self._pid = os.getpid()
        self._scope = Scope()
        nodes.adopt(self)
        self._scope.spawn(f"registration {key}", self._keep_registered)

    def _keep_registered(self) -> None:
        while True:
            self._scope.sleep(min(self._ttl / 3, 1) if self.error else self._ttl / 3)
            try:
                self._beat()
                self.error = None
            except RingError as error:
                self._scope.check()
                if not self.error:
                    log.warning("cannot renew the registration %r: %s; retrying", self._key, error)
                self.error = error

    def _beat(self) -> None:
        nodes, key, ttl = self._nodes, self._key, self._ttl
        request = _keys.renew(key, ttl, self._context)
        try:
            nodes.call(request, Backoff(ttl / 3), timeout=ttl / 3)
            return
        except RingError as error:
            if not _keys.is_gone(error):
                raise
        found = _keys.read(nodes, _keys.get(key))
        if "value" not in found:
            request = _keys.put(key, self._value, ttl=ttl, if_match=found["context"])
        elif _values.decode(found) == self._value:
            # an earlier write with an unknown outcome has taken effect
            request = _keys.renew(key, ttl, found["context"])
        else:
            raise RingError(f"another client has replaced the value of {key!r}")
        self._context = nodes.call(request, timeout=ttl / 3).body["context"]

    def close(self) -> None:
        """Deletes the key, unless another client has replaced it. If that fails, it is logged, and the key expires."""
        if os.getpid() != self._pid or self._scope.cancelled:
            return
        self._scope.cancel()
        self._nodes.forget(self)
        try:
            self._nodes.call(_keys.delete(self._key, self._context))
        except RingError as error:
            if not _keys.is_gone(error):
                log.warning("cannot delete the registration %r: %s; it expires with its TTL", self._key, error)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
