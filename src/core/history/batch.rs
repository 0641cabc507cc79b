//! Reads and writes the markers of the rules while a batch of log entries is applied.

use std::sync::atomic::Ordering;

use crate::apply::{Batch, View};
use crate::history::ApplyRule;
use crate::op::Op;

impl<V: View> Batch<'_, V> {
    /// Whether `rule` applies to the operation that this batch is applying.
    pub(crate) fn follows(&mut self, rule: ApplyRule) -> Result<bool, V::Error> {
        if let Some(applies) = self.rules.0[rule as usize] {
            return Ok(applies);
        }

        // A restore may have put the marker into this batch.
        let applies = is_stored(rule, self.view)? || self.has_loaded_row(&rule.marker_key(self.view.home()));
        self.rules.0[rule as usize] = Some(applies);
        Ok(applies)
    }

    /// Turns on the rules that begin with `op`, before it is applied.
    pub(crate) fn begin_rules_of(&mut self, op: &Op<'_>) -> Result<(), V::Error> {
        for rule in ApplyRule::ALL {
            if rule.begins_with(op) && !self.follows(rule)? {
                self.restore_row(rule.marker_key(self.view.home()), rule.marker_value().into())?;
                self.rules.0[rule as usize] = Some(true);
            }
        }
        Ok(())
    }
}

/// Whether the rule applied before the batch that reads `view`.
pub(super) fn is_stored<V: View>(rule: ApplyRule, view: &V) -> Result<bool, V::Error> {
    let is_known = view.known_rules().map(|known| &known.0[rule as usize]);
    if is_known.is_some_and(|is_known| is_known.load(Ordering::Relaxed)) {
        return Ok(true);
    }

    let has_marker = view.auxiliary(&rule.marker_key(view.home()))?.is_some();
    if let Some(is_known) = is_known {
        is_known.fetch_or(has_marker, Ordering::Relaxed);
    }
    Ok(has_marker)
}

/// Whether the group behind `view` has applied [`super::begin_current_rules`].
pub fn has_current_rules<V: View>(view: &V) -> Result<bool, V::Error> {
    is_stored(ApplyRule::FiveRules, view)
}
