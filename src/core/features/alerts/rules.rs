//! Each Raft group's own copy of the alert rules. The originals are in the directory (the replicated cluster settings).
//! Replicas never read the directory while they apply log entries, so the rules reach them through their own log.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::directory::Directory;
use crate::features::alerts::conditions::{self, CheckContext};
use crate::features::alerts::rule::{Conditions, Rule};
use crate::flow::parts_of;
use crate::secondary_index;
use crate::task::{DurationCondition, RuleId, TaskState};
use xcron_types::id::{DEFAULT, TaskId, TaskKey};

/// All alert rules in the cluster, in the form in which each Raft group stores its own copy. Stored, so the encoding is
/// frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleSet {
    /// The directory revision from which the rules were copied.
    pub version: u64,
    /// The rules, sorted by id. They are shared, because an edit copies the set for each group.
    pub rules: Vec<Arc<GroupRule>>,
}

impl AuxRow for RuleSet {
    const KIND: AuxKind = AuxKind::AlertRules;
}

/// An alert rule with hashed labels and task ids, so that it can be matched against a task's state alone. Stored, so
/// the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRule {
    pub id: RuleId,
    pub namespace: String,
    pub name: String,
    /// The hashes of the labels that a task must have.
    labels: Vec<u64>,
    /// If not empty, the rule matches only the tasks with these keys. Sorted.
    tasks: Vec<TaskKey>,
    pub channels: Vec<String>,
    pub when: Conditions,
    pub digest_ms: u64,
}

impl RuleSet {
    pub fn of(directory: &Directory) -> Self {
        let rules = directory.rules.iter().map(|(key, rule)| GroupRule::new(key, rule));
        let mut rules: Vec<Arc<GroupRule>> = rules.map(Arc::new).collect();
        rules.sort_by_key(|rule| rule.id);
        Self {
            version: directory.revision,
            rules,
        }
    }

    /// The key of the row that stores the rules in the group identified by `home`.
    pub fn row(home: TaskKey) -> AuxKey {
        Self::key([], home)
    }

    pub fn get(&self, id: RuleId) -> Option<&GroupRule> {
        let index = self.rules.binary_search_by_key(&id, |rule| rule.id).ok()?;
        Some(&self.rules[index])
    }

    pub fn of_namespace<'r>(&'r self, namespace: &'r str) -> impl Iterator<Item = &'r GroupRule> {
        self.rules
            .iter()
            .map(Arc::as_ref)
            .filter(move |rule| rule.namespace == namespace)
    }

    /// Whether `rule` matches the task, and does not leave it to another rule.
    pub fn applies(&self, rule: &GroupRule, key: TaskKey, state: &TaskState) -> bool {
        let takes_task = |other: &GroupRule| {
            other.when.overrides_fallback(&other.channels, &rule.channels) && other.matches(key, state)
        };
        rule.matches(key, state) && !(rule.when.is_fallback && self.of_namespace(&rule.namespace).any(takes_task))
    }

    /// The smallest threshold that any rule sets for the time-based `condition`. `None` if no rule uses the condition.
    pub fn shortest_ms(&self, condition: impl Fn(&Conditions) -> Option<u64>) -> Option<u64> {
        self.rules.iter().filter_map(|rule| condition(&rule.when)).min()
    }
}

impl GroupRule {
    /// Builds a Raft group's copy of the cluster-wide `rule` named `key` (`namespace/name`). The copy holds hashes in
    /// place of task ids and labels.
    fn new(key: &str, rule: &Rule) -> Self {
        let (namespace, name) = parts_of(key);

        // A task's key is the hash of `namespace/id`, or of the bare id in the default namespace.
        let task_key = |id: &String| match namespace {
            DEFAULT => TaskKey::of(id.as_bytes()),
            _ => TaskKey::of(format!("{namespace}/{id}").as_bytes()),
        };
        let mut tasks: Vec<TaskKey> = rule.tasks.iter().map(task_key).collect();
        // `matches` does a binary search.
        tasks.sort_unstable();

        let label_hashes = rule
            .labels
            .iter()
            .map(|(name, value)| secondary_index::label(name, value));
        Self {
            id: rule_id(key, rule),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            labels: label_hashes.collect(),
            tasks,
            channels: rule.channels.clone(),
            when: rule.when,
            // The shortest time between two messages. The events in between are combined into one (a digest).
            digest_ms: rule.digest_ms,
        }
    }

    pub fn matches(&self, key: TaskKey, state: &TaskState) -> bool {
        state.definition_summary.id.as_ref().map(TaskId::namespace) == Some(&self.namespace)
            && self
                .labels
                .iter()
                .all(|label| state.definition_summary.labels.contains(label))
            && (self.tasks.is_empty() || self.tasks.binary_search(&key).is_ok())
    }

    /// Evaluates [`conditions::overdue`] for this rule. Empty if the rule does not match the task.
    pub fn overdue(
        &self,
        key: TaskKey,
        state: &TaskState,
        look: CheckContext,
        created_ms: u64,
    ) -> Vec<(DurationCondition, u64)> {
        if !self.matches(key, state) {
            return Vec::new();
        }
        let reported = state.alerted.by(self.id).unwrap_or_default();
        conditions::overdue(&self.when, reported, state, look, created_ms)
    }

    /// Evaluates this rule's `no_success_for` without waiting for the task's next due time. Returns nothing if the rule
    /// does not match the task.
    pub fn without_success(
        &self,
        key: TaskKey,
        state: &TaskState,
        at_ms: u64,
        created_ms: u64,
    ) -> Vec<(DurationCondition, u64)> {
        if !self.matches(key, state) {
            return Vec::new();
        }
        let reported = state.alerted.by(self.id).unwrap_or_default();
        Vec::from_iter(conditions::without_success(
            &self.when, reported, state, at_ms, created_ms,
        ))
    }
}

/// The id of the rule that the directory has under `key`. A rule that is deleted and created again gets another id.
pub fn rule_id(key: &str, rule: &Rule) -> RuleId {
    let TaskKey(hash) = TaskKey::of(format!("{key}@{}", rule.created_ms).as_bytes());
    RuleId(*hash.first_chunk().expect("a key has 16 bytes"))
}

/// The key that selects a namespace's *home group*, which collects the events of all its rules. Because all events meet
/// in one Raft group, its leader can enforce each channel's rate limit.
pub fn home_of(namespace: &str) -> TaskKey {
    TaskKey::of(namespace.as_bytes())
}
