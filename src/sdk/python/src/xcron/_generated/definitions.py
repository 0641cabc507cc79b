# Generated from xcron's OpenAPI document. To renew it: scripts/renew.sh
from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Literal, NotRequired, TypedDict

from .schedules import (
    Dialect,
    Exclusion,
    OnHoliday,
    Schedule,
    ScheduleEntry,
)


class DeleteTask(TypedDict):
    """An item of a batch that deletes a task."""

    delete: str
    """The id of the task."""


class Batching(TypedDict):
    """The limits of batch delivery."""

    max: NotRequired[int | None]
    """The most runs in one request, from 1 to 1,000. Default: 1,000."""


class BatchingPatch(TypedDict):
    """A merge patch of `callback.batch`."""

    max: NotRequired[int | None]
    """The most runs in one request, from 1 to 1,000. Default: 1,000."""


type Capture = Literal["failures", "always", "never"]
"""Which attempts keep their response or error: those that failed, all, or none."""


class Completion(TypedDict):
    """The limits of a long job."""

    heartbeat: NotRequired[str | timedelta | None]
    """How long the job may go without a report before it fails with `heartbeat_lost`: from `1s` to `timeout`.
    Default: what the job's reports declare, which is a minute for the worker and the SDKs, or else no limit."""
    rerun: NotRequired[bool | None]
    """Whether a job that was accepted and has failed is tried again, according to the task's `retry`. Default:
    `false`."""
    timeout: str | timedelta | None
    """How long the job may run before it fails with `job_timeout`: from `1s` to `7d`."""


type Method = Literal["POST", "PUT", "PATCH", "DELETE", "GET", "HEAD"]
"""The HTTP method of a callback."""
SuccessIf = TypedDict("SuccessIf", {"in": Sequence[Any], "pointer": str | None})
"""A condition on the JSON body of a response."""


class CompletionPatch(TypedDict):
    """A merge patch of `callback.completion`."""

    heartbeat: NotRequired[str | timedelta | None]
    """How long the job may go without a report before it fails with `heartbeat_lost`: from `1s` to `timeout`.
    Default: what the job's reports declare, which is a minute for the worker and the SDKs, or else no limit."""
    rerun: NotRequired[bool | None]
    """Whether a job that was accepted and has failed is tried again, according to the task's `retry`. Default:
    `false`."""
    timeout: NotRequired[str | timedelta | None]
    """How long the job may run before it fails with `job_timeout`: from `1s` to `7d`."""


SuccessIfPatch = TypedDict(
    "SuccessIfPatch", {"in": NotRequired[Sequence[Any] | None], "pointer": NotRequired[str | None]}
)
"""A merge patch of `callback.success_if`."""
type Delivery = Literal["at_least_once", "at_most_once"]
"""The delivery guarantee: whether a callback may be sent more than once."""
History = TypedDict("History", {"for": NotRequired[str | timedelta | None], "max_fires": NotRequired[int | None]})
"""How much run history a task keeps."""


class Needs(TypedDict):
    """Makes each period wait for other tasks, until all their periods that overlap it have succeeded or been
    resolved. For example, a month waits for all its days, and a day for all its hours."""

    alert_after: NotRequired[str | timedelta | None]
    """Report the wait as a failure once both the waiting period and the period it needs have been due for this long.
    Default: `1h`."""
    tasks: Sequence[str]
    """The ids of 1 to 8 tasks of this namespace that have `period`."""


type Overlap = Literal["allow", "skip", "queue_one"]
"""How to handle a run that is due while the previous one is unfinished."""


class Retry(TypedDict):
    """A retry policy with exponential backoff."""

    factor: NotRequired[float | None]
    """Multiplies the delay after each attempt: 1 to 10, with at most two decimals. Default: 3, or 2 if persistent."""
    initial_delay: NotRequired[str | timedelta | None]
    """The delay before the second attempt, capped by `max_delay`. Default: `5s`, or `1s` if persistent."""
    jitter: NotRequired[str | None]
    """The random share of each delay, from `0%` to `100%`. Default: `20%`."""
    max_age: NotRequired[str | timedelta | None]
    """No attempt starts more than this after the due time, up to `30d`. Default: no limit, or `3d` if persistent."""
    max_attempts: NotRequired[int | None]
    """The number of attempts, including the first, up to 1,000. Default: 6."""
    max_delay: NotRequired[str | timedelta | None]
    """The longest delay, up to `7d`. Default: `10m`, or `6h` if persistent."""
    persistent: NotRequired[bool | None]
    """Retry until `max_age` instead of counting attempts, and resume as soon as the receiver works again. Cannot be
    combined with `max_attempts`. Default: `false`."""


type RetryPreset = Literal["none", "quick", "patient", "persistent"]
"""A built-in retry policy."""
HistoryPatch = TypedDict(
    "HistoryPatch", {"for": NotRequired[str | timedelta | None], "max_fires": NotRequired[int | None]}
)
"""A merge patch of `history`."""


class NeedsPatch(TypedDict):
    """Makes each period wait for other tasks, until all their periods that overlap it have succeeded or been
    resolved. For example, a month waits for all its days, and a day for all its hours."""

    alert_after: NotRequired[str | timedelta | None]
    """Report the wait as a failure once both the waiting period and the period it needs have been due for this long.
    Default: `1h`."""
    tasks: NotRequired[Sequence[str]]
    """The ids of 1 to 8 tasks of this namespace that have `period`."""


class RetryPatch(TypedDict):
    """A merge patch of `retry`."""

    factor: NotRequired[float | None]
    """Multiplies the delay after each attempt: 1 to 10, with at most two decimals. Default: 3, or 2 if persistent."""
    initial_delay: NotRequired[str | timedelta | None]
    """The delay before the second attempt, capped by `max_delay`. Default: `5s`, or `1s` if persistent."""
    jitter: NotRequired[str | None]
    """The random share of each delay, from `0%` to `100%`. Default: `20%`."""
    max_age: NotRequired[str | timedelta | None]
    """No attempt starts more than this after the due time, up to `30d`. Default: no limit, or `3d` if persistent."""
    max_attempts: NotRequired[int | None]
    """The number of attempts, including the first, up to 1,000. Default: 6."""
    max_delay: NotRequired[str | timedelta | None]
    """The longest delay, up to `7d`. Default: `10m`, or `6h` if persistent."""
    persistent: NotRequired[bool | None]
    """Retry until `max_age` instead of counting attempts, and resume as soon as the receiver works again. Cannot be
    combined with `max_attempts`. Default: `false`."""


class ExportedLedger(TypedDict):
    """The state of an exported task's periods, from which the imported task continues. Set by `xcron import`."""

    end: NotRequired[str | datetime | None]
    """The end of the period before `next`."""
    first: str
    """The label of the first period that the task must process."""
    former_holidays: NotRequired[Sequence[str]]
    """Past dates that need no run, because they were removed from the calendar's holidays only after they had
    passed. Only `POST /v1/tasks/{id}/import-ledger` reads this field."""
    next: str
    """The label of the first period that the schedule has not reached yet."""
    ran_without_period: NotRequired[Sequence[Sequence[str | datetime]]]
    """The time ranges in which the task ran without `period`, each as its first and last due time."""
    states: str
    """A letter for each period from `first` on: `s` succeeded, `r` resolved, `m` missed, `u` unfinished, `a`
    unfinished after being run with `again`, `-` not opened (never recorded as due)."""
    touched: NotRequired[Sequence[str | datetime] | None]
    """If the task's next run was rescheduled: the new time, and the due time that it replaces."""


type MisfirePolicy = Literal["latest", "skip", "all"]
"""Which missed runs of a recurring task still start."""


class PauseRequest(TypedDict):
    """Pauses a task."""

    note: NotRequired[str | None]
    """The reason for the pause."""
    until: NotRequired[str | datetime | None]
    """When the task resumes automatically. By default it stays paused until it is resumed, or until its current
    pause ends."""


class Progress(TypedDict):
    """The progress that an imported task had made in its previous cluster."""

    created_at: NotRequired[str | datetime | None]
    """When the original task was created. An interval without `anchor` counts from then."""
    last_success: NotRequired[str | datetime | None]
    """The value of the placeholder `last_success`."""
    moved_from: NotRequired[Sequence[str]]
    """The former origins of `callback.url`, whose secrets also sign its requests."""
    runs: NotRequired[int | None]
    """The number of runs that already count towards `max_runs`."""


type NotifyOn = Literal["delivered", "failed", "skipped"]
"""A verdict that `on_result` can be notified of. A cancelled run has no notification."""
type PeriodUnit = Literal["day", "business_day", "week", "month", "hour"]
"""The length of a period."""


class CalendarRulePatch(TypedDict):
    """A merge patch of `schedule.calendar`. `on_holiday` and `business_day` replace each other."""

    business_day: NotRequired[int | None]
    """Run on this business day of each month: 1 is the first, and -1 the last. Both day fields of `cron` must be
    `*`."""
    name: NotRequired[str | None]
    """A calendar of the task's namespace."""
    on_holiday: NotRequired[OnHoliday | None]
    """How to handle a run on a holiday or weekend: `skip` (default), or move it to the `next` or `previous` business
    day."""


class Misfire(TypedDict):
    """How to handle runs that could not start on time."""

    grace: NotRequired[str | timedelta | None]
    """No automatic attempt starts later than this after the due time, up to `365d`. The run is then skipped.
    Default: no limit."""
    policy: NotRequired[MisfirePolicy | None]
    """Which due times of a recurring task count: `all`, only the `latest`, or `skip` for the latest unless it is
    late. Default: `all` if the callback has a `due` placeholder and no `last_success`, and otherwise `latest`."""


class MisfirePatch(TypedDict):
    """A merge patch of `misfire`."""

    grace: NotRequired[str | timedelta | None]
    """No automatic attempt starts later than this after the due time, up to `365d`. The run is then skipped.
    Default: no limit."""
    policy: NotRequired[MisfirePolicy | None]
    """Which due times of a recurring task count: `all`, only the `latest`, or `skip` for the latest unless it is
    late. Default: `all` if the callback has a `due` placeholder and no `last_success`, and otherwise `latest`."""


class OnResult(TypedDict):
    """Where to send the outcome of each run."""

    url: str
    """The URL that receives the outcome in a `POST`."""
    when: NotRequired[Sequence[NotifyOn] | None]
    """The verdicts to notify of. Default: `delivered`, `failed` and `skipped`."""


class OnResultPatch(TypedDict):
    """A merge patch of `callback.on_result`."""

    url: NotRequired[str | None]
    """The URL that receives the outcome in a `POST`."""
    when: NotRequired[Sequence[NotifyOn] | None]
    """The verdicts to notify of. Default: `delivered`, `failed` and `skipped`."""


class PeriodPolicy(TypedDict):
    """Runs the task once for each hour, day, business day, week or month. The schedule decides only when each
    period's run starts."""

    catch_up: NotRequired[int | None]
    """The maximum number of periods that one due time starts, for example after an outage, from 1 to 1,000. Older
    periods become `missed`. Default: 31, or 744 for hours."""
    first: NotRequired[str | None]
    """The label of the first period to process, at most ten years back (for hours, one) or one year ahead. Can be
    corrected until the task has opened its first period, that is, recorded it as due. Default: the period of the
    first due time."""
    in_order: NotRequired[bool]
    """Whether a period waits until all earlier periods have succeeded or been resolved. Default: `false`."""
    offset: NotRequired[int | None]
    """Which period a run processes, from -31 to 0. With -1 (default), a daily run on 3 March processes 2 March. With
    0, a run processes the latest period that has begun."""
    unit: PeriodUnit
    """`hour`, `day`, `business_day`, `week` or `month`, in the schedule's time zone. It cannot be changed."""


class PeriodPolicyPatch(TypedDict):
    """Runs the task once for each hour, day, business day, week or month. The schedule decides only when each
    period's run starts."""

    catch_up: NotRequired[int | None]
    """The maximum number of periods that one due time starts, for example after an outage, from 1 to 1,000. Older
    periods become `missed`. Default: 31, or 744 for hours."""
    first: NotRequired[str | None]
    """The label of the first period to process, at most ten years back (for hours, one) or one year ahead. Can be
    corrected until the task has opened its first period, that is, recorded it as due. Default: the period of the
    first due time."""
    in_order: NotRequired[bool]
    """Whether a period waits until all earlier periods have succeeded or been resolved. Default: `false`."""
    offset: NotRequired[int | None]
    """Which period a run processes, from -31 to 0. With -1 (default), a daily run on 3 March processes 2 March. With
    0, a run processes the latest period that has begun."""
    unit: NotRequired[PeriodUnit]
    """`hour`, `day`, `business_day`, `week` or `month`, in the schedule's time zone. It cannot be changed."""


class SchedulePatch(TypedDict):
    """A merge patch of `schedule`. Another kind of schedule replaces the stored kind. A new `timezone` also applies
    to the entries of `any` and `exclude` that were in the old one."""

    after: NotRequired[str | timedelta | None]
    """Run once, this long after the task is accepted."""
    anchor: NotRequired[str | datetime | None]
    """A time that the runs of `every` are aligned to. Default: `start_at`, or else when the task was created. It is
    refused if the task would run before it."""
    any: NotRequired[Sequence[ScheduleEntry] | None]
    """Run whenever one of these schedules is due, up to 8. Their times and intervals must be whole seconds."""
    at: NotRequired[str | datetime | None]
    """Run once, at this time."""
    calendar: NotRequired[CalendarRulePatch | None]
    """Run on business days only. Needs `cron`, or `any` with cron expressions."""
    cron: NotRequired[str | None]
    """A cron expression, such as `30 1 * * MON-FRI`."""
    dialect: NotRequired[Dialect | None]
    """How the cron expressions of this schedule are read: `linux` (default), `quartz`, `spring` or `aws`."""
    end_at: NotRequired[str | datetime | None]
    """No runs at or after this time. Recurring schedules only."""
    every: NotRequired[str | timedelta | None]
    """The interval between runs, at least `1s`. Days, weeks and months (`1d`, `2w`, `3mo`) keep the local time in
    `timezone`, whereas `24h` is elapsed time. Months need `start_at` or `anchor`."""
    exclude: NotRequired[Sequence[Exclusion] | None]
    """Times at which the task does not run, up to 32 entries. Recurring schedules only."""
    fixed_delay: NotRequired[bool | None]
    """Count `every` from the end of the previous run, instead of its due time."""
    jitter: NotRequired[str | timedelta | None]
    """Delay each run by up to this long, at most `1d` and less than the time between two runs. The task's id decides
    the delay."""
    manual: NotRequired[bool | None]
    """Run only when a client asks for it."""
    max_runs: NotRequired[int | None]
    """Finish after this many runs. A run counts only if it made an attempt. Recurring schedules only."""
    start_at: NotRequired[str | datetime | None]
    """No runs before this time. Recurring schedules only."""
    timezone: NotRequired[str | None]
    """The IANA time zone of `cron`, of times without an offset, and of placeholders, such as `Europe/Berlin`.
    Default: `UTC`, and every time needs an offset."""


class Callback(TypedDict):
    """The HTTP request that each run sends."""

    batch: NotRequired[Batching | None]
    """Sends runs that are due together in one request, as a JSON array. Needs a JSON `body`, and cannot be combined
    with `at_most_once`, `completion`, `period`, `success_if` or `template`."""
    body: NotRequired[Any]
    """Any JSON value up to 64 KiB, sent byte for byte. Default: `{}` for `POST`, `PUT` and `PATCH`, otherwise no
    body. A patch merges an object into the stored one."""
    body_base64: NotRequired[str | None]
    """A binary body in base64, instead of `body`."""
    body_text: NotRequired[str | None]
    """A text body, instead of `body`."""
    capture: NotRequired[Capture | None]
    """Which attempts keep their response or error in the history. Default: the setting `fire.capture`."""
    completion: NotRequired[Completion | None]
    """Makes each run a long job: the receiver responds with 202, and reports the result later. Cannot be combined
    with `at_most_once`."""
    content_type: NotRequired[str | None]
    """The `content-type` header, up to 1,024 bytes. Default: `application/json` for `body`, `text/plain;
    charset=utf-8` for `body_text`, `application/octet-stream` for `body_base64`."""
    headers: NotRequired[Mapping[str, str]]
    """Up to 32 extra headers, 8 KiB in total. Responses show secret values as `***`; send `***` back to keep a
    stored value."""
    method: NotRequired[Method | None]
    """The HTTP method. Default: `POST`."""
    on_result: NotRequired[OnResult | None]
    """A second request that notifies you of each run's outcome."""
    secret_headers: NotRequired[Sequence[str]]
    """Names in `headers` whose values are secret, in addition to those that are recognized by name, such as
    `authorization`."""
    sign_with: NotRequired[str | None]
    """The name of a secret that signs each request, in place of its target's secret. `xcron secret` prints either."""
    success: NotRequired[Sequence[int | str] | None]
    """The response statuses that count as delivered, such as `["2xx", 409]`. Default: `["2xx"]`."""
    success_if: NotRequired[SuccessIf | None]
    """A condition on the response's JSON body, checked after the status has passed. If it is not met, the attempt
    fails with the reason `rejected`, and is retried like a 500."""
    template: NotRequired[bool | None]
    """Replace placeholders such as `{{due:%Y-%m-%d}}` in the body, the header values, and the URL's path and query.
    Default: `true` for a recurring task without `batch`, where unknown placeholders stay as they are, and else
    `false`."""
    timeout: NotRequired[str | timedelta | None]
    """The timeout of one attempt, up to `10m`. Default: the setting `fire.timeout_ms`."""
    url: str
    """An `http://` or `https://` URL without a user name or password. A token with the scope `read` sees secrets in
    its query as `***`."""


class CallbackPatch(TypedDict):
    """A merge patch of `callback`. Setting one kind of body removes the others."""

    batch: NotRequired[BatchingPatch | None]
    """Sends runs that are due together in one request, as a JSON array. Needs a JSON `body`, and cannot be combined
    with `at_most_once`, `completion`, `period`, `success_if` or `template`."""
    body: NotRequired[Any]
    """Any JSON value up to 64 KiB, sent byte for byte. Default: `{}` for `POST`, `PUT` and `PATCH`, otherwise no
    body. A patch merges an object into the stored one."""
    body_base64: NotRequired[str | None]
    """A binary body in base64, instead of `body`."""
    body_text: NotRequired[str | None]
    """A text body, instead of `body`."""
    capture: NotRequired[Capture | None]
    """Which attempts keep their response or error in the history. Default: the setting `fire.capture`."""
    completion: NotRequired[CompletionPatch | None]
    """Makes each run a long job: the receiver responds with 202, and reports the result later. Cannot be combined
    with `at_most_once`."""
    content_type: NotRequired[str | None]
    """The `content-type` header, up to 1,024 bytes. Default: `application/json` for `body`, `text/plain;
    charset=utf-8` for `body_text`, `application/octet-stream` for `body_base64`."""
    headers: NotRequired[Mapping[str, str | None] | None]
    """Up to 32 extra headers, 8 KiB in total. Responses show secret values as `***`; send `***` back to keep a
    stored value."""
    method: NotRequired[Method | None]
    """The HTTP method. Default: `POST`."""
    on_result: NotRequired[OnResultPatch | None]
    """A second request that notifies you of each run's outcome."""
    secret_headers: NotRequired[Sequence[str] | None]
    """Names in `headers` whose values are secret, in addition to those that are recognized by name, such as
    `authorization`."""
    sign_with: NotRequired[str | None]
    """The name of a secret that signs each request, in place of its target's secret. `xcron secret` prints either."""
    success: NotRequired[Sequence[int | str] | None]
    """The response statuses that count as delivered, such as `["2xx", 409]`. Default: `["2xx"]`."""
    success_if: NotRequired[SuccessIfPatch | None]
    """A condition on the response's JSON body, checked after the status has passed. If it is not met, the attempt
    fails with the reason `rejected`, and is retried like a 500."""
    template: NotRequired[bool | None]
    """Replace placeholders such as `{{due:%Y-%m-%d}}` in the body, the header values, and the URL's path and query.
    Default: `true` for a recurring task without `batch`, where unknown placeholders stay as they are, and else
    `false`."""
    timeout: NotRequired[str | timedelta | None]
    """The timeout of one attempt, up to `10m`. Default: the setting `fire.timeout_ms`."""
    url: NotRequired[str | None]
    """An `http://` or `https://` URL without a user name or password. A token with the scope `read` sees secrets in
    its query as `***`."""


class Definition(TypedDict):
    """When a task runs, which request it sends, and what happens if that fails. Responses omit most fields that have
    their defaults."""

    callback: Callback
    """The HTTP request that each run sends."""
    delivery: NotRequired[Delivery | None]
    """`at_least_once` (default) sends a callback again if its result is unknown. `at_most_once` never sends it again
    once a byte may have been sent, so a run can be lost."""
    flow: NotRequired[str | None]
    """The flow whose rate and concurrency limits this task shares with other tasks. Default: the limits of the
    callback's target."""
    history: NotRequired[History | None]
    """How much run history the task keeps. If it is set, a finished task is kept at least that long."""
    labels: NotRequired[Mapping[str, str]]
    """Up to 8 labels to filter by, such as `{"team":"billing"}`. Keys and values have up to 63 characters, and no
    `=`."""
    misfire: NotRequired[Misfire | None]
    """How to handle runs that were missed, for example while the cluster was down."""
    name: NotRequired[str | None]
    """A display name of up to 128 characters. It need not be unique."""
    needs: NotRequired[Needs | None]
    """The tasks that must finish a period's dates before this task runs that period. Requires `period`."""
    overdue_after: NotRequired[str | timedelta | None]
    """How long after its due time an unfinished run or period is reported as overdue, from `1s` to `365d`. Nothing
    is cancelled. Default: `15m`, or longer for work that is making progress, such as a running job."""
    overlap: NotRequired[Overlap | None]
    """How to handle a run that is due while the previous one is unfinished: `allow` starts it, `skip` skips it,
    `queue_one` lets the latest one wait. Default: `queue_one` for a recurring task, `allow` for a timer."""
    owner: NotRequired[str | None]
    """The name of whatever manages the task, such as a repository. `xcron apply --prune` deletes only the tasks of
    its own owner."""
    period: NotRequired[PeriodPolicy | None]
    """Runs the task once for each hour, day, business day, week or month."""
    retention: NotRequired[str | timedelta | None]
    """How long a finished task is kept, up to `365d`. Default: the setting `retention_secs`."""
    retry: NotRequired[RetryPreset | Retry | None]
    """How a failed run is retried: `persistent` (for three days, however often the handler fails), `none`, `quick`
    (3 attempts within seconds), `patient` (10 attempts within a day), or a policy of your own. Default: for three
    days, with 12 attempts in the first hour, and then one in each hour."""
    schedule: Schedule
    """When the task runs."""


class NewTask(TypedDict):
    """A task to create."""

    callback: Callback
    """The HTTP request that each run sends."""
    delivery: NotRequired[Delivery | None]
    """`at_least_once` (default) sends a callback again if its result is unknown. `at_most_once` never sends it again
    once a byte may have been sent, so a run can be lost."""
    flow: NotRequired[str | None]
    """The flow whose rate and concurrency limits this task shares with other tasks. Default: the limits of the
    callback's target."""
    history: NotRequired[History | None]
    """How much run history the task keeps. If it is set, a finished task is kept at least that long."""
    id: NotRequired[str | None]
    """Your id for the task, unique in its namespace: 1 to 64 letters, digits and `._:-`, but not `.` or `..`.
    Default: a generated UUID."""
    labels: NotRequired[Mapping[str, str]]
    """Up to 8 labels to filter by, such as `{"team":"billing"}`. Keys and values have up to 63 characters, and no
    `=`."""
    ledger: NotRequired[ExportedLedger | None]
    """The state of an imported task's periods. Set by `xcron import`."""
    misfire: NotRequired[Misfire | None]
    """How to handle runs that were missed, for example while the cluster was down."""
    name: NotRequired[str | None]
    """A display name of up to 128 characters. It need not be unique."""
    namespace: NotRequired[str | None]
    """If given, it must match the `namespace` query parameter."""
    needs: NotRequired[Needs | None]
    """The tasks that must finish a period's dates before this task runs that period. Requires `period`."""
    overdue_after: NotRequired[str | timedelta | None]
    """How long after its due time an unfinished run or period is reported as overdue, from `1s` to `365d`. Nothing
    is cancelled. Default: `15m`, or longer for work that is making progress, such as a running job."""
    overlap: NotRequired[Overlap | None]
    """How to handle a run that is due while the previous one is unfinished: `allow` starts it, `skip` skips it,
    `queue_one` lets the latest one wait. Default: `queue_one` for a recurring task, `allow` for a timer."""
    owner: NotRequired[str | None]
    """The name of whatever manages the task, such as a repository. `xcron apply --prune` deletes only the tasks of
    its own owner."""
    paused: NotRequired[PauseRequest | None]
    """Create the task paused. `true` is short for `{}`."""
    period: NotRequired[PeriodPolicy | None]
    """Runs the task once for each hour, day, business day, week or month."""
    progress: NotRequired[Progress | None]
    """The progress that an imported task had made in its previous cluster. Set by `xcron import`. Such a copy keeps
    its body and its due times, so `template` and `anchor` get no default."""
    retention: NotRequired[str | timedelta | None]
    """How long a finished task is kept, up to `365d`. Default: the setting `retention_secs`."""
    retry: NotRequired[RetryPreset | Retry | None]
    """How a failed run is retried: `persistent` (for three days, however often the handler fails), `none`, `quick`
    (3 attempts within seconds), `patient` (10 attempts within a day), or a policy of your own. Default: for three
    days, with 12 attempts in the first hour, and then one in each hour."""
    schedule: Schedule
    """When the task runs."""


class DefinitionPatch(TypedDict):
    """A JSON merge patch (RFC 7396) of a definition. An absent field keeps its value, and `null` resets it to its
    default."""

    callback: NotRequired[CallbackPatch | None]
    """The HTTP request that each run sends."""
    delivery: NotRequired[Delivery | None]
    """`at_least_once` (default) sends a callback again if its result is unknown. `at_most_once` never sends it again
    once a byte may have been sent, so a run can be lost."""
    flow: NotRequired[str | None]
    """The flow whose rate and concurrency limits this task shares with other tasks. Default: the limits of the
    callback's target."""
    history: NotRequired[HistoryPatch | None]
    """How much run history the task keeps. If it is set, a finished task is kept at least that long."""
    labels: NotRequired[Mapping[str, str | None] | None]
    """Up to 8 labels to filter by, such as `{"team":"billing"}`. Keys and values have up to 63 characters, and no
    `=`."""
    misfire: NotRequired[MisfirePatch | None]
    """How to handle runs that were missed, for example while the cluster was down."""
    name: NotRequired[str | None]
    """A display name of up to 128 characters. It need not be unique."""
    namespace: NotRequired[str | None]
    """If given, it must match the `namespace` query parameter."""
    needs: NotRequired[NeedsPatch | None]
    """The tasks that must finish a period's dates before this task runs that period. Requires `period`."""
    overdue_after: NotRequired[str | timedelta | None]
    """How long after its due time an unfinished run or period is reported as overdue, from `1s` to `365d`. Nothing
    is cancelled. Default: `15m`, or longer for work that is making progress, such as a running job."""
    overlap: NotRequired[Overlap | None]
    """How to handle a run that is due while the previous one is unfinished: `allow` starts it, `skip` skips it,
    `queue_one` lets the latest one wait. Default: `queue_one` for a recurring task, `allow` for a timer."""
    owner: NotRequired[str | None]
    """The name of whatever manages the task, such as a repository. `xcron apply --prune` deletes only the tasks of
    its own owner."""
    period: NotRequired[PeriodPolicyPatch | None]
    """Runs the task once for each hour, day, business day, week or month."""
    retention: NotRequired[str | timedelta | None]
    """How long a finished task is kept, up to `365d`. Default: the setting `retention_secs`."""
    retry: NotRequired[RetryPreset | RetryPatch | None]
    """How a failed run is retried: `persistent` (for three days, however often the handler fails), `none`, `quick`
    (3 attempts within seconds), `patient` (10 attempts within a day), or a policy of your own. Default: for three
    days, with 12 attempts in the first hour, and then one in each hour."""
    schedule: NotRequired[SchedulePatch | None]
    """When the task runs."""


type BatchItem = NewTask | DeleteTask
"""An item of a batch: a task to create, or one to delete."""
