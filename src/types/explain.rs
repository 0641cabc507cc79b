//! The query parameters of explanations and of previews of schedules. The responses are in [`crate::v1`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;
use crate::language::Language;
use crate::named_enum;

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
