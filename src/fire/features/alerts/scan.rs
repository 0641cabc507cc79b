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
use crate::features::task_page::{FIRST_PAGE, TaskPage};
use xcron_core::apply::View;
use xcron_core::features::alerts::conditions::CheckContext;
use xcron_core::features::alerts::rule::Conditions;
use xcron_core::features::alerts::rules::{GroupRule, RuleSet};
use xcron_core::features::alerts::shared::SharedOp;
use xcron_core::features::overdue::assess::DEFAULT_OVERDUE_AFTER_MS;
use xcron_core::features::periods::coarse::coarsened;
use xcron_core::op::alert::AlertOp;
use xcron_core::secondary_index::{IndexTerm, periodic};
use xcron_core::task::{Task, TaskState};
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::TaskKey;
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
pub(super) struct IndexScan<P> {
    /// Where the scan resumes. `None` between passes.
    next: Option<P>,
    /// When the scan last read a page of the index. `None` before the first page.
    last_step_ms: Option<u64>,
}

impl<P> IndexScan<P> {
    pub(super) const fn new() -> Self {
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

    /// Reads the next page of tasks to check for an alert condition, or returns an empty list if no read is due.
    ///
    /// `threshold_ms` is the shortest duration that any rule sets for the condition, or `None` if no rule uses it.
    /// `read` takes the position of the page, or `None` for the first page.
    fn next_page_if_due(
        &mut self,
        threshold_ms: Option<u64>,
        now_ms: u64,
        read: impl FnOnce(Option<P>) -> Result<CandidatePage<P>, StoreError>,
    ) -> Result<Vec<TaskKey>, StoreError> {
        // No read is due without a rule, or during the pause between two passes over the index.
        if !self.should_read_page(threshold_ms, now_ms) {
            return Ok(Vec::new());
        }

        self.next_page(now_ms, read)
    }

    /// Reads the next page now. After the last page, the next call starts over.
    pub(super) fn next_page<T>(
        &mut self,
        now_ms: u64,
        read: impl FnOnce(Option<P>) -> Result<(Vec<T>, Option<P>), StoreError>,
    ) -> Result<Vec<T>, StoreError> {
        let (entries, next) = read(self.next.take())?;
        self.next = next;
        self.last_step_ms = Some(now_ms);
        Ok(entries)
    }

    pub(super) fn is_unfinished(&self) -> bool {
        self.next.is_some()
    }
}

impl IndexScan<()> {
    /// Records a read by a scan that keeps its position elsewhere. If that scan is finished, its pause begins.
    fn record_read(&mut self, is_unfinished: bool, now_ms: u64) {
        self.next = is_unfinished.then_some(());
        self.last_step_ms = Some(now_ms);
    }
}

/// The scans that find the tasks to check for time-based alert conditions.
struct CandidateScans {
    /// Decides when `late_scan` reads, and when it pauses.
    late_scan_pacing: IndexScan<()>,
    late_scan: late::LateRuns,
    running: IndexScan<Vec<u8>>,
    recurring: IndexScan<Vec<u8>>,
    by_namespace: NamespaceScans,
}

impl CandidateScans {
    fn new() -> Self {
        Self {
            late_scan_pacing: IndexScan::new(),
            late_scan: late::LateRuns::default(),
            running: IndexScan::new(),
            recurring: IndexScan::new(),
            by_namespace: NamespaceScans::default(),
        }
    }

    /// Returns the next tasks to check for time-based alerts: about `limit` from each of three scans. A scan pauses for
    /// a while after each pass over its index, and contributes nothing meanwhile.
    async fn next_candidates(
        &mut self,
        store: &GroupStore,
        rules: &RuleSet,
        limit: usize,
        now_ms: u64,
    ) -> Result<BTreeSet<TaskKey>, StoreError> {
        let mut candidates = BTreeSet::new();
        candidates.extend(self.next_late_tasks(store, rules, limit, now_ms).await?);
        candidates.extend(self.next_running_tasks(store, rules, limit, now_ms)?);
        candidates.extend(self.next_recurring_tasks(store, rules, limit, now_ms)?);

        // All namespaces share the scans above, so one namespace's backlog could delay the alerts of the others. While
        // any scan is in the middle of a pass, also scan each namespace's tasks separately.
        if self.late_scan_pacing.is_unfinished() || self.running.is_unfinished() || self.recurring.is_unfinished() {
            // Only the namespaces with a rule for at least one of the three time-based conditions need this.
            let namespaces = namespaces_with(rules, |when| {
                when.late_ms.or(when.running_longer_than_ms).or(when.no_success_for_ms)
            });
            candidates.extend(self.by_namespace.next_pages(store, &namespaces, limit)?);
        }
        Ok(candidates)
    }

    /// Continues the scan for late runs, and returns about `limit` tasks that are late enough for some `late` rule.
    /// Returns none during the pause between two scans, or if there is no such rule.
    async fn next_late_tasks(
        &mut self,
        store: &GroupStore,
        rules: &RuleSet,
        limit: usize,
        now_ms: u64,
    ) -> Result<Vec<TaskKey>, StoreError> {
        // With rules for "late by 20 s" and "late by 5 min", every run that is 20 s late is a candidate.
        let shortest_lateness_ms = rules.shortest_ms(|when| when.late_ms);
        if !self.late_scan_pacing.should_read_page(shortest_lateness_ms, now_ms) {
            return Ok(Vec::new());
        }

        let namespaces = namespaces_with(rules, |when| when.late_ms);
        // `should_read_page` is false if there is no `late` rule, so the default of 0 is never used.
        let due_before_ms = now_ms.saturating_sub(shortest_lateness_ms.unwrap_or(0));
        let keys = self
            .late_scan
            .next_candidates(store, &namespaces, due_before_ms, limit)
            .await?;

        // The scan pauses only once it has nothing more to read.
        self.late_scan_pacing.record_read(self.late_scan.has_more(), now_ms);
        Ok(keys)
    }

    /// Returns the next tasks that have a running job, or none while this scan pauses.
    fn next_running_tasks(
        &mut self,
        store: &GroupStore,
        rules: &RuleSet,
        limit: usize,
        now_ms: u64,
    ) -> Result<Vec<TaskKey>, StoreError> {
        // `late` rules need this scan too, because a job that started late is no longer among the past-due timers.
        let threshold_ms = rules.shortest_ms(|when| when.running_longer_than_ms.into_iter().chain(when.late_ms).min());
        let read = |from| read_index_page(store, IndexTerm::Running, from, limit);
        self.running.next_page_if_due(threshold_ms, now_ms, read)
    }

    /// Returns the next recurring tasks to check for a recent success, or none while this scan pauses.
    fn next_recurring_tasks(
        &mut self,
        store: &GroupStore,
        rules: &RuleSet,
        limit: usize,
        now_ms: u64,
    ) -> Result<Vec<TaskKey>, StoreError> {
        let threshold_ms = rules.shortest_ms(|when| when.no_success_for_ms);
        let read = |from| read_index_page(store, recurring_tasks(), from, limit);
        self.recurring.next_page_if_due(threshold_ms, now_ms, read)
    }
}

/// Raises alerts for tasks that are late, run too long, or have no recent success. Checks a bounded number of tasks
/// every second, until the store fails.
pub(super) async fn run(leader: &Leader) -> Result<Infallible, StoreError> {
    let shared = &leader.shared;
    let store = leader.group.store();
    let mut scans = CandidateScans::new();

    loop {
        tokio::time::sleep(STEP_INTERVAL).await;

        let are_callbacks_allowed = shared.are_callbacks_allowed();
        let Some(now_ms) = shared.parts.trusted_clock.wall_ms() else {
            // The clock is not trusted at the moment.
            continue;
        };
        if !are_callbacks_allowed {
            // No run can start, so every due task would be reported as late.
            continue;
        }

        let rules = leader.rules()?;
        // The groups that this node leads divide one budget among them.
        let limit = leader.group.part_of(ALERT_SWEEP_TASKS_PER_SECOND);
        let candidates = scans.next_candidates(store, &rules, limit, now_ms).await?;
        raise_alerts(leader, &rules, candidates, now_ms).await?;
    }
}

/// Returns the namespaces that have a rule for which `condition` is set.
fn namespaces_with(rules: &RuleSet, condition: fn(&Conditions) -> Option<u64>) -> BTreeSet<&str> {
    let matching = rules.rules.iter().filter(|rule| condition(&rule.when).is_some());
    matching.map(|rule| rule.namespace.as_str()).collect()
}

/// Checks the candidates against the rules, and writes the resulting alerts to the Raft log.
async fn raise_alerts(
    leader: &Leader,
    rules: &RuleSet,
    candidates: BTreeSet<TaskKey>,
    now_ms: u64,
) -> Result<(), StoreError> {
    let mut proposals = Vec::new();
    for (count, key) in (1..).zip(candidates) {
        if let Some(op) = alert_op_for(leader, rules, key, now_ms)?
            && !is_in_maintenance(leader, key, now_ms)?
        {
            proposals.push(leader.propose(op));
        }
        if count % TASKS_AT_ONCE == 0 {
            tokio::task::yield_now().await;
        }
    }

    // Await the proposals concurrently. Failures are ignored, because the next scan finds the same tasks again.
    join_all(proposals).await;
    Ok(())
}

/// Whether a flow's pause with an end holds the task, or has ended so recently that the task may still be catching up.
fn is_in_maintenance(leader: &Leader, key: TaskKey, now_ms: u64) -> Result<bool, StoreError> {
    let Some((directory, task)) = leader.shared.directory().zip(leader.group.store().task(key)?) else {
        return Ok(false);
    };
    let allowed_ms = task.definition.overdue_after_ms.unwrap_or(DEFAULT_OVERDUE_AFTER_MS);
    let pauses = directory.timed_pauses_of(&task);
    Ok(pauses.iter().any(|pause| now_ms < pause.end + allowed_ms))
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
        let page_size = limit.div_ceil(namespaces.len().max(1));
        let mut keys = Vec::new();
        let mut next_positions = BTreeMap::new();

        for &namespace in namespaces {
            let from = match self.resume_positions.get(namespace) {
                Some(position) => position.as_slice(),
                None => FIRST_PAGE,
            };
            let page = TaskPage::of_namespace(store, namespace, from, page_size)?;
            keys.extend(page.keys());

            // After its last page a namespace has no position, so the next call reads its first page.
            if let Some(position) = page.next_start {
                next_positions.insert(namespace.to_owned(), position);
            }
        }

        self.resume_positions = next_positions;
        Ok(keys)
    }
}

/// Reads up to `limit` of the tasks that have a property (`index_term`), such as a running job. Starts at the index position
/// `from`, or else at the beginning.
///
/// Returns their keys, and the position of the next page if there is one.
pub(super) fn read_index_page(
    store: &GroupStore,
    index_term: IndexTerm,
    from: Option<Vec<u8>>,
    limit: usize,
) -> Result<CandidatePage<Vec<u8>>, StoreError> {
    let from = from.unwrap_or_default();
    let page = TaskPage::of_index_term(store, index_term, &from, limit)?;
    let keys = page.keys().collect();
    Ok((keys, page.next_start))
}

/// The key under which the secondary index lists all recurring tasks.
pub(super) fn recurring_tasks() -> IndexTerm {
    IndexTerm::Label(periodic())
}

/// Returns the log operation that raises time-based alerts for the task, or `None` if no rule has anything new to
/// report.
fn alert_op_for(leader: &Leader, rules: &RuleSet, key: TaskKey, at_ms: u64) -> Result<Option<AlertOp>, StoreError> {
    // `observation` says whether the task has a request in flight. Take it before reading the stored state. Otherwise a
    // request that ends in between would be seen neither as in flight nor as finished.
    let observation = observe_task(leader, key, at_ms);
    let store = leader.group.store();
    let Some(state) = store.state(key)? else {
        return Ok(None);
    };

    if exceeds_unreported_limit(store, rules, key, &state, observation)? {
        // Each replica raises the alerts when it applies this, by repeating the check with the same observation.
        return Ok(Some(AlertOp::Inspect(key, observation)));
    }

    // `exceeds_unreported_limit` reports a lack of success only after the task's next due time. That is too late for a
    // task that has daily work but runs only weekly.
    alert_op_if_scheduled_too_rarely(leader, rules, key, &state, at_ms)
}

/// Records what only the leader knows about a task: the time of the check, and whether a request is in flight.
fn observe_task(leader: &Leader, key: TaskKey, at_ms: u64) -> CheckContext {
    let is_sending = has_request_in_flight(leader, key);
    CheckContext { at_ms, is_sending }
}

/// Whether the task exceeds a time limit of some rule, such as "late by 20 s", which that rule has not reported yet.
fn exceeds_unreported_limit(
    store: &GroupStore,
    rules: &RuleSet,
    key: TaskKey,
    state: &TaskState,
    observation: CheckContext,
) -> Result<bool, StoreError> {
    let has_new_alert = |rule: &GroupRule, created_ms| {
        let newly_exceeded_limits = rule.overdue(key, state, observation, created_ms);
        !newly_exceeded_limits.is_empty()
    };
    let task_if_alerting = read_task_if_any_rule_alerts(store, key, rules, has_new_alert)?;
    Ok(task_if_alerting.is_some())
}

fn has_request_in_flight(leader: &Leader, key: TaskKey) -> bool {
    let window = leader.shared.parts.windows.of(leader.group.id());
    window.with(|window| window.has_begun(key)) == Some(true)
}

/// Returns a log operation that raises the task's `no_success_for` alerts at once, if it has gone too long without a
/// success and is scheduled too rarely for its work.
///
/// For example, a task exports one day (its period) per run, but an edit has made it run weekly. Such alerts normally
/// wait for the task's next due time, but here days would go unprocessed meanwhile.
fn alert_op_if_scheduled_too_rarely(
    leader: &Leader,
    rules: &RuleSet,
    key: TaskKey,
    state: &TaskState,
    at_ms: u64,
) -> Result<Option<AlertOp>, StoreError> {
    let processes_periods = state.ledger.is_some();
    if !processes_periods {
        return Ok(None);
    }

    let is_alert_due = |rule: &GroupRule, created_ms| lacks_success_for_too_long(rule, key, state, at_ms, created_ms);
    let Some(task) = read_task_if_any_rule_alerts(leader.group.store(), key, rules, is_alert_due)? else {
        return Ok(None);
    };
    if !is_due_less_often_than_its_period(&task, state) {
        return Ok(None);
    }

    // A schedule is called coarse if it is due less often than its period.
    let check_now = SharedOp::InspectCoarse { key, at_ms };
    Ok(Some(AlertOp::Shared(check_now)))
}

/// Whether at `at_ms` the task has gone without a success for longer than the `rule` allows, and the rule has not
/// reported that yet. Time before the task's creation, at `created_ms`, does not count.
fn lacks_success_for_too_long(rule: &GroupRule, key: TaskKey, state: &TaskState, at_ms: u64, created_ms: u64) -> bool {
    let newly_exceeded_limits = rule.without_success(key, state, at_ms, created_ms);
    !newly_exceeded_limits.is_empty()
}

/// Whether an edit has made the task due less often than once per period, probably by mistake.
fn is_due_less_often_than_its_period(task: &Task, state: &TaskState) -> bool {
    // For example, this is `Some(7)` for daily periods and a weekly schedule.
    let periods_per_due_time_if_several = coarsened(task, state);
    periods_per_due_time_if_several.is_some()
}

/// Returns the task if `raises_alert` holds for some rule, given the task's creation time in milliseconds.
fn read_task_if_any_rule_alerts(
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
