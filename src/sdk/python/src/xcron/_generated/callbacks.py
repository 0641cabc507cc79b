# Generated from xcron's OpenAPI document. To renew it: scripts/renew.sh
from typing import Any, Literal, NotRequired, TypedDict

from .tasks import (
    RunState,
    Trigger,
    Verdict,
)


class BatchedRun(TypedDict):
    """One run in the body of a batch request, which is an array of them."""

    attempt: int
    """The number of the attempt, from 1."""
    body: Any
    """The task's `callback.body`."""
    due: str
    """The time the run was due."""
    generation: int
    """A fencing token, which increases when another node takes over the task."""
    id: str
    """Identifies the run, and is the same on every attempt. Deduplicate on it."""
    task: str
    """The id of the task."""


class LiveOutput(TypedDict):
    """The output of one running job."""

    attempt: int
    """The number of the attempt that started the job."""
    fire_id: str
    """The `webhook-id` of the run."""
    lines: int | None
    """How many line feeds the job had written up to the end of `output`. Null if the job did not say."""
    output: str | None
    """The end of the output, without secrets and colour codes. Null if the task's current leader has received none."""
    received_at: str | None
    """When `output` was received."""


class OutputReceipt(TypedDict):
    """The response to an update of a job's output."""

    kept: bool
    """Whether readers can see the output. False if the job is not running, or belongs to another claimant."""


class OutputUpdate(TypedDict):
    """The latest output of a running job."""

    claimant: NotRequired[str | None]
    """The id with which the job was claimed. Output from any other claimant is ignored."""
    lines: NotRequired[int | None]
    """How many line feeds the job has written since it started, including those in `output`. Readers use the count
    to tell which lines are new."""
    output: str
    """The end of the job's output, of which the last 16 KiB are kept. Replaces the previous update."""


type ReportStatus = Literal["running", "succeeded", "failed"]
"""`running`: a heartbeat. `succeeded` and `failed`: the outcome of the job."""


class ReportResponse(TypedDict):
    """The response to a report."""

    cancel: bool
    """The job should stop, or not start: its run was cancelled, has exceeded its timeout, or belongs to another
    claimant."""
    fence: NotRequired[int | None]
    """A fencing token for the winner of a claim. It rises with each claim of the task, also after a restore."""
    late: NotRequired[bool]
    """The job had already ended in another way, which this report does not change. Absent if false."""


class LiveOutputList(TypedDict):
    """The running jobs of a task, with their output."""

    jobs: list[LiveOutput]
    """Up to 32 running jobs, oldest first."""


class ReportRequest(TypedDict):
    """A heartbeat of a long job, or its outcome."""

    claimant: NotRequired[str | None]
    """A random id that a worker sends in all reports of one execution. The first worker to send an id wins the claim
    and may run the job; all others are told to cancel."""
    in_doubt: NotRequired[bool | None]
    """With `failed`: some or all of the work may be done, so the job is not rerun automatically."""
    message: NotRequired[str | None]
    """A human-readable status, of at most 1 KiB. If a heartbeat omits it, the previous message stays."""
    output: NotRequired[str | None]
    """The job's output, of which the last 16 KiB are kept. The output of a heartbeat is shown while the job runs."""
    progress: NotRequired[float | None]
    """How much of the job is done, from 0 to 1. If omitted, the last value stays."""
    status: ReportStatus
    """Whether the job is running, has succeeded or has failed."""


class ResultNotification(TypedDict):
    """The body of the request to `callback.on_result.url`."""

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
    namespace: str
    """The namespace of the task."""
    note: NotRequired[str | None]
    """The note that was given with `body`."""
    period: NotRequired[str | None]
    """The label of the run's period, if the task has `period`."""
    reason: str
    """The reason for the verdict, such as `http_200`, `timeout` or `misfire`."""
    revision: int
    """The revision of the task that ran."""
    sent: bool
    """Whether any byte of the last attempt may have left the node."""
    state: NotRequired[RunState | None]
    """What has become of the run, if its verdict does not say that. All outcomes of a run have the same state."""
    task: str
    """The id of the task."""
    trigger: Trigger
    """How the run was started. `result` is an `on_result` notification."""
    verdict: Verdict
    """The final result."""
