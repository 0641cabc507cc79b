# Generated from xcron's OpenAPI document. To renew it: scripts/renew.sh
from collections.abc import Sequence
from typing import Any, Literal, NotRequired, TypedDict

type PeriodState = Literal["waiting", "running", "failed", "missed", "succeeded", "resolved"]
"""The state of a period. `waiting` and `running` are in progress. `failed` and `missed` are open, and need
attention. `succeeded` and `resolved` are closed."""


class PeriodWait(TypedDict):
    """Why a period cannot run yet."""

    cause: str
    """The kind of wait: `parent` (a task in `needs`), `earlier_period`, `job_in_doubt`, `pause`, `calendar` (it has
    ended), `due_time` (the next one), `end` (of the period), `turn` (periods run one at a time), or `definition`
    (the task is deleted or has no `period`)."""
    period: NotRequired[str | None]
    """The label of the blocking period. Omitted for a parent task that is deleted, is unreachable or has no
    `period`."""
    task: NotRequired[str | None]
    """The id of the task in `needs` that blocks the period. Omitted until xcron has checked that task."""


class RunTaskRequest(TypedDict):
    """Runs a task now. `period`, `again`, `early` and `ignore_needs` are for tasks with `period`."""

    again: NotRequired[bool | None]
    """Run a period that has succeeded or was resolved once more, under a new `webhook-id`. Requires `note`."""
    body: NotRequired[Any]
    """JSON of up to 16 KiB that this run and its retries send instead of the task's body. The run processes no
    period, and does the work of no other run."""
    early: NotRequired[bool | None]
    """Allow running a period that is not due yet, or has not ended."""
    identify: NotRequired[bool]
    """Return the new run's id and due time, at the cost of one more read. Defaults to `false`."""
    ignore_needs: NotRequired[bool | None]
    """Do not wait for the tasks in `needs`. Requires `note`."""
    note: NotRequired[str | None]
    """The reason for this run, which is stored with its period or its body, and in the audit log."""
    period: NotRequired[str | None]
    """The label of the period to run. Default: the oldest period that has failed or was missed."""


class PeriodQuery(TypedDict):
    """The parameters of `GET /v1/tasks/{id}/periods`."""

    state: NotRequired[Sequence[PeriodState]]
    """Only periods in this state; repeat it for several."""
    page_size: NotRequired[int]
    """The maximum number of periods on a page, up to 1,000. Default: 50."""


class PeriodStatus(TypedDict):
    """One period of a task. Only the newest 400 closed periods keep their times and notes."""

    end: NotRequired[str | None]
    """The end of the time span that the period covers, exclusive."""
    ended_at: NotRequired[str | None]
    """When the period failed or was closed."""
    fire_id: NotRequired[str | None]
    """The `webhook-id` of the period's latest run. Only running the period with `again` changes this id."""
    in_doubt: NotRequired[bool]
    """Whether the period's work may already have been done, in part or in full."""
    note: NotRequired[str]
    """The note of the person who resolved or ran the period, or xcron's reason for not running it."""
    period: str
    """The period's label, such as `2027-03-02`."""
    reason: NotRequired[str | None]
    """Why the period failed."""
    retry_at: NotRequired[str | None]
    """When the next attempt starts, if the last attempt failed."""
    start: NotRequired[str | None]
    """The start of the time span that the period covers."""
    state: PeriodState
    """The period's state."""
    waits_for: NotRequired[PeriodWait | None]
    """Why the period cannot run yet."""


class PeriodList(TypedDict):
    """A page of a task's periods."""

    first: str
    """The label of the first period that the task must process."""
    next_page_token: str | None
    """The `page_token` of the next page; null on the last one."""
    open: int
    """The number of the task's failed or missed periods, across all pages."""
    periods: list[PeriodStatus]
    """The periods, newest first."""
