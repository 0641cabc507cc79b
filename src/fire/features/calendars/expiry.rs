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
    /// Raises a weekly alert while the calendar is about to expire or has expired, if a task of this group uses it.
    pub(super) async fn warn_if_expiring(
        &mut self,
        leader: &Leader,
        copy: &CalendarCopy,
        now_ms: u64,
    ) -> Result<(), StoreError> {
        let has_warned_this_week = now_ms < copy.warned_ms + REMINDER_MS;
        if has_warned_this_week || !expires_soon_or_has_expired(copy, now_ms) {
            return Ok(());
        }

        let store = leader.group.store();
        // This holds the calendar's id, and the time at which its current contents took effect.
        let calendar_version = version_of(copy);
        if count_tasks_using(store, calendar_version.id)? == 0 {
            return Ok(());
        }

        // The alert goes to the rules that match a task using the calendar. Finding such tasks is expensive, so search
        // at most once an hour, unless the calendar or the rules have changed.
        let alert_rules = store.alert_rules()?;
        let may_search = self.try_start_search(calendar_version, alert_rules.version, now_ms);
        if !may_search {
            return Ok(());
        }

        let (namespace, _name) = parts_of(&copy.key);
        let tasks = matching_tasks(leader, namespace, calendar_version.id, &alert_rules).await?;
        if !tasks.is_empty() {
            leader.propose(warning_op(copy, calendar_version, tasks, now_ms)).await;
        }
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

/// Whether the last day that the calendar covers is near or past. That day is its `valid_until`. Without that date, it
/// is the 31 December before a year for which nobody has entered holidays yet.
fn expires_soon_or_has_expired(copy: &CalendarCopy, now_ms: u64) -> bool {
    let last_day_if_near_or_past = runs_out_after(&copy.calendar.days, now_ms);
    last_day_if_near_or_past.is_some()
}

/// Returns the log operation that warns of the calendar's expiry, to the alert rules that match `tasks`.
fn warning_op(copy: &CalendarCopy, seen: SeenCalendar, tasks: Vec<TaskKey>, at_ms: u64) -> CalendarOp {
    if copy.calendar.days.valid_until.is_some() {
        CalendarOp::Warn { seen, tasks, at_ms }
    } else {
        CalendarOp::WarnOfMissingYear { seen, tasks, at_ms }
    }
}

/// For each of the namespace's alert rules, finds the first pending task that uses the calendar and matches the rule.
/// Rules select tasks and not calendars, so a warning about the calendar reaches a rule through such a task.
async fn matching_tasks(
    leader: &Leader,
    namespace: &str,
    calendar: CalendarId,
    all_rules: &RuleSet,
) -> Result<Vec<TaskKey>, StoreError> {
    let store = leader.group.store();
    let mut rules: Vec<&GroupRule> = all_rules.of_namespace(namespace).collect();

    let mut tasks = Vec::new();
    // The cursor is an index key. The empty key is the start of the index, and `None` is its end.
    let mut cursor = Some(Vec::new());
    while !rules.is_empty()
        && let Some(from) = cursor.take()
    {
        // Namespaces take turns at background work, so that a large one cannot hold up the others.
        let _turn = leader.group.turn(namespace).await;
        let (keys, next) = leader.tasks_of(calendar, &from)?;
        cursor = next;

        for key in keys {
            let Some(state) = store.state(key)?.filter(|state| state.life == Life::Pending) else {
                continue;
            };

            // Each rule needs the warning only once, so keep only the rules that are still unmatched.
            let unmatched_before = rules.len();
            rules.retain(|rule| !all_rules.applies(rule, key, &state));
            if rules.len() < unmatched_before {
                tasks.push(key);
            }
        }
        tokio::task::yield_now().await;
    }

    Ok(tasks)
}

fn count_tasks_using(store: &GroupStore, calendar: CalendarId) -> Result<u64, StoreError> {
    Ok(store.index_count(calendar.users())?.tasks)
}
