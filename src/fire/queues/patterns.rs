//! Marks the flows that match a pattern, such as `customer-*`, while they have items. Such a flow begins an item only
//! with a flow permit, and obeys the limit of its host too. `flows/patterns.rs` gets the permits.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::Arc;

use xcron_runtime::fast_map::FastMap;

use crate::queues::Queues;

/// Returns the pattern that matches the key of a flow.
pub(crate) type PatternFinder<K> = Box<dyn Fn(&str) -> Option<K> + Send + Sync>;

/// A flow that matches a pattern.
#[derive(Clone, Debug)]
pub(crate) struct MatchedFlow<K> {
    pub(crate) flow: K,
    /// The flow's key in the directory.
    pub(crate) key: Arc<str>,
    pub(crate) host: K,
}

pub(super) struct Patterns<K> {
    /// `None` while there is no pattern.
    finder: Option<PatternFinder<K>>,
    /// The key of each named flow that has items, because a pattern may be set while they wait.
    keys: FastMap<K, Arc<str>>,
    /// The pattern of each of those flows that has one.
    pub(super) matched: BTreeMap<K, K>,
    /// The matched flows that have not been taken by [`Queues::take_newly_matched`].
    newly_matched: Vec<MatchedFlow<K>>,
}

impl<K> Default for Patterns<K> {
    fn default() -> Self {
        Self {
            finder: None,
            keys: FastMap::default(),
            matched: BTreeMap::new(),
            newly_matched: Vec::new(),
        }
    }
}

impl<K: Copy + Ord + Hash, T> Queues<K, T> {
    /// Notes the key of a named flow that has items, until it is idle. Call this before any of its new items can start.
    pub(crate) fn name_flow(&mut self, flow: K, key: &Arc<str>) {
        if self.patterns.keys.contains_key(&flow) {
            return;
        }

        self.patterns.keys.insert(flow, key.clone());
        if self.look_for_pattern(flow) {
            self.flow_permits.entry(flow).or_insert(0);
            self.change(flow, |_| ());
        }
    }

    pub(crate) fn flow_key(&self, flow: K) -> Option<Arc<str>> {
        self.patterns.keys.get(&flow).cloned()
    }

    /// Replaces the patterns. [`Self::limit`] must follow.
    pub(crate) fn set_patterns(&mut self, finder: Option<PatternFinder<K>>) {
        self.patterns.finder = finder;
        self.patterns.matched.clear();
        self.patterns.newly_matched.clear();

        let mut flows: Vec<K> = self.patterns.keys.keys().copied().collect();
        flows.sort_unstable();
        for flow in flows {
            self.look_for_pattern(flow);
        }
    }

    /// Marks the flow if a pattern matches it, and returns whether one does.
    fn look_for_pattern(&mut self, flow: K) -> bool {
        let patterns = &mut self.patterns;
        let key = &patterns.keys[&flow];
        let Some(pattern) = patterns.finder.as_ref().and_then(|find| find(key)) else {
            return false;
        };

        patterns.matched.insert(flow, pattern);
        patterns.newly_matched.push(MatchedFlow {
            flow,
            key: key.clone(),
            host: self.by_flow[&flow].owner.host,
        });
        true
    }

    pub(super) fn forget_name(&mut self, flow: K) {
        self.patterns.keys.remove(&flow);
        if self.patterns.matched.remove(&flow).is_some() && !self.limited.contains(&flow) {
            self.flow_permits.remove(&flow);
        }
    }

    pub(crate) fn is_matched(&self, flow: K) -> bool {
        self.patterns.matched.contains_key(&flow)
    }

    /// Each matched flow with its pattern.
    pub(crate) fn matched_flows(&self) -> impl Iterator<Item = (K, K)> {
        self.patterns.matched.iter().map(|(flow, pattern)| (*flow, *pattern))
    }

    /// Takes the flows that have begun to wait under a pattern since the last call, in that order.
    pub(crate) fn take_newly_matched(&mut self) -> Vec<MatchedFlow<K>> {
        std::mem::take(&mut self.patterns.newly_matched)
    }
}
