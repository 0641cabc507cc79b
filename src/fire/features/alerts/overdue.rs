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
use crate::features::alerts::sweep::{OwnTasks, STEP_INTERVAL, with_facet};
use xcron_cluster::raft::{Group, Groups};
use xcron_cluster::router::survey::{GroupSurvey, IndexPosition, SurveyedTask, Surveys, WorkIndex};
use xcron_core::features::alerts::rules::RuleSet;
use xcron_core::features::overdue::assess::OverdueContext;
use xcron_core::features::overdue::findings::WorkSummary;
use xcron_core::op::Op;
use xcron_core::op::alert::{AlertOp, OverdueReport};
use xcron_core::release::Feature;
use xcron_core::secondary_index::{Facet, periodic};
use xcron_storage::store::StoreError;
use xcron_types::health::HealthFinding;
use xcron_types::id::TaskKey;
use xcron_types::limits::ALERT_SWEEP_TASKS_PER_SECOND;

/// After a full scan of an index, the search for overdue work leaves that index alone for this many steps (iterations
/// of the search loop) per step that the scan took, up to [`PAUSE_STEPS_MAX`].
const PAUSE_STEPS: u64 = 5;
const PAUSE_STEPS_MAX: u64 = 30;
/// Each step of the search for overdue work may read a limited number of tasks. Checking this many runs or periods
/// within tasks counts as reading one task.
const ITEMS_PER_TASK: usize = 32;
/// A run that was due this recently cannot be overdue, so the start of a burst is not read.
const YOUNG_MS: u64 = 999;

#[derive(Default)]
struct Pass {
    /// Where the pass resumes in the index. `None` between passes.
    position: Option<IndexPosition>,
    /// The iteration of the search loop in which the current scan of the index began, or in which the next scan begins.
    first_step: u64,
    /// Start time of the pass. Runs due later are ignored, so that new runs cannot prolong the pass for ever.
    began_ms: u64,
}

struct Search<'l> {
    leader: &'l Leader,
    recurring_position: Option<Vec<u8>>,
    own_tasks: OwnTasks,
}

/// Searches the leader's group for overdue work, one bounded step each second, until the store fails.
///
/// Each index that lists unfinished work is scanned in a repeated pass of its own, one page per step.
pub(super) async fn run(leader: &Leader) -> Result<Infallible, StoreError> {
    let parts = &leader.shared.parts;
    let mut search = Search {
        leader,
        recurring_position: None,
        own_tasks: OwnTasks::default(),
    };
    let mut passes = WorkIndex::ALL.map(|index| (index, Pass::default()));
    let mut step = 0_u64;

    // Stagger the groups, so that their combined scans do not delay a run.
    tokio::time::sleep(STEP_INTERVAL * u32::from(leader.group.id().0 % 64) / 64).await;

    loop {
        tokio::time::sleep(STEP_INTERVAL).await;

        // Skip the search during a burst. It would have to inspect every waiting run, and so would take much processor
        // time away from sending callbacks.
        if parts.groups.is_in_burst() && !parts.trusted_clock.is_frozen() {
            continue;
        }

        step += 1;
        if step.is_multiple_of(60) {
            // The findings of `inspect_urgent_tasks` are kept for the current minute and the previous one.
            search.update_survey(|survey| survey.sighted[1] = take(&mut survey.sighted[0]));
        }

        let Some(now_ms) = parts.trusted_clock.wall_ms() else {
            continue;
        };
        if passes.iter().all(|(_, pass)| step < pass.first_step) {
            continue;
        }
        let Some(context) = parts.router.surveys().overdue_context(now_ms) else {
            continue;
        };

        let mut reporter = Reporter::new(&leader.group, context, rules_to_report(leader)?);
        for (index, pass) in &mut passes {
            if pass.first_step <= step {
                search.advance(*index, pass, step, &mut reporter).await?;
            }
        }

        let has_slow_pass = passes
            .iter()
            .any(|(_, pass)| pass.position.is_some() && step - pass.first_step >= PAUSE_STEPS);
        search.inspect_urgent_tasks(has_slow_pass, &mut reporter).await?;

        reporter.propose().await;
        search.publish_metric();

        // Checking tasks with many unfinished runs or periods can use up the budget of several steps, so sleep for that
        // many steps.
        let steps_spent = reporter.assessed_items / (ITEMS_PER_TASK * search.tasks_per_step());
        for _ in 0..PAUSE_STEPS_MAX.min(steps_spent as u64) {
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

impl Search<'_> {
    fn tasks_per_step(&self) -> usize {
        self.leader.group.part_of(ALERT_SWEEP_TASKS_PER_SECOND)
    }

    fn update_survey(&self, change: impl FnOnce(&mut GroupSurvey)) {
        let mut surveys = self.leader.shared.parts.router.surveys().groups.lock();
        change(surveys.entry(self.leader.group.id()).or_default());
    }

    /// Inspects the next page of an index. At the end of the index, publishes the findings and schedules the next pass.
    async fn advance(
        &mut self,
        index: WorkIndex,
        pass: &mut Pass,
        step: u64,
        reporter: &mut Reporter<'_>,
    ) -> Result<(), StoreError> {
        if pass.position.is_none() {
            pass.began_ms = reporter.context.now_ms;
        }

        let from = pass.position.take().unwrap_or_default();
        let due_before_ms = pass.began_ms.saturating_sub(YOUNG_MS);
        let (candidates, next) = index.read(self.leader.group.store(), &from, due_before_ms, self.tasks_per_step())?;
        let is_complete = next.is_none();

        let mut findings = Vec::new();
        for candidate in candidates {
            // A task can have several index entries, but must be counted at only one of them.
            let is_counted_here = |task: &SurveyedTask| index.counts(candidate, task);
            findings.extend(reporter.inspect(candidate.key, is_counted_here).await?);
        }

        self.update_survey(|survey| {
            let partial = survey.partial.entry(index).or_default();
            for finding in findings {
                partial.add(finding);
            }
            if is_complete {
                survey.complete.insert(index, take(partial));
            }
        });

        if is_complete {
            // The longer a pass took, the longer the pause before the next one.
            let steps_taken = (step - pass.first_step).max(1);
            pass.first_step = step + PAUSE_STEPS_MAX.min(PAUSE_STEPS * steps_taken);
        }
        pass.position = next;
        Ok(())
    }

    /// Checks some tasks for overdue work ahead of the full index scan, which may reach them too late if it `is_slow`.
    /// A few recurring tasks are checked on every call, because a run that waits for a cancelled job to stop is in no
    /// other index.
    async fn inspect_urgent_tasks(&mut self, is_slow: bool, reporter: &mut Reporter<'_>) -> Result<(), StoreError> {
        let store = self.leader.group.store();
        let limit = self.tasks_per_step().div_ceil(4);

        let (mut keys, next) = with_facet(store, Facet::Label(periodic()), self.recurring_position.take(), limit)?;
        self.recurring_position = next;

        if is_slow {
            let (oldest, _) = WorkIndex::Due.read(store, &IndexPosition::default(), reporter.context.now_ms, limit)?;
            keys.extend(oldest.iter().map(|candidate| candidate.key));

            let overdue_rules = reporter.rules.rules.iter().filter(|rule| rule.when.reports_overdue());
            let namespaces = overdue_rules.map(|rule| rule.namespace.as_str()).collect();
            keys.extend(self.own_tasks.step(store, &namespaces, limit)?);
        }

        for key in keys {
            for finding in reporter.inspect(key, |_| true).await? {
                // Index 0 holds the findings of the current minute.
                self.update_survey(|survey| survey.sighted[0].add(finding));
            }
        }
        Ok(())
    }

    /// Sets the metric of overdue work to the total of all groups that this node leads.
    fn publish_metric(&self) {
        let parts = &self.leader.shared.parts;
        let surveys = parts.router.surveys().groups.lock();

        // Every group calls this. Summing all groups each time would be the largest cost of an idle node.
        let own = surveys.get(&self.leader.group.id()).map_or(0, overdue_count);
        if own == 0 && parts.metrics.work_overdue.get() == 0 {
            return;
        }

        parts
            .metrics
            .work_overdue
            .set(surveys.values().map(overdue_count).sum::<u64>());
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
    assessed_items: usize,
}

impl<'g> Reporter<'g> {
    fn new(group: &'g Group, context: OverdueContext, rules: Arc<RuleSet>) -> Self {
        Self {
            group,
            context,
            rules,
            report: OverdueReport::default(),
            seen: BTreeSet::new(),
            assessed_items: 0,
        }
    }

    /// Adds the task's overdue work to the pending alert report. Returns the task's findings for the health report if
    /// `wants_findings` returns true for the task, and otherwise an empty list.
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
        self.assessed_items += assessment.owed_count();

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

/// Reports all overdue work before the test clock jumps to `until_ms`. Returns the next time at which more work becomes
/// overdue, if any.
pub(crate) async fn report_now(
    groups: &Groups,
    surveys: &Surveys,
    now_ms: u64,
    until_ms: u64,
) -> Result<Option<u64>, StoreError> {
    let Some(context) = surveys.overdue_context(now_ms) else {
        return Ok(None);
    };
    let Some(context_after_jump) = surveys.overdue_context(until_ms) else {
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

            // Assess the task at the time to which the test clock will jump. That covers the work that is unfinished
            // now too, so most tasks need no second assessment.
            let after_jump = task.assess(&context_after_jump);
            next_ms = next_ms.into_iter().chain(after_jump.next_report_ms(now_ms)).min();
            if after_jump.overdue_count() > 0 {
                // Only raise the alerts. Findings for the health report are not needed here.
                reporter.inspect(key, |_| false).await?;
            }
        }
        reporter.propose().await;
    }

    Ok(next_ms)
}

/// Reads the group's indexes to their ends, and returns every task that could become overdue by `until_ms`.
fn all_candidates(group: &Group, until_ms: u64) -> Result<BTreeSet<TaskKey>, StoreError> {
    let due_before_ms = until_ms.saturating_sub(YOUNG_MS);
    let recurring = WorkIndex::Facet(Facet::Label(periodic()));

    let mut keys = BTreeSet::new();
    for index in WorkIndex::ALL.into_iter().chain([recurring]) {
        if index == WorkIndex::Facet(Facet::Failed) {
            continue;
        }

        let mut position = Some(IndexPosition::default());
        while let Some(from) = position {
            let (candidates, next) = index.read(group.store(), &from, due_before_ms, ALERT_SWEEP_TASKS_PER_SECOND)?;
            keys.extend(candidates.iter().map(|candidate| candidate.key));
            position = next;
        }
    }
    Ok(keys)
}
