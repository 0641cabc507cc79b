# Generated from xcron's OpenAPI document. To renew it: scripts/renew.sh
from collections.abc import Sequence
from datetime import datetime
from typing import Literal, NotRequired, TypedDict

from .tasks import (
    FailureResolution,
    MissingGroup,
    RunState,
    Trigger,
    Verdict,
)


class AttemptError(TypedDict):
    """Why an attempt got no response."""

    address: NotRequired[str | None]
    """The address that was tried, such as `192.0.2.1:443`. Several are separated by commas. Absent if the host name
    did not resolve."""
    message: NotRequired[str | None]
    """The error message. Shown only with the scope `write`."""


class AttemptResponse(TypedDict):
    """A target's response, with secrets replaced by `***`. The body is shown only to a token with the scope `write`."""

    body: NotRequired[str | None]
    """The first 1 KiB of the body, if it is UTF-8."""
    body_base64: NotRequired[str | None]
    """The first 1 KiB of the body in base64, if the body is not UTF-8."""
    content_type: NotRequired[str | None]
    """The `content-type` header, if there was one."""
    status: int
    """The HTTP status."""
    truncated: bool
    """Whether the body was longer than what is kept. Nothing is kept of a compressed body."""


type ReportedStatus = Literal["running", "succeeded", "failed"]
"""The state that a long job has reported."""
type OmissionCause = Literal["in_doubt", "paused", "parent", "too_old", "before_since", "grace"]
"""Why a retry has left an unfinished run as it is."""
type FailedVerdict = Literal["failed"]
"""The only verdict that can be listed across tasks."""
type RunStatus = Literal["running", "retrying", "finished"]
"""`running`: a long job that has not reported its result. `retrying`: waiting for its next attempt. `finished`:
it has a verdict."""


class FireRef(TypedDict):
    """Identifies a run."""

    fire_id: str
    """The run's id, which its callbacks carry as `webhook-id`."""
    task: str
    """The task's id."""


class RefusedFire(TypedDict):
    """A run that could not be retried."""

    code: str
    """The problem code."""
    detail: str
    """Why the request was refused for this run."""
    fire_id: str
    """The run's id, which its callbacks carry as `webhook-id`."""
    task: str
    """The task's id."""


class AttemptReport(TypedDict):
    """A heartbeat or final report of a long job. The message and the output are shown only to a token with the scope
    `write`."""

    at: str
    """When the report arrived."""
    message: NotRequired[str | None]
    """The job's message."""
    output: NotRequired[str | None]
    """The job's output."""
    progress: NotRequired[float | None]
    """How much of the job was done, from 0 to 1."""
    status: ReportedStatus
    """The state that the job reported."""


class FailedQuery(TypedDict):
    """The parameters of `GET /v1/fires`."""

    verdict: NotRequired[FailedVerdict]
    """Has no effect: this list has only failed runs, and `failed` is the only accepted value."""
    since: NotRequired[str | datetime]
    """Only runs that failed at or after this time."""
    label: NotRequired[Sequence[str]]
    """Only runs of tasks that have all of these labels."""
    target: NotRequired[str]
    """Only runs of tasks whose callback URL has this scheme, host and port."""
    open: NotRequired[bool]
    """List all open failures, including runs that were cancelled or are being retried. Failures whose details a task
    no longer keeps appear as one entry, with `attempts` 0 and their number in `dues`. Defaults to `false`."""
    task: NotRequired[str]
    """Only runs of the task with this id. A page then has up to several thousand runs."""
    all_namespaces: NotRequired[bool]
    """List the runs of every namespace, unless the request or its token specifies a namespace. Defaults to `false`."""
    page_size: NotRequired[int]
    """The maximum number of entries on the page. Defaults to 50."""


class RunQuery(TypedDict):
    """The parameters of `GET /v1/runs`."""

    status: NotRequired[RunStatus]
    """Only runs with this status. Defaults to `finished`."""
    verdict: NotRequired[Verdict]
    """Only finished runs with this verdict."""
    task: NotRequired[str]
    """Only runs of the task with this id."""
    label: NotRequired[Sequence[str]]
    """Only runs of tasks that had all of these labels, each as `name=value`."""
    target: NotRequired[str]
    """Only runs whose callback URL had this scheme, host and port."""
    since: NotRequired[str | datetime]
    """Only runs that ended at or after this time. For a run in progress, its due time counts."""
    until: NotRequired[str | datetime]
    """Only runs that ended before this time. For a run in progress, its due time counts."""
    page_size: NotRequired[int]
    """The maximum number of entries on the page. Defaults to 50."""


class RedriveRequest(TypedDict):
    """Sends failed runs again: either those in `fires`, or those that match `since` and the other filters."""

    dry_run: NotRequired[bool | None]
    """Only list the runs that would be retried. Defaults to `false`."""
    fires: NotRequired[Sequence[FireRef] | None]
    """The runs to retry. Cannot be combined with a filter."""
    label: NotRequired[str | None]
    """Only runs of tasks that have this label."""
    limit: NotRequired[int | None]
    """The maximum number of runs for this request. Defaults to 100."""
    page_token: NotRequired[str | None]
    """The `next_page_token` of the previous response."""
    since: NotRequired[str | datetime | None]
    """Retry the runs that failed at or after this time."""
    target: NotRequired[str | None]
    """Only runs of tasks whose callback URL has this scheme, host and port."""


class ResolveRequest(TypedDict):
    """Closes open failures without sending anything: either those in `fires`, or those that match `since` and the
    other filters."""

    dry_run: NotRequired[bool | None]
    """Only list the runs that would be resolved. Defaults to `false`."""
    fires: NotRequired[Sequence[FireRef] | None]
    """The runs to resolve. Cannot be combined with a filter."""
    label: NotRequired[str | None]
    """Only runs of tasks that have this label."""
    limit: NotRequired[int | None]
    """The maximum number of runs for this request. Defaults to 100."""
    note: str
    """Why the runs need no retry, such as who did their work by hand."""
    page_token: NotRequired[str | None]
    """The `next_page_token` of the previous response."""
    since: NotRequired[str | datetime | None]
    """Resolve the runs that failed at or after this time."""
    target: NotRequired[str | None]
    """Only runs of tasks whose callback URL has this scheme, host and port."""


class RedriveResponse(TypedDict):
    """The result of retrying failed runs."""

    fires: list[FireRef]
    """The runs that were retried, or in a dry run would be."""
    incomplete: NotRequired[list[MissingGroup]]
    """The groups whose runs could not be read."""
    next_page_token: str | None
    """The `page_token` of the next request; null if no runs are left."""
    redriven: int
    """The number of runs retried; 0 in a dry run."""
    refused: list[RefusedFire]
    """The runs that could not be retried."""


class ResolveResponse(TypedDict):
    """The result of resolving failures."""

    fires: list[FireRef]
    """The runs that were resolved, or in a dry run would be."""
    incomplete: NotRequired[list[MissingGroup]]
    """The groups whose runs could not be read."""
    next_page_token: str | None
    """The `page_token` of the next request; null if no runs are left."""
    refused: list[RefusedFire]
    """The runs that could not be resolved."""
    resolved: int
    """The number of failures resolved; 0 in a dry run."""


class Attempt(TypedDict):
    """One attempt to deliver a callback."""

    attempt: int
    """The attempt's number within its run, starting at 1."""
    cause: NotRequired[str | None]
    """The details of a TLS, proxy or OAuth failure, such as `certificate_expired`, or of a rejected response, such
    as `not_json`."""
    error: NotRequired[AttemptError | None]
    """Why there was no response, if `callback.capture` kept it."""
    generation: int
    """The value of the attempt's `xcron-generation` header."""
    job_reason: NotRequired[str | None]
    """How the long job that the attempt started has ended, such as `job_failed` or `heartbeat_lost`, if that is
    known."""
    late_report: NotRequired[AttemptReport | None]
    """A report that arrived after the run had its outcome. It did not change the verdict."""
    log_index: int
    """The index of the attempt's result in the Raft log of the task's group."""
    node: str
    """The id of the node that made the attempt."""
    reason: str
    """How the attempt ended, such as `http_200` or `timeout`. `unknown` means that the attempt is known only from
    its long job's reports: `started_at` is then the time of a report, and the node and the numbers are zero."""
    report: NotRequired[AttemptReport | None]
    """The report that ended the long job, or else its latest heartbeat."""
    response: NotRequired[AttemptResponse | None]
    """The target's response, if `callback.capture` kept it. A task keeps the responses of its newest 20 attempts."""
    sent: bool
    """Whether any part of the request may have left the node."""
    started_at: str
    """When the attempt started."""
    took_ms: int
    """How long the attempt took, in milliseconds."""


class FailedFire(TypedDict):
    """A failed run."""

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
    namespace: str
    """The task's namespace."""
    note: NotRequired[str | None]
    """The note that was given with `body`."""
    omission: NotRequired[OmissionCause | None]
    """Why a retry by filter leaves the run alone. Absent if it retries the run."""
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
    target: NotRequired[str | None]
    """The scheme, host and port of the task's callback, to which a retry goes."""
    task: str
    """The task's id."""
    trigger: Trigger
    """How the run was started. `result` is an `on_result` notification."""
    verdict: Verdict
    """The final result."""


class Run(TypedDict):
    """A run of a task."""

    attempts: int
    """The number of attempts."""
    cause: NotRequired[str | None]
    """The details of a TLS, proxy or OAuth failure, such as `certificate_expired`."""
    due_at: str
    """When the run was due."""
    dues: int
    """How many consecutive due times this entry covers. More than 1 only for skipped runs."""
    duration_ms: int | None
    """The time from `started_at` to `ended_at`, or until now, in milliseconds."""
    ended_at: str | None
    """When the run got its verdict; null while it is in progress."""
    excerpt: NotRequired[str | None]
    """The start of the job's message and output, or else of the last response or error, if it was captured. Requires
    scope `write`."""
    fire_id: str | None
    """The `webhook-id` of the run's callbacks; null if there was no attempt."""
    namespace: str
    """The task's namespace."""
    progress: NotRequired[float | None]
    """The progress that a running job has last reported, from 0 to 1."""
    reason: str | None
    """The reason for the run's verdict, or how its last attempt ended, such as `http_200`, `timeout` or `misfire`.
    Null for a running job."""
    resolution: NotRequired[FailureResolution | None]
    """How the run's failure was closed."""
    retry_at: NotRequired[str | None]
    """When the next attempt of a retrying run starts."""
    started_at: str | None
    """When the run's first attempt started; null if none was recorded."""
    state: NotRequired[RunState | None]
    """What has become of a finished run, if its verdict does not say that."""
    status: RunStatus
    """Whether the run is in progress."""
    superseded: NotRequired[bool]
    """Whether a retry of the run has a newer entry. Absent if false."""
    target: str | None
    """The scheme, host and port of the callback. Null if the run ended because its task was deleted."""
    task: str
    """The task's id. The task may no longer exist."""
    trigger: Trigger
    """How the run was started."""
    verdict: Verdict | None
    """The final result; null while the run is in progress."""


class Fire(TypedDict):
    """A past run with its attempts."""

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
    log: list[Attempt]
    """The latest attempts, oldest first."""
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


class FireInProgress(TypedDict):
    """A run that is being retried, or whose long job is running."""

    attempts: int
    """The number of attempts so far."""
    body: NotRequired[str | None]
    """The JSON text that the run has as its body, instead of the task's."""
    due_at: str
    """When the run was due."""
    fire_id: str
    """The `webhook-id` of the run's callbacks."""
    log: list[Attempt]
    """The latest attempts, oldest first."""
    note: NotRequired[str | None]
    """The note that was given with `body`."""
    retry_at: NotRequired[str | None]
    """When the next attempt is due."""
    status: RunStatus
    """`running` or `retrying`."""
    trigger: Trigger
    """How the run was started."""


class FailedPage(TypedDict):
    """A page of failed runs."""

    fires: list[FailedFire]
    """The runs, in the order in which they failed."""
    incomplete: NotRequired[list[MissingGroup]]
    """The groups whose runs are missing from this page."""
    next_page_token: str | None
    """The `page_token` of the next page; null on the last one."""


class RunPage(TypedDict):
    """A page of runs."""

    incomplete: NotRequired[list[MissingGroup]]
    """The groups whose runs are missing from this page."""
    next_page_token: str | None
    """The `page_token` of the next page; null on the last one."""
    runs: list[Run]
    """The runs. Finished runs are sorted by their end, newest first; the order of the others is stable but
    arbitrary."""
    truncated_before: NotRequired[str | None]
    """Some runs that ended before this time have been removed, because of their age or the size of the list."""


class FirePage(TypedDict):
    """A page of a task's history."""

    fires: list[Fire]
    """The finished runs, newest first. A page with large responses or reports has fewer than `page_size`."""
    in_progress: NotRequired[list[FireInProgress]]
    """The runs that have started and have no verdict yet, newest first. Only the first page has them."""
    next_page_token: str | None
    """The `page_token` of the next page; null on the last one."""
    resolution: NotRequired[FailureResolution | None]
    """With `open_failure`: how that failure was closed, if it is no longer open."""
