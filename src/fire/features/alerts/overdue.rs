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
    recurring: Option<Vec<u8>>,
    own_tasks: OwnTasks,
}

pub(super) async fn run(leader: &Leader) -> Result<Infallible, StoreError> {
    let parts = &leader.shared.parts;
    let mut search = Search {
        leader,
        recurring: None,
        own_tasks: OwnTasks::default(),
    };
    let (mut passes, mut step) = (WorkIndex::ALL.map(|index| (index, Pass::default())), 0_u64);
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
            search.edit(|survey| survey.sighted[1] = take(&mut survey.sighted[0]));
        }
        let now_ms = parts
            .trusted_clock
            .wall_ms()
            .filter(|_| passes.iter().any(|(_, pass)| pass.first_step <= step));
        let Some(context) = now_ms.and_then(|now_ms| parts.router.surveys().overdue_context(now_ms)) else {
            continue;
        };
        // With the test clock, the code that advances the clock raises overdue alerts instead. This loop could wrongly
        // report a run as overdue after the clock has jumped but before the run is attempted.
        let may_report = leader.group.store().has_started_ledgers()
            && parts.router.supports(Feature::Overdue)
            && !parts.trusted_clock.is_frozen();
        let rules = if may_report { leader.rules()? } else { Arc::default() };
        let mut reporter = Reporter {
            group: &leader.group,
            context,
            rules,
            report: OverdueReport::default(),
            seen: BTreeSet::new(),
            items: 0,
        };
        for (index, pass) in passes.iter_mut().filter(|(_, pass)| pass.first_step <= step) {
            search.advance(*index, pass, step, &mut reporter).await?;
        }
        let is_slow = passes
            .iter()
            .any(|(_, pass)| pass.position.is_some() && step - pass.first_step >= PAUSE_STEPS);
        search.look_ahead(is_slow, &mut reporter).await?;
        reporter.propose().await;
        search.publish();
        // Checking tasks with many unfinished runs or periods can use up the budget of several steps, so sleep for that
        // many steps.
        let spent = PAUSE_STEPS_MAX.min((reporter.items / (ITEMS_PER_TASK * search.limit())) as u64);
        for _ in 0..spent {
            tokio::time::sleep(STEP_INTERVAL).await;
        }
    }
}

impl Search<'_> {
    fn limit(&self) -> usize {
        self.leader.group.part_of(ALERT_SWEEP_TASKS_PER_SECOND)
    }

    fn edit(&self, change: impl FnOnce(&mut GroupSurvey)) {
        change(
            self.leader
                .shared
                .parts
                .router
                .surveys()
                .groups
                .lock()
                .entry(self.leader.group.id())
                .or_default(),
        );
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
        let (candidates, next) = index.read(
            self.leader.group.store(),
            &from,
            pass.began_ms.saturating_sub(YOUNG_MS),
            self.limit(),
        )?;
        let mut found = Vec::new();
        for candidate in candidates {
            found.extend(
                reporter
                    .inspect(candidate.key, |task| index.counts(candidate, task))
                    .await?,
            );
        }
        self.edit(|survey| {
            let partial = survey.partial.entry(index).or_default();
            for finding in found {
                partial.add(finding);
            }
            if next.is_none() {
                survey.complete.insert(index, take(partial));
            }
        });
        if next.is_none() {
            pass.first_step = step + PAUSE_STEPS_MAX.min(PAUSE_STEPS * (step - pass.first_step).max(1));
        }
        pass.position = next;
        Ok(())
    }

    /// Checks some tasks for overdue work ahead of the full index scan, which may reach them too late if it `is_slow`.
    /// A few recurring tasks are checked on every call, because a run that waits for a cancelled job to stop is in no
    /// other index.
    async fn look_ahead(&mut self, is_slow: bool, reporter: &mut Reporter<'_>) -> Result<(), StoreError> {
        let (store, limit) = (self.leader.group.store(), self.limit().div_ceil(4));
        let (mut keys, next) = with_facet(store, Facet::Label(periodic()), self.recurring.take(), limit)?;
        self.recurring = next;
        if is_slow {
            let (oldest, _) = WorkIndex::Due.read(store, &IndexPosition::default(), reporter.context.now_ms, limit)?;
            keys.extend(oldest.iter().map(|candidate| candidate.key));
            let watching = reporter.rules.rules.iter().filter(|rule| rule.when.reports_overdue());
            keys.extend(
                self.own_tasks
                    .step(store, &watching.map(|rule| rule.namespace.as_str()).collect(), limit)?,
            );
        }
        for key in keys {
            for finding in reporter.inspect(key, |_| true).await? {
                self.edit(|survey| survey.sighted[0].add(finding));
            }
        }
        Ok(())
    }

    fn publish(&self) {
        let parts = &self.leader.shared.parts;
        let groups = parts.router.surveys().groups.lock();
        let of_group = |survey: &GroupSurvey| -> u64 {
            let of_index = |(index, partial): (&WorkIndex, &WorkSummary)| {
                partial
                    .overdue()
                    .max(survey.complete.get(index).map_or(0, WorkSummary::overdue))
            };
            survey.partial.iter().map(of_index).sum()
        };
        parts
            .metrics
            .work_overdue
            .set(groups.values().map(of_group).sum::<u64>());
    }
}

/// Removes the group from this node's overdue counts, because the next leader takes over counting.
impl Drop for Search<'_> {
    fn drop(&mut self) {
        self.leader
            .shared
            .parts
            .router
            .surveys()
            .groups
            .lock()
            .remove(&self.leader.group.id());
        self.publish();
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
    items: usize,
}

impl Reporter<'_> {
    /// Adds the task's overdue work to the pending alert report. Returns the task's findings for the health report if
    /// `is_wanted` returns true for the task, and otherwise an empty list.
    async fn inspect(
        &mut self,
        key: TaskKey,
        is_wanted: impl FnOnce(&SurveyedTask) -> bool,
    ) -> Result<Vec<HealthFinding>, StoreError> {
        if self.report.is_full() {
            self.propose().await;
        }
        let Some(task) = SurveyedTask::read(self.group.store(), key, self.context.now_ms).await? else {
            return Ok(Vec::new());
        };
        let assessment = task.assess(&self.context);
        self.items += assessment.owed_count();
        if self.seen.insert(key) {
            assessment.report(key, &self.rules, &mut self.report);
        }
        let findings = Some(assessment.findings()).filter(|findings| !findings.is_empty() && is_wanted(&task));
        Ok(findings.unwrap_or_default())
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
    let Some((context, ahead)) = surveys.overdue_context(now_ms).zip(surveys.overdue_context(until_ms)) else {
        return Ok(None);
    };
    let (rules, mut next_ms) = (Arc::new(RuleSet::of(&context.directory)), None);
    let is_watched = rules.rules.iter().any(|rule| rule.when.reports_overdue());
    for group in groups.with_tasks().filter(|_| is_watched).collect::<Vec<_>>() {
        let mut keys = BTreeSet::new();
        for index in WorkIndex::ALL
            .into_iter()
            .chain([WorkIndex::Facet(Facet::Label(periodic()))])
        {
            let mut position = (index != WorkIndex::Facet(Facet::Failed)).then(IndexPosition::default);
            while let Some(from) = position {
                let candidates;
                (candidates, position) = index.read(
                    group.store(),
                    &from,
                    until_ms.saturating_sub(YOUNG_MS),
                    ALERT_SWEEP_TASKS_PER_SECOND,
                )?;
                keys.extend(candidates.iter().map(|candidate| candidate.key));
            }
        }
        let mut reporter = Reporter {
            group: &group,
            context: context.clone(),
            rules: rules.clone(),
            report: OverdueReport::default(),
            seen: BTreeSet::new(),
            items: 0,
        };
        for key in keys {
            let Some(task) = SurveyedTask::read(group.store(), key, until_ms).await? else {
                continue;
            };
            // Assess the task at the time to which the test clock will jump. That covers the work that is unfinished
            // now too, so most tasks need no second assessment.
            let later = task.assess(&ahead);
            next_ms = next_ms.into_iter().chain(later.next_report_ms(now_ms)).min();
            if later.overdue_count() > 0 {
                reporter.inspect(key, |_| false).await?;
            }
        }
        reporter.propose().await;
    }
    Ok(next_ms)
}
