//! When a task is due, worked out minute by minute: slow, obvious, and without any code of the product.
//!
//! `line.rs` reads a crontab line and says which minutes match it, `zone.rs` what clocks show. A line or zone that is not known
//! here is not judged. Used by the tests of `src/schedule/` and by the simulation's invariants.

mod calendar;
mod line;
#[cfg(test)]
mod tests;
mod zone;

use std::collections::BTreeSet;

pub use line::Line;
pub use zone::Zone;

/// A schedule that can be judged.
#[derive(Clone, Debug)]
pub enum Schedule {
    /// One instant, in milliseconds since the epoch.
    Once(u64),
    /// A crontab line by the clocks of a zone.
    Cron(Line, Zone),
    /// An interval and one of its dues, both in milliseconds.
    Every(u64, u64),
    /// One instant of a list, in milliseconds since the epoch.
    Instant(u64),
    /// Whatever one of several schedules says, without what is excluded.
    Any(Vec<Schedule>, Vec<Exclusion>),
}

/// Instants at which nothing is due.
#[derive(Clone, Debug)]
pub enum Exclusion {
    /// Each minute, or each second, that the clocks of a zone show and the line has.
    Shown(Line, Zone),
    /// From one instant to before another, in milliseconds since the epoch.
    Span(u64, u64),
}

impl Exclusion {
    /// Of a crontab line. `None` for a line or a zone that is not known here.
    pub fn cron(line: &str, zone: &str) -> Option<Self> {
        let is_minutely = line.split_whitespace().count() == 5;
        let line = if is_minutely {
            format!("* {line}")
        } else {
            line.to_owned()
        };
        Some(Self::Shown(Line::read(&line)?, Zone::named(zone)?))
    }

    /// Whether it covers this instant.
    pub fn has(&self, at_ms: u64) -> bool {
        match self {
            Self::Span(from_ms, end_ms) => (*from_ms..*end_ms).contains(&at_ms),
            Self::Shown(line, zone) => {
                let at = i64::try_from(at_ms / 1_000).expect("an instant that tasks may name");
                line.matches(at + zone.offset(at))
            }
        }
    }
}

impl Schedule {
    /// Of a crontab line, which may name a zone of its own. `None` for a line or a zone that is not known here.
    pub fn cron(line: &str, zone: &str) -> Option<Self> {
        let (mut line, mut zone) = (line.trim(), zone);
        for prefix in ["TZ=", "CRON_TZ="] {
            if let Some(rest) = line.strip_prefix(prefix) {
                (zone, line) = rest.split_once([' ', '\t'])?;
            }
        }
        Some(Self::Cron(Line::read(line)?, Zone::named(zone)?))
    }

    /// Every due after `after_ms` and up to `until_ms`, in order. A one-shot may be created within the second that it names, so
    /// its due counts however early it is.
    pub fn dues(&self, after_ms: u64, until_ms: u64) -> Vec<u64> {
        match self {
            Self::Once(due_ms) => vec![*due_ms].into_iter().filter(|due_ms| *due_ms <= until_ms).collect(),
            Self::Instant(at_ms) => vec![*at_ms]
                .into_iter()
                .filter(|at_ms| (after_ms + 1..=until_ms).contains(at_ms))
                .collect(),
            Self::Any(schedules, exclusions) => {
                let all = schedules.iter().flat_map(|schedule| schedule.dues(after_ms, until_ms));
                let kept = all.filter(|due_ms| !exclusions.iter().any(|exclusion| exclusion.has(*due_ms)));
                kept.collect::<BTreeSet<u64>>().into_iter().collect()
            }
            Self::Every(interval_ms, anchor_ms) => {
                let mut due_ms = *anchor_ms;
                while due_ms > after_ms {
                    due_ms -= interval_ms;
                }
                let mut dues = Vec::new();
                while due_ms <= until_ms {
                    dues.extend(Some(due_ms).filter(|due_ms| *due_ms > after_ms));
                    due_ms += interval_ms;
                }
                dues
            }
            Self::Cron(line, zone) => {
                let second = |ms: u64| i64::try_from(ms / 1_000).expect("an instant that tasks may name");
                let dues = line.dues(|at| zone.offset(at), second(after_ms) + 1, second(until_ms));
                dues.into_iter()
                    .map(|due| u64::try_from(due).expect("after 1970") * 1_000)
                    .collect()
            }
        }
    }

    /// Whether this is one of its dues.
    pub fn is_due(&self, at_ms: u64) -> bool {
        self.dues(at_ms.saturating_sub(1), at_ms).last() == Some(&at_ms)
    }
}
