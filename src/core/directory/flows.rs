//! Finds the limits and pauses that apply to a task.

use std::collections::BTreeSet;

use crate::directory::Directory;
use crate::flow::{Pace, flow_key_of, flow_keys_of, parts_of, timers_flow_of};
use crate::task::Definition;
use xcron_types::id::TaskId;
use xcron_types::instant::rfc3339_ms;
use xcron_types::language::Language;

impl Directory {
    /// The keys of the flows whose limits and pauses apply to a task at `now_ms`: its own, for a timer also
    /// `timers-HASH` and its target's, and for every task that of a paused target.
    pub fn governing_flow_keys(&self, task: &TaskId, definition: &Definition, now_ms: u64) -> Vec<String> {
        let mut keys = flow_keys_of(task, definition);
        let is_named = (definition.flow.as_deref()).is_some_and(|flow| timers_flow_of(flow).is_none());
        if is_named && !self.is_target_paused(task, &definition.callback.url, now_ms) {
            keys.truncate(1);
        }
        keys
    }

    /// The name of a paused flow that holds the task's callbacks at `now_ms`.
    pub fn paused_flow_of(&self, task: &TaskId, definition: &Definition, now_ms: u64) -> Option<String> {
        // Skip building the keys if no flow can be paused.
        if self.flows.is_empty() && self.timed_pauses.is_empty() {
            return None;
        }

        let keys = flow_keys_of(task, definition);
        let key = keys.iter().find(|key| self.is_flow_paused(key, now_ms))?;
        Some(parts_of(key).1.to_owned())
    }

    /// Whether the task's namespace has paused the scheme, host and port of `url`.
    pub fn is_target_paused(&self, task: &TaskId, url: &str, now_ms: u64) -> bool {
        self.is_flow_paused(&flow_key_of(task, None, url), now_ms)
    }

    pub fn has_paused_target(&self, namespace: &str, now_ms: u64) -> bool {
        // '0' is the character after '/', so this range has exactly the keys that start with `namespace/`.
        let own = format!("{namespace}/")..format!("{namespace}0");
        let with_limits = self.flows.range(own.clone()).map(|(key, _)| key);
        let mut keys = with_limits.chain(self.timed_pauses.range(own).map(|(key, _)| key));
        keys.any(|key| key.contains("://") && self.is_flow_paused(key, now_ms))
    }

    /// The keys of the flows that have limits or are paused at `now_ms`.
    pub fn limited_flow_keys(&self, now_ms: u64) -> BTreeSet<&String> {
        let paused = self.timed_pauses.keys().filter(|key| self.is_flow_paused(key, now_ms));
        self.flows.keys().chain(paused).collect()
    }

    pub fn flow_pace(&self, key: &str) -> Pace {
        self.flows.get(key).map_or_default(|limits| limits.pace)
    }

    /// A sentence about the pause or the limits of a flow. `None` if it has neither.
    pub fn flow_in_words(&self, key: &str, now_ms: u64, language: Language) -> Option<String> {
        let name = parts_of(key).1;
        let Some(until_ms) = self.flow_pause_end_ms(key, now_ms) else {
            return Some(self.flows.get(key)?.in_words(name, language));
        };

        let told = if name.contains("://") {
            language.t("Its target {} is paused until {}: no callbacks start before then.")
        } else {
            language.t("Its flow {} is paused until {}: no callbacks start before then.")
        };
        Some(told.with(name).with(rfc3339_ms(until_ms)).into())
    }
}
