//! Public functions of earlier releases that the product no longer calls.

use crate::features::alerts::rule::Rule;
use crate::form::rule::read_rule;
use xcron_types::alerts::AlertDefinition;
use xcron_types::json::Invalid;

/// Like [`read_rule`], for the older API type that lacks the conditions `lost` and `overdue`.
pub fn read(given: AlertDefinition, now_ms: u64) -> Result<Rule, Invalid> {
    read_rule(given.convert(), now_ms)
}
