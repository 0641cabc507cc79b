//! Polls a group for tasks that are late, run too long, or have no recent success. No log operation signals these
//! conditions.
//!
//! Each condition has an index of candidate tasks, which is read in bounded steps while some alert rule uses the
//! condition. All namespaces share these indexes, so one namespace's backlog could delay everyone's alerts. To prevent
//! that, while a scan takes several steps, each namespace with such a rule also gets an equal budget to scan its own
//! tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;

use crate::features::alerts::leader::Leader;
use xcron_core::apply::View;
use xcron_core::features::alerts::conditions::Look;
use xcron_core::features::alerts::rule::Conditions;
use xcron_core::features::alerts::rules::{GroupRule, RuleSet};
use xcron_core::features::alerts::shared::SharedOp;
use xcron_core::features::periods::coarse::coarsened;
use xcron_core::op::alert::AlertOp;
use xcron_core::release::Feature;
use xcron_core::secondary_index::{Facet, id_text, periodic};
use xcron_core::task::{Task, TaskState};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::{DEFAULT, TaskKey};
use xcron_types::limits::{ALERT_SWEEP_PAUSE_MS_MAX, ALERT_SWEEP_TASKS_PER_SECOND};

mod late;

pub(super) const STEP_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two scans for an alert condition is the shortest duration that any rule sets for the condition,
/// divided by this number. For example, "late by 20 s" gives a pause of 1 s.
const PAUSE_DIVISOR: u64 = 20;
/// Number of tasks that the scan reads before it yields, so that it does not delay callbacks on the same thread.
const TASKS_AT_ONCE: usize = 32;

/// One page of candidate tasks, and the position of the next page (`None` at the end of the index).
type CandidatePage<P> = (Vec<TaskKey>, Option<P>);

/// Progress of the repeated scan of one index. `P` is a position in that index.
struct Pass<P> {
    /// Where the scan resumes. `None` between passes.
    next: Option<P>,
    /// When the scan last read a page of the index. `None` before the first page.
    last_step_ms: Option<u64>,
}

impl<P> Pass<P> {
    const fn new() -> Self {
        Self {
            next: None,
            last_step_ms: None,
        }
    }

    /// Returns whether to scan another page now. `threshold_ms` is the condition's shortest duration in any rule, or
    /// `None` if no rule uses it.
    fn should_read_page(&mut self, threshold_ms: Option<u64>, now_ms: u64) -> bool {
        let Some(threshold_ms) = threshold_ms else {
            self.next = None;
            return false;
        };
        let pause_ms = ALERT_SWEEP_PAUSE_MS_MAX.min(threshold_ms / PAUSE_DIVISOR);
        self.next.is_some() || self.last_step_ms.is_none_or(|ms| now_ms.abs_diff(ms) >= pause_ms)
    }

    /// Reads the next page of candidate tasks, or returns an empty list while the scan pauses.
    ///
    /// `threshold_ms` is the shortest duration that any alert rule sets for the scanned condition, as in "late by 20
    /// s", and determines the pause between passes. `None` means that no rule uses the condition.
    fn next_page_if_due(
        &mut self,
        threshold_ms: Option<u64>,
        now_ms: u64,
        read: impl FnOnce(Option<P>) -> Result<CandidatePage<P>, StoreError>,
    ) -> Result<Vec<TaskKey>, StoreError> {
        if !self.should_read_page(threshold_ms, now_ms) {
            return Ok(Vec::new());
        }

        let (keys, next) = read(self.next.take())?;
        self.next = next;
        self.last_step_ms = Some(now_ms);
        Ok(keys)
    }

    fn is_unfinished(&self) -> bool {
        self.next.is_some()
    }
}

impl Pass<()> {
    /// Records a step of a scan that keeps its position elsewhere.
    fn note_step(&mut self, is_unfinished: bool, now_ms: u64) {
        self.next = is_unfinished.then_some(());
        self.last_step_ms = Some(now_ms);
    }
}

/// Checks one page of candidate tasks for each time-based alert condition every second, until the store fails.
///
/// Each condition has an index that is scanned in repeated passes. The shorter the condition's threshold in any rule,
/// the shorter the pause between passes, so that "late by 20 s" is noticed sooner than "late by an hour".
pub(super) async fn run(leader: &Leader) -> Result<Infallible, StoreError> {
    let shared = &leader.shared;
    let store = leader.group.store();
    // This pass needs no position of its own, because `late_runs` keeps it.
    let mut late_pass = Pass::<()>::new();
    let mut running_pass = Pass::new();
    let mut recurring_pass = Pass::new();
    let mut late_runs = late::LateRuns::default();
    let mut namespace_scans = NamespaceScans::default();

    loop {
        tokio::time::sleep(STEP_INTERVAL).await;

        let are_callbacks_allowed = shared.are_callbacks_allowed();
        let Some(now_ms) = shared.parts.trusted_clock.wall_ms() else {
            // The clock is not trusted at the moment.
            continue;
        };
        if !are_callbacks_allowed {
            // Every due task would be reported as late.
            continue;
        }

        let rules = leader.rules()?;
        // The groups that this node leads divide one budget among them.
        let tasks_per_step = leader.group.part_of(ALERT_SWEEP_TASKS_PER_SECOND);
        let mut candidates = BTreeSet::new();

        let late_ms = rules.shortest_ms(|when| when.late_ms);
        if late_pass.should_read_page(late_ms, now_ms) {
            let namespaces = namespaces_with(&rules, |when| when.late_ms);
            let due_before_ms = now_ms.saturating_sub(late_ms.unwrap_or(0));
            candidates.extend(
                late_runs
                    .next_candidates(store, &namespaces, due_before_ms, tasks_per_step)
                    .await?,
            );
            late_pass.note_step(late_runs.has_more(), now_ms);
        }

        // The `late` condition needs a scan of running jobs too, because a job that started late no longer has a past
        // entry in the due index.
        let running_ms = rules.shortest_ms(|when| when.running_longer_than_ms.into_iter().chain(when.late_ms).min());
        let read_running = |from| read_index_page(store, Facet::Running, from, tasks_per_step);
        candidates.extend(running_pass.next_page_if_due(running_ms, now_ms, read_running)?);

        let no_success_ms = rules.shortest_ms(|when| when.no_success_for_ms);
        let read_recurring = |from| read_index_page(store, recurring_tasks(), from, tasks_per_step);
        candidates.extend(recurring_pass.next_page_if_due(no_success_ms, now_ms, read_recurring)?);

        // One namespace's backlog can make those scans long, so meanwhile each namespace also scans its own tasks.
        if late_pass.is_unfinished() || running_pass.is_unfinished() || recurring_pass.is_unfinished() {
            let namespaces = namespaces_with(&rules, |when| {
                when.late_ms.or(when.running_longer_than_ms).or(when.no_success_for_ms)
            });
            candidates.extend(namespace_scans.next_pages(store, &namespaces, tasks_per_step)?);
        }

        raise_alerts(leader, &rules, candidates, now_ms).await?;
    }
}

/// Returns the namespaces that have a rule for which `condition` is set.
fn namespaces_with(rules: &RuleSet, condition: fn(&Conditions) -> Option<u64>) -> BTreeSet<&str> {
    let matching = rules.rules.iter().filter(|rule| condition(&rule.when).is_some());
    matching.map(|rule| rule.namespace.as_str()).collect()
}

/// Checks the candidates against the rules, and commits the resulting alerts together.
async fn raise_alerts(
    leader: &Leader,
    rules: &RuleSet,
    candidates: BTreeSet<TaskKey>,
    now_ms: u64,
) -> Result<(), StoreError> {
    let mut proposals = Vec::new();
    for (count, key) in (1..).zip(candidates) {
        if let Some(op) = alert_op_for(leader, rules, key, now_ms)? {
            proposals.push(leader.propose(op));
        }
        if count % TASKS_AT_ONCE == 0 {
            tokio::task::yield_now().await;
        }
    }

    join_all(proposals).await;
    Ok(())
}

/// Each namespace's resume position in a scan of its own tasks by id.
#[derive(Default)]
pub(super) struct NamespaceScans {
    resume_positions: BTreeMap<String, Vec<u8>>,
}

impl NamespaceScans {
    /// Returns the next page of each namespace's tasks, starting over after its last page. The namespaces share `limit`
    /// equally.
    pub(super) fn next_pages(
        &mut self,
        store: &GroupStore,
        namespaces: &BTreeSet<&str>,
        limit: usize,
    ) -> Result<Vec<TaskKey>, StoreError> {
        let positions = std::mem::take(&mut self.resume_positions);
        let share = limit.div_ceil(namespaces.len().max(1));

        let mut keys = Vec::new();
        for &namespace in namespaces {
            // With an empty id, this is the prefix of all task ids in the namespace.
            let id_prefix = id_text((namespace != DEFAULT).then_some(namespace), "");
            let from = positions.get(namespace).map(Vec::as_slice).unwrap_or_default();

            // Read one extra row, at which the next page starts.
            let page = store.with_ids_bounded(&id_prefix, from, share + 1)?;
            keys.extend(page.found.iter().take(share).map(|(_, key)| *key));

            let extra_row = page.found.get(share).map(|(position, _)| position.clone());
            // The store may also have stopped early, after skipping too many deleted rows.
            if let Some(next) = extra_row.or(page.stopped_at) {
                self.resume_positions.insert(namespace.to_owned(), next);
            }
        }
        Ok(keys)
    }
}

/// Reads up to `limit` tasks that the secondary index lists under the key `facet`, such as "has a running job". Starts
/// at `from`, or else at the beginning.
///
/// Returns their keys, and the position of the next page if there is one.
pub(super) fn read_index_page(
    store: &GroupStore,
    facet: Facet,
    from: Option<Vec<u8>>,
    limit: usize,
) -> Result<CandidatePage<Vec<u8>>, StoreError> {
    // `None` means that the key has too many tasks to be indexed, which never applies to the keys used for alerts.
    let Some(rows) = store.with_facet_bounded(facet, &from.unwrap_or_default(), limit + 1)? else {
        return Ok((Vec::new(), None));
    };
    // The next page starts at the extra row, or where the store stopped after skipping too many deleted rows.
    let next = rows.found.get(limit).map(|(position, _)| position.clone());
    let keys = rows.found.iter().take(limit).map(|(_, key)| *key);
    Ok((keys.collect(), next.or(rows.stopped_at)))
}

/// The key under which the secondary index lists all recurring tasks.
pub(super) fn recurring_tasks() -> Facet {
    Facet::Label(periodic())
}

/// Returns the log operation that raises time-based alerts for the task, or `None` if no rule has anything new to
/// report.
fn alert_op_for(leader: &Leader, rules: &RuleSet, key: TaskKey, at_ms: u64) -> Result<Option<AlertOp>, StoreError> {
    // Check for a request in flight before reading the state, so that a request that ends in between is not missed.
    let is_sending = has_request_in_flight(leader, key);
    let circumstances = Look { at_ms, is_sending };

    let store = leader.group.store();
    let Some(state) = store.state(key)? else {
        return Ok(None);
    };

    let has_new_alert = |rule: &GroupRule, created_ms| {
        let unreported_conditions = rule.overdue(key, &state, circumstances, created_ms);
        !unreported_conditions.is_empty()
    };
    if read_task_if_any_rule(store, key, rules, has_new_alert)?.is_some() {
        // Each replica repeats the check under the same circumstances when it applies this, and raises the alerts.
        return Ok(Some(AlertOp::Inspect(key, circumstances)));
    }

    // That check misses a task that runs less often than its work requires, such as a daily export run weekly.
    alert_op_if_scheduled_too_rarely(leader, rules, key, &state, at_ms)
}

fn has_request_in_flight(leader: &Leader, key: TaskKey) -> bool {
    let window = leader.shared.parts.windows.of(leader.group.id());
    window.with(|window| window.has_begun(key)) == Some(true)
}

/// Checks `no_success_for` on a task whose schedule an edit has made coarser than the periods that it processes, such
/// as a daily export that now runs weekly. The usual check waits for the next due time, but here that wait is the
/// fault.
fn alert_op_if_scheduled_too_rarely(
    leader: &Leader,
    rules: &RuleSet,
    key: TaskKey,
    state: &TaskState,
    at_ms: u64,
) -> Result<Option<AlertOp>, StoreError> {
    // Releases without the feature `Incidents` cannot read the operation.
    let processes_periods = state.ledger.is_some();
    if !processes_periods || !leader.shared.parts.router.supports(Feature::Incidents) {
        return Ok(None);
    }

    let lacks_success = |rule: &GroupRule, created_ms| {
        let unreported_conditions = rule.without_success(key, state, at_ms, created_ms);
        !unreported_conditions.is_empty()
    };
    if let Some(task) = read_task_if_any_rule(leader.group.store(), key, rules, lacks_success)?
        && coarsened(&task, state).is_some()
    {
        return Ok(Some(AlertOp::Shared(SharedOp::InspectCoarse { key, at_ms })));
    }
    Ok(None)
}

/// Returns the task if `raises_alert` holds for some rule, given the task's creation time in milliseconds.
fn read_task_if_any_rule(
    store: &GroupStore,
    key: TaskKey,
    rules: &RuleSet,
    raises_alert: impl Fn(&GroupRule, u64) -> bool,
) -> Result<Option<Task>, StoreError> {
    let alerts_if_created_at = |created_ms| rules.rules.iter().any(|rule| raises_alert(rule, created_ms));

    // An older task can only raise more alerts, so assuming the earliest time rules out most tasks without a read.
    if !alerts_if_created_at(0) {
        return Ok(None);
    }
    Ok(store.task(key)?.filter(|task| alerts_if_created_at(task.created_ms)))
}
