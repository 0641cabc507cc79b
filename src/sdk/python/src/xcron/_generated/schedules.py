# Generated from xcron's OpenAPI document. To renew it: scripts/renew.sh
from collections.abc import Sequence
from datetime import datetime, timedelta
from typing import Literal, NotRequired, TypedDict

type OnHoliday = Literal["skip", "next", "previous"]
"""How to handle a run whose date is not a business day."""
type Dialect = Literal["linux", "quartz", "spring", "aws"]
"""The scheduler whose syntax a cron expression follows."""
Exclusion = TypedDict(
    "Exclusion",
    {
        "cron": NotRequired[str | None],
        "from": NotRequired[str | datetime | None],
        "timezone": NotRequired[str | None],
        "to": NotRequired[str | datetime | None],
    },
)
"""Times at which a task does not run. Set either `cron`, or both `from` and `to`."""


class ScheduledRun(TypedDict):
    """An upcoming run."""

    at: str
    """The scheduled time."""
    local: NotRequired[str | None]
    """The scheduled time in the zone of the cron expression, such as `2026-03-31 09:00:00 +02:00 Tue`."""
    starts_at: NotRequired[str | None]
    """When the run starts, if jitter delays it."""


class ScheduleEntry(TypedDict):
    """One of the schedules in `any`. Set exactly one of `cron`, `at` and `every`."""

    anchor: NotRequired[str | datetime | None]
    """A time that the runs of `every` are aligned to. Default: the schedule's `start_at`, or else when the task was
    created."""
    at: NotRequired[str | datetime | None]
    """A single time."""
    cron: NotRequired[str | None]
    """A cron expression."""
    every: NotRequired[str | timedelta | None]
    """The interval between runs."""
    timezone: NotRequired[str | None]
    """The IANA time zone of this entry. Default: that of the schedule, or `UTC`."""


class CalendarRule(TypedDict):
    """Which business days a schedule runs on."""

    business_day: NotRequired[int | None]
    """Run on this business day of each month: 1 is the first, and -1 the last. Both day fields of `cron` must be
    `*`."""
    name: str | None
    """A calendar of the task's namespace."""
    on_holiday: NotRequired[OnHoliday | None]
    """How to handle a run on a holiday or weekend: `skip` (default), or move it to the `next` or `previous` business
    day."""


class Preview(TypedDict):
    """A schedule in plain language, with its next runs."""

    next: list[ScheduledRun]
    """The next runs."""
    notes: NotRequired[list[str]]
    """Warnings about clock changes that affect the schedule, and about settings that are often misunderstood."""
    text: str
    """The description. The wording may change."""


class Schedule(TypedDict):
    """When a task runs. Set exactly one of `cron`, `at`, `after`, `every`, `any` and `manual`."""

    after: NotRequired[str | timedelta | None]
    """Run once, this long after the task is accepted."""
    anchor: NotRequired[str | datetime | None]
    """A time that the runs of `every` are aligned to. Default: `start_at`, or else when the task was created. It is
    refused if the task would run before it."""
    any: NotRequired[Sequence[ScheduleEntry] | None]
    """Run whenever one of these schedules is due, up to 8. Their times and intervals must be whole seconds."""
    at: NotRequired[str | datetime | None]
    """Run once, at this time."""
    calendar: NotRequired[CalendarRule | None]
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
    manual: NotRequired[bool]
    """Run only when a client asks for it."""
    max_runs: NotRequired[int | None]
    """Finish after this many runs. A run counts only if it made an attempt. Recurring schedules only."""
    start_at: NotRequired[str | datetime | None]
    """No runs before this time. Recurring schedules only."""
    timezone: NotRequired[str | None]
    """The IANA time zone of `cron`, of times without an offset, and of placeholders, such as `Europe/Berlin`.
    Default: `UTC`, and every time needs an offset."""


class PreviewRequest(TypedDict):
    """A schedule to preview."""

    count: NotRequired[int | None]
    """The number of runs to show. Defaults to 5."""
    id: NotRequired[str | None]
    """The id that the task would have. It determines the jitter, and the value of `~` in a cron expression."""
    schedule: Schedule
    """The schedule."""
