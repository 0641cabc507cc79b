"""Keeps the limit of timers while handlers hang. xcron cannot, because it sends the next timer after a timeout."""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from ._handlers import BusyError

# Half of a callback's default timeout, which also covers the waits before its handler.
SLOW_SECS = 5.0


class RunningHandlers:
    """The handlers of one process. A refusal spends an attempt, so there is none while all handlers are quick."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self._lock = threading.Lock()
        # The start and the key of each handler, oldest first.
        self._running: list[tuple[float, str]] = []

    @contextmanager
    def admit(self, key: str) -> Iterator[None]:
        with self._lock:
            now = time.monotonic()
            if len(self._running) >= self.limit:
                began, oldest = self._running[0]
                if now - began >= SLOW_SECS:
                    raise BusyError(f"all handlers are busy; that of {oldest!r} has run for {now - began:.0f} s")
            self._running.append((now, key))
        try:
            yield
        finally:
            with self._lock:
                self._running.remove((now, key))
