//! Finds the limits and pauses that apply to a task.

use std::collections::BTreeSet;

use crate::directory::Directory;
use crate::flow::{Pace, flow_key_of, flow_keys_of, is_pattern, parts_of, timers_flow_of};
use crate::task::Definition;
use xcron_types::id::TaskId;
use xcron_types::instant::rfc3339_ms;
use xcron_types::language::Language;

impl Directory {
    /// The keys of the flows whose limits and pauses apply to a task at `now_ms`: its own, for a timer also
    /// `timers-HASH` and its target's, under a pattern also its target's, and for every task that of a paused target.
    pub fn governing_flow_keys(&self, task: &TaskId, definition: &Definition, now_ms: u64) -> Vec<String> {
        let mut keys = flow_keys_of(task, definition);
        let is_named = (definition.flow.as_deref()).is_some_and(|flow| timers_flow_of(flow).is_none());
        if is_named
            && self.pattern_of(&keys[0]).is_none()
            && !self.is_target_paused(task, &definition.callback.url, now_ms)
        {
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

    /// The limits that are stored for this very key.
    pub fn flow_pace(&self, key: &str) -> Pace {
        self.flows.get(key).map_or_default(|limits| limits.pace)
    }

    /// The key of the longest pattern that matches a named flow.
    pub fn pattern_of(&self, key: &str) -> Option<&String> {
        let name = parts_of(key).1;
        if self.flows.is_empty() || is_pattern(name) || name.contains("://") {
            return None;
        }

        let mut candidate = key.to_owned();
        for _ in 0..=name.len() {
            candidate.push('*');
            if let Some((pattern, _)) = self.flows.get_key_value(&candidate) {
                return Some(pattern);
            }
            candidate.pop();
            candidate.pop();
        }
        None
    }

    /// The limits that hold for a flow: its own, or else its pattern's.
    pub fn effective_pace(&self, key: &str) -> Pace {
        let own = self.flow_pace(key);
        if own != Pace::default() {
            return own;
        }
        self.pattern_of(key).map_or(own, |pattern| self.flow_pace(pattern))
    }

    /// A sentence about the pause or the limits of a flow. `None` if it has neither.
    pub fn flow_in_words(&self, key: &str, now_ms: u64, language: Language) -> Option<String> {
        let name = parts_of(key).1;
        let Some(until_ms) = self.flow_pause_end_ms(key, now_ms) else {
            let limits = self.flows.get(key).or_else(|| self.flows.get(self.pattern_of(key)?))?;
            return Some(limits.in_words(name, language));
        };

        let told = if name.contains("://") {
            language.t("Its target {} is paused until {}: no callbacks start before then.")
        } else {
            language.t("Its flow {} is paused until {}: no callbacks start before then.")
        };
        Some(told.with(name).with(rfc3339_ms(until_ms)).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flow::FlowLimits;

    #[test]
    fn a_flow_has_its_own_limits_or_else_those_of_the_longest_pattern_in_its_namespace() {
        let mut directory = Directory::default();
        for (key, concurrency) in [("a/*", 1), ("a/shop-*", 2), ("a/shop-eu*", 3), ("a/shop-7", 4)] {
            let mut limits = FlowLimits::default();
            limits.pace.concurrency = Some(concurrency);
            directory.flows.insert(key.to_owned(), limits);
        }

        let keys = [
            "a/other",
            "a/shop-",
            "a/shop-70",
            "a/shop-eu-1",
            "a/shop-7",
            "b/shop-1",
            "a/http://shop",
        ];
        let limits = keys.map(|key| directory.effective_pace(key).concurrency.unwrap_or(0));
        assert_eq!(limits, [1, 2, 2, 3, 4, 0, 0]);
    }
}
