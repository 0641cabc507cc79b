"""Lets `schedule` refuse a transaction in a database that the timer's callback will not reach."""

import contextvars
import logging
import math
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from ._cache import Cache
from ._errors import DatabaseSetupError
from ._fingerprints import SHARD_REMEDY, Fingerprints, is_in_memory, is_recorded
from ._sql import Rows
from ._transactions import Transactions

log = logging.getLogger("xcron")

# The comparison may need the caller's own connection or SQLite's write lock, so the caller waits only this long.
WAIT_SECS_MAX = 1.0
# How long a mismatch is remembered. A failover can end it.
MISMATCH_SECS = 5
# How long timers are accepted unchecked after a comparison has failed.
FAILURE_SECS = 60


@dataclass
class _Comparison:
    """Compares the fingerprint of callers' transactions with that of the SDK's own connection."""

    wait_until: float
    done: threading.Event = field(default_factory=threading.Event)
    is_mismatch: bool = False
    expires_at: float = math.inf


class DatabaseCheck:
    """The comparisons of one process, by URL and fingerprint."""

    def __init__(self, database: Transactions, fingerprints: Fingerprints, url: Callable[[], str]) -> None:
        self._database = database
        self._fingerprints = fingerprints
        self._url = url
        self._comparisons: Cache[tuple[str, str], _Comparison] = Cache()

    def require_reachable(self, rows: Rows, url: str, fingerprint: str) -> None:
        # Where all threads share one connection, the SDK's own transaction would commit that of the caller.
        if is_in_memory(rows, fingerprint) or rows.connection.is_shared():
            return

        comparison = self._comparisons.get((url, fingerprint))
        if comparison and comparison.expires_at < time.monotonic():
            self._comparisons.remove((url, fingerprint))
            comparison = None
        if comparison is None:
            comparison = self._start(rows, url, fingerprint)

        comparison.done.wait(comparison.wait_until - time.monotonic())
        if comparison.is_mismatch and not is_recorded(rows, fingerprint):
            raise DatabaseSetupError(
                "this transaction is in another database or schema than the one that `database` connects to outside "
                f"a request, so the timer's callback would not find it. {SHARD_REMEDY}"
            )

    def _start(self, rows: Rows, url: str, fingerprint: str) -> _Comparison:
        if not _tracks_reads(rows) and is_recorded(rows, fingerprint):
            return self._comparisons.add((url, fingerprint), _Comparison(wait_until=0))

        comparison = _Comparison(wait_until=time.monotonic() + WAIT_SECS_MAX)
        stored = self._comparisons.add((url, fingerprint), comparison)
        if stored is comparison:
            # A new thread with an empty context has no current tenant, just like a callback.
            arguments = [self._compare, comparison, url, fingerprint]
            threading.Thread(target=contextvars.Context().run, args=arguments, name="xcron-check", daemon=True).start()
        return stored

    def _compare(self, comparison: _Comparison, url: str, fingerprint: str) -> None:
        try:
            # A URL that depends on the caller can route the callback to the caller's database.
            if self._url() == url and self._database.run(lambda _, rows: self._fingerprints.of(rows)) != fingerprint:
                comparison.is_mismatch = True
                comparison.expires_at = time.monotonic() + MISMATCH_SECS
        except Exception as error:
            log.info("the database of a timer could not be checked: %s", error)
            comparison.expires_at = time.monotonic() + FAILURE_SECS
        finally:
            comparison.done.set()


def _tracks_reads(rows: Rows) -> bool:
    """Whether a read of the records could make the caller's transaction fail to serialize."""
    if rows.dialect != "postgresql":
        return False
    return rows.run("SELECT current_setting('transaction_isolation')") == [("serializable",)]
