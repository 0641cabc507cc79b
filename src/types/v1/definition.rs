//! Everything that a client sets for a task.

use std::borrow::Cow;
use std::collections::BTreeMap;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Serialize};

use crate::json::{Duration, Patch, RawJson, Timestamp, last_key_wins};
use crate::limits::{HISTORY_FIRES_MAX, LABELS_MAX, NAME_CHARS_MAX};
use crate::named_enum;
use crate::periods::{ExportedLedger, Needs};
use crate::v1::actions::PauseRequest;
use crate::v1::callback::{Callback, CallbackPatch};
use crate::v1::declare::{ID_PATTERN, NAMESPACE_PATTERN, object, setters};
use crate::v1::period::{PeriodPolicy, PeriodUnit};
use crate::v1::retry::{RetryPatch, RetryRule, flatten_union};
use crate::v1::schedule::{Schedule, SchedulePatch};

/// The request header in which a `PUT` of a task lists the [`LATER_FIELDS`] that its client knows, or `*` for all.
pub const KNOWN_FIELDS_HEADER: &str = "xcron-known-fields";

/// The request header in which a `PUT` names the task from which its definition was read. If that is the task that it
/// replaces, an unchanged schedule neither restarts a countdown nor runs a finished task again.
pub const READ_FROM_HEADER: &str = "xcron-read-from";

/// Accompanies [`READ_FROM_HEADER`] with the revision that was read, so that the `PUT` cannot undo a newer edit.
pub const READ_REVISION_HEADER: &str = "xcron-read-revision";

/// The fields of a task that a `PUT` does not remove by omitting them, unless its client is known to have them.
pub const LATER_FIELDS: &[&str] = &[
    "period",
    "needs",
    "overdue_after",
    "retry.persistent",
    "schedule.fixed_delay",
];

object! {
    /// Everything that a client sets for a task. Start with [`TaskSpec::new`], and add options with the `with_` methods.
    #[schemars(rename = "NewTask", description = "A task to create.")]
    #[schemars(deny_unknown_fields, extend("required" = ["schedule", "callback"]))]
    pub struct TaskSpec {
        [
            /// Your id for the task, unique in its namespace: 1 to 64 letters, digits and `._:-`, but not `.` or `..`. Default: a
            /// generated UUID.
            #[schemars(pattern(ID_PATTERN))]
            id: Option<String>,
            /// Create the task paused. `true` is short for `{}`.
            #[schemars(with = "Option<PauseRequest>")]
            paused: Patch<RawJson>,
            /// The progress that an imported task had made in its previous cluster. Set by `xcron import`. Such a
            /// copy keeps its body and its due times, so `template` and `anchor` get no default.
            progress: Option<Progress>,
            /// If given, it must match the `namespace` query parameter.
            #[schemars(pattern(NAMESPACE_PATTERN))]
            namespace: Option<String>,
        ]
        /// A display name of up to 128 characters. It need not be unique.
        #[schemars(length(max = NAME_CHARS_MAX))]
        name: Option<String> => String,
        /// Up to 8 labels to filter by, such as `{"team":"billing"}`. Keys and values have up to 63 characters, and no `=`.
        #[schemars(extend("maxProperties" = LABELS_MAX))]
        #[serde(deserialize_with = "last_key_wins")]
        labels: BTreeMap<String, String> => BTreeMap<String, Option<String>>,
        /// When the task runs.
        schedule: Schedule => SchedulePatch,
        /// How to handle runs that were missed, for example while the cluster was down.
        misfire: Option<Misfire> => MisfirePatch,
        /// How to handle a run that is due while the previous one is unfinished: `allow` starts it, `skip` skips it,
        /// `queue_one` lets the latest one wait. Default: `queue_one` for a recurring task, `allow` for a timer.
        overlap: Option<Overlap> => Overlap,
        /// The HTTP request that each run sends.
        callback: Callback => CallbackPatch,
        /// How a failed run is retried: `persistent` (for three days, however often the handler fails), `none`, `quick` (3 attempts
        /// within seconds), `patient` (10 attempts within a day), or a policy of your own. Default: for three days, with 12
        /// attempts in the first hour, and then one in each hour.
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
        /// How much run history the task keeps. If it is set, a finished task is kept at least that long.
        history: Option<History> => HistoryPatch,
        /// Runs the task once for each hour, day, business day, week or month.
        period: Option<PeriodPolicy> => PeriodPolicyPatch,
        /// The tasks that must finish a period's dates before this task runs that period. Requires `period`.
        needs: Option<Needs> => NeedsPatch,
        /// How long after its due time an unfinished run or period is reported as overdue, from `1s` to `365d`. Nothing is
        /// cancelled. Default: `15m`, or longer for work that is making progress, such as a running job.
        #[serde(deserialize_with = "duration_text")]
        overdue_after: Option<Duration> => Duration,
        [
            /// The state of an imported task's periods. Set by `xcron import`.
            ledger: Option<ExportedLedger>,
            /// Set when the definition is read from a node, for the header [`READ_FROM_HEADER`].
            #[serde(skip)]
            read_from: ReadFrom,
        ]
    }

    /// A JSON merge patch (RFC 7396) of a definition. An absent field keeps its value, and `null` resets it to its default.
    #[schemars(rename = "DefinitionPatch")]
    pub struct TaskPatch {
        /// If given, it must match the `namespace` query parameter.
        #[schemars(pattern(NAMESPACE_PATTERN))]
        namespace: Option<String>,
    }
}

/// The task from which a [`TaskSpec`] was read. It is no part of the definition, so comparisons ignore it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ReadFrom {
    pub id: Option<Box<str>>,
    pub revision: u32,
}

impl PartialEq for ReadFrom {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl TaskSpec {
    /// A task with a generated id, and the defaults for everything else.
    pub fn new(schedule: Schedule, callback: Callback) -> Self {
        Self {
            schedule,
            callback,
            ..Self::default()
        }
    }

    setters! {
        with_id(id: String),
        with_name(name: String),
        with_misfire(misfire: Misfire),
        with_overlap(overlap: Overlap),
        with_retry(retry: RetryRule),
        with_delivery(delivery: Delivery),
        with_flow(flow: String),
        with_owner(owner: String),
        with_retention(retention: Duration),
        with_history(history: History),
        with_period(period: PeriodPolicy),
        with_overdue_after(overdue_after: Duration),
    }

    /// Adds a label.
    #[must_use]
    pub fn with_label(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(name.into(), value.into());
        self
    }

    /// Adds a task to [`needs`](Self::needs).
    #[must_use]
    pub fn with_parent(mut self, id: impl Into<String>) -> Self {
        self.needs.get_or_insert_with(Needs::default).tasks.push(id.into());
        self
    }

    /// Creates the task paused.
    #[must_use]
    pub fn with_pause(mut self, pause: &PauseRequest) -> Self {
        self.paused = RawJson::of(pause).expect("a time and a string always encode").into();
        self
    }

    /// Clears `id`, `namespace` and `paused`. A response uses them to describe the task, but sent back in a request
    /// they would act as instructions.
    pub(crate) fn without_state(mut self) -> Self {
        (self.id, self.namespace, self.paused) = (None, None, Patch::Keep);
        self
    }
}

impl TaskPatch {
    setters! {
        with_name(name: String),
        with_schedule(schedule: SchedulePatch),
        with_callback(callback: CallbackPatch),
        with_retry(retry: RetryRule<RetryPatch>),
        with_overdue_after(overdue_after: Duration),
    }
}

/// The JSON schema of a stored definition: a [`TaskSpec`] without the fields that apply only to a create.
#[non_exhaustive]
pub struct DefinitionSchema;

impl JsonSchema for DefinitionSchema {
    fn schema_name() -> Cow<'static, str> {
        "Definition".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut properties = TaskSpec::json_schema(generator).to_value()["properties"].take();
        if let Some(fields) = properties.as_object_mut() {
            fields.retain(|name, _| !["id", "paused", "progress", "namespace", "ledger"].contains(&name.as_str()));
        }

        json_schema!({
            "description": "When a task runs, which request it sends, and what happens if that fails. Responses omit most \
                            fields that have their defaults.",
            "type": "object",
            "properties": properties,
            "required": ["schedule", "callback"],
        })
    }
}

object! {
    /// A merge patch of `period`. [`PeriodPolicy`] describes the fields.
    pub struct PeriodPolicyPatch {
        unit: Patch<PeriodUnit>,
        offset: Patch<i32>,
        first: Patch<String>,
        catch_up: Patch<u16>,
        in_order: Patch<bool>,
    }
}

object! {
    /// A merge patch of `needs`. [`Needs`] describes the fields.
    pub struct NeedsPatch {
        tasks: Patch<Vec<String>>,
        alert_after: Patch<Duration>,
    }
}

/// Parses an optional duration string. The error for a bare number shows an example, because people often use one to
/// mean minutes or seconds.
fn duration_text<'de, D: serde::Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    let Ok(text) = Option::<String>::deserialize(deserializer) else {
        return Err(D::Error::custom(r#"must be a duration in a string, such as "15m""#));
    };

    T::deserialize(serde_json::Value::from(text)).map_err(D::Error::custom)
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
        /// The former origins of `callback.url`, whose secrets also sign its requests.
        moved_from: Vec<String>,
    }
}

/// An item of a batch: a task to create, or one to delete.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[serde(untagged)]
#[expect(clippy::large_enum_variant, reason = "most items are new tasks")]
#[non_exhaustive]
pub enum BatchItem {
    Create(TaskSpec),
    Delete(DeleteTask),
}

impl BatchItem {
    /// An item that deletes the task with this id.
    pub fn delete(id: impl Into<String>) -> Self {
        Self::Delete(DeleteTask { delete: id.into() })
    }
}

/// An item of a batch that deletes a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
#[non_exhaustive]
pub struct DeleteTask {
    /// The id of the task.
    #[schemars(pattern(ID_PATTERN))]
    pub delete: String,
}

object! {
    /// How to handle runs that could not start on time.
    pub struct Misfire {
        /// Which due times of a recurring task count: `all`, only the `latest`, or `skip` for the latest unless it is late.
        /// Default: `all` if the callback has a `due` placeholder and no `last_success`, and otherwise `latest`.
        policy: Option<MisfirePolicy> => MisfirePolicy,
        /// No automatic attempt starts later than this after the due time, up to `365d`. The run is then skipped. Default: no limit.
        grace: Option<Duration> => Duration,
    }

    /// A merge patch of `misfire`.
    pub struct MisfirePatch {}
}

impl Misfire {
    setters! {
        with_policy(policy: MisfirePolicy),
        with_grace(grace: Duration),
    }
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

impl History {
    setters! {
        with_max_age(max_age: Duration),
    }
}

named_enum! {
    /// Which missed runs of a recurring task still start.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum MisfirePolicy {
        /// Only the newest due time counts. Its run replaces one that waits, and its success closes earlier failures.
        #[default]
        Latest = "latest",
        /// Like `latest`, but no run starts more than ten seconds late, and a run is retried only for ten minutes by default.
        Skip = "skip",
        /// Every due time counts. Runs start oldest first, and each that fails or is lost is an open failure.
        All = "all",
    }
}

named_enum! {
    /// How to handle a run that is due while the previous one is unfinished.
    #[derive(Default)]
    #[non_exhaustive]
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

named_enum! {
    /// The delivery guarantee: whether a callback may be sent more than once.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum Delivery {
        /// The callback is sent again if its result is unknown, within the retry policy.
        #[default]
        AtLeastOnce = "at_least_once",
        /// A callback that may have been sent is never sent again, under any fault.
        AtMostOnce = "at_most_once",
    }
}
