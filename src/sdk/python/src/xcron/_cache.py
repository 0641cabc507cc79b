"""A dictionary of limited size, which threads may share."""

import threading

ENTRIES_MAX = 1000


class Cache[K, V]:
    """Forgets its oldest entry when it is full."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._entries: dict[K, V] = {}

    def get(self, key: K) -> V | None:
        return self._entries.get(key)

    def add(self, key: K, value: V) -> V:
        """Stores `value` unless the key has one already, and returns the stored value."""
        with self._lock:
            stored = self._entries.setdefault(key, value)
            if len(self._entries) > ENTRIES_MAX:
                del self._entries[next(iter(self._entries))]
            return stored

    def remove(self, key: K) -> None:
        with self._lock:
            self._entries.pop(key, None)
