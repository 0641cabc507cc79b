//! The definition of a task: when it is due, where its callbacks go, and how they are delivered.
//!
//! `core/stored/task.rs` stores a definition, `core/form/` reads it from JSON and shows it as JSON.

use std::sync::Arc;

use crate::features::periods::rule::PeriodRule;
use crate::retry::RetryPolicy;
use crate::task::callback::{BodyForm, Callback};
use crate::task::history::HistoryLimit;
use crate::task::outset::InitialState;
use crate::task::policy::Misfire;
use xcron_schedule::{
    Business, Calendar, Cron, CronError, DayChoice, Excluded, LocalInterval, LocalStep, Mixed, Rhythm, Seed, Series,
    Timetable, split_timezone,
};
use xcron_types::json::merge::canonical;
use xcron_types::task::{Delivery, Dialect, Overlap};

/// Everything that a client sets for a task, except its id. A replacement replaces all of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// A name for people; may be empty.
    pub name: String,
    /// Names and values by which tasks are found, sorted by name.
    pub labels: Vec<(String, String)>,
    pub schedule: Schedule,
    pub bounds: Bounds,
    pub misfire: Misfire,
    pub overlap: Overlap,
    pub callback: Callback,
    /// `None` means the default, which `retry/plan.rs` chooses.
    pub retry: Option<RetryPolicy>,
    pub delivery: Delivery,
    /// The name of the limits that its callbacks share with those of other tasks. `None`: those of the target.
    pub flow: Option<String>,
    /// What manages it.
    pub owner: Option<Box<str>>,
    pub history: HistoryLimit,
    /// How long the task is kept after its end, in milliseconds. `None`: the nodes' setting `retention_secs`.
    pub retention_ms: Option<u64>,
    /// Only in a request, for the case that it creates the task. It is not stored.
    pub outset: Option<Box<InitialState>>,
    pub period: Option<Box<PeriodRule>>,
    /// How long after its due time unfinished work is overdue, in milliseconds. `None` means the default, with its exemptions.
    pub overdue_after_ms: Option<u64>,
    /// The API that has created the task, if the other fields suggest another. Read it through [`Self::api`].
    pub unexpected_api: Option<Api>,
}

impl Definition {
    /// The due times of a periodic task with this seed that was created at this instant. `None` for a one-shot.
    pub fn timetable(&self, seed: Seed, created_ms: u64) -> Result<Option<Timetable>, CronError> {
        self.schedule.timetable(&self.bounds, seed, created_ms)
    }

    /// The time zone of its placeholders and local times, if it has one.
    pub fn timezone(&self) -> Option<&str> {
        self.bounds.timezone.as_deref().or(self.schedule.timezone())
    }

    pub(crate) fn has_overridden_exclusion(&self) -> bool {
        self.schedule.has_exclusion_in_overridden_timezone(&self.bounds)
    }

    /// Gives such exclusions the zone of the expression.
    pub(crate) fn rezone_exclusions(&mut self) {
        for exclusion in &mut self.bounds.exclude {
            if let Exclusion::Cron { timezone, .. } = exclusion
                && self.schedule.overridden_timezone() == Some(timezone)
            {
                self.schedule.timezone().unwrap_or_default().clone_into(timezone);
            }
        }
    }

    /// Whether both ask for the same task. The order of members and the blanks in a JSON body do not matter, nor do
    /// the API and the callback's former origins.
    pub fn is_same(&self, other: &Self) -> bool {
        if self == other {
            return true;
        }
        // A bulk move compares every task, and need not parse their bodies.
        if self.callback.url != other.callback.url {
            return false;
        }

        let meaning = |definition: &Self| {
            let mut definition = definition.clone();
            definition.unexpected_api = None;
            definition.callback.set_moved_from(Vec::new());
            if definition.callback.form == BodyForm::Json {
                definition.callback.body = canonical(&String::from_utf8_lossy(&definition.callback.body)).into_bytes();
            }
            definition
        };
        meaning(self) == meaning(other)
    }
}

/// The API through which a task was created. `task/api.rs` says why that matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Api {
    Original,
    V1,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Schedule {
    /// At one instant, in milliseconds since the Unix epoch.
    Once { at_ms: u64 },
    /// By a crontab line, read in a time zone.
    Cron {
        /// The line as the client sent it.
        expression: String,
        /// IANA name of the zone.
        timezone: String,
    },
    /// Once, so many milliseconds after the task was accepted.
    After { after_ms: u64 },
    /// Again and again, so many milliseconds apart.
    Every {
        interval_ms: u64,
        /// One of the due times, in milliseconds since the Unix epoch. `None`: they count from the creation of the task.
        /// [`Series::FLOATING_ANCHOR`] makes the interval a fixed delay.
        anchor_ms: Option<u64>,
    },
    /// Again and again, so many calendar days or months apart, at the local time of the anchor.
    EveryLocal {
        step: LocalStep,
        /// One of the due times, in milliseconds since the Unix epoch. `None`: they count from the creation of the task.
        anchor_ms: Option<u64>,
        /// IANA name of the zone. `None` means UTC.
        timezone: Option<Box<str>>,
    },
    /// Whenever one of these is due; none of them is `After` or `Any`. There is at least one.
    Any(Vec<Schedule>),
    /// Never: clients start its runs. It counts as periodic, because it has many.
    Manual,
}

impl Schedule {
    pub fn is_periodic(&self) -> bool {
        !matches!(self, Self::Once { .. } | Self::After { .. })
    }

    /// Itself, or the entries of a list.
    pub fn entries(&self) -> &[Self] {
        match self {
            Self::Any(list) => list,
            single => std::slice::from_ref(single),
        }
    }

    pub(crate) fn entries_mut(&mut self) -> &mut [Self] {
        match self {
            Self::Any(list) => list,
            single => std::slice::from_mut(single),
        }
    }

    /// Whether it counts calendar days or months.
    pub fn has_local_interval(&self) -> bool {
        self.entries()
            .iter()
            .any(|entry| matches!(entry, Self::EveryLocal { .. }))
    }

    /// Its cron expressions, each with its field `timezone`.
    pub fn lines(&self) -> impl Iterator<Item = (&str, &str)> {
        self.entries().iter().filter_map(|entry| match entry {
            Self::Cron { expression, timezone } => Some((expression.as_str(), timezone.as_str())),
            _ => None,
        })
    }

    /// The time zone in which its first cron expression is read.
    pub fn timezone(&self) -> Option<&str> {
        let (expression, timezone) = self.lines().next()?;
        Some(split_timezone(expression.trim()).0.unwrap_or(timezone))
    }

    /// Whether an exclusion has the `timezone` of a cron expression that overrides it with `CRON_TZ=`.
    fn has_exclusion_in_overridden_timezone(&self, bounds: &Bounds) -> bool {
        let mut zones = bounds.exclude.iter().filter_map(Exclusion::line).map(|(_, zone)| zone);
        zones.any(|zone| self.overridden_timezone() == Some(zone))
    }

    fn overridden_timezone(&self) -> Option<&str> {
        self.lines()
            .next()
            .map(|(_, field)| field)
            .filter(|field| Some(*field) != self.timezone())
    }

    /// Whether due times are united or excluded. They are then whole seconds, and anchors are rounded down.
    pub fn is_mixed(&self, bounds: &Bounds) -> bool {
        !bounds.exclude.is_empty() || matches!(self, Self::Any(_))
    }

    /// Whether an interval is anchored between two seconds.
    pub fn has_fractional_anchor(&self) -> bool {
        match self {
            Self::Every { anchor_ms, .. } | Self::EveryLocal { anchor_ms, .. } => {
                anchor_ms.is_some_and(|anchor_ms| !anchor_ms.is_multiple_of(1_000))
            }
            Self::Any(list) => list.iter().any(Self::has_fractional_anchor),
            Self::Once { .. } | Self::Cron { .. } | Self::After { .. } | Self::Manual => false,
        }
    }

    /// The due times of a periodic task with this seed that was created at this instant. `None` for a one-shot.
    pub fn timetable(&self, bounds: &Bounds, seed: Seed, created_ms: u64) -> Result<Option<Timetable>, CronError> {
        if !self.is_periodic() {
            return Ok(None);
        }
        let excluded = bounds
            .exclude
            .iter()
            .map(|exclusion| exclusion.covers(bounds.dialect, seed));
        let excluded = excluded.collect::<Result<Vec<_>, _>>()?;
        let is_mixed = self.is_mixed(bounds);
        let mut series = self.series(bounds.dialect, seed, created_ms)?;
        for one in series.iter_mut().filter(|_| is_mixed) {
            match one {
                Series::Every { anchor_ms, .. } => *anchor_ms -= *anchor_ms % 1_000,
                Series::Local(interval) => interval.round_down(),
                Series::Cron(_) | Series::Once { .. } => {}
            }
        }
        let rhythm = match (&bounds.calendar, series.len()) {
            (_, 0) => return Ok(None),
            (Some(used), _) => {
                let business = Business::new(Mixed { series, excluded }, used.choice, used.calendar()?, created_ms)?;
                Rhythm::Business(Box::new(business))
            }
            (None, 1) if !is_mixed => Rhythm::Single(series.remove(0)),
            (None, _) => Rhythm::Mixed(Mixed { series, excluded }),
        };
        // A run that its jitter would delay beyond the end is not due.
        let before_end = |end_ms: u64| end_ms.saturating_sub(seed.delay_ms(bounds.jitter_ms)).max(1);
        Ok(Some(Timetable {
            rhythm,
            start_ms: bounds.start_ms.unwrap_or(0),
            end_ms: bounds.end_ms.map_or(u64::MAX, before_end),
            runs_max: bounds.runs_max,
        }))
    }

    pub(crate) fn series(&self, dialect: Dialect, seed: Seed, created_ms: u64) -> Result<Vec<Series>, CronError> {
        let only = match self {
            Self::After { .. } | Self::Manual => return Ok(Vec::new()),
            Self::Any(list) => {
                let each = list.iter().map(|schedule| schedule.series(dialect, seed, created_ms));
                return Ok(each.collect::<Result<Vec<_>, _>>()?.concat());
            }
            Self::Once { at_ms } => Series::Once { at_ms: *at_ms },
            Self::Cron { expression, timezone } => Series::parse(expression, timezone, dialect, seed, created_ms)?,
            Self::Every { interval_ms, anchor_ms } => Series::Every {
                interval_ms: (*interval_ms).max(1),
                anchor_ms: anchor_ms.unwrap_or(created_ms),
            },
            Self::EveryLocal {
                step,
                anchor_ms,
                timezone,
            } => {
                let zone = timezone.as_deref().unwrap_or("UTC");
                Series::Local(LocalInterval::new(*step, anchor_ms.unwrap_or(created_ms), zone)?)
            }
        };
        Ok(vec![only])
    }
}

/// Instants at which a periodic task is not due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Exclusion {
    /// The minutes that a crontab line matches, or the seconds if it has six fields.
    Cron {
        /// The line as the client sent it.
        expression: String,
        /// IANA name of the zone.
        timezone: String,
    },
    Span {
        /// Milliseconds since the Unix epoch.
        from_ms: u64,
        /// The first instant after the span.
        end_ms: u64,
    },
}

impl Exclusion {
    fn line(&self) -> Option<(&str, &str)> {
        match self {
            Self::Cron { expression, timezone } => Some((expression, timezone)),
            Self::Span { .. } => None,
        }
    }

    pub(crate) fn covers(&self, dialect: Dialect, seed: Seed) -> Result<Excluded, CronError> {
        Ok(match self {
            Self::Cron { expression, timezone } => {
                Excluded::Cron(Cron::covering_in(expression, timezone, dialect, seed)?)
            }
            Self::Span { from_ms, end_ms } => Excluded::Span {
                from_ms: *from_ms,
                end_ms: *end_ms,
            },
        })
    }
}

/// What applies to a schedule as a whole. A one-shot has only the jitter and the time zone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// No due time before this instant, in milliseconds since the Unix epoch.
    pub start_ms: Option<u64>,
    /// No due time at this instant or after it.
    pub end_ms: Option<u64>,
    /// Most fires with an attempt; 0: no limit.
    pub runs_max: u32,
    pub exclude: Vec<Exclusion>,
    /// Each fire starts up to so many milliseconds after its due time. The id of the task decides how many.
    pub jitter_ms: u64,
    /// Of all its cron expressions.
    pub dialect: Dialect,
    /// Set only if the schedule is not a single cron expression, which has its own.
    pub timezone: Option<Box<str>>,
    pub calendar: Option<Box<CalendarUse>>,
}

/// The calendar that a schedule names.
#[derive(Clone, Debug, Eq)]
pub struct CalendarUse {
    pub name: String,
    pub choice: DayChoice,
    /// Not part of the definition: whoever reads the task attaches it (`core/features/calendars.rs`).
    pub attached: Option<Arc<Calendar>>,
}

impl PartialEq for CalendarUse {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, self.choice) == (&other.name, other.choice)
    }
}

impl CalendarUse {
    fn calendar(&self) -> Result<Arc<Calendar>, CronError> {
        (self.attached.clone()).ok_or_else(|| CronError::UnknownCalendar {
            name: self.name.clone(),
        })
    }
}
