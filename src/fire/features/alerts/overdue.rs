//! A Raft group leader's search for overdue work: runs and periods that are still not done some time after their due
//! time. The search raises the alerts, and keeps the counts for the health report and the metric of overdue work.
//!
//! Several indexes list tasks that may be overdue. Each is scanned in its own repeated pass, with the same budget of
//! tasks per second as the scans in `sweep.rs`. A million stuck timers make one pass take minutes, so meanwhile the
//! leader also reads the oldest due runs, the recurring tasks, and the tasks of each namespace that has an alert rule
//! for overdue work.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::mem::take;
use std::sync::Arc;

use crate::features::alerts::leader::Leader;
use crate::features::alerts::sweep::{NamespaceScans, STEP_INTERVAL, read_index_page, recurring_tasks};
use xcron_cluster::raft::{Group, Groups};
use xcron_cluster::router::survey::{GroupSurvey, IndexPosition, SurveyedTask, Surveys, WorkIndex};
use xcron_core::features::alerts::rules::RuleSet;
use xcron_core::features::overdue::assess::OverdueContext;
use xcron_core::features::overdue::findings::WorkSummary;
use xcron_core::op::Op;
use xcron_core::op::alert::{AlertOp, OverdueReport};
use xcron_core::release::Feature;
use xcron_core::secondary_index::Facet;
use xcron_storage::store::StoreError;
use xcron_types::health::HealthFinding;
use xcron_types::id::{GroupId, TaskKey};
use xcron_types::limits::ALERT_SWEEP_TASKS_PER_SECOND;

/// After a full scan of an index, the search for overdue work leaves that index alone for this many steps (iterations
/// of the search loop) per step that the scan took, up to [`PAUSE_STEPS_MAX`].
const PAUSE_PER_SCAN_STEP: u64 = 5;
const PAUSE_STEPS_MAX: u64 = 30;
/// A scan of an index that has taken this many steps may reach some overdue tasks too late.
const SLOW_PASS_STEPS: u64 = 5;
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

#[derive(Default)]
struct Pass {
    /// Where the pass resumes in the index. `None` between passes.
    position: Option<IndexPosition>,
    /// The iteration of the search loop in which the current scan of the index began, or in which the next scan begins.
    first_step: u64,
    /// Start time of the pass. Runs due later are ignored, so that new runs cannot prolong the pass for ever.
    began_ms: u64,
}

impl Pass {
    fn is_due(&self, step_number: u64) -> bool {
        self.first_step <= step_number
    }

    /// Sets when the scan that has ended in step `step_number` begins again. A longer scan gets a longer pause.
    fn schedule_restart(&mut self, step_number: u64) {
        let steps_taken = (step_number - self.first_step).max(1);
        let pause_steps = PAUSE_STEPS_MAX.min(PAUSE_PER_SCAN_STEP * steps_taken);
        self.first_step = step_number + pause_steps;
    }

    fn is_slow(&self, step_number: u64) -> bool {
        self.position.is_some() && step_number - self.first_step >= SLOW_PASS_STEPS
    }
}

struct Search<'l> {
    leader: &'l Leader,
    recurring_position: Option<Vec<u8>>,
    namespace_scans: NamespaceScans,
}

/// Searches the leader's group for overdue work, one bounded step each second, until the store fails.
///
/// Each index that lists unfinished work is scanned in a repeated pass of its own, one page per step.
pub(super) async fn run(leader: &Leader) -> Result<Infallible, StoreError> {
    let parts = &leader.shared.parts;
    let mut search = Search::new(leader);
    let mut passes = WorkIndex::ALL.map(|index| (index, Pass::default()));
    let mut step_number = 0_u64;

    // Stagger the groups, so that their combined scans do not delay a run.
    let GroupId(group_number) = leader.group.id();
    let slot = group_number % STAGGER_SLOTS;
    tokio::time::sleep(STEP_INTERVAL * u32::from(slot) / u32::from(STAGGER_SLOTS)).await;

    loop {
        tokio::time::sleep(STEP_INTERVAL).await;
        if search.would_delay_callbacks() {
            continue;
        }

        step_number += 1;
        if step_number.is_multiple_of(STEPS_PER_MINUTE) {
            search.expire_spot_check_findings();
        }

        // A step needs a trusted clock, a pass that is not pausing, and the cluster settings, which `context` holds.
        let Some(now_ms) = parts.trusted_clock.wall_ms() else {
            continue;
        };
        if !passes.iter().any(|(_, pass)| pass.is_due(step_number)) {
            continue;
        }
        let Some(context) = parts.router.surveys().overdue_context(now_ms) else {
            continue;
        };

        let mut reporter = Reporter::new(&leader.group, context, rules_to_report(leader)?);
        for (index, pass) in &mut passes {
            if pass.is_due(step_number) {
                search
                    .inspect_next_page(*index, pass, step_number, &mut reporter)
                    .await?;
            }
        }

        let has_slow_pass = passes.iter().any(|(_, pass)| pass.is_slow(step_number));
        let keys = search.choose_spot_checks(has_slow_pass, &reporter)?;
        search.spot_check(keys, &mut reporter).await?;

        reporter.propose().await;
        search.publish_metric();

        for _ in 0..search.extra_steps_spent(&reporter) {
            tokio::time::sleep(STEP_INTERVAL).await;
        }
    }
}

/// Returns the rules for which the search raises alerts. There are none until every node can read such alerts.
fn rules_to_report(leader: &Leader) -> Result<Arc<RuleSet>, StoreError> {
    let parts = &leader.shared.parts;
    let is_supported = leader.group.store().has_started_ledgers() && parts.router.supports(Feature::Overdue);

    // With the test clock, the code that advances the clock raises overdue alerts instead. The search could wrongly
    // report a run as overdue after the clock has jumped but before the run is attempted.
    if !is_supported || parts.trusted_clock.is_frozen() {
        return Ok(Arc::default());
    }
    leader.rules()
}

impl<'l> Search<'l> {
    fn new(leader: &'l Leader) -> Self {
        Self {
            leader,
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

    /// This group's share of the tasks that the node may read in one step.
    fn tasks_per_step(&self) -> usize {
        self.leader.group.part_of(ALERT_SWEEP_TASKS_PER_SECOND)
    }

    /// Returns how many further steps' worth of work the `reporter` has done, so that the search can pause that long.
    /// A task with many unfinished runs or periods costs more than its one read.
    fn extra_steps_spent(&self, reporter: &Reporter<'_>) -> u64 {
        let items_per_step = ITEMS_PER_TASK * self.tasks_per_step();
        let steps_spent = reporter.unfinished_items_checked / items_per_step;
        PAUSE_STEPS_MAX.min(steps_spent as u64)
    }

    fn update_health_findings(&self, change: impl FnOnce(&mut GroupSurvey)) {
        let mut surveys = self.leader.shared.parts.router.surveys().groups.lock();
        change(surveys.entry(self.leader.group.id()).or_default());
    }

    /// Checks the next page of an index for overdue work. At the end of the index, publishes the findings for the
    /// health report and schedules the next pass. `step_number` counts the iterations of the search loop.
    async fn inspect_next_page(
        &mut self,
        index: WorkIndex,
        pass: &mut Pass,
        step_number: u64,
        reporter: &mut Reporter<'_>,
    ) -> Result<(), StoreError> {
        let is_first_page = pass.position.is_none();
        if is_first_page {
            pass.began_ms = reporter.context.now_ms;
        }

        // The cutoff is fixed for the whole pass, so that new runs cannot prolong it for ever.
        let from = pass.position.take().unwrap_or_default();
        let due_before_ms = pass.began_ms.saturating_sub(TOO_RECENT_TO_BE_OVERDUE_MS);
        let (candidates, next) = index.read(self.leader.group.store(), &from, due_before_ms, self.tasks_per_step())?;
        let is_complete = next.is_none();

        let mut findings = Vec::new();
        for candidate in candidates {
            // A task can have several index entries, but must be counted at only one of them.
            let is_counted_here = |task: &SurveyedTask| index.counts(candidate, task);
            findings.extend(reporter.inspect(candidate.key, is_counted_here).await?);
        }

        self.update_health_findings(|results| {
            let partial = results.partial.entry(index).or_default();
            for finding in findings {
                partial.add(finding);
            }
            if is_complete {
                results.complete.insert(index, take(partial));
            }
        });

        if is_complete {
            pass.schedule_restart(step_number);
        }
        pass.position = next;
        Ok(())
    }

    /// Chooses the tasks to check in this step in addition to the regular scans of the indexes.
    ///
    /// These always include some recurring tasks, whose overdue work the indexes do not always list. While a scan is
    /// slow, they also include the urgent tasks that it would reach too late.
    fn choose_spot_checks(&mut self, has_slow_pass: bool, reporter: &Reporter<'_>) -> Result<Vec<TaskKey>, StoreError> {
        let limit = self.tasks_per_step().div_ceil(SPOT_CHECK_DIVISOR);
        let mut keys = self.next_recurring_tasks(limit)?;
        if has_slow_pass {
            self.add_oldest_and_alerting_tasks(&mut keys, limit, reporter)?;
        }
        Ok(keys)
    }

    /// Returns the next page of the group's recurring tasks, starting over after the last. A recurring task's run may
    /// be waiting for a cancelled job to stop, and no index of unfinished work lists it then.
    fn next_recurring_tasks(&mut self, limit: usize) -> Result<Vec<TaskKey>, StoreError> {
        let store = self.leader.group.store();
        let (keys, next) = read_index_page(store, recurring_tasks(), self.recurring_position.take(), limit)?;
        self.recurring_position = next;
        Ok(keys)
    }

    /// Adds to `keys` the tasks to check for overdue work right away, while a backlog makes the full scan slow. These
    /// are the tasks that have been due longest, and the next tasks of the namespaces that have an alert rule for
    /// overdue work. Each kind gets about `limit`.
    fn add_oldest_and_alerting_tasks(
        &mut self,
        keys: &mut Vec<TaskKey>,
        limit: usize,
        reporter: &Reporter<'_>,
    ) -> Result<(), StoreError> {
        let store = self.leader.group.store();
        let (oldest, _) = WorkIndex::Due.read(store, &IndexPosition::default(), reporter.context.now_ms, limit)?;
        keys.extend(oldest.iter().map(|candidate| candidate.key));

        let overdue_rules = reporter.rules.rules.iter().filter(|rule| rule.when.reports_overdue());
        let namespaces = overdue_rules.map(|rule| rule.namespace.as_str()).collect();
        keys.extend(self.namespace_scans.next_pages(store, &namespaces, limit)?);
        Ok(())
    }

    /// Checks tasks for overdue work outside the regular passes, and adds their findings to the health report.
    async fn spot_check(&self, keys: Vec<TaskKey>, reporter: &mut Reporter<'_>) -> Result<(), StoreError> {
        let wants_findings = |_: &SurveyedTask| true;
        for key in keys {
            for finding in reporter.inspect(key, wants_findings).await? {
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

fn overdue_count(survey: &GroupSurvey) -> u64 {
    let mut overdue = 0;
    for (index, partial) in &survey.partial {
        // The pass in progress may already have found more than the last complete one.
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

/// Collects the overdue work found in one search step, and proposes it as alert events.
struct Reporter<'g> {
    group: &'g Group,
    context: OverdueContext,
    rules: Arc<RuleSet>,
    report: OverdueReport,
    /// Tasks already handled in this step. A task can be in several indexes, but must be reported only once.
    seen: BTreeSet<TaskKey>,
    /// Number of runs and periods assessed, which is charged to the step's budget.
    unfinished_items_checked: usize,
}

impl<'g> Reporter<'g> {
    fn new(group: &'g Group, context: OverdueContext, rules: Arc<RuleSet>) -> Self {
        Self {
            group,
            context,
            rules,
            report: OverdueReport::default(),
            seen: BTreeSet::new(),
            unfinished_items_checked: 0,
        }
    }

    /// Checks a task for overdue work, and adds that work to the pending alerts in `self.report`. If that report is
    /// full, first writes it to the Raft log.
    ///
    /// Returns the task's findings for the health report, or an empty list if `wants_findings` rejects the task.
    async fn inspect(
        &mut self,
        key: TaskKey,
        wants_findings: impl FnOnce(&SurveyedTask) -> bool,
    ) -> Result<Vec<HealthFinding>, StoreError> {
        if self.report.is_full() {
            self.propose().await;
        }

        let Some(task) = SurveyedTask::read(self.group.store(), key, self.context.now_ms).await? else {
            return Ok(Vec::new());
        };
        let assessment = task.assess(&self.context);
        // Count the effort, so that the caller can pause after expensive tasks.
        let unfinished_runs_and_periods = assessment.owed_count();
        self.unfinished_items_checked += unfinished_runs_and_periods;

        // Several indexes may list the same task, but it must be reported only once.
        let is_first_visit = self.seen.insert(key);
        if is_first_visit {
            assessment.report(key, &self.rules, &mut self.report);
        }

        let findings = assessment.findings();
        if findings.is_empty() || !wants_findings(&task) {
            return Ok(Vec::new());
        }
        Ok(findings)
    }

    /// Writes the collected report to the log. A failure is ignored, because the next pass finds the same work.
    async fn propose(&mut self) {
        if !self.report.is_empty() {
            let op = Op::Alert(Box::new(AlertOp::ReportOverdue(take(&mut self.report))));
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
    // There is no context until this node has loaded the cluster settings.
    let Some(context) = health_checks.overdue_context(now_ms) else {
        return Ok(None);
    };
    let Some(context_after_jump) = health_checks.overdue_context(until_ms) else {
        return Ok(None);
    };

    let rules = Arc::new(RuleSet::of(&context.directory));
    if !rules.rules.iter().any(|rule| rule.when.reports_overdue()) {
        return Ok(None);
    }

    let mut next_ms = None;
    for group in groups.with_tasks().collect::<Vec<_>>() {
        let mut reporter = Reporter::new(&group, context.clone(), rules.clone());
        for key in all_candidates(&group, until_ms)? {
            let Some(task) = SurveyedTask::read(group.store(), key, until_ms).await? else {
                continue;
            };

            // Assess the task as of `until_ms`, to include the deadlines of runs that come due during the jump.
            let after_jump = task.assess(&context_after_jump);
            let first_deadline_ms = after_jump.next_report_ms(now_ms);
            next_ms = next_ms.into_iter().chain(first_deadline_ms).min();

            // Work that is overdue now is also overdue after the jump, so other tasks need no check at `now_ms`.
            if after_jump.overdue_count() > 0 {
                let wants_health_findings = |_: &SurveyedTask| false;
                reporter.inspect(key, wants_health_findings).await?;
            }
        }
        reporter.propose().await;
    }

    Ok(next_ms)
}

/// Reads the group's indexes to their ends, and returns every task that could become overdue by `until_ms`.
fn all_candidates(group: &Group, until_ms: u64) -> Result<BTreeSet<TaskKey>, StoreError> {
    const PAGE_SIZE: usize = ALERT_SWEEP_TASKS_PER_SECOND;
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
        .filter(|index| *index != WorkIndex::Facet(Facet::Failed));
    // None of those lists a recurring task whose run waits for a cancelled job to stop.
    unfinished.chain([WorkIndex::Facet(recurring_tasks())])
}
