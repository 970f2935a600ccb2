"""One state of a live map. It never changes, so readers need no mutex, and a fork cannot find it half written.

A state shares a large `dict` with the states before it, and has only the recent changes for itself. So a change costs
about the square root of the map's size, and not a copy of the whole map.
"""

from typing import Any

GONE: Any = object()
"""The value of a key that the map does not have."""


class Entries:
    def __init__(self, shared: dict[str, Any], recent: dict[str, Any], size: int) -> None:
        self._parts, self.size = (shared, recent), size

    def get(self, key: str) -> Any:
        shared, recent = self._parts
        return recent[key] if key in recent else shared.get(key, GONE)

    def whole(self) -> dict[str, Any]:
        """All entries. The caller must not modify them."""
        shared, recent = self._parts
        if recent:
            shared = shared | recent
            for key, value in recent.items():
                if value is GONE:
                    del shared[key]
            self._parts = (shared, {})
        return shared

    def after(self, changes: dict[str, Any]) -> "Entries":
        shared, recent = self._parts
        recent = recent | changes
        growth = sum((value is not GONE) - (self.get(key) is not GONE) for key, value in changes.items())
        changed = Entries(shared, recent, self.size + growth)
        if len(recent) ** 2 > len(shared):
            changed.whole()
        return changed
