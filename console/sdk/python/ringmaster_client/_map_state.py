"""Turns the events of a watch into the states of a live map. It has no thread, clock or I/O.

A state changes only at `synced`, so readers never see a part of a reset.
"""

import math

from ._entries import GONE, Entries
from ._watch import Event


class MapState:
    def __init__(self, linger: float) -> None:
        self.published: tuple[Entries, float] = (Entries({}, {}, 0), -math.inf)
        """The entries, and the moment up to which they have every write."""
        self._linger = linger
        self._changes: dict[str, Event | None] = {}
        """Since the last `synced`; `None` if the key is gone."""
        self._absent: dict[str, tuple[float, float]] = {}
        """For each key that lingers: the seconds left, and the moment from which its absence counts next."""
        self._has_gap = False

    def apply(self, event: Event, now: float) -> None:
        if event.type == "synced":
            self._publish(now, now - event.age)
        elif event.type == "stale":
            self._has_gap = True
        elif event.type == "reset":
            self._changes, self._has_gap = dict.fromkeys(self.published[0].whole()), True
        else:
            self._changes[event.key] = event if event.type == "put" else None

    def _publish(self, now: float, complete_at: float) -> None:
        entries, absent = self.published[0], {}
        for key, (left, since) in self._absent.items():
            # only time that the node confirms counts, so the count pauses in an outage, and then continues
            confirmed = max(complete_at - since, 0)
            absent[key] = (left, now) if self._has_gap else (left - confirmed, since + confirmed)
        puts = {key: put.value for key, put in self._changes.items() if put}
        for key in self._changes:
            if key in puts:
                absent.pop(key, None)
            elif entries.get(key) is not GONE:
                absent.setdefault(key, (self._linger, now))
        gone = [key for key, (left, _) in absent.items() if left <= 0]
        if puts or gone:
            entries = entries.after(puts | dict.fromkeys(gone, GONE))
            for key in gone:
                del absent[key]
        self.published = (entries, complete_at)
        self._changes, self._absent, self._has_gap = {}, absent, False
