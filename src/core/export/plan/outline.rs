//! The few fields of an exported task's JSON that planning an import needs.

use serde::Deserialize;

/// The fields of a definition that planning needs. The node validates the complete definition later.
#[derive(Deserialize)]
pub(super) struct DefinitionOutline {
    pub(super) id: String,
    pub(super) namespace: Option<String>,
    #[serde(default)]
    pub(super) schedule: ScheduleOutline,
    pub(super) misfire: Option<MisfireOutline>,
    pub(super) ledger: Option<serde::de::IgnoredAny>,
}

#[derive(Default, Deserialize)]
pub(super) struct ScheduleOutline {
    pub(super) at: Option<String>,
    pub(super) after: Option<String>,
    pub(super) jitter: Option<String>,
    pub(super) timezone: Option<String>,
    pub(super) calendar: Option<serde::de::IgnoredAny>,
}

impl ScheduleOutline {
    pub(super) fn is_one_shot(&self) -> bool {
        self.at.is_some() || self.after.is_some()
    }
}

#[derive(Deserialize)]
pub(super) struct MisfireOutline {
    pub(super) grace: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct PauseOutline {
    pub(super) until: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct TouchOutline {
    pub(super) at: String,
}
