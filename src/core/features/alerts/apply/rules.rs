//! Reads and updates a Raft group's own copy of the alert rules.

use std::sync::Arc;

use crate::apply::{Batch, View};
use crate::features::alerts::rules::RuleSet;
use crate::task::RuleId;

impl<V: View> Batch<'_, V> {
    /// Returns the alert rules as this Raft group stores them. They are read only once for each batch of log entries.
    pub(super) fn alert_rules(&mut self) -> Result<Arc<RuleSet>, V::Error> {
        if let Some(rules) = &self.alert_rules {
            return Ok(rules.clone());
        }
        let view = self.view;
        let rules = self.decode_row(&RuleSet::row(view.home()), |bytes| view.decode_alert_rules(bytes))?;
        Ok(self.alert_rules.insert(rules.unwrap_or_default()).clone())
    }

    /// Stores `rules` if they are newer than the group's copy, or if that copy has the version `replaces`. Returns
    /// whether they were stored.
    pub(super) fn set_rules(&mut self, rules: &RuleSet, replaces: Option<u64>) -> Result<bool, V::Error> {
        let version = self.alert_rules()?.version;
        if rules.version <= version && replaces != Some(version) {
            return Ok(false);
        }

        self.store_alert_rules(rules)?;
        Ok(true)
    }

    /// Edits this Raft group's copy of the alert rules: adds or replaces the `changed` rules, and deletes the `removed`
    /// ones. The copy gets the version of `changed`.
    ///
    /// Returns false and changes nothing if the copy is not at `base_version`, or if `changed` is not newer than that.
    pub(super) fn edit_rules(
        &mut self,
        base_version: u64,
        changed: &RuleSet,
        removed: &[RuleId],
    ) -> Result<bool, V::Error> {
        let stored = self.alert_rules()?;
        if stored.version != base_version || changed.version <= stored.version {
            return Ok(false);
        }

        let mut edited = changed.clone();
        for rule in &stored.rules {
            let is_unchanged = changed.get(rule.id).is_none() && !removed.contains(&rule.id);
            if is_unchanged {
                edited.rules.push(rule.clone());
            }
        }
        edited.rules.sort_by_key(|rule| rule.id);

        self.store_alert_rules(&edited)?;
        Ok(true)
    }

    fn store_alert_rules(&mut self, rules: &RuleSet) -> Result<(), V::Error> {
        // Drop the cached copy.
        self.alert_rules = None;
        self.put_row(RuleSet::row(self.view.home()), rules)
    }
}
