//! The stored lists and counts of finished runs. These replicated rows are kept independently of their tasks.
//!
//! A Raft group has one list for each namespace and verdict (delivered, failed, skipped or cancelled), so that frequent
//! successes never push out a failure. `runs/apply.rs` writes the rows. These types are stored, so their encoding is
//! frozen. See doc/design/alerts.md#the-list-of-runs.
//!
//! Counts are stored as one row per namespace and hour, with an entry for each minute that has outcomes. A batch of
//! outcomes thus writes one row per namespace, and a query for a week reads 169 rows per group.
//!
//! A usage row holds each list's size and the end time of its oldest run. Scans stop at that time, before the
//! tombstones of removed runs. The store scans only forwards, so to trim a list, the leader finds the oldest runs by
//! doubling and halving a time span. It names up to 512 of them in one log entry. A restore recounts the usage,
//! because runs may follow their task into another group.
//!
//! A task that is both `failing` and `retrying` counts as `failing`, so a task that fails every time stays in one
//! filter. The index of retrying tasks depends on a flag in the state, because old data lacks that index, and must
//! still verify.

pub(crate) mod apply;
mod details;
pub mod output;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::origin::origin_text;
use crate::stored::{RecordError, Sections};
use crate::target::Target;
use crate::task::tracking::Resolution;
use crate::task::{AttemptDetail, FireKey, Outcome, RunStanding, Task, TaskState, Verdict};
use xcron_types::id::{TaskId, TaskKey};
use xcron_types::limits::RUN_EXCERPT_BYTES_MAX;

pub const MINUTE_MS: u64 = 60_000;
pub const HOUR_MS: u64 = 60 * MINUTE_MS;

/// A count for each way in which a run can end, in the order of [`Verdict::ALL`].
pub type ByVerdict = [u64; Verdict::ALL.len()];

/// The sort-key prefix of all rows of a namespace. A zero byte ends it, because no name contains one.
pub fn namespace_prefix(namespace: &str) -> Vec<u8> {
    [namespace.as_bytes(), &[0]].concat()
}

/// Extracts the namespace from a row key that begins with [`namespace_prefix`].
pub fn namespace_of(key: &AuxKey) -> String {
    let name = key.order.split(|byte| *byte == 0).next().unwrap_or_default();
    String::from_utf8_lossy(name).into_owned()
}

/// The details that the list of runs shows in addition to a run's outcome or phase.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunSummary {
    pub task: TaskId,
    /// When the run's first attempt started, in milliseconds since the Unix epoch.
    pub started_ms: Option<u64>,
    pub target: Target,
    /// Scheme, host and port of the callback. `None` if the task is deleted.
    pub origin: Option<String>,
    /// The hashes by which list filters find the task, copied from [`crate::task::DefinitionSummary::labels`].
    pub labels: Vec<u64>,
    /// The beginning of the last attempt's job report, response or error, as given by [`AttemptDetail::summary`].
    pub excerpt: String,
}

impl RunSummary {
    /// Builds the summary of the run `fire`. `excerpt` is the response, error or job report of its last attempt.
    ///
    /// The id and labels come from the copy in the task's state, because the definition may be gone. Returns
    /// `None` if the state has no id.
    pub fn new(state: &TaskState, fire: FireKey, task: Option<&Task>, excerpt: &str) -> Option<Self> {
        Some(Self {
            task: state.definition_summary.id.clone()?,
            started_ms: first_attempt_start_ms(state, fire),
            target: state.target,
            origin: task.and_then(|task| origin_text(&task.definition.callback.url)),
            labels: state.definition_summary.labels.clone(),
            excerpt: excerpt[..excerpt.floor_char_boundary(RUN_EXCERPT_BYTES_MAX)].to_owned(),
        })
    }
}

/// When the first attempt of the run `fire` started. If that attempt's record was dropped, the oldest remaining one
/// counts. `None` if the run has no attempt records.
fn first_attempt_start_ms(state: &TaskState, fire: FireKey) -> Option<u64> {
    let mut attempts = state.attempts.iter().filter(|attempt| attempt.fire == fire);

    // Search from the end, because an earlier revision of the task may have had a run with the same key.
    let latest_numbered_one = attempts.clone().rfind(|attempt| attempt.number == 1);
    let first_attempt = latest_numbered_one.or_else(|| attempts.next())?;

    let ended_ms = first_attempt.at_ms;
    Some(ended_ms.saturating_sub(first_attempt.took_ms))
}

/// The text to show for a run, given the details of its last attempt. Empty if there are none.
pub fn excerpt(detail: Option<AttemptDetail>) -> String {
    detail.map_or_default(|detail| detail.summary())
}

/// A finished run in the list of runs, stored in its task's group.
///
/// The sort key is `namespace | 0 | verdict u8 | !end u64 | !due u64 | !number u32 | !revision u32`. Inverted numbers
/// put the newest run first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRow {
    pub outcome: Outcome,
    pub summary: RunSummary,
    /// How the run's failure was closed, if a success did that. The row needs a copy, because it outlives its task.
    #[serde(skip)]
    pub resolution: Option<Resolution>,
}

/// The section of a [`RunRow`] for its resolution.
const RESOLUTION: u8 = 1;

impl AuxRow for RunRow {
    const KIND: AuxKind = AuxKind::Run;
    const SECTIONS: &[u8] = &[RESOLUTION];

    fn write_sections(&self, sections: &mut Sections<'_>) {
        sections.put(RESOLUTION, self.resolution.as_ref());
    }

    fn read_sections(&mut self, sections: &Sections<'_>) -> Result<(), RecordError> {
        self.resolution = sections.get("run", RESOLUTION)?;
        Ok(())
    }
}

impl RunRow {
    /// The run's current state. `task` is the state of its task, unless that is gone.
    pub fn standing(&self, task: Option<&TaskState>) -> RunStanding {
        match (&self.resolution, task) {
            (Some(resolution), _) => RunStanding::of_resolution(resolution.clone()),
            (None, Some(task)) => task.standing(&self.outcome),
            (None, None) => self.outcome.own_state().into(),
        }
    }

    /// The sort-key prefix of the list for one namespace and verdict. The rest of the key orders runs newest first, and
    /// is comparable across lists and groups.
    pub fn prefix(namespace: &str, verdict: Verdict) -> Vec<u8> {
        [namespace.as_bytes(), &[0, verdict as u8]].concat()
    }

    /// A sort key, without the list's prefix, that lies after all runs that ended at or after `at_ms` and before all
    /// older runs.
    pub fn boundary(at_ms: u64) -> Vec<u8> {
        // The padding is longer than the rest of any real key, so it sorts after all runs that ended exactly at
        // `at_ms`.
        [&(!at_ms).to_be_bytes()[..], &[0xff; 33]].concat()
    }

    /// The key of the row for this outcome of `task`.
    pub fn key_of(task: &TaskId, outcome: &Outcome) -> AuxKey {
        let mut order = Self::prefix(task.namespace(), outcome.verdict);
        order.extend((!outcome.at_ms).to_be_bytes());
        order.extend((!outcome.fire.due_ms).to_be_bytes());
        order.extend((!outcome.fire.number).to_be_bytes());
        order.extend((!outcome.revision).to_be_bytes());
        Self::key(order, task.key())
    }

    /// The number of bytes that this row and its key add to the size of the list.
    pub fn bytes(&self, key: &AuxKey) -> u64 {
        (key.order.len() + key.home.0.len() + self.encode().len()) as u64
    }
}

/// The outcome counts of a namespace for each minute of one hour. The sort key is `namespace | 0 | hour u64`.
///
/// A row covers an hour, because one row per minute would need 10,080 rows per week in each group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HourCounts {
    /// Hours since the Unix epoch.
    pub hour: u64,
    /// The minutes of the hour that have outcomes, sorted.
    pub minutes: Vec<(u8, ByVerdict)>,
}

impl AuxRow for HourCounts {
    const KIND: AuxKind = AuxKind::RunCounts;
}

impl HourCounts {
    pub fn order(namespace: &str, hour: u64) -> Vec<u8> {
        [namespace.as_bytes(), &[0], &hour.to_be_bytes()].concat()
    }

    /// Counts an outcome of this hour.
    pub fn add(&mut self, outcome: &Outcome) {
        let minute = (outcome.at_ms % HOUR_MS / MINUTE_MS) as u8;
        let at = self.minutes.partition_point(|(other, _)| *other < minute);
        if self.minutes.get(at).is_none_or(|(other, _)| *other != minute) {
            self.minutes.insert(at, (minute, ByVerdict::default()));
        }
        let count = &mut self.minutes[at].1[outcome.verdict as usize];
        *count = count.saturating_add(outcome.count);
    }

    /// The start of each minute that has outcomes, in milliseconds since the Unix epoch, with its counts.
    pub fn by_minute(&self) -> impl Iterator<Item = (u64, ByVerdict)> {
        let start_ms = |minute: u8| self.hour * HOUR_MS + u64::from(minute) * MINUTE_MS;
        (self.minutes.iter()).map(move |(minute, counts)| (start_ms(*minute), *counts))
    }
}

/// The space that a namespace's run lists and counts take in one group. The leader reads it to decide what to remove.
/// The sort key is `namespace | 0`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunUsage {
    /// The size of each verdict's list, in the order of [`Verdict::ALL`].
    pub lists: [ListUsage; Verdict::ALL.len()],
    /// The number of [`HourCounts`] rows.
    pub hours: u64,
    /// A lower bound on the hour of the oldest [`HourCounts`] row.
    pub first_hour: u64,
}

impl AuxRow for RunUsage {
    const KIND: AuxKind = AuxKind::RunUsage;
}

impl RunUsage {
    pub fn key_of(namespace: &str, home: TaskKey) -> AuxKey {
        Self::key(namespace_prefix(namespace), home)
    }

    pub fn is_empty(&self) -> bool {
        self.hours == 0 && self.lists.iter().all(|list| list.runs == 0)
    }

    /// Accounts for a new [`HourCounts`] row.
    pub fn add_hour(&mut self, hour: u64) {
        self.first_hour = if self.hours == 0 {
            hour
        } else {
            self.first_hour.min(hour)
        };
        self.hours += 1;
    }

    /// Adds a finished run to the count and bytes of the namespace's list of runs with that verdict.
    pub fn add_run(&mut self, key: &AuxKey, row: &RunRow) {
        let list = &mut self.lists[row.outcome.verdict as usize];
        let at_ms = row.outcome.at_ms;

        if list.runs == 0 || at_ms < list.oldest_ms {
            list.oldest_ms = at_ms;
        }
        if list.oldest_added_ms.is_none_or(|oldest_ms| at_ms < oldest_ms) {
            list.oldest_added_ms = Some(at_ms);
        }

        list.runs += 1;
        list.bytes += row.bytes(key);
    }
}

/// The size of the list of finished runs for one namespace and verdict. All instants are in milliseconds since the Unix
/// epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListUsage {
    pub runs: u64,
    pub bytes: u64,
    /// A lower bound on the end times of the listed runs. Scans stop here to avoid reading the deletion markers that
    /// removed runs leave in the storage engine.
    pub oldest_ms: u64,
    /// The earliest end time among runs added since the last removal. The leader's scan for the next removal may have
    /// missed these runs, so `oldest_ms` must not advance past them.
    pub oldest_added_ms: Option<u64>,
    /// The number of removal operations applied so far, which lets an outdated one be rejected.
    pub removals: u64,
    /// Runs that ended before this time may have been removed from the list. 0 if none was removed.
    pub truncated_ms: u64,
}
