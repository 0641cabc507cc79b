//! Explanations of tasks and previews of schedules.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;
use crate::json::diff::FieldChange;
use crate::language::Language;
use crate::named_enum;

pub use crate::task::compat::PreviewRequest;

/// The parameters of an explanation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExplainQuery {
    /// Begin the explanation with what happened to the run that was scheduled for this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = &"2026-03-01T01:00:00Z")]
    pub due: Option<Timestamp>,
    /// The language of the text. Defaults to `en`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub language: Option<TextLanguage>,
}

/// The parameters of a preview.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PreviewQuery {
    /// The language of the text. Defaults to `en`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub language: Option<TextLanguage>,
}

named_enum! {
    /// The language of an explanation: `en` or `zh`.
    #[derive(Default)]
    pub enum TextLanguage {
        /// English.
        #[default]
        En = "en",
        /// Simplified Chinese.
        Zh = "zh",
    }
}

impl From<TextLanguage> for Language {
    fn from(language: TextLanguage) -> Self {
        match language {
            TextLanguage::En => Self::English,
            TextLanguage::Zh => Self::Chinese,
        }
    }
}

impl From<Language> for TextLanguage {
    fn from(language: Language) -> Self {
        match language {
            Language::English => Self::En,
            Language::Chinese => Self::Zh,
        }
    }
}

/// When a task runs, what it is waiting for, and how its latest runs ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    /// The task's id. Null only in a dry run of a task without one.
    pub id: Option<String>,
    /// The explanation, sentence by sentence. The wording may change.
    pub text: Vec<String>,
    /// The next runs.
    pub next: Vec<ScheduledRun>,
    /// Warnings about clock changes that affect the schedule, and about settings that are often misunderstood.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// In a dry run of a task with placeholders: the request of its next run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<RenderedRequest>,
    /// In a dry run of a write to a task that exists: what would change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diff: Option<TaskDiff>,
}

/// How a write would change a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskDiff {
    /// The task's current revision. Send it as `If-Match` to apply exactly the previewed change.
    pub revision: u32,
    /// The fields that would change, including secrets. Empty if the write would change nothing.
    pub changes: Vec<FieldChange>,
}

/// A callback with its placeholders replaced. Secret values are hidden.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RenderedRequest {
    /// The URL.
    pub url: String,
    /// The task's own headers.
    pub headers: BTreeMap<String, String>,
    /// The body as text; absent if the task has `body_base64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
}

/// A schedule in plain language, with its next runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Preview {
    /// The description. The wording may change.
    pub text: String,
    /// The next runs.
    pub next: Vec<ScheduledRun>,
    /// Warnings about clock changes that affect the schedule, and about settings that are often misunderstood.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// An upcoming run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScheduledRun {
    /// The scheduled time.
    pub at: Timestamp,
    /// The scheduled time in the zone of the cron expression, such as `2026-03-31 09:00:00 +02:00 Tue`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local: Option<String>,
    /// When the run starts, if jitter delays it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts_at: Option<Timestamp>,
}
