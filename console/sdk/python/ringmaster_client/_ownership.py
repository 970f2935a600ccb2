"""Decides whether a lock is held, and what a registration may write or delete. It has no thread, clock or I/O."""

from typing import Any, Literal

Phase = Literal["held", "in block", "stopping", "released", "closed", "expired", "taken", "abandoned", "inherited"]
LockEvent = Literal["enter", "close", "release", "deadline", "replaced", "missing at release", "crash", "fork"]

_ENDS: dict[LockEvent, Phase] = {
    "release": "released",
    "deadline": "expired",
    "replaced": "taken",
    "crash": "abandoned",
    "fork": "inherited",
}
_NEXT: dict[Phase, dict[LockEvent, Phase]] = {
    "held": _ENDS | {"enter": "in block", "close": "closed"},
    # a release at `close` would let a rival in while the block still works
    "in block": _ENDS | {"close": "stopping"},
    "stopping": _ENDS,
    "released": {"missing at release": "taken"},
}

WORKING: tuple[Phase, ...] = ("held", "in block")
"""The phases in which `held()` is true."""
RENEWED: tuple[Phase, ...] = (*WORKING, "stopping")
LOSSES: dict[Phase, str] = {
    "expired": "no renewal was acknowledged for two thirds of its TTL",
    "taken": "another client has deleted or replaced it",
    "abandoned": "the thread that renews it has died",
    "inherited": "it belongs to the parent process",
}


class LockState:
    """The phase follows from a list of events. An append is atomic, so threads and signal handlers need no mutex."""

    def __init__(self, ttl: float, sent: float) -> None:
        self._ttl = ttl
        self.renewed = sent
        """When the last acknowledged request was sent."""
        self._events: list[tuple[LockEvent, object]] = []

    @property
    def deadline(self) -> float:
        return self.renewed + self._ttl * 2 / 3

    def phase(self, now: float) -> Phase:
        if now >= self.deadline:
            self._append("deadline")
        return self._replay()

    def apply(self, event: LockEvent, now: float) -> Phase:
        """Returns the phase that the event met."""
        phase = self.phase(now)
        if event == "missing at release" and now >= self.renewed + self._ttl:
            # it may have expired during a slow release
            return phase
        return self._append(event)

    def renew(self, sent: float, now: float) -> None:
        if self.phase(now) in RENEWED:
            self.renewed = sent

    def _append(self, event: LockEvent) -> Phase:
        phase, mark = self._replay(), object()
        if event not in _NEXT.get(phase, ()):
            return phase
        self._events.append((event, mark))
        return self._replay(until=mark)

    def _replay(self, until: object = None) -> Phase:
        phase: Phase = "held"
        for event, mark in self._events:
            if mark is until:
                break
            phase = _NEXT.get(phase, {}).get(event, phase)
        return phase


class RegistrationState:
    """Only an acknowledged write makes an owner. An equal value may be a successor's, so it is renewed as a guest."""

    def __init__(self, value: Any, context: str) -> None:
        self.value = value
        self.renewed = context
        """The version that heartbeats renew."""
        self.written = context
        """The only version that `close` may delete."""

    def step(self, exists: bool, value: Any) -> Literal["write", "renew", "fail"]:
        """What a heartbeat does with the key that it finds in place of the renewed version."""
        if not exists:
            return "write"
        return "renew" if value == self.value else "fail"

    def acknowledge(self, step: Literal["write", "renew"], context: str) -> None:
        self.renewed = context
        if step == "write":
            self.written = context
