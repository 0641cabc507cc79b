"""Writes the stamps of one URL's database, and chooses the stamp of each new timer."""

import contextvars
import logging
import math
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress

from ._errors import DatabaseSetupError
from ._sql import RUNS, Rows
from ._sql_store import sweep
from ._stamps import add_stamp, has_old_digests, has_stamp, is_fresh, is_settled, is_unreadable, new_stamp, newest_stamp
from ._transactions import Transactions

log = logging.getLogger("xcron")


# A second connection may have to wait for the caller's own, so the caller waits only this long for it.
WAIT_SECS_MAX = 1.0
# How long `schedule` does not try again after a refresh has failed.
FAILURE_SECS = 60
SHARD_REMEDY = "Give each shard or tenant database its own Timers, with its own URL"


def _start_outside[T](work: Callable[[], T]) -> Future[T]:
    """Runs `work` in a new thread with an empty context, which has no current tenant, just like a callback."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=contextvars.Context().run, args=[run], name="xcron-stamps", daemon=True).start()
    return future


def _is_private(rows: Rows) -> bool:
    """Whether a transaction of the SDK's own would commit the caller's, or reach another database in memory."""
    if rows.connection.is_shared():
        return True
    return rows.dialect == "sqlite" and not rows.run("SELECT file FROM pragma_database_list WHERE name = 'main'")[0][0]


class StampKeeper:
    """What one process knows about the stamps of the database that the callbacks to one URL reach."""

    def __init__(self, database: Transactions, has_own_url: Callable[[], bool]) -> None:
        self._database = database
        self._has_own_url = has_own_url
        self._known = ""
        # The latest stamp that a locking read has not found. Such a read takes a gap lock, so it is not repeated.
        self._missed = ""
        self._has_written = False
        self._warnings: set[str] = set()

        self._lock = threading.Lock()
        self._refresh: Future[str] | None = None
        self._wait_until = -math.inf
        self._retry_at = -math.inf

    def refresh(self) -> str:
        """Returns a fresh stamp of the database that the SDK connects to, or "" if there can be none."""
        try:
            stamp = self._database.run_internal(newest_stamp)
            # Each process writes one stamp, so that a clone from before its start never passes for this database.
            if not self._has_written or not is_fresh(stamp):
                stamp = self._write(new_stamp(after=stamp))
        except Exception as error:
            self._warn_once("timers could not use the table xcron_runs, which identifies their database: %s", error)
            return ""

        self._known = stamp
        return stamp

    def choose(self, rows: Rows, key: str) -> str:
        """Returns the stamp for the task of a timer whose key the transaction has locked."""
        known = self._known
        try:
            if rows.dialect == "mysql" and is_fresh(known) and is_settled(known) and known != self._missed:
                # A plain read would begin the caller's snapshot, after which MariaDB refuses to update a changed row.
                if has_stamp(rows, known, " LOCK IN SHARE MODE"):
                    return known
                self._missed = known

            seen = newest_stamp(rows)
        except Exception as error:
            if not is_unreadable(rows, error):
                raise
            return ""

        if is_fresh(known) and seen >= known:
            return seen

        own = self._refresh_outside(rows)
        if not own:
            return seen if seen >= known else new_stamp()

        seen_now = seen if seen >= own else newest_stamp(rows)
        if seen_now >= own:
            return seen_now
        return self._choose_by_lock(rows, key, seen, own)

    def _choose_by_lock(self, rows: Rows, key: str, seen: str, own: str) -> str:
        """Tells an old snapshot or a lagging replica from another database, none of which shows the stamp `own`."""

        def probe() -> str:
            if seen and not self._database.run_internal(lambda outside: has_stamp(outside, seen)):
                # Only the caller's database has this stamp, so no callback can succeed elsewhere.
                self._known = seen
                return seen
            return own if self._database.is_locked(key) else ""

        try:
            if stamp := _start_outside(probe).result(WAIT_SECS_MAX):
                return stamp
            # In MySQL, the other connection may have reached another node of Galera, which does not see the lock.
            is_elsewhere = rows.dialect == "postgresql"
        except Exception:
            is_elsewhere = False

        # A database may have only digests, and then has no stamp until it is next reconciled.
        if is_elsewhere and (seen or not has_old_digests(rows)):
            raise DatabaseSetupError(
                "this transaction is in another database or schema than the one that `database` connects to outside "
                f"a request, so the timer's callback would not find it. {SHARD_REMEDY}"
            )

        self._warn_once("this transaction may be in another database than the timers' callbacks. %s", SHARD_REMEDY)
        # No database has this stamp, so the callback succeeds only if it finds the timer.
        return new_stamp()

    def _write(self, stamp: str) -> str:
        self._database.run_internal(lambda rows: add_stamp(rows, stamp))
        self._has_written = True

        with suppress(Exception):
            self._database.run_internal(lambda rows: sweep(rows.in_table(RUNS)))
        return stamp

    def _refresh_outside(self, rows: Rows) -> str:
        """Waits briefly for a refresh, which concurrent callers share. Returns "" if it has no result in time."""
        if time.monotonic() < self._retry_at or _is_private(rows):
            return ""

        with self._lock:
            if not self._refresh or self._refresh.done():
                self._refresh = _start_outside(self._refresh_unless_routed)
                self._wait_until = time.monotonic() + WAIT_SECS_MAX
            refresh = self._refresh

        # In SQLite, the refresh waits for the write lock that the caller holds.
        if rows.dialect != "sqlite":
            with suppress(TimeoutError):
                return refresh.result(self._wait_until - time.monotonic())
        return ""

    def _refresh_unless_routed(self) -> str:
        stamp = ""
        # A URL that depends on the caller can route the callback to the caller's database.
        with suppress(Exception):
            if self._has_own_url():
                stamp = self.refresh()

        if not stamp:
            self._retry_at = time.monotonic() + FAILURE_SECS
        return stamp

    def _warn_once(self, message: str, detail: object) -> None:
        if message not in self._warnings:
            log.warning(message, detail)
        self._warnings.add(message)
