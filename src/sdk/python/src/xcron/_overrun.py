"""Enforces the timers' concurrency limit while handlers hang.

xcron cannot enforce the limit then: once a request times out, xcron sends the next timer, although the handler is still
running.
"""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from ._handlers import BusyError

# A handler counts as hung after this time. This is only half of a callback's default timeout, because the timeout also
# covers the waits before the handler starts.
SLOW_SECS = 5.0


class RunningHandlers:
    """Tracks the timer handlers that are running in this process.

    Refusing a timer uses up one of its attempts, so a timer is refused only if the limit is reached and a handler seems
    to hang.
    """

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self._lock = threading.Lock()
        # The start time and timer key of each running handler, oldest first.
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
