"""Ends the wait for a database that has gone silent, as after a failover.

DB-API has no timeouts, so a thread cuts the connection (`_sockets`). The driver then fails, and its pool discards the
connection. On an asyncio connection, `_bridge.wait` cancels the call instead, which has the same effect in SQLAlchemy.
"""

import contextvars
import logging
import math
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Self

from ._errors import XcronError
from ._process import PerProcess

log = logging.getLogger("xcron")

# The limit for each step of a transaction that the SDK has begun.
STEP_SECS = 10.0
# The limit for a statement in the caller's transaction, which may rightly wait for the lock of a running handler.
CALLER_SECS = 60.0
# How long a handler runs before the SDK first tests whether its transaction still exists.
UNWATCHED_SECS = 45.0
TICK_SECS = 0.5

_thread = threading.local()


def current_deadline() -> Deadline | None:
    """Returns the deadline of the SDK's database work in this thread. A running handler has none."""
    return getattr(_thread, "deadline", None)


class Deadline:
    """Calls `on_expiry` from another thread once a step of the block has taken `seconds`.

    The block's end waits for that call, because the process may be frozen after its response.
    """

    def __init__(self, seconds: float, on_expiry: Callable[[], object]) -> None:
        self.seconds = seconds
        self._on_expiry = on_expiry
        self._lock = threading.Lock()
        self._expires_at = math.inf
        self._error: XcronError | None = None
        self._expiry: threading.Thread | None = None
        # Set while a handler runs.
        self._is_gone: Callable[[], bool] | None = None

    def __enter__(self) -> Self:
        self._outer = current_deadline()
        _thread.deadline = self
        self.begin_step()
        _watchdogs.get().add(self)
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        _watchdogs.get().remove(self)
        _thread.deadline = self._outer
        with self._lock:
            self._expires_at = math.inf
        if self._expiry:
            self._expiry.join()

        if self._error and isinstance(error, Exception) and error is not self._error:
            raise self._error from error

    def begin_step(self) -> None:
        self._expires_at = time.monotonic() + self.seconds

    def lift(self) -> None:
        self.seconds = math.inf
        self.begin_step()

    def raise_if_expired(self) -> None:
        if self._error:
            raise self._error

    def expire(self) -> None:
        self._fail(f"the database did not respond within {self.seconds:g} s")

    @contextmanager
    def suspended(self, is_gone: Callable[[], bool]) -> Iterator[None]:
        """Lets a handler take any time, until `is_gone` says that the database no longer has its transaction."""
        with self._lock:
            self._is_gone = is_gone
            self._expires_at = math.inf if self.seconds == math.inf else time.monotonic() + UNWATCHED_SECS
        _thread.deadline = None

        try:
            yield
        finally:
            _thread.deadline = self
            with self._lock:
                self._is_gone = None
                self.begin_step()
        self.raise_if_expired()

    def check(self) -> None:
        with self._lock:
            if time.monotonic() < self._expires_at:
                return

            self._expires_at = math.inf
            if self._is_gone:
                arguments = [self._check_handler, self._is_gone]
                threading.Thread(
                    target=contextvars.Context().run, args=arguments, name="xcron-probe", daemon=True
                ).start()
            else:
                self.expire()

    def _check_handler(self, is_gone: Callable[[], bool]) -> None:
        try:
            has_gone = is_gone()
        except Exception as error:
            log.info("the transaction of a handler could not be checked: %s", error)
            has_gone = False

        with self._lock:
            if self._is_gone is None:
                return
            if has_gone:
                self._fail("the handler's transaction is gone, as after a failover")
            else:
                self.begin_step()

    def _fail(self, message: str) -> None:
        if not self._error:
            self._error = XcronError(message)
            # A cancel request can take seconds, which must not delay other deadlines.
            self._expiry = threading.Thread(target=self._on_expiry, name="xcron-expiry", daemon=True)
            self._expiry.start()


class _Watchdog:
    """The open deadlines of one process. Its thread runs while there are any."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._deadlines: set[Deadline] = set()
        self._is_running = False

    def add(self, deadline: Deadline) -> None:
        with self._lock:
            if not self._is_running:
                threading.Thread(target=self._run, name="xcron-deadlines", daemon=True).start()
                self._is_running = True
            self._deadlines.add(deadline)

    def remove(self, deadline: Deadline) -> None:
        with self._lock:
            self._deadlines.remove(deadline)

    def _run(self) -> None:
        while True:
            time.sleep(TICK_SECS)
            with self._lock:
                deadlines = list(self._deadlines)
                if not deadlines:
                    self._is_running = False
                    return

            for deadline in deadlines:
                try:
                    deadline.check()
                except Exception:
                    log.exception("a deadline could not be enforced")


_watchdogs = PerProcess(_Watchdog)
