//! Explanations of tasks and previews of schedules.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;
use crate::json::diff::FieldChange;
use crate::language::Language;
use crate::named_enum;
use crate::v1::{self, same_schema};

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

/// A type of earlier releases. [`v1::Explanation`] is its successor, and describes the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explanation {
    pub id: Option<String>,
    pub text: Vec<String>,
    pub next: Vec<ScheduledRun>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<RenderedRequest>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diff: Option<TaskDiff>,
}

/// A type of earlier releases. [`v1::TaskDiff`] is its successor, and describes the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskDiff {
    pub revision: u32,
    pub changes: Vec<FieldChange>,
}

/// A type of earlier releases. [`v1::RenderedRequest`] is its successor, and describes the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenderedRequest {
    pub url: String,
    pub headers: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
}

/// A type of earlier releases. [`v1::Preview`] is its successor, and describes the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preview {
    pub text: String,
    pub next: Vec<ScheduledRun>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// A type of earlier releases. [`v1::ScheduledRun`] is its successor, and describes the fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduledRun {
    pub at: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub starts_at: Option<Timestamp>,
}

same_schema! {
    Explanation => v1::Explanation,
    TaskDiff => v1::TaskDiff,
    RenderedRequest => v1::RenderedRequest,
    Preview => v1::Preview,
    ScheduledRun => v1::ScheduledRun,
}

impl From<FieldChange> for v1::FieldChange {
    fn from(value: FieldChange) -> Self {
        Self {
            field: value.field,
            from: value.from,
            to: value.to,
        }
    }
}

impl From<v1::FieldChange> for FieldChange {
    fn from(value: v1::FieldChange) -> Self {
        Self {
            field: value.field,
            from: value.from,
            to: value.to,
        }
    }
}
