"""The database rows of timers, and the xcron tasks that call the application when each timer is due."""

import hashlib
import json
import logging
import re
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from ._client import Client
from ._errors import RejectedError
from .types import BatchResult, Callback, FireRef, Problem, Task

log = logging.getLogger("xcron")

# The fields of a timer's definition that become fields of its task.
TASK_OPTIONS = ("retry", "flow", "labels", "overdue_after", "history")
# xcron finds a key's tasks through this label, unless the timer's own labels leave no room for it.
KEY_LABEL = "xcron-key"
LABELS_MAX = 8
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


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
    # When `Timers.reconcile` next checks that this timer has a working task, in Unix milliseconds. 0 if xcron may not
    # have the task yet.
    check_ms: int = 0

    @property
    def task_id(self) -> str:
        return f"timer-{self.token}-{self.arms}"


class Creation(NamedTuple):
    """The result of creating a timer's task."""

    # xcron's error, or `None` if xcron has the task now.
    problem: Problem | None
    is_new: bool

    @classmethod
    def of(cls, result: BatchResult) -> Creation:
        problem = result.get("problem")
        return cls(None if problem and problem["code"] == "id_taken" else problem, result["status"] == 201)


def delete_tasks(client: Client, timers: Sequence[TimerRow]) -> None:
    if timers:
        client.batch({"delete": timer.task_id} for timer in timers)


@dataclass(frozen=True)
class TimerTasks:
    client: Client
    url: str
    sign_with: str | None

    @property
    def target(self) -> Callback:
        """The part of a callback that says where it goes, and which secret signs it."""
        return {"url": self.url} if self.sign_with is None else {"url": self.url, "sign_with": self.sign_with}

    @property
    def flow(self) -> str:
        """The name of the flow (an xcron queue) whose limits apply to all timers without a `flow` of their own."""
        return f"timers-{digest(self.url)}"

    @property
    def reconciler_id(self) -> str:
        return f"timers-reconcile-{digest(self.url)}"

    def create(self, timers: Sequence[TimerRow], stamp: str) -> list[Creation]:
        """Creates the timers' tasks, unless they exist."""
        results = self._create([self._task(timer, stamp) for timer in timers])

        # xcron rejects due times that have passed by its own clock. Create those tasks again, to run at once.
        late = [index for index, (problem, _) in enumerate(results) if problem and problem["code"] == "past"]
        again = [self._task(timers[index], stamp) | {"schedule": {"after": "0s"}} for index in late]
        for index, result in zip(late, self._create(again), strict=True):
            results[index] = result
        return results

    def get(self, task_id: str) -> Task | None:
        try:
            return self.client.get_task(task_id)
        except RejectedError as error:
            if error.status != 404:
                raise
            return None

    def list_due(self, since_ms: int) -> Iterator[Task]:
        """Lists the timers' unfinished tasks that came due since `since_ms`, oldest first."""
        since = EPOCH + timedelta(milliseconds=max(since_ms, 0))
        return self.client.list_tasks(id_prefix="timer-", due_after=since, due_before=datetime.now(UTC), page_size=250)

    def redrive(self, runs: list[FireRef]) -> None:
        for refused in self.client.redrive(fires=runs).get("refused", []) if runs else []:
            log.info("the task %s was not retried now: %s", refused["task"], refused["detail"])

    def put_reconciler(self, every: timedelta) -> None:
        # The body uses the last_success placeholder, because xcron then treats a successful run as covering the earlier
        # failed ones, and marks those failures as resolved.
        body = {"reconcile": "{{last_success}}"}
        self.client.put_task(
            self.reconciler_id,
            revive=True,
            # A new interval would otherwise cancel the run in progress, which may be the one that does this setup.
            open_runs="keep",
            schedule={"every": every},
            callback={**self.target, "template": True, "body": body, "timeout": "1m"},
            # While the application is down, one run keeps retrying and alerts once, instead of every run failing.
            overlap="skip",
            retry={"max_attempts": 1000, "initial_delay": every, "factor": 1, "max_delay": "7d"},
        )

    def _create(self, tasks: list[Any]) -> list[Creation]:
        return [Creation.of(result) for result in self.client.batch(tasks)] if tasks else []

    def _task(self, timer: TimerRow, stamp: str) -> dict[str, Any]:
        definition = json.loads(timer.definition)
        due = EPOCH + timedelta(milliseconds=timer.due_ms)
        # A task cannot be due in the past, so a task that replaces an overdue one is due now. Put the original due time
        # in its name, where alerts show it.
        is_late = timer.arms and timer.due_ms < now_ms()
        schedule: dict[str, object] = {"at": due}
        if "after_ms" in definition:
            # Only a `schedule` that waits for xcron sends the whole delay. Any other request may come much later.
            is_from_schedule = timer.arms == 0 and timer.check_ms != 0
            after_ms = definition["after_ms"] if is_from_schedule else max(0, timer.due_ms - now_ms())
            schedule = {"after": f"{after_ms}ms"}

        options = {name: definition[name] for name in TASK_OPTIONS if definition.get(name) not in (None, "")}
        if len(labels := options.get("labels", {})) < LABELS_MAX:
            options["labels"] = {KEY_LABEL: digest(timer.id), **labels}

        body: dict[str, object] = {"key": timer.id, "token": timer.token, "handler": definition["handler"]}
        if stamp:
            body["database"] = stamp
        if "flow" in options:
            body["own_flow"] = True

        return {
            "flow": self._handler_flow(definition["handler"]),
            "retry": "persistent",
            **options,
            "id": timer.task_id,
            "name": f"{timer.id[:100]} (due {due:%Y-%m-%dT%H:%M:%SZ})" if is_late else timer.id[:128],
            "schedule": schedule,
            "callback": {**self.target, "body": body},
        }

    def _handler_flow(self, handler: str) -> str:
        is_plain = re.fullmatch(r"[A-Za-z0-9._-]{1,40}", handler)
        return f"{self.flow}:{handler if is_plain else digest(handler)}"
