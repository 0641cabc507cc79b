//! The definition of a task: when it is due, where its callbacks go, and how they are delivered.
//!
//! `core/stored/task.rs` stores a definition, `core/form/` reads it from JSON and shows it as JSON.

use crate::retry::RetryPolicy;
use crate::schedule::{Cron, CronError, Excluded, Mixed, Rhythm, Seed, Series, Timetable};
use crate::task::callback::{BodyForm, Callback};
use crate::task::history::HistoryLimit;
use crate::task::policy::Misfire;
use xcron_types::json::merge::canonical;
use xcron_types::task::{Delivery, Overlap};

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
    /// `None`: the policy of the nodes' settings.
    pub retry: Option<RetryPolicy>,
    pub delivery: Delivery,
    /// The name of the limits that its callbacks share with those of other tasks. `None`: those of the target.
    pub flow: Option<String>,
    pub history: HistoryLimit,
    /// How long the task is kept after its end, in milliseconds. `None`: the nodes' setting `retention_secs`.
    pub retention_ms: Option<u64>,
}

impl Definition {
    /// The due times of a periodic task with this seed that was created at this instant. `None` for a one-shot.
    pub fn timetable(&self, seed: Seed, created_ms: u64) -> Result<Option<Timetable>, CronError> {
        self.schedule.timetable(&self.bounds, seed, created_ms)
    }

    /// Whether both ask for the same task. The order of members and the blanks in a JSON body do not matter.
    pub fn is_same(&self, other: &Self) -> bool {
        if self == other {
            return true;
        }
        let meaning = |definition: &Self| {
            let mut definition = definition.clone();
            if definition.callback.form == BodyForm::Json {
                definition.callback.body = canonical(&String::from_utf8_lossy(&definition.callback.body)).into_bytes();
            }
            definition
        };
        meaning(self) == meaning(other)
    }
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
        anchor_ms: Option<u64>,
    },
    /// Whenever one of these is due; none of them is `After` or `Any`. There is at least one.
    Any(Vec<Schedule>),
}

impl Schedule {
    pub fn is_periodic(&self) -> bool {
        !matches!(self, Self::Once { .. } | Self::After { .. })
    }

    /// Whether due times are united or excluded. They are then whole seconds, and anchors are rounded down.
    pub fn is_mixed(&self, bounds: &Bounds) -> bool {
        !bounds.exclude.is_empty() || matches!(self, Self::Any(_))
    }

    /// Whether an interval is anchored between two seconds.
    pub fn has_fractional_anchor(&self) -> bool {
        match self {
            Self::Every { anchor_ms, .. } => anchor_ms.is_some_and(|anchor_ms| !anchor_ms.is_multiple_of(1_000)),
            Self::Any(list) => list.iter().any(Self::has_fractional_anchor),
            Self::Once { .. } | Self::Cron { .. } | Self::After { .. } => false,
        }
    }

    /// The due times of a periodic task with this seed that was created at this instant. `None` for a one-shot.
    pub fn timetable(&self, bounds: &Bounds, seed: Seed, created_ms: u64) -> Result<Option<Timetable>, CronError> {
        if !self.is_periodic() {
            return Ok(None);
        }
        let excluded = bounds.exclude.iter().map(|exclusion| exclusion.covers(seed));
        let excluded = excluded.collect::<Result<Vec<_>, _>>()?;
        let is_mixed = self.is_mixed(bounds);
        let mut series = self.series(seed, created_ms)?;
        for one in series.iter_mut().filter(|_| is_mixed) {
            if let Series::Every { anchor_ms, .. } = one {
                *anchor_ms -= *anchor_ms % 1_000;
            }
        }
        let rhythm = match series.pop() {
            None => return Ok(None),
            Some(only) if !is_mixed => Rhythm::Single(only),
            Some(last) => {
                series.push(last);
                Rhythm::Mixed(Mixed { series, excluded })
            }
        };
        Ok(Some(Timetable {
            rhythm,
            start_ms: bounds.start_ms.unwrap_or(0),
            end_ms: bounds.end_ms.unwrap_or(u64::MAX),
            runs_max: bounds.runs_max,
        }))
    }

    fn series(&self, seed: Seed, created_ms: u64) -> Result<Vec<Series>, CronError> {
        let only = match self {
            Self::After { .. } => return Ok(Vec::new()),
            Self::Any(list) => {
                let each = list.iter().map(|schedule| schedule.series(seed, created_ms));
                return Ok(each.collect::<Result<Vec<_>, _>>()?.concat());
            }
            Self::Once { at_ms } => Series::Once { at_ms: *at_ms },
            Self::Cron { expression, timezone } => Series::Cron(Cron::of_task(expression, timezone, seed)?),
            Self::Every { interval_ms, anchor_ms } => Series::Every {
                interval_ms: (*interval_ms).max(1),
                anchor_ms: anchor_ms.unwrap_or(created_ms),
            },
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
    fn covers(&self, seed: Seed) -> Result<Excluded, CronError> {
        Ok(match self {
            Self::Cron { expression, timezone } => Excluded::Cron(Cron::covering(expression, timezone, seed)?),
            Self::Span { from_ms, end_ms } => Excluded::Span {
                from_ms: *from_ms,
                end_ms: *end_ms,
            },
        })
    }
}

/// What limits a schedule as a whole. A one-shot has only the jitter.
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
}
