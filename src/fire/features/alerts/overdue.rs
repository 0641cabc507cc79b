//! A Raft group leader's search for overdue work: runs and periods that are still not done some time after their due
//! time. The search raises the alerts, and keeps the counts for the health report and the metric of overdue work.
//!
//! Several indexes list tasks that may be overdue. Each is scanned again and again, with the same budget of
//! tasks per second as the scans in `scan.rs`. A million stuck timers make one scan take minutes, so meanwhile the
//! leader also reads the oldest due runs, the recurring tasks, and the tasks of each namespace that has an alert rule
//! for overdue work.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use crate::features::alerts::leader::Leader;
use crate::features::alerts::scan::{IndexScan, NamespaceScans, STEP_INTERVAL, read_index_page, recurring_tasks};
use crate::features::earliest;
use xcron_cluster::raft::{Group, Groups};
use xcron_cluster::router::survey::{GroupSurvey, IndexPosition, SurveyedTask, Surveys, WorkCandidate, WorkIndex};
use xcron_core::features::alerts::rules::RuleSet;
use xcron_core::features::overdue::assess::OverdueContext;
use xcron_core::features::overdue::summary::WorkSummary;
use xcron_core::op::Op;
use xcron_core::op::alert::{AlertOp, OverdueReport};
use xcron_core::secondary_index::IndexTerm;
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::health::HealthFinding;
use xcron_types::id::{GroupId, TaskKey};
use xcron_types::limits::ALERT_SWEEP_TASKS_PER_SECOND;

/// After a full scan of an index, the search for overdue work leaves that index alone for this many steps (iterations
/// of the search loop) per step that the scan took, up to [`PAUSE_STEPS_MAX`].
const PAUSE_PER_SCAN_STEP: u64 = 5;
const PAUSE_STEPS_MAX: u64 = 30;
/// A scan of an index that has taken this many steps may reach some overdue tasks too late.
const SLOW_SCAN_STEPS: u64 = 5;
const STEPS_PER_MINUTE: u64 = 60;
/// Number of evenly spaced moments within one step interval over which the groups' searches are spread.
const STAGGER_SLOTS: u16 = 64;
/// A spot check reads a quarter as many tasks of each kind as a regular scan reads in one step.
const SPOT_CHECK_DIVISOR: usize = 4;
/// Each step of the search for overdue work may read a limited number of tasks. Checking this many runs or periods
/// within tasks counts as reading one task.
const ITEMS_PER_TASK: usize = 32;
/// A run that was due this recently cannot be overdue, so the start of a burst is not read.
const TOO_RECENT_TO_BE_OVERDUE_MS: u64 = 999;

/// The repeated scan of one index that lists unfinished work. It reads one page in each step of the search, and pauses
/// at the end of the index.
struct PacedScan {
    index: WorkIndex,
    pages: IndexScan<IndexPosition>,
    /// The step in which the current scan began, or in which the next one begins.
    first_step: u64,
    /// When the current scan began.
    began_ms: u64,
}

impl PacedScan {
    fn new(index: WorkIndex) -> Self {
        Self {
            index,
            pages: IndexScan::new(),
            first_step: 0,
            began_ms: 0,
        }
    }

    fn is_pausing(&self, step_number: u64) -> bool {
        step_number < self.first_step
    }

    fn has_more_pages(&self) -> bool {
        self.pages.is_unfinished()
    }

    fn is_slow(&self, step_number: u64) -> bool {
        self.has_more_pages() && step_number - self.first_step >= SLOW_SCAN_STEPS
    }

    /// Reads up to `limit` more entries of the index. After the last page, the next call starts over.
    fn read_next_page(
        &mut self,
        store: &GroupStore,
        now_ms: u64,
        limit: usize,
    ) -> Result<Vec<WorkCandidate>, StoreError> {
        let is_first_page = !self.has_more_pages();
        if is_first_page {
            self.began_ms = now_ms;
        }

        // The cutoff is fixed for the whole scan, so that runs that come due meanwhile cannot prolong it for ever.
        let due_before_ms = self.began_ms.saturating_sub(TOO_RECENT_TO_BE_OVERDUE_MS);
        self.pages.next_page(now_ms, |from| {
            self.index.read(store, &from.unwrap_or_default(), due_before_ms, limit)
        })
    }

    /// Pauses after a scan that has ended in step `step_number`. A longer scan gets a longer pause.
    fn start_pause(&mut self, step_number: u64) {
        let steps_taken = (step_number - self.first_step).max(1);
        let pause_steps = PAUSE_STEPS_MAX.min(PAUSE_PER_SCAN_STEP * steps_taken);
        self.first_step = step_number + pause_steps;
    }
}

struct Search<'l> {
    leader: &'l Leader,
    /// Counts the steps of the search, of which there is about one per second.
    step_number: u64,
    recurring_position: Option<Vec<u8>>,
    namespace_scans: NamespaceScans,
}

/// Searches the leader's Raft group for overdue work until the store fails. Takes one step each second, which checks a
/// bounded number of tasks.
pub(super) async fn run(leader: &Leader) -> Result<Infallible, StoreError> {
    let mut search = Search::new(leader);
    let mut scans: Vec<_> = WorkIndex::scanned().map(PacedScan::new).collect();

    tokio::time::sleep(start_delay(leader.group.id())).await;
    loop {
        tokio::time::sleep(STEP_INTERVAL).await;
        if !search.would_delay_callbacks() {
            search.take_step(&mut scans).await?;
        }
    }
}

/// Returns a delay of less than one step that depends on the group's number. It keeps a node's groups from all
/// searching at the same moment, which could delay a run.
fn start_delay(GroupId(group_number): GroupId) -> Duration {
    let slot = group_number % STAGGER_SLOTS;
    STEP_INTERVAL * u32::from(slot) / u32::from(STAGGER_SLOTS)
}

/// Returns the rules for which the search raises alerts.
fn rules_to_report(leader: &Leader) -> Result<Arc<RuleSet>, StoreError> {
    let parts = &leader.shared.parts;

    // With the test clock, the code that advances the clock raises overdue alerts instead. The search could wrongly
    // report a run as overdue after the clock has jumped but before the run is attempted.
    if parts.trusted_clock.is_frozen() {
        return Ok(Arc::default());
    }
    leader.rules()
}

impl<'l> Search<'l> {
    fn new(leader: &'l Leader) -> Self {
        Self {
            leader,
            step_number: 0,
            recurring_position: None,
            namespace_scans: NamespaceScans::default(),
        }
    }

    /// Whether the node is sending a burst, in which the search would have to inspect every waiting run. On the test
    /// clock, which stands still, that work cannot make a run late.
    fn would_delay_callbacks(&self) -> bool {
        let parts = &self.leader.shared.parts;
        parts.groups.is_in_burst() && !parts.trusted_clock.is_frozen()
    }

    /// Runs one iteration (step) of the search for overdue work. Checks the next page of each index, and some further
    /// tasks that the scans could miss. Then raises the alerts and updates the metric.
    async fn take_step(&mut self, scans: &mut [PacedScan]) -> Result<(), StoreError> {
        self.advance_step_number();
        let Some(context) = self.time_and_settings_if_ready(scans) else {
            return Ok(());
        };

        let leader = self.leader;
        let mut checker = TaskChecker::new(&leader.group, context, rules_to_report(leader)?);
        for scan in &mut *scans {
            // A scan that has reached the end of its index sits out a few steps before it starts over.
            if !scan.is_pausing(self.step_number) {
                self.check_next_page(scan, &mut checker).await?;
            }
        }
        self.check_further_tasks(scans, &mut checker).await?;

        checker.write_pending_alerts().await;
        self.publish_metric();

        // One task can have thousands of unfinished runs, so limit the load by sleeping after an expensive step.
        self.sleep_in_proportion_to(checker.unfinished_items_checked).await;
        Ok(())
    }

    /// Counts a new step. Once a minute, also drops the old findings of spot checks.
    fn advance_step_number(&mut self) {
        self.step_number += 1;
        if self.step_number.is_multiple_of(STEPS_PER_MINUTE) {
            self.expire_spot_check_findings();
        }
    }

    /// Returns the time and the cluster settings by which this step judges what is overdue. Returns `None` if the clock
    /// is not trusted, all scans are pausing, or the settings are not loaded yet.
    fn time_and_settings_if_ready(&self, scans: &[PacedScan]) -> Option<OverdueContext> {
        let parts = &self.leader.shared.parts;
        let now_ms = parts.trusted_clock.wall_ms()?;
        if scans.iter().all(|scan| scan.is_pausing(self.step_number)) {
            return None;
        }
        parts.router.surveys().overdue_context(now_ms)
    }

    /// This group's share of the tasks that the node may read in one step.
    fn tasks_per_step(&self) -> usize {
        self.leader.group.part_of(ALERT_SWEEP_TASKS_PER_SECOND)
    }

    /// Sleeps for one step per step's worth of work that it took to check `item_count` unfinished runs and periods.
    /// This limits the search's load even if single tasks have thousands of them.
    async fn sleep_in_proportion_to(&self, item_count: usize) {
        let items_per_step = ITEMS_PER_TASK * self.tasks_per_step();
        let steps_spent = item_count / items_per_step;

        for _ in 0..PAUSE_STEPS_MAX.min(steps_spent as u64) {
            tokio::time::sleep(STEP_INTERVAL).await;
        }
    }

    fn update_health_findings(&self, change: impl FnOnce(&mut GroupSurvey)) {
        let mut surveys = self.leader.shared.parts.router.surveys().groups.lock();
        change(surveys.entry(self.leader.group.id()).or_default());
    }

    /// Checks the tasks on the next page of an index for overdue work, and collects their findings for the health
    /// report. Pauses the scan after the last page.
    async fn check_next_page(&self, scan: &mut PacedScan, checker: &mut TaskChecker<'_>) -> Result<(), StoreError> {
        let store = self.leader.group.store();
        let entries = scan.read_next_page(store, checker.context.now_ms, self.tasks_per_step())?;

        let mut findings = Vec::new();
        for entry in entries {
            if let Some(problems) = checker.check(entry.key, scan.index).await? {
                // A task can have entries in several indexes. Only one of them counts, so that the health report does
                // not show the task twice.
                let does_entry_count = scan.index.counts(entry, &problems.task);
                if does_entry_count {
                    findings.extend(problems.findings);
                }
            }
        }

        // On the last page, this also replaces the findings of the previous scan.
        self.update_health_findings(|results| add_page_findings(results, scan, findings));
        if !scan.has_more_pages() {
            scan.start_pause(self.step_number);
        }
        Ok(())
    }

    /// Checks extra tasks for overdue work, which the page-by-page `scans` of the indexes would miss or reach too late.
    /// The search calls this in each of its steps, about once a second.
    async fn check_further_tasks(
        &mut self,
        scans: &[PacedScan],
        checker: &mut TaskChecker<'_>,
    ) -> Result<(), StoreError> {
        let limit = self.tasks_per_step().div_ceil(SPOT_CHECK_DIVISOR);
        // Always check some recurring tasks. The scans miss one whose run is waiting for a cancelled job to stop.
        let recurring = self.next_recurring_tasks(limit)?;
        self.spot_check(recurring, WorkIndex::recurring(), checker).await?;

        // A backlog can make one scan take minutes. Meanwhile, check the most urgent tasks directly: those that have
        // been due longest, and those of namespaces that have asked for alerts about overdue work.
        if scans.iter().any(|scan| scan.is_slow(self.step_number)) {
            let oldest = self.tasks_with_oldest_timers(checker.context.now_ms, limit)?;
            let mut urgent: Vec<TaskKey> = oldest.iter().map(|entry| entry.key).collect();
            urgent.extend(self.next_tasks_of_alerting_namespaces(&checker.rules, limit)?);
            self.spot_check(urgent, WorkIndex::Due, checker).await?;
        }
        Ok(())
    }

    /// Returns the next page of the group's recurring tasks, starting over after the last. A recurring task's run may
    /// be waiting for a cancelled job to stop, and no index of unfinished work lists it then.
    fn next_recurring_tasks(&mut self, limit: usize) -> Result<Vec<TaskKey>, StoreError> {
        let store = self.leader.group.store();
        let (keys, next) = read_index_page(store, recurring_tasks(), self.recurring_position.take(), limit)?;
        self.recurring_position = next;
        Ok(keys)
    }

    /// Returns up to `limit` of the tasks that have been due longest. They are the first page of the due index, which
    /// lists the group's timers by time.
    fn tasks_with_oldest_timers(&self, now_ms: u64, limit: usize) -> Result<Vec<WorkCandidate>, StoreError> {
        let index_start = IndexPosition::default();
        let (oldest, _next_page) = WorkIndex::Due.read(self.leader.group.store(), &index_start, now_ms, limit)?;
        Ok(oldest)
    }

    /// Returns about `limit` tasks of the namespaces that have an alert rule for overdue work. Each call continues
    /// where the previous one has stopped, so that repeated calls cycle through all their tasks.
    fn next_tasks_of_alerting_namespaces(&mut self, rules: &RuleSet, limit: usize) -> Result<Vec<TaskKey>, StoreError> {
        let overdue_rules = rules.rules.iter().filter(|rule| rule.when.reports_overdue());
        let namespaces = overdue_rules.map(|rule| rule.namespace.as_str()).collect();
        self.namespace_scans
            .next_pages(self.leader.group.store(), &namespaces, limit)
    }

    /// Checks tasks for overdue work outside the regular scans, and adds their findings to the health report.
    async fn spot_check(
        &self,
        keys: Vec<TaskKey>,
        index: WorkIndex,
        checker: &mut TaskChecker<'_>,
    ) -> Result<(), StoreError> {
        for key in keys {
            let Some(problems) = checker.check(key, index).await? else {
                continue;
            };
            for finding in problems.findings {
                self.update_health_findings(|results| {
                    let [this_minute, _] = &mut results.sighted;
                    this_minute.add(finding);
                });
            }
        }
        Ok(())
    }

    /// Starts a new minute of spot checks, and drops the findings from before the minute that has just ended.
    fn expire_spot_check_findings(&self) {
        self.update_health_findings(|results| {
            let [this_minute, previous_minute] = &mut results.sighted;
            *previous_minute = take(this_minute);
        });
    }

    /// Sets the metric of overdue work to the total of all groups that this node leads.
    fn publish_metric(&self) {
        let parts = &self.leader.shared.parts;
        let findings_by_group = parts.router.surveys().groups.lock();

        // Summing all groups in every call would be the largest cost of an idle node. So skip the sum if neither this
        // group nor the metric shows overdue work. Another group that finds some will update the metric itself.
        let own_count = findings_by_group.get(&self.leader.group.id()).map_or(0, overdue_count);
        if own_count == 0 && parts.metrics.work_overdue.get() == 0 {
            return;
        }

        let total: u64 = findings_by_group.values().map(overdue_count).sum();
        parts.metrics.work_overdue.set(total);
    }
}

/// Adds the `findings` of the page that `scan` has just read to those of its earlier pages. After the last page, they
/// all replace the findings of the previous scan of that index.
fn add_page_findings(results: &mut GroupSurvey, scan: &PacedScan, findings: Vec<HealthFinding>) {
    let found_so_far = results.partial.entry(scan.index).or_default();
    for finding in findings {
        found_so_far.add(finding);
    }

    if !scan.has_more_pages() {
        results.complete.insert(scan.index, take(found_so_far));
    }
}

fn overdue_count(survey: &GroupSurvey) -> u64 {
    let mut overdue = 0;
    for (index, partial) in &survey.partial {
        // The scan in progress may already have found more than the last complete one.
        let last_complete = survey.complete.get(index).map_or(0, WorkSummary::overdue);
        overdue += partial.overdue().max(last_complete);
    }
    overdue
}

/// Removes the group from this node's overdue counts, because the next leader takes over counting.
impl Drop for Search<'_> {
    fn drop(&mut self) {
        let surveys = self.leader.shared.parts.router.surveys();
        surveys.groups.lock().remove(&self.leader.group.id());
        self.publish_metric();
    }
}

/// A task that has something to show in the health report, such as overdue work or open failures.
struct TaskProblems {
    task: SurveyedTask,
    /// Never empty.
    findings: Vec<HealthFinding>,
}

/// Checks tasks for overdue work during one step of the search, and collects the alerts that this raises.
struct TaskChecker<'g> {
    group: &'g Group,
    context: OverdueContext,
    rules: Arc<RuleSet>,
    /// The alerts that are not written to the Raft log yet.
    pending_alerts: OverdueReport,
    checked_tasks: BTreeSet<TaskKey>,
    /// Number of unfinished runs and periods checked, as a measure of the step's cost.
    unfinished_items_checked: usize,
}

impl<'g> TaskChecker<'g> {
    fn new(group: &'g Group, context: OverdueContext, rules: Arc<RuleSet>) -> Self {
        Self {
            group,
            context,
            rules,
            pending_alerts: OverdueReport::default(),
            checked_tasks: BTreeSet::new(),
            unfinished_items_checked: 0,
        }
    }

    /// Checks one task, and adds alerts for its overdue work to the pending ones. Returns the task's problems, or
    /// `None` if it is healthy or does not exist.
    async fn check(&mut self, key: TaskKey, index: WorkIndex) -> Result<Option<TaskProblems>, StoreError> {
        if self.pending_alerts.is_full() {
            self.write_pending_alerts().await;
        }

        let reading = SurveyedTask::read_if(self.group.store(), key, self.context.now_ms, index.needs_assessment());
        let Some(task) = reading.await? else {
            return Ok(None);
        };
        let findings = self.assess_and_queue_alerts(key, &task);
        if findings.is_empty() {
            return Ok(None);
        }
        Ok(Some(TaskProblems { task, findings }))
    }

    /// Works out which of the task's work is overdue, and adds alerts for it to the pending ones. Returns the task's
    /// entries for the health report.
    fn assess_and_queue_alerts(&mut self, key: TaskKey, task: &SurveyedTask) -> Vec<HealthFinding> {
        let assessment = task.assess(&self.context);

        // Count the unfinished runs and periods, by which the caller measures its load and throttles itself.
        let unfinished_item_count = assessment.owed_count();
        self.unfinished_items_checked += unfinished_item_count;

        // Several indexes may list the same task, but it must raise its alerts only once.
        let is_first_check = self.checked_tasks.insert(key);
        if is_first_check {
            // This appends to `pending_alerts`, and sends nothing yet.
            assessment.report(key, &self.rules, &mut self.pending_alerts);
        }

        assessment.findings()
    }

    /// Writes the pending alerts to the Raft log. A failure is ignored, because the next scan finds the same work.
    async fn write_pending_alerts(&mut self) {
        if !self.pending_alerts.is_empty() {
            let op = Op::Alert(Box::new(AlertOp::ReportOverdue(take(&mut self.pending_alerts))));
            let _ = self.group.propose_waiting(&op).await;
        }
    }
}

/// Raises alerts for the work that is overdue at `now_ms`, before the test clock jumps to `until_ms`. Returns the next
/// time at which more work becomes overdue, if any, so that the clock can stop there.
pub(crate) async fn report_now(
    groups: &Groups,
    health_checks: &Surveys,
    now_ms: u64,
    until_ms: u64,
) -> Result<Option<u64>, StoreError> {
    // A context holds a time and the cluster settings. There is none until this node has loaded the settings.
    let Some(before_jump) = health_checks.overdue_context(now_ms) else {
        return Ok(None);
    };
    let Some(after_jump) = health_checks.overdue_context(until_ms) else {
        return Ok(None);
    };

    let rules = Arc::new(RuleSet::of(&before_jump.directory));
    if !rules.rules.iter().any(|rule| rule.when.reports_overdue()) {
        return Ok(None);
    }

    let mut next_deadline_ms = None;
    for group in groups.with_tasks().collect::<Vec<_>>() {
        let mut checker = TaskChecker::new(&group, before_jump.clone(), rules.clone());
        let group_deadline_ms = check_group_before_jump(&mut checker, &after_jump).await?;
        next_deadline_ms = earliest(next_deadline_ms, group_deadline_ms);
        checker.write_pending_alerts().await;
    }
    Ok(next_deadline_ms)
}

/// Prepares one Raft group for a jump of the test clock, say from 10:00 (the time of `checker`) to 12:00 (the time of
/// `after_jump`).
///
/// Collects alerts in `checker` for the work that is overdue at 10:00. Returns the next time after 10:00 at which more
/// work becomes overdue, so that the clock can stop there.
async fn check_group_before_jump(
    checker: &mut TaskChecker<'_>,
    after_jump: &OverdueContext,
) -> Result<Option<u64>, StoreError> {
    let group = checker.group;
    let jump_from_ms = checker.context.now_ms;

    let mut next_deadline_ms = None;
    for key in all_candidates(group, after_jump.now_ms)? {
        let Some(forecast) = forecast_task(group, key, jump_from_ms, after_jump).await? else {
            continue;
        };
        next_deadline_ms = earliest(next_deadline_ms, forecast.next_deadline_ms);

        // This condition only saves work: a task that is not overdue at 12:00 cannot be overdue at 10:00.
        if forecast.is_overdue_after_jump {
            checker.check(key, WorkIndex::Due).await?;
        }
    }
    Ok(next_deadline_ms)
}

/// What would become of a task if the test clock jumped and none of its work got done.
struct Forecast {
    /// The first time after the start of the jump at which the task has something new to report.
    next_deadline_ms: Option<u64>,
    is_overdue_after_jump: bool,
}

/// Predicts when a task would become overdue if the test clock jumped from `jump_from_ms` to the time of `after_jump`.
/// For example, in a jump from 10:00 to 12:00, a run that is due at 10:30 and may be 15 minutes late would become
/// overdue at 10:45.
async fn forecast_task(
    group: &Group,
    key: TaskKey,
    jump_from_ms: u64,
    after_jump: &OverdueContext,
) -> Result<Option<Forecast>, StoreError> {
    let Some(task) = SurveyedTask::read(group.store(), key, after_jump.now_ms).await? else {
        // The task would have neither unfinished nor failed work.
        return Ok(None);
    };

    // An assessment covers only the runs that are due by its time, so make it for the end of the jump.
    let assessment = task.assess(after_jump);
    // Find the first time after the start of the jump at which an alert may be needed.
    let next_deadline_ms = assessment.next_report_ms(jump_from_ms);
    Ok(Some(Forecast {
        next_deadline_ms,
        is_overdue_after_jump: assessment.overdue_count() > 0,
    }))
}

/// Reads the group's indexes to their ends, and returns every task that could become overdue by `until_ms`.
fn all_candidates(group: &Group, until_ms: u64) -> Result<BTreeSet<TaskKey>, StoreError> {
    // The size only bounds a single read, because all pages are read.
    const PAGE_SIZE: usize = ALERT_SWEEP_TASKS_PER_SECOND;

    // Work that comes due in the last second before `until_ms` cannot be overdue by then.
    let due_before_ms = until_ms.saturating_sub(TOO_RECENT_TO_BE_OVERDUE_MS);

    let mut keys = BTreeSet::new();
    for index in indexes_with_overdue_work() {
        let mut position = Some(IndexPosition::default());
        while let Some(from) = position {
            let (candidates, next) = index.read(group.store(), &from, due_before_ms, PAGE_SIZE)?;
            keys.extend(candidates.iter().map(|candidate| candidate.key));
            position = next;
        }
    }
    Ok(keys)
}

/// The indexes that together list all tasks with overdue work.
fn indexes_with_overdue_work() -> impl Iterator<Item = WorkIndex> {
    // A run that has failed for good is reported as a failure, and not as overdue.
    let unfinished = WorkIndex::ALL
        .into_iter()
        .filter(|index| *index != WorkIndex::IndexTerm(IndexTerm::Failed));
    // None of those lists a recurring task whose run waits for a cancelled job to stop.
    unfinished.chain([WorkIndex::IndexTerm(recurring_tasks())])
}
