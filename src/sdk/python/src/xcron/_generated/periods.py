# Generated from xcron's OpenAPI document. To renew it: scripts/renew.sh
from collections.abc import Sequence
from typing import Literal, NotRequired, TypeAlias, TypedDict

PeriodState: TypeAlias = Literal["waiting", "running", "failed", "missed", "succeeded", "resolved"]
"""`waiting`, `running`; `failed` and `missed`, which are open; `succeeded` and `resolved`, which are closed."""


class PeriodWait(TypedDict):
    """What a period waits for."""

    cause: str
    """`parent`, `earlier_period`, `job_in_doubt`, `pause`, `due_time` (the next one), `end` (of the period), `turn`,
    or `definition` (the task is deleted or has no `period`)."""
    period: NotRequired[str | None]
    """The period that is in the way. Omitted for a parent that is deleted, is unreachable or has no `period`."""
    task: NotRequired[str | None]
    """The parent's id, once it has been asked."""


class RunTaskRequest(TypedDict):
    """Runs a task now. All fields but `identify` are for tasks with `period`."""

    again: NotRequired[bool | None]
    """Run a closed period once more, under a new `webhook-id`. Requires `note`."""
    early: NotRequired[bool | None]
    """Run a period that no due time has reached, or that has not ended."""
    identify: NotRequired[bool]
    """Identify the new run in the response, at the cost of one more read. Defaults to `false`."""
    ignore_needs: NotRequired[bool | None]
    """Do not wait for the tasks in `needs`. Requires `note`."""
    note: NotRequired[str | None]
    """Why, for the ledger and the audit log."""
    period: NotRequired[str | None]
    """The period's label. Default: the oldest open period."""


class PeriodQuery(TypedDict):
    """The parameters of `GET /v1/tasks/{id}/periods`."""

    state: NotRequired[Sequence[PeriodState]]
    """Only periods in this state; repeat it for several."""
    page_size: NotRequired[int]
    """The most periods on a page, up to 1,000. Default: 50."""


class PeriodStatus(TypedDict):
    """One period of a task. A closed one has its details while it is among the newest 400."""

    end: NotRequired[str | None]
    """When it ends, exclusively."""
    ended_at: NotRequired[str | None]
    """When it has failed or was closed."""
    fire_id: NotRequired[str | None]
    """The `webhook-id` of its latest round."""
    in_doubt: NotRequired[bool]
    """Its work may have been done, in part or in full."""
    note: NotRequired[str]
    """What the person wrote who has resolved it or run it, or why xcron has not run it."""
    period: str
    """Its label, such as `2027-03-02`."""
    reason: NotRequired[str | None]
    """Why it has failed."""
    retry_at: NotRequired[str | None]
    """The time of its next attempt, if the last one has failed."""
    start: NotRequired[str | None]
    """When it begins."""
    state: PeriodState
    """Its state."""
    waits_for: NotRequired[PeriodWait | None]
    """What it waits for."""


class PeriodList(TypedDict):
    """A page of a task's periods."""

    first: str
    """The label of the first period that is owed."""
    next_page_token: str | None
    """Null on the last page."""
    open: int
    """How many of all its periods are failed or missed."""
    periods: list[PeriodStatus]
    """Newest first."""
