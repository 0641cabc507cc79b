"""Makes sure that new and overdue timers have a task. Retrying is left to xcron, so that it can alert on failures."""

import enum
import re
import time
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from itertools import islice

from ._errors import XcronError
from ._sql import Rows
from ._timer_tasks import EPOCH, TimerRow, TimerTasks, delete_tasks, now_ms, to_ms
from ._transactions import Transactions
from .types import FireRef, Task

# The number of rows handled at a time. Even with the largest definitions, their tasks fit into one batch request.
PAGE_ROWS = 250
RECONCILE_SECS_MAX = 15
# The longest wait between two checks of a row, so that a lost task is replaced within five minutes.
BACKOFF_MS_MAX = 3 * 60_000
# Limits on listing the tasks of a backlog. The tasks beyond them are read one by one.
LIST_SECS_MAX = 7
LIST_TASKS_MAX = 200_000


class NextStep(enum.Enum):
    WAIT = enum.auto()
    REARM = enum.auto()
    # Ask xcron to send a failed run again.
    REDRIVE = enum.auto()


def next_check_ms(timer: TimerRow, now: int, every_ms: int) -> int:
    """Returns when to check the row again.

    The wait equals the time that the timer has been overdue, so it doubles with each check.
    """
    return max(timer.due_ms, now) + min(max(now - timer.due_ms, every_ms), BACKOFF_MS_MAX)


def next_step(task: Task | None, tasks: TimerTasks, latest_ms: int) -> NextStep:
    """Chooses how to repair an overdue timer's task. A task that is due after `latest_ms` counts as postponed."""
    if task is None:
        return NextStep.REARM
    if task["paused"]:
        return NextStep.WAIT

    # A node may show the secret values of a query as `***`.
    pattern = re.escape(task["callback"]["url"]).replace(re.escape("=***"), "=[^&]*")
    if not re.fullmatch(pattern, tasks.url) or task["callback"].get("sign_with") != tasks.sign_with:
        return NextStep.REARM

    if task["retrying"]:
        return NextStep.WAIT
    if task["status"] == "pending":
        return NextStep.REARM if _is_after(task["next_due_at"], latest_ms) else NextStep.WAIT
    return NextStep.REDRIVE if _open_failures(task) else NextStep.REARM


def _is_new(timer: TimerRow) -> bool:
    """Whether `schedule` has not waited for the timer's task, which cannot have run yet."""
    return bool(timer.token) and timer.check_ms == 0 and timer.due_ms > now_ms()


def _is_proof(task: Task) -> bool:
    """Whether the task has ended without a failure, and its timer has asked to keep that outcome."""
    return bool(task.get("history")) and task["status"] != "pending" and not _open_failures(task)


def _open_failures(task: Task) -> list[FireRef]:
    run_ids = [outcome["fire_id"] for outcome in task["outcomes"] if outcome.get("open")]
    return [{"task": task["id"], "fire_id": run_id} for run_id in run_ids if run_id]


def _is_after(timestamp: str | None, limit_ms: int) -> bool:
    return timestamp is not None and to_ms(datetime.fromisoformat(timestamp) - EPOCH) > limit_ms


@dataclass
class Reconciliation:
    """One call of `reconcile`. No transaction stays open during a request to xcron."""

    database: Transactions
    tasks: TimerTasks
    stamp: str
    every_ms: int
    created: int = 0
    failure: str | None = None
    # The ids of tasks that a list has shown to need no repair.
    waiting: set[str] = field(default_factory=set)
    has_listed: bool = False

    def run(self) -> int:
        began = now_ms()
        deadline = time.monotonic() + RECONCILE_SECS_MAX

        while page := self._read_page(began):
            if len(page) == PAGE_ROWS and not self.has_listed and not all(map(_is_new, page)):
                self._list_waiting(began)

            has_stored = self._handle(page, deadline)
            if not has_stored or len(page) < PAGE_ROWS or time.monotonic() > deadline:
                break

        if self.failure:
            raise XcronError(self.failure)
        return self.created

    def _read_page(self, before_ms: int) -> list[TimerRow]:
        return [TimerRow(*row) for row in self.database.run_internal(lambda rows: rows.due(before_ms, PAGE_ROWS))]

    def _list_waiting(self, before_ms: int) -> None:
        """Finds the intact tasks of a backlog. A request for each would delay repairs, and slow the handlers."""
        self.has_listed = True
        # Starting at the oldest unchecked row lets the next call continue a list that this call cannot finish.
        oldest = "SELECT MIN(due_ms) FROM {table} WHERE check_ms < ?"
        ((since_ms,),) = self.database.run_internal(lambda rows: rows.run(oldest, before_ms))

        deadline = time.monotonic() + LIST_SECS_MAX
        # An incomplete list does no harm, because only a read of the task itself can show that it is lost.
        with suppress(XcronError):
            for task in islice(self.tasks.list_due(since_ms or 0), LIST_TASKS_MAX):
                if time.monotonic() > deadline:
                    return
                if next_step(task, self.tasks, now_ms()) is NextStep.WAIT:
                    self.waiting.add(task["id"])

    def _handle(self, page: list[TimerRow], deadline: float) -> bool:
        """Repairs the tasks of a page of timers.

        Returns false if other transactions have locked all the rows, because reading again would return the same page.
        """
        changes: dict[TimerRow, TimerRow] = {}
        new: list[TimerRow] = []
        lost: list[TimerRow] = []
        proofs: set[TimerRow] = set()
        redrives: list[FireRef] = []
        for timer in page:
            if time.monotonic() > deadline:
                break
            # Set the row's next check to now, unless a successful repair overwrites this below. The row then sorts
            # behind the other due rows, and the next call of `reconcile` tries it again.
            changes[timer] = timer._replace(check_ms=now_ms())
            if not timer.token:
                continue
            if _is_new(timer):
                new.append(timer)
                continue
            if timer.task_id in self.waiting:
                changes[timer] = self._checked(timer)
                continue

            try:
                task = self.tasks.get(timer.task_id)
            except XcronError as error:
                self.failure = f"the task of the timer {timer.id!r} could not be read: {error}"
                continue

            step = next_step(task, self.tasks, max(timer.due_ms, now_ms()) + self.every_ms)
            if task and step is NextStep.REDRIVE:
                redrives += _open_failures(task)[-1:]
            if task and _is_proof(task):
                proofs.add(timer)
            if step is NextStep.REARM:
                lost.append(timer)
            else:
                changes[timer] = self._checked(timer)

        # Most new timers have their task. Creating them all takes one request, and reading them would take one each.
        changes |= {timer: self._checked(timer) for timer in self._create(new)}
        rearmed = self._rearm(lost) if lost else {}
        self.tasks.redrive(redrives)
        has_stored = self.database.run_internal(lambda rows: _store(rows, changes | rearmed))
        delete_tasks(self.tasks.client, [timer for timer in rearmed if timer not in proofs])
        return has_stored

    def _rearm(self, lost: list[TimerRow]) -> dict[TimerRow, TimerRow]:
        """Creates new tasks, and returns each old row with its replacement."""
        # Read the rows again. If a timer's task has succeeded, its handler has usually deleted the row since the page
        # was read, and the timer needs no new task.
        current = set(self.database.run_internal(lambda rows: rows.read([timer.id for timer in lost])))
        renewed = {timer: self._checked(timer._replace(arms=timer.arms + 1)) for timer in lost if timer in current}

        accepted = set(self._create(list(renewed.values())))
        return {timer: replacement for timer, replacement in renewed.items() if replacement in accepted}

    def _create(self, timers: list[TimerRow]) -> list[TimerRow]:
        """Creates the missing tasks, and returns the timers that have one now."""
        accepted = []
        for timer, (problem, is_new) in zip(timers, self.tasks.create(timers, self.stamp), strict=True):
            if problem:
                self.failure = f"xcron has refused the timer {timer.id!r}: {problem['detail']}"
                continue

            accepted.append(timer)
            self.created += is_new
        return accepted

    def _checked(self, timer: TimerRow) -> TimerRow:
        return timer._replace(check_ms=next_check_ms(timer, now_ms(), self.every_ms))


def _store(rows: Rows, changes: dict[TimerRow, TimerRow]) -> bool:
    """Changes the rows that nobody else has changed or locked, and returns whether any could be locked."""
    locked = [TimerRow(*row) for row in rows.try_lock([timer.id for timer in changes])]

    checks = {}
    for timer in changes.keys() & locked:
        if not timer.token:
            # A row without a token is a marker, which replaces a timer's row while its handler runs. This one was left
            # behind by a handler that committed by itself and then failed.
            rows.delete(timer.id)
        elif changes[timer].arms == timer.arms:
            checks[timer.id] = changes[timer].check_ms
        else:
            rows.update(changes[timer])

    rows.set_checks(checks)
    return bool(locked)
