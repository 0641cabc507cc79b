//! The definition of a task in releases up to 0.4.0. Programs build these types with struct literals, so they never
//! gain a field or a variant. New code uses [`crate::v1`].

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};

use crate::json::{Bounded, Duration, Patch, RawJson, ScheduleTime, Timestamp, last_key_wins, schedule_time};
use crate::named_enum;
use crate::periods::{ExportedLedger, Needs, PeriodPolicy};
use crate::task::stored::{Capture, Delivery, Dialect, Method, MisfirePolicy, NotifyOn, OnHoliday, Overlap};
use crate::tasks::PauseRequest;
use crate::v1::{self, StatusPattern, duration_text, records, same_schema, setters};

/// Declares API structs whose fields may all be absent, and are not serialized while they have their defaults.
///
/// Takes one, two or four structs, and copies fields between them, because request types cannot use serde's `flatten`:
///
/// 1. The base struct, such as `Definition`.
/// 2. Its merge patch. After its own fields, this gets each `field: Type => Patched` of the base as `Patch<Patched>`.
/// 3. A wider struct, such as `NewTask`: its own fields, then those of the base. Converts from and into the base.
/// 4. A complete struct, such as `TaskSpec`: all fields of the third struct, then its own.
macro_rules! frozen {
    ($(#[$meta:meta])* pub struct $name:ident { $($(#[$about:meta])* $field:ident: $type:ty,)* }) => {
        /// A type of earlier releases. [`crate::v1`] has its successor, and describes the fields.
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
        $(#[$meta])*
        pub struct $name {
            $(
                $(#[$about])*
                #[serde(default, skip_serializing_if = "crate::json::is_default")]
                pub $field: $type,
            )*
        }
    };
    (
        $(#[$meta:meta])* pub struct $name:ident { $($(#[$about:meta])* $field:ident: $type:ty => $patched:ty,)* }
        $(#[$patch_meta:meta])* pub struct $patch:ident { $($own:tt)* }
    ) => {
        frozen! { $(#[$meta])* pub struct $name { $($(#[$about])* $field: $type,)* } }
        frozen! {
            $(#[$patch_meta])*
            pub struct $patch { $($own)* $($(#[$about])* $field: $crate::json::Patch<$patched>,)* }
        }
    };
    (
        $(#[$meta:meta])* pub struct $name:ident { $($(#[$about:meta])* $field:ident: $type:ty => $patched:ty,)* }
        $(#[$patch_meta:meta])* pub struct $patch:ident { $($own:tt)* }
        $(#[$wider_meta:meta])* pub struct $wider:ident { $($more:tt)* }
        $(#[$complete_meta:meta])* pub struct $complete:ident { $($later:tt)* }
    ) => {
        frozen! {
            $(#[$meta])* pub struct $name { $($(#[$about])* $field: $type => $patched,)* }
            $(#[$patch_meta])* pub struct $patch { $($own)* }
        }
        frozen! { $(#[$wider_meta])* pub struct $wider { $($more)* $($(#[$about])* $field: $type,)* } }
        frozen! {
            $(#[$complete_meta])* pub struct $complete { $($more)* $($(#[$about])* $field: $type,)* $($later)* }
        }
        frozen! { @convert $name, $wider, $($field)* }
        frozen! { @convert $name, $complete, $($field)* }
    };
    (@convert $name:ident, $wider:ident, $($field:ident)*) => {
        impl From<$name> for $wider {
            fn from(narrow: $name) -> Self {
                Self { $($field: narrow.$field,)* ..Self::default() }
            }
        }

        impl From<$wider> for $name {
            fn from(wide: $wider) -> Self {
                Self { $($field: wide.$field,)* }
            }
        }
    };
}

frozen! {
    pub struct Definition {
        name: Option<String> => String,
        #[serde(deserialize_with = "last_key_wins")]
        labels: BTreeMap<String, String> => BTreeMap<String, Option<String>>,
        schedule: Schedule => Schedule,
        misfire: Option<Misfire> => MisfirePatch,
        overlap: Option<Overlap> => Overlap,
        callback: Callback => CallbackPatch,
        retry: Option<RetryRule> => RetryRule<RetryPatch>,
        delivery: Option<Delivery> => Delivery,
        flow: Option<String> => String,
        owner: Option<String> => String,
        retention: Option<Duration> => Duration,
        history: Option<History> => HistoryPatch,
    }
    pub struct DefinitionPatch {
        namespace: Option<String>,
    }
    pub struct NewTask {
        id: Option<String>,
        paused: Patch<RawJson>,
        progress: Option<Progress>,
        namespace: Option<String>,
    }
    #[non_exhaustive]
    pub struct TaskSpec {
        period: Option<PeriodPolicy>,
        needs: Option<Needs>,
        ledger: Option<ExportedLedger>,
        #[serde(deserialize_with = "duration_text")]
        overdue_after: Option<Duration>,
    }
}

frozen! {
    pub struct Progress {
        created_at: Option<Timestamp>,
        runs: Option<u32>,
        last_success: Option<Timestamp>,
    }
}

frozen! {
    pub struct Misfire {
        policy: Option<MisfirePolicy> => MisfirePolicy,
        grace: Option<Duration> => Duration,
    }
    pub struct MisfirePatch {}
}

frozen! {
    pub struct History {
        #[serde(rename = "for")]
        max_age: Option<Duration> => Duration,
        max_fires: Option<u32> => u32,
    }
    pub struct HistoryPatch {}
}

frozen! {
    pub struct Schedule {
        cron: Option<String>,
        dialect: Option<Dialect>,
        timezone: Option<String>,
        #[serde(deserialize_with = "schedule_time")]
        at: Option<ScheduleTime>,
        after: Option<Duration>,
        every: Option<Duration>,
        anchor: Option<ScheduleTime>,
        any: Option<Vec<ScheduleEntry>>,
        manual: bool,
        calendar: Option<CalendarRule>,
        start_at: Option<ScheduleTime>,
        end_at: Option<ScheduleTime>,
        max_runs: Option<u32>,
        exclude: Option<Vec<Exclusion>>,
        jitter: Option<Duration>,
    }
}

frozen! {
    pub struct ScheduleEntry {
        cron: Option<String>,
        timezone: Option<String>,
        #[serde(deserialize_with = "schedule_time")]
        at: Option<ScheduleTime>,
        every: Option<Duration>,
        anchor: Option<ScheduleTime>,
    }
}

frozen! {
    pub struct Exclusion {
        cron: Option<String>,
        timezone: Option<String>,
        from: Option<ScheduleTime>,
        to: Option<ScheduleTime>,
    }
}

frozen! {
    pub struct CalendarRule {
        name: Option<String>,
        on_holiday: Option<OnHoliday>,
        business_day: Option<i32>,
    }
}

frozen! {
    pub struct Callback {
        url: String => String,
        method: Option<Method> => Method,
        headers: BTreeMap<String, String> => BTreeMap<String, Option<String>>,
        secret_headers: Vec<String> => Vec<String>,
        body: Option<RawJson> => RawJson,
        body_text: Option<String> => String,
        body_base64: Option<String> => String,
        content_type: Option<String> => String,
        timeout: Option<Duration> => Duration,
        success: Option<Vec<StatusPattern>> => Vec<StatusPattern>,
        success_if: Option<SuccessIf> => SuccessIfPatch,
        capture: Option<Capture> => Capture,
        completion: Option<Completion> => CompletionPatch,
        batch: Option<Batching> => BatchingPatch,
        template: Option<bool> => bool,
        sign_with: Option<String> => String,
        on_result: Option<OnResult> => OnResultPatch,
    }
    pub struct CallbackPatch {}
}

frozen! {
    pub struct SuccessIf {
        pointer: Option<String> => String,
        #[serde(rename = "in")]
        values: Vec<RawJson> => Vec<RawJson>,
    }
    pub struct SuccessIfPatch {}
}

frozen! {
    pub struct Completion {
        timeout: Option<Duration> => Duration,
        heartbeat: Option<Duration> => Duration,
        rerun: Option<bool> => bool,
    }
    pub struct CompletionPatch {}
}

frozen! {
    pub struct Batching {
        max: Option<u32> => u32,
    }
    pub struct BatchingPatch {}
}

frozen! {
    pub struct OnResult {
        url: String => String,
        when: Option<Vec<NotifyOn>> => Vec<NotifyOn>,
    }
    pub struct OnResultPatch {}
}

frozen! {
    pub struct Retry {
        max_attempts: Option<u16> => u16,
        initial_delay: Option<Duration> => Duration,
        factor: Option<f64> => f64,
        max_delay: Option<Duration> => Duration,
        jitter: Option<String> => String,
        max_age: Option<Duration> => Duration,
    }
    pub struct RetryPatch {}
}

named_enum! {
    /// A built-in retry policy with a limited number of attempts.
    pub enum RetryPreset {
        None = "none",
        Quick = "quick",
        Patient = "patient",
    }
}

records! {
    #[derive(Default, Deserialize)]
    pub struct PreviewRequest {
        pub schedule: Schedule,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub count: Option<Bounded<1, 1_000>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub id: Option<String>,
    }

    #[derive(JsonSchema)]
    #[serde(untagged)]
    #[schemars(inline)]
    pub enum RetryRule<P = Retry> {
        Preset(RetryPreset),
        Policy(P),
    }

    #[serde(untagged)]
    #[allow(clippy::large_enum_variant, reason = "most items are new tasks")]
    pub enum BatchItem {
        Create(NewTask),
        Delete(DeleteTask),
    }

    #[derive(Eq, Deserialize)]
    pub struct DeleteTask {
        pub delete: String,
    }
}

same_schema! {
    PreviewRequest => v1::PreviewRequest,
    Definition => v1::DefinitionSchema,
    DefinitionPatch => v1::TaskPatch,
    NewTask => v1::TaskSpec,
    TaskSpec => v1::TaskSpec,
    Progress => v1::Progress,
    Misfire => v1::Misfire,
    MisfirePatch => v1::MisfirePatch,
    History => v1::History,
    HistoryPatch => v1::HistoryPatch,
    Schedule => v1::Schedule,
    ScheduleEntry => v1::ScheduleEntry,
    Exclusion => v1::Exclusion,
    CalendarRule => v1::CalendarRule,
    Callback => v1::Callback,
    CallbackPatch => v1::CallbackPatch,
    SuccessIf => v1::SuccessIf,
    SuccessIfPatch => v1::SuccessIfPatch,
    Completion => v1::Completion,
    CompletionPatch => v1::CompletionPatch,
    Batching => v1::Batching,
    BatchingPatch => v1::BatchingPatch,
    OnResult => v1::OnResult,
    OnResultPatch => v1::OnResultPatch,
    Retry => v1::Retry,
    RetryPatch => v1::RetryPatch,
    BatchItem => v1::BatchItem,
    DeleteTask => v1::DeleteTask,
}

impl<P> From<RetryPreset> for RetryRule<P> {
    fn from(preset: RetryPreset) -> Self {
        Self::Preset(preset)
    }
}

impl<'de, P: Deserialize<'de>> Deserialize<'de> for RetryRule<P> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match v1::RetryRule::deserialize(deserializer)? {
            v1::RetryRule::Policy(policy) => Ok(Self::Policy(policy)),
            v1::RetryRule::Preset(preset) => preset
                .name()
                .parse()
                .map(Self::Preset)
                .map_err(serde::de::Error::custom),
        }
    }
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

    /// Runs at a fixed interval.
    pub fn every(interval: impl Into<Duration>) -> Self {
        Self {
            every: Some(interval.into()),
            ..Self::default()
        }
    }

    /// Runs only when a client asks for it.
    pub fn manual() -> Self {
        Self {
            manual: true,
            ..Self::default()
        }
    }

    /// Sets the time zone.
    #[must_use]
    pub fn with_timezone(mut self, timezone: impl Into<String>) -> Self {
        self.timezone = Some(timezone.into());
        self
    }

    /// Whether the schedule can be due more than once.
    pub fn is_recurring(&self) -> bool {
        self.at.is_none() && self.after.is_none()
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

impl Callback {
    /// A `POST` of `{}` to this URL.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            ..Self::default()
        }
    }

    /// Sets a JSON body.
    #[must_use]
    pub fn with_body(mut self, body: impl Into<RawJson>) -> Self {
        self.body = Some(body.into());
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.insert(name.into(), value.into());
        self
    }
}

impl TaskSpec {
    /// The names of the task fields that were added after [`Definition`] was released, and that it therefore lacks.
    pub const LATER_FIELDS: &[&str] = &["period", "needs", "overdue_after"];

    /// A task with a generated id, and the defaults for everything else.
    pub fn new(schedule: Schedule, callback: Callback) -> Self {
        Definition::new(schedule, callback).into()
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
        self.id = None;
        self.namespace = None;
        self.paused = Patch::Keep;
        self
    }
}

impl From<NewTask> for TaskSpec {
    fn from(mut task: NewTask) -> Self {
        Self {
            id: task.id.take(),
            paused: std::mem::take(&mut task.paused),
            progress: task.progress.take(),
            namespace: task.namespace.take(),
            ..Definition::from(task).into()
        }
    }
}
