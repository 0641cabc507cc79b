//! Raises an alert when a calendar is near or past `valid_until`, or its holidays run out. The alert goes to the rules
//! that match a task using the calendar.

use std::collections::BTreeMap;

use crate::features::calendars::{Leader, seen};
use xcron_core::apply::View;
use xcron_core::features::alerts::rules::{GroupRule, RuleSet};
use xcron_core::features::calendars::{CalendarCopy, CalendarId, runs_out_after};
use xcron_core::flow::parts_of;
use xcron_core::op::calendar::CalendarOp;
use xcron_core::task::Life;
use xcron_storage::store::StoreError;

const HOUR_MS: u64 = 60 * 60 * 1_000;
/// How often the warning is repeated.
const REMINDER_MS: u64 = 7 * 24 * HOUR_MS;

/// Maps each calendar version to the time and rule version of the last search for matching tasks. Searches are
/// throttled because each may read all of the calendar's tasks.
#[derive(Default)]
pub(super) struct Looks(BTreeMap<(CalendarId, u64), (u64, u64)>);

impl Looks {
    pub(super) async fn warn(&mut self, leader: &Leader, copy: &CalendarCopy, now_ms: u64) -> Result<(), StoreError> {
        let ((namespace, _), seen, store) = (parts_of(&copy.key), seen(copy), leader.group.store());
        let is_due = now_ms >= copy.warned_ms + REMINDER_MS && runs_out_after(&copy.calendar.days, now_ms).is_some();
        let has_end = copy.calendar.days.valid_until.is_some();
        // A calendar without `valid_until` is reported with `WarnOfMissingYear`, which needs release 0.4.0 on every
        // replica. `has_started_ledgers` proves that: the group has already applied an operation that older releases
        // cannot read.
        if !is_due || !(has_end || store.has_started_ledgers()) || store.facet_count(seen.id.users())?.tasks == 0 {
            return Ok(());
        }
        let RuleSet { version, mut rules } = store.row(&RuleSet::row(store.home()))?.unwrap_or_default();
        self.0
            .retain(|_, (at_ms, under)| now_ms < *at_ms + HOUR_MS && *under == version);
        if self.0.contains_key(&(seen.id, seen.since_ms)) {
            return Ok(());
        }
        self.0.insert((seen.id, seen.since_ms), (now_ms, version));
        rules.retain(|rule| rule.namespace == namespace);
        let (mut tasks, mut next) = (Vec::new(), Some(Vec::new()));
        while let Some(from) = next.take().filter(|_| !rules.is_empty()) {
            let _turn = leader.group.turn(namespace).await;
            let keys;
            (keys, next) = leader.tasks_of(seen.id, &from)?;
            for key in keys {
                let Some(state) = store.state(key)?.filter(|state| state.life == Life::Pending) else {
                    continue;
                };
                let matched: Vec<GroupRule> = rules.extract_if(.., |rule| rule.matches(key, &state)).collect();
                tasks.extend(matched.first().map(|_| key));
            }
            tokio::task::yield_now().await;
        }
        if !tasks.is_empty() {
            let at_ms = now_ms;
            let op = if has_end {
                CalendarOp::Warn { seen, tasks, at_ms }
            } else {
                CalendarOp::WarnOfMissingYear { seen, tasks, at_ms }
            };
            leader.propose(op).await;
        }
        Ok(())
    }
}
