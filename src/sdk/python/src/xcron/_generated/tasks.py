# Generated from xcron's OpenAPI document. To renew it: scripts/renew.sh
from collections.abc import Sequence
from datetime import date, datetime, timedelta
from typing import Any, Literal, NotRequired, TypedDict

from .definitions import (
    Callback,
    Delivery,
    History,
    Misfire,
    Needs,
    Overlap,
    PeriodPolicy,
    Retry,
    RetryPreset,
)
from .schedules import Schedule, ScheduledRun

BackfillRequest = TypedDict(
    "BackfillRequest",
    {"again": NotRequired[bool], "from": str | datetime | str | date, "to": str | datetime | str | date},
)
"""Runs the undone due times of a past time range. For a task with `period`, runs the failed and missed periods
that begin in the range."""


class BackfillResponse(TypedDict):
    """The runs that a backfill queued."""

    done: NotRequired[int]
    """The number of due times that were left out because they are done, under way, resolved or skipped on request.
    Omitted if it is 0."""
    fires: int
    """The number of runs queued."""
    id: str
    """The task's id."""
    in_doubt: NotRequired[list[str]]
    """The due times that were left out because their work may be done. Omitted if there are none."""
    next_from: str | None
    """The `from` of the next request; null if the whole range was queued."""
    notes: NotRequired[list[str]]
    """Effects of a write that you may not expect, in sentences. Omitted if there are none."""
    periods: NotRequired[list[str] | None]
    """For a task with `period`: the labels of the periods that run."""
    revision: int
    """The task's revision."""


type Fired = Literal["no", "yes", "maybe"]
"""Whether a deleted task's callback was sent. Refers to the latest run that was due, or to the next run if none
was. `no`: no request was sent, and none ever will be. `yes`: a response was recorded, whatever its status.
`maybe`: a request may have been sent, and may still arrive."""
type Health = Literal["scheduled", "running", "retrying", "failing", "paused", "succeeded", "failed", "skipped"]
"""How a task is doing. A pending task has the first that applies of `running` (a long job), `paused`, `failing`
(it is recurring and its last finished run failed), `retrying` and `scheduled`. A finished task is
`succeeded`, `failed` or `skipped`, by its last run."""


class CancelRunRequest(TypedDict):
    """Cancels runs of a task."""

    fire_id: NotRequired[str | None]
    """The `webhook-id` of the run. By default, every run that is running or waiting for a retry is cancelled."""


type Certainty = Literal["not_done", "unknown"]
"""Whether a failed request may have had an effect.  - `not_done`: The request had no effect. - `unknown`: The
request may have had an effect."""


class ClaimedRun(TypedDict):
    """An at-most-once run that is in progress."""

    attempts: int
    """The number of attempts so far."""
    due_at: str
    """When the run was due."""
    run: int
    """The run's number, as in its `xcron-run` header."""


type TextLanguage = Literal["en", "zh"]
"""The language of an explanation: `en` or `zh`."""


class RenderedRequest(TypedDict):
    """A callback with its placeholders replaced. Secret values are hidden."""

    body: NotRequired[str | None]
    """The body as text; absent if the task has `body_base64`."""
    headers: dict[str, str]
    """The task's own headers."""
    url: str
    """The URL."""


type ResolvedBy = Literal["redrive", "backfill", "later_run", "late_success", "person"]
"""The way in which an open failure was closed."""
FieldChange = TypedDict("FieldChange", {"field": str, "from": NotRequired[Any], "to": NotRequired[Any]})
"""One value that a write would change."""


class FieldError(TypedDict):
    """An invalid field of a request."""

    detail: str
    """Why the field is invalid."""
    hint: NotRequired[str | None]
    """The pointer of the field that was probably meant."""
    pointer: str
    """The field, as a JSON pointer such as `/callback/url`."""


type KindFilter = Literal["periodic", "one_shot"]
"""The kind of schedule that a listed task must have."""


class LedgerEffect(TypedDict):
    """How a write would affect a task's periods. Each list holds period labels such as `2027-03-02`, oldest first,
    and is omitted if it is empty."""

    end_at_for_next: NotRequired[str | None]
    """A later `schedule.end_at` that would let the task run one more period: the one after `last`."""
    in_doubt: NotRequired[list[str]]
    """The periods whose work may be done already. They run only if you request them by label."""
    last: NotRequired[str | None]
    """The last period that runs before `end_at`."""
    left_behind: NotRequired[list[str]]
    """The periods that stay unfinished after a delete or a removal of `period`."""
    missed: NotRequired[list[str]]
    """The past periods that will become `missed`, because they exceed `catch_up`."""
    next: str
    """The label of the first period that the task's schedule has not reached yet."""
    skipped: NotRequired[list[str]]
    """The periods that are closed without a run, because the new `period.first` is after them."""
    would_run: NotRequired[list[str]]
    """The past periods that will run, at the next due time or as soon as nothing blocks them."""


type ListOrder = Literal["id", "due", "created", "name"]
"""`id`: a stable but arbitrary order. `due`: by the next run, without paused and finished tasks. `created`:
oldest first. `name`: alphabetical, by the name or else the id."""


class MissingGroup(TypedDict):
    """A Raft group (one partition of the tasks) that could not be read. Its entries are missing from the response."""

    group: int
    """The group's number."""
    reason: str
    """Why the group could not be read."""


type RunState = Literal[
    "running",
    "retrying",
    "stopping",
    "succeeded",
    "repaired",
    "failed",
    "in_doubt",
    "resolved",
    "closed",
    "skipped",
    "cancelled",
]
"""What has become of a run. `repaired`: it failed, and a retry or another run did its work. `resolved`: a person
closed it. `closed`: it is one of these two, and its task no longer remembers which. `stopping`: its job has
not confirmed that it stopped. `in_doubt`: it may have done some or all of its work."""
type Trigger = Literal["schedule", "manual", "backfill", "redrive", "result"]
"""How a run was started."""
type Verdict = Literal["delivered", "failed", "skipped", "cancelled"]
"""The final result of a run."""


class Pause(TypedDict):
    """The pause of a task."""

    at: str
    """When the task was paused."""
    note: str
    """The reason for the pause. May be empty."""
    until: str | None
    """When the task resumes automatically; null if it does not."""


type RetryAdvice = Literal["never", "same_request", "after"]
"""Whether the same request can succeed.  - `never`: Only a changed request can succeed. - `same_request`: Retry
now, with the same `Idempotency-Key`. - `after`: Retry after `Retry-After`, or after a backoff."""


class RetryingRun(TypedDict):
    """A run that is waiting for its next attempt."""

    attempts: int
    """The number of attempts so far."""
    cause: NotRequired[str | None]
    """The details of a TLS, proxy or OAuth failure, such as `certificate_expired`."""
    due_at: str
    """When the run was due."""
    reason: str
    """How the last attempt ended, such as `http_503` or `timeout`."""
    retry_at: str
    """When the next attempt starts."""
    run: int
    """The run's number, as in its `xcron-run` header."""
    sent: bool
    """Whether any part of the last attempt may have left the node."""


class RunCounts(TypedDict):
    """The number of scheduled runs with each verdict."""

    cancelled: int
    """Runs that ended because the task was deleted, replaced or ended by its target."""
    delivered: int
    """Runs whose callback succeeded."""
    failed: int
    """Runs whose attempts all failed."""
    skipped: int
    """Runs without an attempt, or with an unknown result."""


class StartedRun(TypedDict):
    """The run that a request has started."""

    due_at: str
    """The run's due time, which is when the request was applied."""
    fire_id: str
    """The `webhook-id` of the run's callbacks."""


type StatusFilter = Literal["pending", "paused", "finished"]
"""The status that a listed task must have."""
type TaskStatus = Literal["pending", "finished"]
"""`pending`: the task has runs left, or runs in progress. `finished`: every run has an outcome."""


class TouchRequest(TypedDict):
    """Reschedules the next run. Exactly one field is required."""

    after: NotRequired[str | timedelta | None]
    """The new time, as a delay from now."""
    at: NotRequired[str | datetime | None]
    """The new time."""


class TaskRevision(TypedDict):
    """A task's id and revision after a write."""

    finished: NotRequired[Health | None]
    """Present if the same task already exists and has finished, so that it does not run again: `succeeded`, `failed`
    or `skipped`."""
    id: str
    """The task's id."""
    notes: NotRequired[list[str]]
    """Effects on runs that you may not expect, in sentences. Omitted if there are none."""
    revision: int
    """The version of the task's definition, starting at 1."""


class ExplainQuery(TypedDict):
    """The parameters of `GET /v1/tasks/{id}/explain`."""

    due: NotRequired[str | datetime]
    """Begin the explanation with what happened to the run that was scheduled for this time."""
    language: NotRequired[TextLanguage]
    """The language of the text. Defaults to `en`."""


class FailureResolution(TypedDict):
    """How and when an open failure was closed."""

    at: str
    """When the failure was closed."""
    by: ResolvedBy
    """The kind of run that did the missing work, or `person` if someone resolved the failure by hand."""
    note: NotRequired[str | None]
    """The note of the person who resolved the failure."""


class TaskDiff(TypedDict):
    """How a write would change a task."""

    changes: list[FieldChange]
    """The fields that would change, including secrets. Empty if the write would change nothing."""
    revision: int
    """The task's current revision. Send it as `If-Match` to apply exactly the previewed change."""


class TaskDeleted(TypedDict):
    """The response to a delete."""

    deleted: bool
    """Whether the task was deleted: always `true`, except in a dry run."""
    fired: NotRequired[Fired | None]
    """Whether the callback was sent before the delete. Absent if that was not recorded: treat that as `maybe`."""
    notes: NotRequired[list[str]]
    """In a dry run: the consequences of the write, in sentences."""
    periods: NotRequired[LedgerEffect | None]
    """In a dry run for a task with a ledger (a record of which periods are done): how the write would affect its
    periods."""


class QueuedRun(TypedDict):
    """A run that is waiting for its first attempt."""

    due_at: str
    """When the run was due."""
    trigger: Trigger
    """How the run was started."""


class RunningJob(TypedDict):
    """A run whose job a receiver has accepted, and that has no outcome yet."""

    accepted_at: str
    """When the receiver accepted the job."""
    attempts: int
    """The number of attempts so far."""
    deadline: str
    """When the job times out."""
    due_at: str
    """When the run was due."""
    fire_id: str
    """The run's `webhook-id`."""
    heartbeat_at: str | None
    """When the last stored heartbeat arrived; null if there was none."""
    message: str | None
    """The start of the last reported message; null if there was none, or the token lacks the scope `write`."""
    progress: float | None
    """The last reported progress, from 0 to 1; null if there was none."""
    run: int
    """The run's number, as in its `xcron-run` header."""
    trigger: Trigger
    """How the run was started."""


class Problem(TypedDict):
    """Why a request failed. Branch on `code`, `certainty` and `retry`, not on the text."""

    certainty: Certainty
    """`not_done`: the request had no effect. `unknown`: it may have had one."""
    code: str
    """The kind of problem. Codes are stable, but more may be added."""
    detail: str
    """A description of the problem and how to fix it. The wording may change."""
    errors: NotRequired[list[FieldError]]
    """The invalid fields of the request. Only the first one is reported."""
    retry: RetryAdvice
    """`never`: only a changed request can succeed. `same_request`: retry now, with the same `Idempotency-Key`.
    `after`: retry later."""
    status: int
    """The HTTP status."""
    title: str
    """A short summary of the code."""
    type: str
    """The path of a page that explains this problem."""


class RunTaskResponse(TypedDict):
    """The response to running a task."""

    id: str
    """The task's id."""
    notes: NotRequired[list[str]]
    """Effects of a write that you may not expect, in sentences. Omitted if there are none."""
    revision: int
    """The version of the task's definition, starting at 1."""
    run: NotRequired[StartedRun | None]
    """The new run, if the request set `identify`. Absent if later runs or writes have already pushed it out of the
    task's recent runs."""


class TaskQuery(TypedDict):
    """The parameters of `GET /v1/tasks`."""

    status: NotRequired[StatusFilter]
    """Only tasks with this status. `pending` includes paused tasks."""
    health: NotRequired[Health]
    """Only tasks with this health."""
    id_prefix: NotRequired[str]
    """Only tasks whose id starts with this."""
    search: NotRequired[str]
    """Only tasks whose id or name contains this, in upper or lower case. It has no index, so combine it with another
    filter."""
    label: NotRequired[Sequence[str] | str]
    """Only tasks that have all of these labels, each as `name=value`."""
    target: NotRequired[str]
    """Only tasks whose callback URL has this scheme, host and port."""
    flow: NotRequired[str]
    """Only tasks with this `flow`."""
    owner: NotRequired[str]
    """Only tasks with this `owner`."""
    kind: NotRequired[KindFilter]
    """Only recurring tasks (`periodic`), or only the others (`one_shot`)."""
    failed: NotRequired[bool]
    """Only tasks with failed runs that have not been retried. Must be `true` if given."""
    order: NotRequired[ListOrder]
    """The order of the tasks. Defaults to `due` with `due_after` or `due_before`, and otherwise to `id`."""
    due_after: NotRequired[str | datetime]
    """Only tasks whose next run is at or after this time."""
    due_before: NotRequired[str | datetime]
    """Only tasks whose next run is before this time."""
    page_size: NotRequired[int]
    """The maximum number of entries on the page. Defaults to 50."""
    outcomes: NotRequired[int]
    """Include up to this many `outcomes` from each task's history. A page then has at most 100 tasks."""
    describe: NotRequired[TextLanguage]
    """Add `schedule_text` in this language. A page then has at most 100 tasks."""
    with_period: NotRequired[bool]
    """Only tasks with `period`. Defaults to `false`."""


class Outcome(TypedDict):
    """How a run ended, and whether its failure has since been retried or resolved."""

    at: str
    """When the outcome became final."""
    attempts: int
    """The number of attempts."""
    body: NotRequired[str | None]
    """The JSON text that the run has as its body, instead of the task's."""
    cause: NotRequired[str | None]
    """The details of a TLS, proxy or OAuth failure, such as `certificate_expired`."""
    due_at: str
    """When the run was due."""
    dues: int
    """How many consecutive due times this outcome covers. More than 1 only for skipped runs."""
    fire_id: str | None
    """The `webhook-id` of the run's callbacks, or `null` if there was no attempt."""
    http_status: int | None
    """The status of the last response, or `null` if there was none."""
    in_doubt: NotRequired[bool]
    """Whether the run's job may have done some or all of its work. Check that before a retry. Absent if false."""
    note: NotRequired[str | None]
    """The note that was given with `body`."""
    open: NotRequired[bool]
    """Whether the run is an open failure: its work is not done, and nobody has resolved it. Absent if false."""
    period: NotRequired[str | None]
    """The label of the run's period, if the task has `period`."""
    reason: str
    """The reason for the verdict, such as `http_200`, `timeout` or `misfire`."""
    redriving: NotRequired[bool]
    """Whether the run is being retried after its failure, with no new outcome yet. Absent if false."""
    resolution: NotRequired[FailureResolution | None]
    """How the failure was closed. A task keeps its latest 32 resolutions."""
    revision: int
    """The revision of the task that ran."""
    sent: bool
    """Whether any byte of the last attempt may have left the node."""
    state: NotRequired[RunState | None]
    """What has become of the run, if its verdict does not say that. All outcomes of a run have the same state."""
    stopping: NotRequired[bool]
    """Whether the run's job must stop, but has not yet confirmed that it stopped. Absent if false."""
    trigger: Trigger
    """How the run was started. `result` is an `on_result` notification."""
    verdict: Verdict
    """The final result."""


class Explanation(TypedDict):
    """When a task runs, what it is waiting for, and how its latest runs ended."""

    diff: NotRequired[TaskDiff | None]
    """In a dry run of a write to a task that exists: what would change."""
    id: str | None
    """The task's id. Null only in a dry run of a task without one."""
    next: list[ScheduledRun]
    """The next runs."""
    notes: NotRequired[list[str]]
    """Warnings about clock changes that affect the schedule, and about settings that are often misunderstood."""
    request: NotRequired[RenderedRequest | None]
    """In a dry run of a task with placeholders: the request of its next run."""
    text: list[str]
    """The explanation, sentence by sentence. The wording may change."""


class BatchResult(TypedDict):
    """The result of one item of a batch."""

    deleted: NotRequired[bool | None]
    """`true` after a successful delete."""
    finished: NotRequired[Health | None]
    """Present if the same task already exists and has finished, so that it does not run again: `succeeded`, `failed`
    or `skipped`."""
    fired: NotRequired[Fired | None]
    """After a successful delete: whether the callback was sent before the delete."""
    id: NotRequired[str | None]
    """The task's id. Absent if the item was invalid."""
    index: int
    """The item's position, starting at 0."""
    notes: NotRequired[list[str]]
    """If the task is due in a burst that takes a second or more to send, a note says when the burst will end. Only
    some items of a burst have the note."""
    problem: NotRequired[Problem | None]
    """Why the item failed."""
    revision: NotRequired[int | None]
    """The task's revision, after a successful create."""
    status: int
    """The HTTP status that the item would have had as a request of its own."""


class Task(TypedDict):
    """A task with its definition, its state and its latest outcomes."""

    callback: Callback
    """The HTTP request that each run sends."""
    claimed: ClaimedRun | None
    """The at-most-once run that is in progress, if any."""
    consecutive_failures: int
    """How many of the latest runs have failed in a row. Skipped and cancelled runs neither count nor reset it."""
    counts: RunCounts
    """The number of scheduled runs with each verdict."""
    created_at: str
    """When the task was created."""
    delivery: NotRequired[Delivery | None]
    """`at_least_once` (default) sends a callback again if its result is unknown. `at_most_once` never sends it again
    once a byte may have been sent, so a run can be lost."""
    flow: NotRequired[str | None]
    """The flow whose rate and concurrency limits this task shares with other tasks. Default: the limits of the
    callback's target."""
    health: Health
    """How the task is doing."""
    history: NotRequired[History | None]
    """How much run history the task keeps. If it is set, a finished task is kept at least that long."""
    id: str
    """The task's id, unique in its namespace."""
    labels: NotRequired[dict[str, str]]
    """Up to 8 labels to filter by, such as `{"team":"billing"}`. Keys and values have up to 63 characters, and no
    `=`."""
    misfire: NotRequired[Misfire | None]
    """How to handle runs that were missed, for example while the cluster was down."""
    name: NotRequired[str | None]
    """A display name of up to 128 characters. It need not be unique."""
    namespace: str
    """The task's namespace."""
    needs: NotRequired[Needs | None]
    """The tasks that must finish a period's dates before this task runs that period. Requires `period`."""
    next_due_at: str | None
    """The next scheduled time that has had no attempt; null if there is none."""
    next_start_at: NotRequired[str | None]
    """When the next run starts, if jitter delays it."""
    open_failures: NotRequired[int]
    """The number of the task's open failures: failed runs whose work is not done, and that nobody has resolved.
    Omitted if there are none."""
    outcomes: list[Outcome]
    """The latest outcomes, oldest first."""
    overdue: NotRequired[int]
    """The number of the task's runs or periods that are overdue. Omitted if there are none."""
    overdue_after: NotRequired[str | None]
    """How long after its due time an unfinished run or period is reported as overdue, from `1s` to `365d`. Nothing
    is cancelled. Default: `15m`, or longer for work that is making progress, such as a running job."""
    overlap: NotRequired[Overlap | None]
    """How to handle a run that is due while the previous one is unfinished: `allow` starts it, `skip` skips it,
    `queue_one` lets the latest one wait. Default: `queue_one` for a recurring task, `allow` for a timer."""
    owner: NotRequired[str | None]
    """The name of whatever manages the task, such as a repository. `xcron apply --prune` deletes only the tasks of
    its own owner."""
    paused: Pause | None
    """The current pause; null if the task is not paused."""
    period: NotRequired[PeriodPolicy | None]
    """Runs the task once for each hour, day, business day, week or month."""
    queued: list[QueuedRun]
    """Runs that a client requested and that have had no attempt yet."""
    retention: NotRequired[str | None]
    """How long a finished task is kept, up to `365d`. Default: the setting `retention_secs`."""
    retry: NotRequired[RetryPreset | Retry | None]
    """How a failed run is retried: `persistent` (for three days, however often the handler fails), `none`, `quick`
    (3 attempts within seconds), `patient` (10 attempts within a day), or a policy of your own. Default: for three
    days, with 12 attempts in the first hour, and then one in each hour."""
    retrying: list[RetryingRun]
    """Runs that are waiting for their next attempt."""
    revision: int
    """The version of the definition, starting at 1."""
    running: NotRequired[list[RunningJob]]
    """Long jobs that are running. Absent if there are none."""
    schedule: Schedule
    """When the task runs."""
    schedule_text: NotRequired[list[str]]
    """With the parameter `describe`: the schedule in plain language, sentence by sentence. The wording may change."""
    status: TaskStatus
    """Whether the task has runs left."""


class BatchResponse(TypedDict):
    """The response to a batch that was sent as a JSON array. An NDJSON batch gets one result on each line instead."""

    results: list[BatchResult]
    """One result for each item, in the order of the items."""


class TaskPage(TypedDict):
    """A page of tasks."""

    incomplete: NotRequired[list[MissingGroup]]
    """The groups whose tasks are missing from this page."""
    next_page_token: str | None
    """The `page_token` of the next page; null on the last one."""
    tasks: list[Task]
    """The tasks."""
