//! Everything that a client sets for a task.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{Duration, Patch, RawJson, Timestamp, last_key_wins};
use crate::limits::{HISTORY_FIRES_MAX, LABELS_MAX, NAME_CHARS_MAX};
use crate::named_enum;
use crate::periods::{ExportedLedger, Needs, PeriodPolicy};
use crate::task::callback::{Callback, CallbackPatch};
use crate::task::declare::{ID_PATTERN, NAMESPACE_PATTERN, object};
use crate::task::retry::{RetryPatch, RetryRule, flatten_union};
use crate::task::schedule::Schedule;
use crate::tasks::PauseRequest;

object! {
    /// When a task runs, which request it sends, and what happens if that fails. Responses omit most fields that have their defaults.
    #[schemars(extend("required" = ["schedule", "callback"]))]
    pub struct Definition {
        /// A display name of up to 128 characters. It need not be unique.
        #[schemars(length(max = NAME_CHARS_MAX))]
        name: Option<String> => String,
        /// Up to 8 labels to filter by, such as `{"team":"billing"}`. Keys and values have up to 63 characters, and no `=`.
        #[schemars(extend("maxProperties" = LABELS_MAX))]
        #[serde(deserialize_with = "last_key_wins")]
        labels: BTreeMap<String, String> => BTreeMap<String, Option<String>>,
        /// When the task runs. A patch replaces the schedule as a whole.
        schedule: Schedule => Schedule,
        /// How to handle runs that were missed, for example while the cluster was down.
        misfire: Option<Misfire> => MisfirePatch,
        /// How to handle a run that is due while the previous one is unfinished: `allow` starts it, `skip` skips it,
        /// `queue_one` lets the latest one wait. Default: `queue_one` for a recurring task, `allow` for a one-shot.
        overlap: Option<Overlap> => Overlap,
        /// The HTTP request that each run sends.
        callback: Callback => CallbackPatch,
        /// How a failed run is retried: `none`, `quick` (3 attempts within seconds), `patient` (10 attempts within a day), or a policy
        /// of your own. Default: the node's `retry` settings.
        #[schemars(transform = flatten_union)]
        retry: Option<RetryRule> => RetryRule<RetryPatch>,
        /// `at_least_once` (default) sends a callback again if its result is unknown. `at_most_once` never sends it again once a byte
        /// may have been sent, so a run can be lost.
        delivery: Option<Delivery> => Delivery,
        /// The flow whose rate and concurrency limits this task shares with other tasks. Default: the limits of the callback's target.
        #[schemars(pattern(ID_PATTERN))]
        flow: Option<String> => String,
        /// The name of whatever manages the task, such as a repository. `xcron apply --prune` deletes only the tasks of
        /// its own owner.
        #[schemars(pattern(ID_PATTERN))]
        owner: Option<String> => String,
        /// How long a finished task is kept, up to `365d`. Default: the setting `retention_secs`.
        retention: Option<Duration> => Duration,
        /// How much run history the task keeps.
        history: Option<History> => HistoryPatch,
    }

    /// A JSON merge patch (RFC 7396) of a definition. An absent field keeps its value, and `null` resets it to its default.
    pub struct DefinitionPatch {
        /// If given, it must match the `namespace` query parameter.
        #[schemars(pattern(NAMESPACE_PATTERN))]
        namespace: Option<String>,
    }

    /// A task to create.
    #[schemars(deny_unknown_fields, extend("required" = ["schedule", "callback"]))]
    pub struct NewTask {
        /// Your id for the task, unique in its namespace: 1 to 64 letters, digits and `._:-`, but not `.` or `..`. Default: a
        /// generated UUID.
        #[schemars(pattern(ID_PATTERN))]
        id: Option<String>,
        /// Create the task paused. `true` is short for `{}`.
        #[schemars(with = "Option<PauseRequest>")]
        paused: Patch<RawJson>,
        /// The progress that an imported task had made in its previous cluster. Set by `xcron import`.
        progress: Option<Progress>,
        /// If given, it must match the `namespace` query parameter.
        #[schemars(pattern(NAMESPACE_PATTERN))]
        namespace: Option<String>,
    }

    /// A task with every field that a client can set. Start with [`TaskSpec::new`], and add options with the `with_` methods.
    ///
    /// New fields are added only to this type. [`Definition`] and [`NewTask`] never gain fields, because that would
    /// break existing programs, and both convert into this type.
    #[non_exhaustive]
    pub struct TaskSpec {
        /// Runs the task once for each day, business day, week or month.
        period: Option<PeriodPolicy>,
        /// The tasks that must finish a period's dates before this task runs that period. Requires `period`.
        needs: Option<Needs>,
        /// The state of an imported task's periods. Set by `xcron import`.
        ledger: Option<ExportedLedger>,
        /// How long after its due time an unfinished run or period is reported as overdue, from `1s` to `365d`. Nothing is
        /// cancelled. Default: `15m`, not counting work that is making progress, such as a running job.
        #[serde(deserialize_with = "duration_text")]
        overdue_after: Option<Duration>,
    }
}

/// Parses an optional duration string. The error for a bare number shows an example, because people often use one to
/// mean minutes or seconds.
fn duration_text<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let text =
        Option::<String>::deserialize(deserializer).map_err(|_| r#"must be a duration in a string, such as "15m""#);
    text.and_then(|text| text.map(|text| text.parse()).transpose())
        .map_err(serde::de::Error::custom)
}

impl Definition {
    /// A definition with the defaults for everything else.
    pub fn new(schedule: Schedule, callback: Callback) -> Self {
        Self {
            schedule,
            callback,
            ..Self::default()
        }
    }
}

impl NewTask {
    /// A task with a generated id, and the defaults for everything else.
    pub fn new(schedule: Schedule, callback: Callback) -> Self {
        Definition::new(schedule, callback).into()
    }

    /// Sets the id, which makes the create safe to repeat.
    #[must_use]
    pub fn with_id(mut self, id: impl Into<String>) -> Self {
        self.id = Some(id.into());
        self
    }

    /// Creates the task paused.
    #[must_use]
    pub fn with_pause(mut self, pause: &PauseRequest) -> Self {
        self.paused = RawJson::of(pause).expect("a time and a string always encode").into();
        self
    }
}

object! {
    /// The progress that an imported task had made in its previous cluster.
    pub struct Progress {
        /// When the original task was created. An interval without `anchor` counts from then.
        created_at: Option<Timestamp>,
        /// The number of runs that already count towards `max_runs`.
        runs: Option<u32>,
        /// The value of the placeholder `last_success`.
        last_success: Option<Timestamp>,
    }
}

/// An item of a batch: a task to create, or one to delete.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(untagged)]
#[expect(clippy::large_enum_variant, reason = "most items are new tasks")]
pub enum BatchItem {
    Create(NewTask),
    Delete(DeleteTask),
}

/// An item of a batch that deletes a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct DeleteTask {
    /// The id of the task.
    #[schemars(pattern(ID_PATTERN))]
    pub delete: String,
}

object! {
    /// How to handle runs that could not start on time.
    pub struct Misfire {
        /// Which missed runs of a recurring task still start: `latest` (default), `skip` for none, or `all`.
        policy: Option<MisfirePolicy> => MisfirePolicy,
        /// Skip a run that would start more than this after its due time, up to `365d`. Default: no limit.
        grace: Option<Duration> => Duration,
    }

    /// A merge patch of `misfire`.
    pub struct MisfirePatch {}
}

object! {
    /// How much run history a task keeps.
    pub struct History {
        /// How long outcomes are kept, up to `365d`. Default: `7d`.
        #[serde(rename = "for")]
        max_age: Option<Duration> => Duration,
        /// Roughly how many outcomes are kept, up to 10,000. Default: 1,000.
        #[schemars(range(min = 1, max = HISTORY_FIRES_MAX))]
        max_fires: Option<u32> => u32,
    }

    /// A merge patch of `history`.
    pub struct HistoryPatch {}
}

// The variants of the following enums are stored by position, so add new ones only at the end.
named_enum! {
    /// Which missed runs of a recurring task still start.
    #[derive(Default)]
    pub enum MisfirePolicy {
        /// The latest missed run starts, and the others are skipped.
        #[default]
        Latest = "latest",
        /// All missed runs are skipped, except one that is only a few seconds late.
        Skip = "skip",
        /// All missed runs start, the oldest first.
        All = "all",
    }
}

named_enum! {
    /// How to handle a run that is due while the previous one is unfinished.
    #[derive(Default)]
    pub enum Overlap {
        /// The new run starts, alongside the retries of the previous one. Two attempts are never made at the same time.
        #[default]
        Allow = "allow",
        /// The new run is skipped.
        Skip = "skip",
        /// The new run waits for the previous one to end. If several are waiting, only the latest starts.
        QueueOne = "queue_one",
    }
}

impl Overlap {
    /// Returns the default policy of the `/v1` API: `QueueOne` for a recurring task, and `Allow` for a one-shot.
    pub fn standard(is_recurring: bool) -> Self {
        if is_recurring { Self::QueueOne } else { Self::Allow }
    }
}

named_enum! {
    /// The delivery guarantee: whether a callback may be sent more than once.
    #[derive(Default)]
    pub enum Delivery {
        /// The callback is sent again if its result is unknown, within the retry policy.
        #[default]
        AtLeastOnce = "at_least_once",
        /// A callback that may have been sent is never sent again, under any fault.
        AtMostOnce = "at_most_once",
    }
}
