"""Detects duplicate callbacks with a table in the application's database, which all its processes share.

A run has two rows. The row `lease:ID` says who is working on it, and is renewed meanwhile. The row `ID` says whether it
is done. Nothing writes that row while the handler works, or `mark_done` would fail under snapshot isolation.
"""

import logging
import threading
import time
import uuid
from dataclasses import dataclass, field, replace
from datetime import timedelta
from functools import partial
from typing import Any, NamedTuple

from ._errors import XcronError
from ._process import PerProcess
from ._run import Run
from ._sql import RUNS, Rows
from ._store import Claim
from ._transactions import Database, Transactions

log = logging.getLogger("xcron")

DONE = "done"
PAGE_ROWS = 250
LEASE = "lease:"
# For this long after a task's highest generation (fencing token) was recorded, a callback with a lower one still counts
# as stale. Allows for clock skew, and for the time that a leader node needs to notice that it was replaced.
FENCE_MARGIN = timedelta(seconds=10)


class Entry(NamedTuple):
    """A row of the store's table.

    The row of a run, or of a run's lease, records which process holds the run. A row with the id `namespace/task`
    records the task's highest generation (fencing token).

    The row expires at `check_ms`.
    """

    id: str
    holder: str
    generation: int
    check_ms: int


@dataclass
class _Leases:
    holder: str = field(default_factory=lambda: uuid.uuid4().hex)
    lock: threading.Lock = field(default_factory=threading.Lock)
    runs: set[str] = field(default_factory=set)
    is_renewing: bool = False


def _in(delay: timedelta = timedelta(0)) -> int:
    return int((time.time() + delay.total_seconds()) * 1000)


def _lock(rows: Rows, id: str) -> Entry:
    return Entry(*rows.lock(Entry(id, "", 0, 0)))


def sweep(rows: Rows) -> bool:
    """Removes a page of expired rows, and returns whether there may be more."""
    # Prune only rows that expired over an hour ago, because a holder may still renew a lease that has just lapsed.
    before = _in(-timedelta(hours=1))
    ids = [row[0] for row in rows.due(before, PAGE_ROWS)]
    leases = map(Entry._make, rows.read([LEASE + id for id in ids]))
    running = {lease.id.removeprefix(LEASE) for lease in leases if lease.check_ms >= before}
    expired = rows.try_lock([id for id in ids if id not in running])
    for entry in map(Entry._make, expired):
        if entry.check_ms < before:
            rows.delete(entry.id)
    return bool(expired) and len(ids) == PAGE_ROWS


class SqlStore:
    """Deduplicates runs across processes, in PostgreSQL, MySQL or SQLite.

    Once a process has been dead for `lease`, others can claim its runs. To commit the writes of a callback or job
    exactly once, end its transaction with `mark_done`. A timer's handler does not need that.
    """

    def __init__(
        self,
        database: Database,
        *,
        lease: timedelta = timedelta(seconds=15),
        retention: timedelta = timedelta(days=30),
        table: str = "xcron_runs",
    ) -> None:
        if min(lease, retention) < timedelta(seconds=1):
            raise ValueError("lease and retention must be at least a second")
        self._database = Transactions(database, replace(RUNS, name=table))
        self._lease, self._retention = lease, retention
        self._leases = PerProcess(_Leases)

    def create_table(self) -> None:
        """Creates the table unless it exists."""
        self._database.run_internal(Rows.create)

    def claim(self, run: Run) -> Claim:
        leases = self._leases.get()
        if run.id in leases.runs:
            return "running"
        claim: Claim = self._database.run_internal(lambda rows: self._claim(rows, run, leases.holder))
        if claim != "new":
            return claim
        with leases.lock:
            if not leases.is_renewing:
                threading.Thread(target=self._renew, args=[leases], name="xcron-leases", daemon=True).start()
                leases.is_renewing = True
            leases.runs.add(run.id)
        return "new"

    def mark_done(self, tx: Any, run: Run) -> None:
        """Marks the run as done in the handler's transaction, so that the handler's writes commit only once.

        Call this last. Raises if another process has done the run meanwhile. The transaction must then roll back.
        """
        rows = self._database.join(tx)
        if _lock(rows, run.id).holder == DONE:
            raise XcronError(f"run {run.id} is already done")
        rows.update(Entry(run.id, DONE, 0, _in(self._retention)))

    def finish(self, run: Run, succeeded: bool) -> None:
        leases = self._leases.get()
        try:
            self._database.run_internal(lambda rows: self._finish(rows, run, leases.holder, succeeded))
        finally:
            with leases.lock:
                leases.runs.discard(run.id)

    def _claim(self, rows: Rows, run: Run, holder: str) -> Claim:
        lease = _lock(rows, LEASE + run.id)
        if lease.check_ms > _in():
            return "running"
        if _lock(rows, run.id).holder == DONE:
            return "done"
        task = Entry(f"{run.namespace}/{run.task}", "", run.generation, _in(self._retention))
        if self._is_stale(run, stored := Entry(*rows.lock(task))):
            return "stale"
        if stored != task:
            rows.update(task)
        rows.update(Entry(lease.id, holder, 0, _in(self._lease)))
        rows.update(Entry(run.id, holder, 0, _in(self._lease)))
        return "new"

    def _is_stale(self, run: Run, task: Entry) -> bool:
        """Whether the callback comes from a node that no longer leads the task, judging by its fencing token.

        A former leader starts no new attempts, so a lower token (`generation`) that was sent well after the higher one
        comes from a new cluster, and is accepted.
        """
        sent = run.headers.get("webhook-timestamp", "")
        fenced_until = task.check_ms / 1000 + (FENCE_MARGIN - self._retention).total_seconds()
        return run.generation < task.generation and not (sent.isdecimal() and float(sent) > fenced_until)

    def _finish(self, rows: Rows, run: Run, holder: str, succeeded: bool) -> None:
        if _lock(rows, LEASE + run.id).holder in (holder, ""):
            rows.delete(LEASE + run.id)
        elif not succeeded:
            return
        known = _lock(rows, run.id)
        if succeeded and known.holder != DONE:
            rows.update(Entry(run.id, DONE, 0, _in(self._retention)))
        elif known.holder == holder:
            rows.delete(run.id)

    def _extend(self, rows: Rows, runs: list[str], holder: str) -> None:
        for lease in map(Entry._make, rows.try_lock([LEASE + id for id in runs])):
            if lease.holder == holder:
                rows.update(lease._replace(check_ms=_in(self._lease)))

    def _renew(self, leases: _Leases) -> None:
        """Renews leases and deletes expired rows in a loop, until this process holds no runs and nothing is expired."""
        has_expired = False
        while True:
            time.sleep(0.05 if has_expired else self._lease.total_seconds() / 3)
            with leases.lock:
                held = list(leases.runs)
            try:
                if held:
                    self._database.run_internal(partial(self._extend, runs=held, holder=leases.holder))
                has_expired = self._database.run_internal(sweep)
            except Exception:
                has_expired = False
                log.exception("the leases of runs were not renewed")
            with leases.lock:
                if not (leases.runs or has_expired):
                    leases.is_renewing = False
                    return
