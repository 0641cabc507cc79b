//! Checks the references between the directory's channels, alert rules and calendars, and their size limits.

use crate::directory::resource::Resource;
use crate::directory::{Directory, Edit};
use crate::features::alerts::channel::Channel;
use crate::features::alerts::rule::Rule;
use crate::flow::parts_of;
use crate::share::has_room;
use xcron_schedule::{BusinessDays, Calendar, TooManyVersions};
use xcron_types::id::TaskId;
use xcron_types::limits::{
    ALERTING_BYTES_MAX, ALERTING_BYTES_PER_NAMESPACE_MAX, ALERTING_ENTRIES_MAX, ALERTING_ENTRIES_PER_NAMESPACE_MAX,
};

/// The unit in which a namespace's fair share of a table's bytes is computed.
const SHARE_UNIT_BYTES: usize = 1 << 10;

/// Why an edit of a channel, a rule or a calendar cannot be made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("the namespace has no channel named {0:?}: create it first")]
    UnknownChannel(String),
    #[error("the channel is used by the alert rule {0:?}: change or delete the rule first")]
    InUse(String),
    #[error("the namespace has reached its limit of {0} {1}: delete one first")]
    Count(usize, &'static str),
    #[error("the namespace's {0} would exceed their limit of {1} bytes in total: delete or shorten one first")]
    Bytes(&'static str, usize),
    #[error("the cluster has no room for more {0}: delete one first")]
    Full(&'static str),
    #[error(transparent)]
    Versions(#[from] TooManyVersions),
}

/// The size that one table of the directory (its channels, alert rules or calendars) would have after an entry is
/// written.
struct Usage {
    table_name: &'static str,
    /// Whether the entry is new. `has_grown` is also true for an existing entry that gets larger.
    is_new: bool,
    has_grown: bool,
    namespace: TableSize,
    cluster: TableSize,
}

#[derive(Clone, Copy)]
struct TableSize {
    entries: usize,
    bytes: usize,
}

impl TableSize {
    fn add_entry(&mut self, bytes: usize) {
        self.entries += 1;
        self.bytes += bytes;
    }
}

impl Usage {
    /// Computes how large the table of `R` resources would be after storing `value` under `key`, both for the key's
    /// namespace and for the whole cluster.
    ///
    /// An entry's size is that of its key and encoded value, plus `extra_bytes` for any data that is derived from it.
    fn after_put<R: Resource>(
        directory: &Directory,
        table_name: &'static str,
        key: &str,
        value: &R,
        extra_bytes: fn(&R) -> usize,
    ) -> Self {
        let table = R::table(directory);
        let size = |key: &str, value: &R| {
            key.len() + extra_bytes(value) + postcard::to_vec(value).map_or(0, |bytes| bytes.len())
        };
        let bytes = size(key, value);

        // Start with the new entry, and add all others except the one that it replaces.
        let (own_namespace, _) = parts_of(key);
        let mut namespace = TableSize { entries: 1, bytes };
        let mut cluster = namespace;
        for (other_key, other) in table {
            if other_key == key {
                continue;
            }

            let other_bytes = size(other_key, other);
            cluster.add_entry(other_bytes);
            let (other_namespace, _) = parts_of(other_key);
            if other_namespace == own_namespace {
                namespace.add_entry(other_bytes);
            }
        }

        Self {
            table_name,
            is_new: !table.contains_key(key),
            has_grown: table.get(key).is_none_or(|old| size(key, old) < bytes),
            namespace,
            cluster,
        }
    }

    fn check_limits(&self) -> Result<(), Conflict> {
        if self.namespace.entries > ALERTING_ENTRIES_PER_NAMESPACE_MAX {
            Err(Conflict::Count(ALERTING_ENTRIES_PER_NAMESPACE_MAX, self.table_name))
        } else if self.has_grown && self.namespace.bytes > ALERTING_BYTES_PER_NAMESPACE_MAX {
            Err(Conflict::Bytes(self.table_name, ALERTING_BYTES_PER_NAMESPACE_MAX))
        } else if self.cluster.entries > ALERTING_ENTRIES_MAX
            || (self.has_grown && self.cluster.bytes > ALERTING_BYTES_MAX)
        {
            Err(Conflict::Full(self.table_name))
        } else {
            Ok(())
        }
    }

    fn is_within_share(&self) -> bool {
        let namespace_entries = self.namespace.entries - 1;
        let cluster_entries = self.cluster.entries - 1;
        if self.is_new && !has_room(namespace_entries, cluster_entries, ALERTING_ENTRIES_MAX) {
            return false;
        }

        let namespace_units = self.namespace.bytes / SHARE_UNIT_BYTES;
        let cluster_units = self.cluster.bytes / SHARE_UNIT_BYTES;
        !self.has_grown || has_room(namespace_units, cluster_units, ALERTING_BYTES_MAX / SHARE_UNIT_BYTES)
    }
}

impl Directory {
    /// The channels of a namespace, by name.
    pub fn channels_of<'d>(&'d self, namespace: &str) -> impl Iterator<Item = (&'d str, &'d Channel)> + use<'d> {
        self.resources_of(namespace)
    }

    /// The alert rules of a namespace, by name.
    pub fn rules_of<'d>(&'d self, namespace: &str) -> impl Iterator<Item = (&'d str, &'d Rule)> + use<'d> {
        self.resources_of(namespace)
    }

    /// The alert rules that apply to the task with this id and these labels, by name.
    pub fn rules_of_task(&self, id: &TaskId, labels: &[(String, String)]) -> Vec<(&str, &Rule)> {
        let rules = self.rules_of(id.namespace());
        let matching: Vec<_> = rules.filter(|(_, rule)| rule.matches(id.id(), labels)).collect();

        let is_overridden = |rule: &Rule| {
            let mut others = matching.iter();
            rule.when.is_fallback
                && others.any(|(_, other)| other.when.overrides_fallback(&other.channels, &rule.channels))
        };
        matching
            .iter()
            .copied()
            .filter(|(_, rule)| !is_overridden(rule))
            .collect()
    }

    /// The calendars of a namespace, by name.
    pub fn calendars_of<'d>(&'d self, namespace: &str) -> impl Iterator<Item = (&'d str, &'d Calendar)> + use<'d> {
        self.resources_of(namespace)
    }

    /// The calendar that results from storing `days` under `key`. If the days are unchanged, the calendar keeps its
    /// version.
    pub(crate) fn calendar_after(&self, key: &str, days: &BusinessDays, at_ms: u64) -> Calendar {
        // Base the version on the time, not only on a counter. If the directory is lost, its counter restarts, but the
        // new version must still exceed those of the copies that the other Raft groups hold.
        let version = at_ms.max(self.calendar_version + 1);
        match self.calendars.get(key) {
            Some(old) if old.days == *days => old.clone(),
            Some(old) => old.changed(version, at_ms, days.clone()),
            None => Calendar::new(version, at_ms, days.clone()),
        }
    }

    /// The names of the rules that send to the channel with this key.
    pub fn users_of<'d>(&'d self, key: &'d str) -> impl Iterator<Item = &'d str> {
        let (namespace, channel) = parts_of(key);
        let rules = self.rules_of(namespace);
        rules.filter_map(move |(name, rule)| rule.channels.iter().any(|own| own == channel).then_some(name))
    }

    /// Checks that an edit of an alert channel, alert rule or calendar stays within the size limits, and leaves no rule
    /// that refers to a missing channel. Other edits always pass.
    pub fn check_alerting(&self, edit: &Edit) -> Result<(), Conflict> {
        // An edit may come wrapped with the owner of its resource, which does not matter here.
        match edit.without_owner() {
            Edit::RemoveChannel(key) => {
                if let Some(rule) = self.users_of(key).next() {
                    return Err(Conflict::InUse(rule.to_owned()));
                }
            }
            Edit::PutRule(key, rule) => {
                let (namespace, _) = parts_of(key);
                for name in &rule.channels {
                    if !self.channels.contains_key(&format!("{namespace}/{name}")) {
                        return Err(Conflict::UnknownChannel(name.clone()));
                    }
                }
            }
            Edit::PutCalendar(key, days, at_ms) => {
                if let Some(old) = self.calendars.get(key) {
                    // A calendar keeps a limited number of earlier versions, and this edit may add one.
                    old.check_room(days, *at_ms)?;
                }
            }
            _ => {}
        }

        match self.usage_after(edit) {
            Some(usage) => usage.check_limits(),
            None => Ok(()),
        }
    }

    /// If the edit would take its namespace beyond its fair share of a table, returns the table's name, such as
    /// "channels".
    pub(super) fn table_over_fair_share(&self, edit: &Edit) -> Option<&'static str> {
        let usage = self.usage_after(edit)?;
        (!usage.is_within_share()).then_some(usage.table_name)
    }

    fn usage_after(&self, edit: &Edit) -> Option<Usage> {
        // A rule's size includes the hashes of its task ids and labels. Raft groups receive the rules with those
        // hashes, and all rules must fit into one log entry.
        let digests = |rule: &Rule| 16 * (1 + rule.tasks.len() + rule.labels.len());
        Some(match edit.without_owner() {
            Edit::PutChannel(key, channel) => Usage::after_put(self, "channels", key, &**channel, |_| 0),
            Edit::PutRule(key, rule) => Usage::after_put(self, "alert rules", key, &self.as_stored(key, rule), digests),
            Edit::PutCalendar(key, days, at_ms) => {
                Usage::after_put(self, "calendars", key, &self.calendar_after(key, days, *at_ms), |_| 0)
            }
            _ => return None,
        })
    }

    /// The rule as it would be stored under `key`. An existing rule keeps its creation time, and gets a new revision
    /// only if it has changed.
    pub(super) fn as_stored(&self, key: &str, rule: &Rule) -> Rule {
        let old = self.rules.get(key);
        let mut rule = rule.clone();
        if let Some(old) = old {
            rule.created_ms = old.created_ms;
            rule.revision = old.revision;
        }
        if old != Some(&rule) {
            rule.revision = self.revision + 1;
        }
        rule
    }
}
