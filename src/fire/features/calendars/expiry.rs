//! Raises an alert when a calendar is near or past `valid_until`, or its holidays run out. The alert goes to the rules
//! that match a task using the calendar.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::features::calendars::{Leader, version_of};
use xcron_core::apply::View;
use xcron_core::features::alerts::rules::{GroupRule, RuleSet};
use xcron_core::features::calendars::{CalendarCopy, CalendarId, runs_out_after};
use xcron_core::flow::parts_of;
use xcron_core::op::calendar::{CalendarOp, SeenCalendar};
use xcron_core::task::Life;
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::TaskKey;

const HOUR_MS: u64 = 60 * 60 * 1_000;
/// How often the warning is repeated.
const REMINDER_MS: u64 = 7 * 24 * HOUR_MS;

/// Maps each calendar version to the time and rule version of the last search for matching tasks. Searches are
/// throttled because each may read all of the calendar's tasks.
#[derive(Default)]
pub(super) struct ExpiryWarnings {
    recent_searches: BTreeMap<(CalendarId, u64), (u64, u64)>,
}

impl ExpiryWarnings {
    /// Raises the calendar's expiry alert if it is due, and some task of the leader's group uses the calendar.
    ///
    /// A calendar expires at its `valid_until`. Without that date, it expires before a year for which nobody has
    /// entered holidays yet.
    pub(super) async fn warn(&mut self, leader: &Leader, copy: &CalendarCopy, now_ms: u64) -> Result<(), StoreError> {
        let is_due = now_ms >= copy.warned_ms + REMINDER_MS && runs_out_after(&copy.calendar.days, now_ms).is_some();
        if !is_due {
            return Ok(());
        }

        // A calendar without `valid_until` is reported with `WarnOfMissingYear`, which needs release 0.4.0 on every
        // replica. `has_started_ledgers` proves that: the group has already applied an operation that older releases
        // cannot read.
        let store = leader.group.store();
        let calendar_version = version_of(copy);
        let has_end = copy.calendar.days.valid_until.is_some();
        let is_supported = has_end || store.has_started_ledgers();
        if !is_supported || count_tasks_using(store, calendar_version.id)? == 0 {
            return Ok(());
        }

        // The alert goes to the rules that match a task using the calendar. Finding such tasks is expensive, so search
        // at most once an hour, unless the calendar or the rules have changed.
        let alert_rules = stored_alert_rules(store)?;
        if !self.try_start_search(calendar_version, alert_rules.version, now_ms) {
            return Ok(());
        }

        let (namespace, _) = parts_of(&copy.key);
        let tasks = matching_tasks(leader, namespace, calendar_version.id, alert_rules.rules).await?;
        if tasks.is_empty() {
            return Ok(());
        }

        let at_ms = now_ms;
        let op = if has_end {
            CalendarOp::Warn {
                seen: calendar_version,
                tasks,
                at_ms,
            }
        } else {
            CalendarOp::WarnOfMissingYear {
                seen: calendar_version,
                tasks,
                at_ms,
            }
        };
        leader.propose(op).await;
        Ok(())
    }

    /// Records a search for the calendar's tasks. Returns `false` instead if there was one within the last hour, with
    /// the same versions of the calendar and of the alert rules.
    fn try_start_search(&mut self, calendar: SeenCalendar, rules_version: u64, now_ms: u64) -> bool {
        self.recent_searches
            .retain(|_, (searched_ms, version)| now_ms < *searched_ms + HOUR_MS && *version == rules_version);

        let Entry::Vacant(search) = self.recent_searches.entry((calendar.id, calendar.since_ms)) else {
            return false;
        };
        search.insert((now_ms, rules_version));
        true
    }
}

/// For each of the namespace's alert `rules`, finds the first pending task that uses the calendar and matches the rule.
/// Rules select tasks and not calendars, so a warning about the calendar reaches a rule through such a task.
async fn matching_tasks(
    leader: &Leader,
    namespace: &str,
    calendar: CalendarId,
    mut rules: Vec<GroupRule>,
) -> Result<Vec<TaskKey>, StoreError> {
    let store = leader.group.store();
    rules.retain(|rule| rule.namespace == namespace);

    let mut tasks = Vec::new();
    let mut position = Some(Vec::new());
    while !rules.is_empty()
        && let Some(from) = position.take()
    {
        // Namespaces take turns at background work, so that a large one cannot hold up the others.
        let _turn = leader.group.turn(namespace).await;
        let (keys, next) = leader.tasks_of(calendar, &from)?;
        position = next;

        for key in keys {
            let Some(state) = store.state(key)?.filter(|state| state.life == Life::Pending) else {
                continue;
            };

            // Each rule needs the warning only once, so keep only the rules that are still unmatched.
            let unmatched_before = rules.len();
            rules.retain(|rule| !rule.matches(key, &state));
            if rules.len() < unmatched_before {
                tasks.push(key);
            }
        }
        tokio::task::yield_now().await;
    }

    Ok(tasks)
}

fn count_tasks_using(store: &GroupStore, calendar: CalendarId) -> Result<u64, StoreError> {
    Ok(store.facet_count(calendar.users())?.tasks)
}

fn stored_alert_rules(store: &GroupStore) -> Result<RuleSet, StoreError> {
    Ok(store.row(&RuleSet::row(store.home()))?.unwrap_or_default())
}
