//! Recognises the tasks behind the SDKs' transactional timers (doc/reference/timers.md), whose ids mean nothing to people.

use crate::task::definition::Definition;
use crate::task::fire::FireKey;
use crate::task::state::TaskState;

impl TaskState {
    /// Whether this is a one-shot task with an id of the form `timer-TOKEN-COUNT`. Replicas use the result when raising
    /// alerts, so the form must never change.
    fn is_sdk_timer(&self) -> bool {
        let Some(id) = &self.definition_summary.id else {
            return false;
        };
        let Some((token, count)) = id.id().strip_prefix("timer-").and_then(|rest| rest.split_once('-')) else {
            return false;
        };

        let is_token = token.len() >= 16 && token.bytes().all(|byte| byte.is_ascii_hexdigit());
        !self.is_recurring() && is_token && count.parse::<u64>().is_ok()
    }

    /// The application's key for this timer, such as `order-7`.
    pub(crate) fn timer_key<'t>(&self, definition: &'t Definition) -> Option<&'t str> {
        Some(definition.name.as_str()).filter(|key| !key.is_empty() && self.is_sdk_timer())
    }

    /// Whether this run retries a failed SDK timer. SDKs retry until the handler succeeds, so a rule should alert on
    /// only the first failure.
    pub(crate) fn is_timer_redrive(&self, fire: FireKey) -> bool {
        fire.trigger.is_redrive() && self.is_sdk_timer()
    }
}
