"""The database rows of timers, and the xcron tasks that call the application when each timer is due."""

import hashlib
import json
import logging
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from ._client import Client
from ._errors import RejectedError
from .types import FireRef, Problem, Task

log = logging.getLogger("xcron")

# How many timer handlers run at once by default. In a pool of five database connections, three handlers and `reconcile`
# still leave one for the application.
DEFAULT_CONCURRENCY = 3
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def to_ms(duration: timedelta) -> int:
    """Converts a duration to milliseconds, rounding up because a timer must never be early."""
    return -(-duration // timedelta(milliseconds=1))


class TimerRow(NamedTuple):
    id: str
    # A random id that changes each time the key is scheduled, so that outdated callbacks are ignored. Empty in a
    # placeholder row that only locks its key, and in the marker row of a running handler.
    token: str = ""
    definition: str = ""
    due_ms: int = 0
    arms: int = 0
    # When `Timers.reconcile` next checks that this timer has a working task, in Unix milliseconds. 0 if xcron does not
    # have the task yet.
    check_ms: int = 0

    @property
    def task_id(self) -> str:
        return f"timer-{self.token}-{self.arms}"


@dataclass(frozen=True)
class TimerTasks:
    client: Client
    url: Callable[[], str]
    sign_with: str

    @property
    def flow(self) -> str:
        """The name of the flow (an xcron queue with its own limits) for timers that are scheduled without `flow`."""
        return f"timers-{self._url_hash()}"

    def create(self, timers: Sequence[TimerRow]) -> list[Problem | None]:
        """Creates the timers' tasks. Returns xcron's error for each timer, or `None` if xcron now has its task."""
        problems = self._create([self._task(timer) for timer in timers])
        # xcron rejects due times that have passed by its own clock. Create those tasks again, to run at once.
        late = [index for index, problem in enumerate(problems) if problem and problem["code"] == "past"]
        again = [self._task(timers[index]) | {"schedule": {"after": "0s"}} for index in late]
        for index, problem in zip(late, self._create(again), strict=True):
            problems[index] = problem
        return [None if problem and problem["code"] == "id_taken" else problem for problem in problems]

    def delete(self, timers: Sequence[TimerRow]) -> None:
        if timers:
            self.client.batch({"delete": timer.task_id} for timer in timers)

    def get(self, timer: TimerRow) -> Task | None:
        try:
            return self.client.get_task(timer.task_id)
        except RejectedError as error:
            if error.status != 404:
                raise
            return None

    def unfinished_run(self, task: Task) -> list[FireRef]:
        """Returns the task's run that is waiting to retry, or else its latest failed run that is still unresolved.

        The list is empty if the run has ended meanwhile.
        """
        runs: list[Any] = [outcome for outcome in task["outcomes"] if outcome.get("open")]
        if task["retrying"]:
            runs = self.client.request("GET", f"/v1/tasks/{task['id']}/fires").get("in_progress", [])
        return [{"task": task["id"], "fire_id": run["fire_id"]} for run in runs[-1:]]

    def redrive(self, runs: list[FireRef]) -> None:
        for refused in self.client.redrive(fires=runs).get("refused", []) if runs else []:
            log.info("the task %s was not retried now: %s", refused["task"], refused["detail"])

    def limit_flow(self, concurrency: int | None) -> int:
        """Sets the concurrency limit of the timers' flow (their xcron queue), and returns the limit to enforce locally.

        An existing limit is replaced only if `concurrency` is given. A flow that `xcron apply` manages is never
        changed.
        """
        flow = self.client.get_flow(self.flow)
        if flow.get("owner"):
            # A lower local limit would refuse timers that xcron sends, and use up their attempts.
            return flow["concurrency"] or sys.maxsize
        wanted = concurrency or flow["concurrency"] or DEFAULT_CONCURRENCY
        if wanted != flow["concurrency"]:
            self.client.put_flow(self.flow, concurrency=wanted, rate=flow["rate"])
        return wanted

    def put_reconciler(self, every: timedelta) -> None:
        url = self.url()
        # The body uses the last_success placeholder, because xcron then treats a successful run as covering the earlier
        # failed ones, and marks those failures as resolved.
        body = {"reconcile": "{{last_success}}"}
        self.client.put_task(
            f"timers-reconcile-{self._url_hash()}",
            revive=True,
            schedule={"every": every},
            callback={"url": url, "sign_with": self.sign_with, "template": True, "body": body, "timeout": "1m"},
            # While the application is down, one run keeps retrying and alerts once, instead of every run failing.
            overlap="skip",
            retry={"max_attempts": 1000, "initial_delay": every, "factor": 1, "max_delay": "7d"},
        )

    def _url_hash(self) -> str:
        return hashlib.sha256(self.url().encode()).hexdigest()[:16]

    def _create(self, tasks: list[Any]) -> list[Problem | None]:
        return [result.get("problem") for result in self.client.batch(tasks)] if tasks else []

    def _task(self, timer: TimerRow) -> dict[str, Any]:
        definition = json.loads(timer.definition)
        due = EPOCH + timedelta(milliseconds=timer.due_ms)
        # A task cannot be due in the past, so a task that replaces an overdue one is due now. Put the original due time
        # in its name, where alerts show it.
        is_late = timer.arms and timer.due_ms < now_ms()
        schedule: dict[str, object] = {"at": due}
        if "after_ms" in definition:
            schedule = {"after": f"{max(0, timer.due_ms - now_ms()) if timer.arms else definition['after_ms']}ms"}
        body = {"key": timer.id, "token": timer.token}
        return {
            **{name: definition.get(name) for name in ("retry", "labels")},
            "flow": definition.get("flow") or self.flow,
            "id": timer.task_id,
            "name": f"{timer.id[:100]} (due {due:%Y-%m-%dT%H:%M:%SZ})" if is_late else timer.id[:128],
            "schedule": schedule,
            "callback": {"url": self.url(), "sign_with": self.sign_with, "body": body},
        }
