"""Limits the timer handlers that run at once in this process, so that they cannot take all its database connections."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from ._handlers import BusyError

# A short wait keeps the slots in use between a response and xcron's next request.
WAIT_SECS_MAX = 0.1


@dataclass(eq=False)
class _Callback:
    handler: str
    limit: int
    has_left: bool = False
    admitted: threading.Event = field(default_factory=threading.Event)


class Slots:
    """The running and waiting callbacks of one process."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        # The handler's name of each running callback.
        self._running: list[str] = []
        # The callbacks that wait for a slot, oldest first.
        self._waiting: list[_Callback] = []

    @contextmanager
    def take(self, handler: str, limit: int) -> Iterator[Callable[[], None]]:
        """Holds a slot during the block, or until the yielded function is called.

        Raises `BusyError` if none becomes free soon.
        """
        callback = _Callback(handler, limit)
        busy = BusyError(f"this process runs its limit of {limit} timer handlers")

        with self._lock:
            # The queue is short because each waiting callback occupies one of the server's threads.
            if sum(other.handler == handler for other in self._waiting) >= limit:
                raise busy
            self._waiting.append(callback)
            self._admit_waiting()

        try:
            if not callback.admitted.wait(WAIT_SECS_MAX):
                raise busy
            yield lambda: self._leave(callback)
        finally:
            self._leave(callback)

    def _leave(self, callback: _Callback) -> None:
        with self._lock:
            if callback.has_left:
                return

            callback.has_left = True
            if callback.admitted.is_set():
                self._running.remove(callback.handler)
            else:
                self._waiting.remove(callback)
            self._admit_waiting()

    def _admit_waiting(self) -> None:
        while self._waiting:
            callback = min(self._waiting, key=lambda waiting: self._running.count(waiting.handler))
            # One more slot is reserved for an idle handler, so that another handler's hung calls cannot delay it.
            reserved = 0 if callback.handler in self._running else 1
            if len(self._running) >= callback.limit + reserved:
                return

            self._waiting.remove(callback)
            self._running.append(callback.handler)
            callback.admitted.set()
