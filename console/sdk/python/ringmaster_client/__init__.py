"""Client for Ringmaster: keys, compare-and-set, watches and locks, with failover between nodes."""

from ._async import AsyncClient, AsyncLock, AsyncRegistration
from ._client import Client
from ._errors import ClosedError, LockHeldError, LockLostError, Outcome, RingError, UnknownOutcomeError
from ._live_map import LiveMap
from ._lock import Lock
from ._registration import Registration
from ._settings import VERSION
from ._values import Entry, Receipt
from ._watch import Event

__version__ = VERSION
__all__ = [
    "AsyncClient",
    "AsyncLock",
    "AsyncRegistration",
    "Client",
    "ClosedError",
    "Entry",
    "Event",
    "LiveMap",
    "Lock",
    "LockHeldError",
    "LockLostError",
    "Outcome",
    "Receipt",
    "Registration",
    "RingError",
    "UnknownOutcomeError",
]
