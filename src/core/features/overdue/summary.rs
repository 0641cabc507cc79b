//! Sums up any number of findings about tasks in bounded space, for the health report.
//!
//! Tasks with periods, other recurring tasks and one-shots are listed separately, so that none crowds out another. Of
//! the recurring tasks, those that began to fail last are listed, so that a new failure is always named. Of the
//! one-shots, the oldest are. The rest are only counted.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::features::overdue::gone;
use crate::features::overdue::item::{RETRY_MANY, namespace_command};
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::json::Timestamp;

/// Maximum number of listed tasks in a bucket of failing recurring tasks, and in any other bucket.
const RECURRING_TASKS_NAMED: usize = 100;
const TASKS_NAMED: usize = 20;
/// Maximum number of separate counts for the tasks that are not listed. Further ones share a count without a target.
const SUMMARIES_MAX: usize = 16;
/// Tasks that begin to fail within this time may share one message.
const TOGETHER_MS: u64 = 15 * 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum TaskSort {
    WithPeriods,
    Recurring,
    OneShot,
}

impl TaskSort {
    fn of(finding: &HealthFinding) -> Self {
        if !finding.periods.is_empty() {
            Self::WithPeriods
        } else if finding.recurring {
            Self::Recurring
        } else {
            Self::OneShot
        }
    }
}

/// The health report's findings about tasks, by namespace, kind and sort of task.
#[derive(Clone, Debug, Default)]
pub struct WorkSummary(BTreeMap<(String, FindingKind, TaskSort), Bucket>);

#[derive(Clone, Debug, Default)]
struct Bucket {
    listed: Vec<HealthFinding>,
    /// The runs and periods of the tasks that are not in `listed`, counted by target and alert rules, and for one-shots by cause.
    summaries: Vec<HealthFinding>,
}

impl Bucket {
    /// The index in `summaries` of the summary for tasks like that of `finding`. `None` if a new summary is needed.
    fn summary_index(&self, finding: &HealthFinding) -> Option<usize> {
        let is_alike = |summary: &HealthFinding| {
            // One-shots fail in large numbers, so each of their causes needs its own count.
            let has_same_cause = summary.cause == finding.cause && summary.reason == finding.reason;
            has_same_target_and_rules(summary, finding) && (finding.recurring || has_same_cause)
        };
        let shared = (self.summaries.len() > SUMMARIES_MAX).then_some(SUMMARIES_MAX);
        self.summaries.iter().position(is_alike).or(shared)
    }

    /// Counts `finding` in a summary of similar tasks, instead of listing its task by name.
    ///
    /// Each kind of task gets a summary, up to a limit. One catch-all summary takes the rest.
    fn add_to_summary(&mut self, finding: HealthFinding) {
        let index = match self.summary_index(&finding) {
            Some(index) => index,
            None => self.start_summary(&finding),
        };

        let summary = &mut self.summaries[index];
        summary.count += finding.count;
        summary.at_least |= finding.at_least;
        summary.has_deadline |= finding.has_deadline;
        summary.at_most_once |= finding.at_most_once;
        if finding.recurring {
            summary.reason = summary.reason.take().or(finding.reason);
        }
        if finding.cause.as_deref() == Some(gone::CAUSE) {
            summary.cause = finding.cause;
        }

        // A new summary has no rules yet, and the catch-all collects the rules of all its tasks.
        for rule in finding.alert_rules {
            if !summary.alert_rules.contains(&rule) {
                summary.alert_rules.push(rule);
            }
        }
    }

    /// Appends an empty summary for the tasks that are like that of `finding`, and returns its index.
    ///
    /// After [`SUMMARIES_MAX`] summaries, the next one has no target. It takes all findings that match no other
    /// summary.
    fn start_summary(&mut self, finding: &HealthFinding) -> usize {
        let index = self.summaries.len();
        let is_catch_all = index >= SUMMARIES_MAX;

        let mut summary = HealthFinding::new(finding.kind, finding.namespace.as_deref(), "");
        if !is_catch_all {
            summary.target.clone_from(&finding.target);
        }
        if !is_catch_all && !finding.recurring {
            summary.cause.clone_from(&finding.cause);
            summary.reason.clone_from(&finding.reason);
        }
        // These two keep the summary in its bucket when the reports of several groups are merged.
        summary.recurring = finding.recurring;
        summary.periods.extend(finding.periods.first().cloned());

        self.summaries.push(summary);
        index
    }

    /// Subtracts the runs of `finding` from the summary that would count them, if that summary exists.
    fn subtract_from_summary(&mut self, finding: &HealthFinding) {
        // The task may have had another cause when it was counted.
        let mut summaries = self.summaries.iter();
        let similar = summaries.position(|summary| summary.count > 0 && has_same_target_and_rules(summary, finding));
        let own = self
            .summary_index(finding)
            .filter(|index| self.summaries[*index].count > 0);
        if let Some(index) = own.or(similar) {
            let summary = &mut self.summaries[index];
            summary.count = summary.count.saturating_sub(finding.count);
        }
    }

    fn lists_task_of(&self, finding: &HealthFinding) -> bool {
        self.listed.iter().any(|listed| listed.task == finding.task)
    }

    /// Lists the task of `finding` by name. If the list overflows, one task is counted in a summary instead.
    fn insert(&mut self, finding: HealthFinding) {
        // A finding without a task is only a count, such as the number of failures of expired tasks.
        if finding.task.is_none() {
            self.add_to_summary(finding);
            return;
        }

        let is_failing_recurring_task = finding.recurring && finding.kind != FindingKind::Retrying;
        let limit = if is_failing_recurring_task {
            RECURRING_TASKS_NAMED
        } else {
            TASKS_NAMED
        };

        let key = listing_sort_key(&finding);
        let position = self.listed.partition_point(|listed| listing_sort_key(listed) < key);
        self.listed.insert(position, finding);

        if self.listed.len() > limit {
            let displaced = self.listed.remove(self.index_to_displace());
            self.add_to_summary(displaced);
        }
    }

    /// The last listed task, unless that is a recent one and the only one at its target. A crowd that fails together
    /// then hides no task at another target.
    fn index_to_displace(&self) -> usize {
        let began_ms = |finding: &HealthFinding| finding.began_at.map(Timestamp::as_millis);
        let newest_ms = began_ms(&self.listed[0]).unwrap_or(0);

        let can_be_spared = |finding: &HealthFinding| {
            let is_recent = began_ms(finding).is_some_and(|at_ms| newest_ms < at_ms + TOGETHER_MS);
            let mut at_its_target = self.listed.iter().filter(|other| other.target == finding.target);
            !is_recent || at_its_target.nth(1).is_some()
        };
        let last = self.listed.len() - 1;
        self.listed.iter().rposition(can_be_spared).unwrap_or(last)
    }

    /// The heading and the suggested `xcron` subcommand for a summary, which counts the tasks that are not listed by
    /// name.
    fn summary_texts(&self, summary: &HealthFinding) -> (&'static str, &'static str) {
        match summary.kind {
            FindingKind::Task if summary.cause.as_deref() == Some(gone::CAUSE) => (
                "Further recurring tasks that a 410 has ended (they are named as you resume the others)",
                "check --details",
            ),
            // The only other `Task` finding here is a schedule that runs too rarely, such as weekly for daily periods.
            FindingKind::Task => ("Further tasks whose schedule is coarser than their period", "task list"),
            FindingKind::Overdue => (
                "Overdue runs and periods of further tasks",
                self.subcommand_for_overdue_work(),
            ),
            FindingKind::Retrying => ("Retrying runs of further tasks", RETRY_MANY),
            FindingKind::ExpiredFailures => (
                "Failed runs whose tasks have expired (check their work in your own records before you resolve them)",
                "task resolve --expired --note TEXT",
            ),
            // This is `OpenFailures`. The remaining kinds, such as `Node`, are never summarised.
            _ => ("Open failures of further tasks", RETRY_MANY),
        }
    }

    /// The `xcron` subcommand to suggest for the overdue tasks in a summary. A retry helps only if attempts have
    /// failed. The tasks that are listed by name serve as a sample to decide that.
    fn subcommand_for_overdue_work(&self) -> &'static str {
        // A finding has a `reason` only if its work has failed before.
        let has_failed_attempts = self.listed.iter().any(|finding| finding.reason.is_some());
        if has_failed_attempts {
            RETRY_MANY
        } else {
            "task list --order due"
        }
    }

    fn total(&self) -> u64 {
        self.listed
            .iter()
            .chain(&self.summaries)
            .map(|finding| finding.count)
            .sum()
    }
}

fn has_same_target_and_rules(summary: &HealthFinding, finding: &HealthFinding) -> bool {
    summary.target == finding.target && summary.alert_rules == finding.alert_rules
}

/// Sorts the newest troubles of recurring tasks first. One-shots have no `began_at`, so their oldest work is first.
fn listing_sort_key(finding: &HealthFinding) -> (Reverse<Option<Timestamp>>, Option<Timestamp>, Option<&str>) {
    (Reverse(finding.began_at), finding.since, finding.task.as_deref())
}

impl WorkSummary {
    /// Adds the finding of one task, or the count of a finding without a task. A task that is already listed
    /// individually is not counted again.
    pub fn add(&mut self, finding: HealthFinding) {
        let bucket = self.bucket_for(&finding);
        if !bucket.lists_task_of(&finding) {
            bucket.insert(finding);
        }
    }

    /// Like [`Self::add`], for a task that may already be in the count of unlisted tasks. Avoids counting its runs
    /// twice.
    pub fn add_sighting(&mut self, finding: HealthFinding) {
        let bucket = self.bucket_for(&finding);
        if !bucket.lists_task_of(&finding) {
            bucket.subtract_from_summary(&finding);
            bucket.insert(finding);
        }
    }

    /// The bucket for `finding`. Creates it if it does not exist yet.
    fn bucket_for(&mut self, finding: &HealthFinding) -> &mut Bucket {
        let Self(buckets) = self;
        let namespace = finding.namespace.clone().unwrap_or_default();
        buckets
            .entry((namespace, finding.kind, TaskSort::of(finding)))
            .or_default()
    }

    /// The number of overdue runs and periods in all namespaces.
    pub fn overdue(&self) -> u64 {
        let buckets = self.0.iter().filter(|((_, kind, _), _)| *kind == FindingKind::Overdue);
        buckets.map(|(_, bucket)| bucket.total()).sum()
    }

    /// The findings of `only_namespace`, or of all namespaces. Tasks that are not listed individually get a few summary
    /// findings per namespace and kind.
    pub fn findings(&self, only_namespace: Option<&str>) -> Vec<HealthFinding> {
        let Self(buckets) = self;
        let mut findings = Vec::new();

        for ((namespace, kind, sort), bucket) in buckets {
            if only_namespace.is_some_and(|wanted| wanted != namespace) {
                continue;
            }
            findings.extend_from_slice(&bucket.listed);

            let summaries: Vec<&HealthFinding> = bucket.summaries.iter().filter(|summary| summary.count > 0).collect();
            for &summary in &summaries {
                let (heading, subcommand) = bucket.summary_texts(summary);
                let mut finding = summary.clone();

                let which = match sort {
                    TaskSort::WithPeriods => " with a period",
                    TaskSort::Recurring if *kind != FindingKind::Task => " that recur",
                    TaskSort::Recurring | TaskSort::OneShot => "",
                };
                // Name the target and the cause only if they are needed to tell several summaries apart.
                let place = match &summary.target {
                    Some(target) if summaries.len() > 1 => format!(" at {target}"),
                    _ => String::new(),
                };
                let shares_target = summaries.iter().filter(|other| other.target == summary.target).count() > 1;
                let cause = match summary.reason.as_ref().or(summary.cause.as_ref()) {
                    Some(cause) if shares_target && !summary.recurring => format!(" ({cause})"),
                    _ => String::new(),
                };
                let at_least = if summary.at_least { "at least " } else { "" };
                finding.message = format!("{heading}{which}{place}{cause}: {at_least}{}", summary.count);
                finding.command = Some(namespace_command(namespace, subcommand));
                findings.push(finding);
            }
        }

        findings
    }
}
