"""Repairs the xcron task of every overdue timer. Retrying is left to xcron, so that it can alert on failures."""

import enum
import re
import time
from dataclasses import dataclass
from datetime import datetime

from ._errors import XcronError
from ._sql import Rows
from ._timer_tasks import EPOCH, TimerRow, TimerTasks, now_ms, to_ms
from ._transactions import Transactions
from .types import FireRef, Task

# The number of rows handled at a time. Even with the largest definitions, their tasks fit into one batch request.
PAGE_ROWS = 250
RECONCILE_SECS_MAX = 15
# If an overdue timer's next retry is further away than this, `reconcile` asks xcron to retry now. The value equals the
# default retry policy's longest delay.
RETRY_WAIT_MS_MAX = 10 * 60_000
# The longest wait between two checks of a row. With RETRY_WAIT_MS_MAX added, attempts are less than an hour apart.
BACKOFF_MS_MAX = 45 * 60_000


class NextStep(enum.Enum):
    WAIT = enum.auto()
    REARM = enum.auto()
    # Ask xcron to try the run now. This resends a failed run, or starts the next attempt of a run that is waiting to
    # retry.
    REDRIVE = enum.auto()


def next_check_ms(timer: TimerRow, now: int, every_ms: int) -> int:
    """Returns when to check the row again.

    The wait equals the time that the timer has been overdue, so it doubles with each check.
    """
    return max(timer.due_ms, now) + min(max(now - timer.due_ms, every_ms), BACKOFF_MS_MAX)


def next_step(timer: TimerRow, task: Task | None, target: tuple[str, str], now: int, every_ms: int) -> NextStep:
    """Chooses how to repair an overdue timer's task. `target` is the URL and `sign_with` that the task should have."""
    if task is None:
        return NextStep.REARM
    if task["paused"]:
        return NextStep.WAIT
    url, sign_with = target
    # A node may show the secret values of a query as `***`.
    pattern = re.escape(task["callback"]["url"]).replace(re.escape("=***"), "=[^&]*")
    if not re.fullmatch(pattern, url) or task["callback"].get("sign_with") != sign_with:
        return NextStep.REARM
    if task["retrying"]:
        return (
            NextStep.REDRIVE if _is_after(task["retrying"][0]["retry_at"], now + RETRY_WAIT_MS_MAX) else NextStep.WAIT
        )
    if task["status"] == "pending":
        is_postponed = _is_after(task["next_due_at"], max(timer.due_ms, now) + every_ms)
        return NextStep.REARM if is_postponed else NextStep.WAIT
    return NextStep.REDRIVE if any(outcome.get("open") for outcome in task["outcomes"]) else NextStep.REARM


def _is_after(timestamp: str | None, limit_ms: int) -> bool:
    return timestamp is not None and to_ms(datetime.fromisoformat(timestamp) - EPOCH) > limit_ms


@dataclass
class Reconciliation:
    """One call of `reconcile`. No transaction stays open during a request to xcron."""

    database: Transactions
    tasks: TimerTasks
    every_ms: int
    created: int = 0
    failure: str | None = None

    def run(self) -> int:
        began, deadline = now_ms(), time.monotonic() + RECONCILE_SECS_MAX
        while time.monotonic() < deadline:
            page = [TimerRow(*row) for row in self.database.run_internal(lambda rows: rows.due(began, PAGE_ROWS))]
            if not page or not self._handle(page, deadline) or len(page) < PAGE_ROWS:
                break
        if self.failure:
            raise XcronError(self.failure)
        return self.created

    def _handle(self, page: list[TimerRow], deadline: float) -> bool:
        """Repairs the tasks of a page of timers.

        Returns false if other transactions have locked all the rows, because reading again would return the same page.
        """
        changes: dict[TimerRow, TimerRow] = {}
        lost: list[TimerRow] = []
        redrives: list[FireRef] = []
        for timer in page:
            if time.monotonic() > deadline:
                break
            # Set the row's next check to now, unless a successful repair overwrites this below. The row then sorts
            # behind the other due rows, and the next call of `reconcile` tries it again.
            changes[timer] = timer._replace(check_ms=now_ms())
            if not timer.token:
                continue
            try:
                task = self.tasks.get(timer)
                step = next_step(timer, task, (self.tasks.url(), self.tasks.sign_with), now_ms(), self.every_ms)
                if task and step is NextStep.REDRIVE:
                    redrives += self.tasks.unfinished_run(task)
            except XcronError as error:
                self.failure = f"the task of the timer {timer.id!r} could not be read: {error}"
                continue
            if step is NextStep.REARM:
                lost.append(timer)
            else:
                changes[timer] = self._checked(timer)
        rearmed = self._rearm(lost) if lost else {}
        self.tasks.redrive(redrives)
        has_stored = self.database.run_internal(lambda rows: _store(rows, changes | rearmed))
        self.tasks.delete(list(rearmed))
        self.created += len(rearmed)
        return has_stored

    def _rearm(self, lost: list[TimerRow]) -> dict[TimerRow, TimerRow]:
        """Creates new tasks, and returns each old row with its replacement."""
        # Read the rows again. If a timer's task has succeeded, its handler has usually deleted the row since the page
        # was read, and the timer needs no new task.
        current = set(self.database.run_internal(lambda rows: rows.read([timer.id for timer in lost])))
        renewed = {timer: self._checked(timer._replace(arms=timer.arms + 1)) for timer in lost if timer in current}
        for timer, problem in zip(list(renewed), self.tasks.create(list(renewed.values())), strict=True):
            if problem:
                self.failure = f"xcron has refused the timer {timer.id!r}: {problem['detail']}"
                del renewed[timer]
        return renewed

    def _checked(self, timer: TimerRow) -> TimerRow:
        return timer._replace(check_ms=next_check_ms(timer, now_ms(), self.every_ms))


def _store(rows: Rows, changes: dict[TimerRow, TimerRow]) -> bool:
    """Changes the rows that nobody else has changed or locked, and returns whether any could be locked."""
    locked = [TimerRow(*row) for row in rows.try_lock([timer.id for timer in changes])]
    for timer in changes.keys() & locked:
        if timer.token:
            rows.update(changes[timer])
        else:
            # A row without a token is a marker, which replaces a timer's row while its handler runs. This one was left
            # behind by a handler that committed by itself and then failed.
            rows.delete(timer.id)
    return bool(locked)
