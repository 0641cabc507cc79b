//! When a task runs.

use crate::json::{Duration, Interval, Patch, ScheduleTime, Timestamp, schedule_time};
use crate::limits::{CRON_BYTES_MAX, EXCLUSIONS_MAX, SCHEDULES_MAX, TIMEZONE_BYTES_MAX};
use crate::named_enum;
use crate::v1::declare::{ID_PATTERN, object, setters};

object! {
    /// When a task runs. Set exactly one of `cron`, `at`, `after`, `every`, `any` and `manual`.
    pub struct Schedule {
        /// A cron expression, such as `30 1 * * MON-FRI`.
        #[schemars(length(max = CRON_BYTES_MAX))]
        cron: Option<String> => String,
        /// How the cron expressions of this schedule are read: `linux` (default), `quartz`, `spring` or `aws`.
        dialect: Option<Dialect> => Dialect,
        /// The IANA time zone of `cron`, of times without an offset, and of placeholders, such as `Europe/Berlin`. Default: `UTC`, and
        /// every time needs an offset.
        #[schemars(length(max = TIMEZONE_BYTES_MAX))]
        timezone: Option<String> => String,
        /// Run once, at this time.
        #[serde(deserialize_with = "schedule_time")]
        at: Option<ScheduleTime> => ScheduleTime,
        /// Run once, this long after the task is accepted.
        after: Option<Duration> => Duration,
        /// The interval between runs, at least `1s`. Days, weeks and months (`1d`, `2w`, `3mo`) keep the local time in
        /// `timezone`, whereas `24h` is elapsed time. Months need `start_at` or `anchor`.
        every: Option<Interval> => Interval,
        /// Count `every` from the end of the previous run, instead of its due time.
        fixed_delay: Option<bool> => bool,
        /// A time that the runs of `every` are aligned to. Default: `start_at`, or else when the task was created. It is
        /// refused if the task would run before it.
        anchor: Option<ScheduleTime> => ScheduleTime,
        /// Run whenever one of these schedules is due, up to 8. Their times and intervals must be whole seconds.
        #[schemars(length(min = 1, max = SCHEDULES_MAX))]
        any: Option<Vec<ScheduleEntry>> => Vec<ScheduleEntry>,
        /// Run only when a client asks for it.
        manual: bool => bool,
        /// Run on business days only. Needs `cron`, or `any` with cron expressions.
        calendar: Option<CalendarRule> => CalendarRulePatch,
        /// No runs before this time. Recurring schedules only.
        start_at: Option<ScheduleTime> => ScheduleTime,
        /// No runs at or after this time. Recurring schedules only.
        end_at: Option<ScheduleTime> => ScheduleTime,
        /// Finish after this many runs. A run counts only if it made an attempt. Recurring schedules only.
        #[schemars(range(min = 1, max = u32::MAX))]
        max_runs: Option<u32> => u32,
        /// Times at which the task does not run, up to 32 entries. Recurring schedules only.
        #[schemars(length(min = 1, max = EXCLUSIONS_MAX))]
        exclude: Option<Vec<Exclusion>> => Vec<Exclusion>,
        /// Delay each run by up to this long, at most `1d` and less than the time between two runs. The task's id decides the delay.
        jitter: Option<Duration> => Duration,
    }

    /// A merge patch of `schedule`. Another kind of schedule replaces the stored kind. A new `timezone` also applies to
    /// the entries of `any` and `exclude` that were in the old one.
    pub struct SchedulePatch {}
}

impl Schedule {
    /// Runs by a cron expression, in UTC unless a time zone is set.
    pub fn cron(expression: impl Into<String>) -> Self {
        Self {
            cron: Some(expression.into()),
            ..Self::default()
        }
    }

    /// Runs once, at this time.
    pub fn at(time: Timestamp) -> Self {
        Self {
            at: Some(time.into()),
            ..Self::default()
        }
    }

    /// Runs once, this long after the task is accepted.
    pub fn after(delay: impl Into<Duration>) -> Self {
        Self {
            after: Some(delay.into()),
            ..Self::default()
        }
    }

    /// Runs at an interval: a duration, or calendar days or months.
    pub fn every(interval: impl Into<Interval>) -> Self {
        Self {
            every: Some(interval.into()),
            ..Self::default()
        }
    }

    /// Runs repeatedly. Each run is due `delay` after the previous run has ended.
    pub fn fixed_delay(delay: impl Into<Duration>) -> Self {
        Self {
            fixed_delay: Some(true),
            ..Self::every(Interval::Exact(delay.into()))
        }
    }

    /// Runs only when a client asks for it.
    pub fn manual() -> Self {
        Self {
            manual: true,
            ..Self::default()
        }
    }

    setters! {
        with_timezone(timezone: String),
        with_dialect(dialect: Dialect),
        with_calendar(calendar: CalendarRule),
        with_start_at(start_at: ScheduleTime),
        with_end_at(end_at: ScheduleTime),
        with_jitter(jitter: Duration),
    }

    /// Whether the schedule can be due more than once.
    pub fn is_recurring(&self) -> bool {
        self.at.is_none() && self.after.is_none()
    }
}

/// The patch that sets the fields of a schedule, and keeps the others.
impl From<Schedule> for SchedulePatch {
    fn from(schedule: Schedule) -> Self {
        Self {
            cron: Patch::or_keep(schedule.cron),
            dialect: Patch::or_keep(schedule.dialect),
            timezone: Patch::or_keep(schedule.timezone),
            at: Patch::or_keep(schedule.at),
            after: Patch::or_keep(schedule.after),
            every: Patch::or_keep(schedule.every),
            fixed_delay: Patch::or_keep(schedule.fixed_delay),
            anchor: Patch::or_keep(schedule.anchor),
            any: Patch::or_keep(schedule.any),
            manual: Patch::or_keep(schedule.manual.then_some(true)),
            calendar: Patch::or_keep(schedule.calendar.map(Into::into)),
            start_at: Patch::or_keep(schedule.start_at),
            end_at: Patch::or_keep(schedule.end_at),
            max_runs: Patch::or_keep(schedule.max_runs),
            exclude: Patch::or_keep(schedule.exclude),
            jitter: Patch::or_keep(schedule.jitter),
        }
    }
}

object! {
    /// One of the schedules in `any`. Set exactly one of `cron`, `at` and `every`.
    pub struct ScheduleEntry {
        /// A cron expression.
        #[schemars(length(max = CRON_BYTES_MAX))]
        cron: Option<String>,
        /// The IANA time zone of this entry. Default: that of the schedule, or `UTC`.
        #[schemars(length(max = TIMEZONE_BYTES_MAX))]
        timezone: Option<String>,
        /// A single time.
        #[serde(deserialize_with = "schedule_time")]
        at: Option<ScheduleTime>,
        /// The interval between runs.
        every: Option<Interval>,
        /// A time that the runs of `every` are aligned to. Default: the schedule's `start_at`, or else when the task was
        /// created.
        anchor: Option<ScheduleTime>,
    }
}

impl ScheduleEntry {
    setters! {
        with_cron(cron: String),
    }
}

impl From<ScheduleEntry> for Schedule {
    fn from(entry: ScheduleEntry) -> Self {
        let ScheduleEntry {
            cron,
            timezone,
            at,
            every,
            anchor,
        } = entry;
        Self {
            cron,
            timezone,
            at,
            every,
            anchor,
            ..Self::default()
        }
    }
}

object! {
    /// Times at which a task does not run. Set either `cron`, or both `from` and `to`.
    pub struct Exclusion {
        /// A cron expression. It excludes the whole minutes that it matches, or the seconds if it has six fields.
        #[schemars(length(max = CRON_BYTES_MAX))]
        cron: Option<String>,
        /// The IANA time zone of this entry. Default: that of the schedule or of its first cron expression, or `UTC`.
        #[schemars(length(max = TIMEZONE_BYTES_MAX))]
        timezone: Option<String>,
        /// The start of an excluded time range, inclusive.
        from: Option<ScheduleTime>,
        /// The end of the excluded time range, exclusive.
        to: Option<ScheduleTime>,
    }
}

named_enum! {
    /// The scheduler whose syntax a cron expression follows.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum Dialect {
        /// Linux crontabs, Kubernetes, GitHub Actions and Vercel.
        #[default]
        Linux = "linux",
        /// Quartz and XXL-JOB.
        Quartz = "quartz",
        /// Spring's `@Scheduled`.
        Spring = "spring",
        /// Amazon `EventBridge`.
        Aws = "aws",
    }
}

object! {
    /// Which business days a schedule runs on.
    #[schemars(extend("required" = ["name"]))]
    pub struct CalendarRule {
        /// A calendar of the task's namespace.
        #[schemars(pattern(ID_PATTERN))]
        name: Option<String> => String,
        /// How to handle a run on a holiday or weekend: `skip` (default), or move it to the `next` or `previous`
        /// business day.
        on_holiday: Option<OnHoliday> => OnHoliday,
        /// Run on this business day of each month: 1 is the first, and -1 the last. Both day fields of `cron` must be `*`.
        #[schemars(range(min = -31, max = 31))]
        business_day: Option<i32> => i32,
    }

    /// A merge patch of `schedule.calendar`. `on_holiday` and `business_day` replace each other.
    pub struct CalendarRulePatch {}
}

impl From<CalendarRule> for CalendarRulePatch {
    fn from(rule: CalendarRule) -> Self {
        Self {
            name: Patch::or_keep(rule.name),
            on_holiday: Patch::or_keep(rule.on_holiday),
            business_day: Patch::or_keep(rule.business_day),
        }
    }
}

named_enum! {
    /// How to handle a run whose date is not a business day.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum OnHoliday {
        /// There is no run.
        #[default]
        Skip = "skip",
        /// The run moves to the next business day.
        Next = "next",
        /// The run moves to the previous business day.
        Previous = "previous",
    }
}
