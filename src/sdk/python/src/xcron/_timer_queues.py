"""The requests to xcron that `schedule` and `cancel` leave to a thread. No timer is lost if they are never sent."""

import json
import logging
import threading
import time
from collections import deque
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from ._cache import Cache
from ._client import Client
from ._errors import RejectedError, XcronError
from ._reconcile import PAGE_ROWS
from ._sql import Rows
from ._timer_setup import Setup
from ._timer_tasks import TimerRow, delete_tasks, now_ms
from ._transactions import Transactions

log = logging.getLogger("xcron")

# Beyond this many unsent tasks, the oldest are left to `reconcile`.
UNSENT_MAX = 10_000
# The pause after a request that was not full, during which a busy process collects the tasks of its next one.
PAUSE_SECS = 0.1
# Limits on the cleanup of cancelled and replaced timers: the queue's length, and the wait for a commit. Beyond either,
# the obsolete task stays in xcron, which costs one ignored callback.
OBSOLETE_MAX = 10_000
COMMIT_WAIT_SECS_MAX = 30


class _UnsentTask(NamedTuple):
    setup: Setup
    stamp: str
    timer: TimerRow


class _ObsoleteTask(NamedTuple):
    timer: TimerRow
    has_history: bool
    # The time of `time.monotonic` until which the timer's cancellation may still commit.
    commit_until: float

    def may_be_proof(self) -> bool:
        """Whether the task must stay, because the cancellation may have been rolled back and the timer run."""
        return self.has_history and self.timer.due_ms <= now_ms()


class UnsentTasks:
    """Creates tasks for callers that hold locks, and so should not wait for xcron.

    It never uses the database, because a process that is frozen in a transaction would keep that one's locks.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        self._lock = threading.Lock()
        self._queue: deque[_UnsentTask] = deque(maxlen=UNSENT_MAX)
        self._sender: threading.Thread | None = None

    def add(self, setup: Setup, stamp: str, timer: TimerRow) -> None:
        with self._lock:
            self._queue.append(_UnsentTask(setup, stamp, timer))
            if not (self._sender and self._sender.is_alive()):
                self._sender = threading.Thread(target=self._send_all, name="xcron-tasks", daemon=True)
                self._sender.start()

    def _send_all(self) -> None:
        while page := self._take_page():
            groups: dict[tuple[Setup, str], list[TimerRow]] = {}
            for setup, stamp, timer in page:
                groups.setdefault((setup, stamp), []).append(timer)

            for (setup, stamp), timers in groups.items():
                self._send(setup, stamp, timers)
            if len(page) < PAGE_ROWS:
                time.sleep(PAUSE_SECS)

    def _take_page(self) -> list[_UnsentTask]:
        with self._lock:
            if not self._queue:
                self._sender = None
            return [self._queue.popleft() for _ in range(min(len(self._queue), PAGE_ROWS))]

    def _send(self, setup: Setup, stamp: str, timers: list[TimerRow]) -> None:
        try:
            for problem, _ in setup.tasks(self._client).create(timers, stamp):
                if problem:
                    raise RejectedError(problem)
        except XcronError as error:
            log.warning("the task of a timer is left to reconcile: %s", error)
            # The next `schedule` waits for xcron, and so learns of the refusal or the outage.
            setup.accepted_options = Cache()


class ObsoleteTasks:
    """Deletes the tasks of cancelled and replaced timers."""

    def __init__(self, client: Client, database: Transactions) -> None:
        self._client = client
        self._database = database
        self._queue: deque[_ObsoleteTask] = deque(maxlen=OBSOLETE_MAX)

    def add(self, timer: TimerRow) -> None:
        has_history = False
        # A damaged row must still be possible to cancel.
        with suppress(ValueError, TypeError):
            has_history = "history" in json.loads(timer.definition)

        commit_until = time.monotonic() + COMMIT_WAIT_SECS_MAX
        self._queue.append(_ObsoleteTask(timer._replace(definition=""), has_history, commit_until))

    def delete_committed(self) -> None:
        """Polls the rows to see which changes have committed, because DB-API has no commit hook."""
        queue = [self._queue.popleft() for _ in range(len(self._queue))]
        for start in range(0, len(queue), PAGE_ROWS):
            page = queue[start : start + PAGE_ROWS]
            stored = self._database.run_internal(partial(Rows.read, ids=[task.timer.id for task in page]))
            live = {TimerRow(*row).token for row in stored}

            now = time.monotonic()
            self._queue.extend(task for task in page if task.timer.token in live and task.commit_until > now)

            gone = [task for task in page if task.timer.token not in live]
            delete_tasks(self._client, [task.timer for task in gone if not task.may_be_proof()])
