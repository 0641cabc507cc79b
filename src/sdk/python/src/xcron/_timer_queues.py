"""The requests to xcron that `schedule` and `cancel` leave to a thread. No timer is lost if they are never sent."""

import logging
import threading
import time
from collections import deque
from functools import partial
from itertools import groupby
from typing import NamedTuple

from ._cache import Cache
from ._client import Client
from ._errors import RejectedError, XcronError
from ._reconcile import PAGE_ROWS
from ._sql import Rows
from ._timer_setup import Setup
from ._timer_tasks import TimerRow, delete_tasks
from ._transactions import Transactions

log = logging.getLogger("xcron")

# Beyond this many unsent tasks, the oldest are left to `reconcile`.
UNSENT_MAX = 1000
# Limits on the cleanup of cancelled and replaced timers: the queue's length, and the wait for a commit. Beyond either,
# the obsolete task stays in xcron, which costs one ignored callback.
OBSOLETE_MAX = 10_000
COMMIT_WAIT_SECS_MAX = 30


class _UnsentTask(NamedTuple):
    setup: Setup
    stamp: str
    timer: TimerRow


class UnsentTasks:
    """Creates tasks for callers that hold SQLite's write lock, and so should not wait for xcron."""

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
            for (setup, stamp), group in groupby(page, lambda task: (task.setup, task.stamp)):
                self._send(setup, stamp, [task.timer for task in group])

    def _take_page(self) -> list[_UnsentTask]:
        with self._lock:
            if not self._queue:
                self._sender = None
            return [self._queue.popleft() for _ in range(min(len(self._queue), PAGE_ROWS))]

    def _send(self, setup: Setup, stamp: str, timers: list[TimerRow]) -> None:
        try:
            for problem in setup.tasks(self._client).create(timers, stamp):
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
        # Each timer, with the time until which its cancellation may still commit.
        self._queue: deque[tuple[TimerRow, float]] = deque(maxlen=OBSOLETE_MAX)

    def add(self, timer: TimerRow) -> None:
        self._queue.append((timer._replace(definition=""), time.monotonic() + COMMIT_WAIT_SECS_MAX))

    def delete_committed(self) -> None:
        """Polls the rows to see which changes have committed, because DB-API has no commit hook."""
        queue = [self._queue.popleft() for _ in range(len(self._queue))]
        for start in range(0, len(queue), PAGE_ROWS):
            page = queue[start : start + PAGE_ROWS]
            stored = self._database.run_internal(partial(Rows.read, ids=[timer.id for timer, _ in page]))
            live = {TimerRow(*row).token for row in stored}

            now = time.monotonic()
            self._queue.extend((timer, until) for timer, until in page if timer.token in live and until > now)
            delete_tasks(self._client, [timer for timer, _ in page if timer.token not in live])
