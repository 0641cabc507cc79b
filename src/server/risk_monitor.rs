//! Warns of failures before they happen: tasks whose callbacks go to a host that this node's settings block, and a TLS
//! certificate that expires soon. `risk_monitor/clients.rs` watches the clients' tokens and creates.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use xcron_cluster::raft::{Group, Groups};
use xcron_core::apply::{TimerKind, View};
use xcron_core::secondary_index::{self, IndexTerm};
use xcron_core::target::Target;
use xcron_core::task::{Life, Task};
use xcron_outbound::deliver::Deliver;
use xcron_outbound::target_rules::TargetRules;
use xcron_runtime::metrics::Gauge;
use xcron_storage::store::{Due, StoreError};
use xcron_types::id::{GroupId, TaskId, TaskKey};
use xcron_types::instant::rfc3339_ms;
use xcron_types::language::Language;

mod clients;

/// Pause between rounds of the scan for tasks whose callback host is blocked. In every Raft group, each round reads the
/// next `DUE_ROWS` entries of the index of due times, and the next `RECURRING_ROWS` recurring tasks.
const ROUND_INTERVAL: Duration = Duration::from_secs(4);
const DUE_ROWS: usize = 32;
const RECURRING_ROWS: usize = 4;
/// A callback target (scheme, host and port) that was found to be allowed is checked again after this many scan rounds.
const RECHECK_AFTER_ROUNDS: u64 = 900;
const CHECKED_TARGETS_MAX: usize = 16_384;
const BLOCKED_MAX: usize = 256;
const BLOCKED_PER_NAMESPACE_MAX: usize = 8;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
const DAY_SECS: u64 = 86_400;
const RENEW_FILE: &str = "Renew the one in tls_cert_file";

#[derive(Debug, Default)]
pub struct RiskMonitor {
    deliver: Option<Arc<dyn Deliver>>,
    /// This node's rules for callback targets. `None` if its settings block nothing.
    pub(crate) target_rules: Option<TargetRules>,
    /// Whether the node's certificate was created by `xcron setup`.
    is_set_up: bool,
    /// For each blocked callback target (scheme, host and port), one task that uses it and the target's host name.
    blocked: Mutex<BTreeMap<Target, (TaskId, String)>>,
    pub(crate) clients: clients::ClientTroubles,
    /// Not set on a node without TLS.
    pub(crate) certificate: OnceLock<Arc<dyn Validity>>,
}

/// A certificate that may be replaced while the node runs.
pub(crate) trait Validity: std::fmt::Debug + Send + Sync {
    /// When the current certificate is valid, in seconds since the Unix epoch.
    fn valid_secs(&self) -> Option<Range<u64>>;
}

/// The positions at which the scan for blocked callback hosts continues in one Raft group.
#[derive(Default)]
struct ScanCursor {
    /// `None` starts the scan over.
    due: Option<DuePosition>,
    recurring: Vec<u8>,
}

/// The callback targets that the scan has checked recently, and therefore skips.
#[derive(Default)]
struct CheckedTargets {
    /// The round of the scan in which each target was last checked.
    rounds: BTreeMap<Target, u64>,
}

impl CheckedTargets {
    fn contains(&self, target: Target) -> bool {
        self.rounds.contains_key(&target)
    }

    /// Records that `target` was checked in `round`. If the set is full, an arbitrary target is forgotten to make room.
    fn insert(&mut self, target: Target, round: u64) {
        if self.rounds.len() >= CHECKED_TARGETS_MAX {
            self.rounds.pop_first();
        }
        self.rounds.insert(target, round);
    }

    fn forget(&mut self, target: Target) {
        self.rounds.remove(&target);
    }

    /// Forgets the targets that are due for another check.
    fn forget_outdated(&mut self, current_round: u64) {
        self.rounds
            .retain(|_, checked_round| *checked_round + RECHECK_AFTER_ROUNDS > current_round);
    }
}

/// Returns a warning if the node's TLS certificate expires soon. `expiry_secs` is 0 on a node without TLS.
///
/// A certificate from `xcron setup` gets 90 days' notice. Any other gets only 7, because its whole life may be 90 days.
pub(crate) fn certificate_warning(expiry_secs: u64, now_ms: u64, is_from_setup: bool) -> Option<String> {
    let (notice_days, remedy) = if is_from_setup {
        (90, "Run 'xcron setup --renew' on each machine")
    } else {
        (7, RENEW_FILE)
    };

    let has_certificate = expiry_secs != 0;
    let notice_end_secs = now_ms / 1_000 + notice_days * DAY_SECS;
    if !has_certificate || expiry_secs >= notice_end_secs {
        return None;
    }

    Some(expiry_text(expiry_secs, remedy))
}

fn expiry_text(expiry_secs: u64, remedy: &str) -> String {
    let expires_at = rfc3339_ms(expiry_secs * 1_000);
    format!("This node's certificate expires at {expires_at}. {remedy}")
}

/// How long before its end a certificate with this lifetime is reported.
///
/// The notice must begin after its tools would have renewed it. cert-manager and ACME clients do so with a third of the
/// lifetime left, or are commonly set to 15 or 30 days.
fn certificate_notice_secs(lifetime_secs: u64) -> u64 {
    let long_notice_secs = (lifetime_secs / 25).clamp(7 * DAY_SECS, 29 * DAY_SECS);
    long_notice_secs.min(lifetime_secs / 10)
}

pub(crate) fn blocked_text(host: &str, language: Language) -> String {
    language
        .t("Its callbacks will fail: the nodes block {}. An operator can allow it in fire.allow_targets.")
        .with(host)
        .into()
}

impl RiskMonitor {
    pub(crate) fn new(deliver: Arc<dyn Deliver>, target_rules: TargetRules, is_set_up: bool) -> Self {
        Self {
            deliver: Some(deliver),
            target_rules: target_rules.is_restrictive().then_some(target_rules),
            is_set_up,
            blocked: Mutex::default(),
            clients: clients::ClientTroubles::default(),
            certificate: OnceLock::new(),
        }
    }

    /// Returns a warning if the node's certificate expires soon, but only for a certificate from `xcron setup`, whose
    /// expiry no other tool watches. Other certificates may be short-lived by design, so they must not be reported as a
    /// problem.
    pub(crate) fn certificate_problem(&self, expiry_secs: u64, now_ms: u64) -> Option<String> {
        if !self.is_set_up {
            return None;
        }
        certificate_warning(expiry_secs, now_ms, true)
    }

    /// Returns a warning if a certificate that `xcron setup` has not made should have been renewed by now.
    pub(crate) fn unrenewed_certificate(&self, now_ms: u64) -> Option<String> {
        let Range { start, end } = self.certificate.get()?.valid_secs()?;
        let is_ending = end < now_ms / 1_000 + certificate_notice_secs(end.saturating_sub(start));
        (is_ending && !self.is_set_up).then(|| expiry_text(end, RENEW_FILE))
    }

    /// Returns the host of the task's callback URL if this node's target rules block it.
    pub(crate) async fn blocked_host(&self, task: &Task) -> Option<String> {
        self.blocked_host_of(&task.definition.callback.url).await
    }

    pub(crate) async fn blocked_host_of(&self, url: &str) -> Option<String> {
        let lookup = self.deliver.as_ref()?.is_blocked(url);
        if tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await != Ok(true) {
            return None;
        }

        let url = url::Url::parse(url).ok()?;
        url.host_str().map(str::to_owned)
    }

    /// Returns a namespace and a problem message for each blocked target.
    pub(crate) fn problems(&self) -> Vec<(String, String)> {
        let mut problems = Vec::new();
        for (id, host) in self.blocked.lock().values() {
            let message = format!("Task {}: {}", id.id(), blocked_text(host, Language::English));
            problems.push((id.namespace().to_owned(), message));
        }
        problems
    }

    /// Keeps scanning the tasks on this node for callback targets (scheme, host and port) that the settings block.
    /// Publishes the number of blocked targets in `blocked_gauge`. Runs until the future is dropped.
    ///
    /// Each round reads only a few tasks of each Raft group, and checks one task per target.
    pub(crate) async fn watch_blocked_targets(self: Arc<Self>, groups: Groups, blocked_gauge: Gauge) {
        let mut cursors = BTreeMap::<GroupId, ScanCursor>::new();
        let mut checked = CheckedTargets::default();

        for round in 0..u64::MAX {
            tokio::time::sleep(ROUND_INTERVAL).await;
            checked.forget_outdated(round);

            // Recheck the targets that are listed as blocked.
            for (target, task_key) in self.blocked_tasks() {
                let is_still_blocked = self.check_and_record(&groups, target, task_key).await;
                if !is_still_blocked {
                    // This task may just have ended, so let the scan check another one with the same target.
                    checked.forget(target);
                }
            }

            // Look for more blocked targets. `check_and_record` adds them to `self.blocked`.
            for group in groups.with_tasks().collect::<Vec<_>>() {
                let cursor = cursors.entry(group.id()).or_default();
                // A read error needs no handling here, because a storage fault stops the node.
                for (target, task_key) in next_targets(&group, cursor).unwrap_or_default() {
                    if !checked.contains(target) {
                        checked.insert(target, round);
                        self.check_and_record(&groups, target, task_key).await;
                    }
                }
                tokio::task::yield_now().await;
            }

            blocked_gauge.set(self.blocked.lock().len());
        }
    }

    fn blocked_tasks(&self) -> Vec<(Target, TaskKey)> {
        let blocked = self.blocked.lock();
        blocked.iter().map(|(target, (id, _))| (*target, id.key())).collect()
    }

    /// Checks whether the settings block `target` (a scheme, host and port), and updates the list of blocked targets.
    ///
    /// The check uses the callback URL of one task with that target, `sample_task`. Returns `true` if that URL is
    /// blocked, and `false` if it is allowed or the task is no longer pending.
    async fn check_and_record(&self, groups: &Groups, target: Target, sample_task: TaskKey) -> bool {
        let Some((task_id, host)) = self.blocked_host_of_pending_task(groups, sample_task).await else {
            self.blocked.lock().remove(&target);
            return false;
        };
        self.list_as_blocked(target, task_id, host);
        true
    }

    /// Puts `target` on the list of blocked targets, unless the list is full. Logs a warning if it is new there.
    fn list_as_blocked(&self, target: Target, task_id: TaskId, host: String) {
        let mut blocked = self.blocked.lock();
        // Take out the target's old entry, so that it does not count against the limits.
        let old_entry = blocked.remove(&target);

        let blocked_in_namespace = blocked
            .values()
            .filter(|(other_task, _host)| other_task.namespace() == task_id.namespace())
            .count();
        if blocked_in_namespace >= BLOCKED_PER_NAMESPACE_MAX || blocked.len() >= BLOCKED_MAX {
            return;
        }

        if old_entry.is_none() {
            tracing::warn!(
                task = task_id.as_str(),
                host,
                "this task's target is blocked: see fire.allow_targets"
            );
        }
        blocked.insert(target, (task_id, host));
    }

    /// Returns the task's id and its callback's host, if the task is pending and that host is blocked.
    async fn blocked_host_of_pending_task(&self, groups: &Groups, key: TaskKey) -> Option<(TaskId, String)> {
        let store = groups.get(groups.group_of(key))?.store().clone();
        if store.state(key).ok()??.life != Life::Pending {
            return None;
        }

        let task = store.task_without_calendar(key).ok()??;
        let host = self.blocked_host(&task).await?;
        Some((task.id, host))
    }
}

/// Returns the callback target and the key of the next few tasks in a group, and advances `cursor` past them.
///
/// Recurring tasks are also scanned separately, so that a nightly job is reached soon even among millions of one-shots.
fn next_targets(group: &Group, cursor: &mut ScanCursor) -> Result<Vec<(Target, TaskKey)>, StoreError> {
    let mut targets = Vec::new();
    scan_by_due_time(group, cursor, &mut targets)?;
    scan_recurring_tasks(group, cursor, &mut targets)?;
    Ok(targets)
}

/// Reads the next page of the group's index of due times, and advances `cursor`. Adds each task that has a run on that
/// page to `targets`.
fn scan_by_due_time(
    group: &Group,
    cursor: &mut ScanCursor,
    targets: &mut Vec<(Target, TaskKey)>,
) -> Result<(), StoreError> {
    let page = read_due_page(group, cursor.due)?;
    cursor.due = page.next;

    for (_due_ms, task_key, timer) in page.rows {
        // The index also has timers for other purposes, such as retries and expiry.
        let starts_run = timer.kind == TimerKind::Fire;
        if starts_run {
            targets.push((timer.target, task_key));
        }
    }
    Ok(())
}

/// A place in the index of due times, which is sorted by due time in milliseconds and then by task.
type DuePosition = (u64, TaskKey);

struct DuePage {
    rows: Vec<Due>,
    /// Where the next page starts. `None` at the end of the index.
    next: Option<DuePosition>,
}

/// Reads one page of the group's index of due times, starting at `from`, or at the beginning if that is `None`.
fn read_due_page(group: &Group, from: Option<DuePosition>) -> Result<DuePage, StoreError> {
    let store = group.store();

    // The index is sorted by due time and then by task key. It has no due time before `low_water_ms`.
    let lowest_task_key = TaskKey([0; 16]);
    let index_start = (store.low_water_ms(), lowest_task_key);
    let from = from.unwrap_or(index_start).max(index_start);
    let end_of_time_ms = u64::MAX;
    let scan = store.dues_bounded(from, end_of_time_ms, DUE_ROWS)?;

    let last_row_of_full_page = scan.found.get(DUE_ROWS - 1);
    let next = match last_row_of_full_page {
        // The next page repeats this row, which is harmless.
        Some((due_ms, task_key, _timer)) => Some((*due_ms, *task_key)),
        // The store sets `stopped_at` if it gave up among many deleted rows. Otherwise the index has ended.
        None => scan.stopped_at,
    };
    Ok(DuePage { rows: scan.found, next })
}

/// Reads the next page of the group's recurring tasks, and adds those with a due time or retry ahead to `targets`.
/// Advances `cursor.recurring`, which becomes empty after the last task, so that the next call starts over.
fn scan_recurring_tasks(
    group: &Group,
    cursor: &mut ScanCursor,
    targets: &mut Vec<(Target, TaskKey)>,
) -> Result<(), StoreError> {
    let store = group.store();

    // Recurring tasks are indexed under an internal label.
    let recurring_index = IndexTerm::Label(secondary_index::periodic());
    let Some(rows) = store.with_index_term_bounded(recurring_index, &cursor.recurring, RECURRING_ROWS)? else {
        // `None` means that the group has too many recurring tasks to index them. The scan by due time finds them.
        return Ok(());
    };

    let last_row_of_full_page = rows.found.get(RECURRING_ROWS - 1);
    cursor.recurring = match last_row_of_full_page {
        // The page is full. Appending a zero byte gives the first key after its last row.
        Some((index_key, _)) => [index_key, &[0][..]].concat(),
        // `stopped_at` is where to resume if the read ran into its work limit, and `None` at the end of the index.
        None => rows.stopped_at.unwrap_or_default(),
    };

    for (_, task_key) in rows.found {
        if let Some(state) = store.state(task_key)?
            && state.life == Life::Pending
        {
            targets.push((state.target, task_key));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notice_for_another_certificate_scales_with_its_lifetime() {
        let notice_hours = [1, 6, 90, 365, 730, 3_650].map(|days| certificate_notice_secs(days * DAY_SECS) / 3_600);
        assert_eq!(notice_hours, [2, 14, 7 * 24, 350, 29 * 24, 29 * 24]);
    }

    #[test]
    fn a_certificate_of_setup_is_announced_three_months_ahead() {
        let warning = |days: u64| certificate_warning(days * 86_400, 0, true);
        assert!(warning(89).is_some_and(|text| text.contains("xcron setup --renew")) && warning(91).is_none());
    }
}
