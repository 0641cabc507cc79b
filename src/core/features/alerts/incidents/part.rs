//! Describes one subject of an incident: a recurring task, a target's other runs, or a health problem.

use std::cmp::Reverse;
use std::mem::take;

use crate::features::alerts::incidents::observation::{Observation, has_ended_task, one_line};
use crate::features::alerts::incidents::subject::{Subject, counts_unlisted_tasks};
use crate::features::alerts::incidents::totals::totals;
use crate::features::alerts::incidents::trouble::Trouble;
use xcron_types::health::{FindingKind, HealthFinding};

const EXAMPLES_MAX: usize = 4;
const PROBLEMS_MAX: usize = 8;

#[derive(Debug)]
pub(super) struct EntryPart {
    pub(super) trouble: Trouble,
    pub(super) observation: Observation,
    /// Whether the part is a task that has begun to fail since the previous notice.
    pub(super) is_new_task: bool,
}

impl EntryPart {
    /// Returns the part of `trouble`, and one for each of its members. `is_new` means that the trouble itself is new.
    pub(super) fn all_of(trouble: &Trouble, observation: &Observation, is_new: bool) -> Vec<Self> {
        let mut own = Self {
            trouble: trouble.clone(),
            observation: observation.clone(),
            is_new_task: is_new && trouble.subject.is_task(),
        };
        own.observation.fill_in_missing_node_addresses(&trouble.members);
        own.trouble.members.clear();

        let mut parts = Vec::new();
        for (subject, task) in take(&mut own.observation.members) {
            parts.push(Self {
                is_new_task: trouble.is_unnamed_member(&subject),
                trouble: Trouble {
                    subject,
                    label: task.label.clone(),
                    ..own.trouble.clone()
                },
                observation: task,
            });
        }

        if !parts.is_empty() {
            let findings = &mut own.observation.findings;
            findings.retain(|finding| !finding.recurring || finding.task.is_none());
        }
        if parts.is_empty() || own.observation.is_ongoing() {
            parts.push(own);
        }
        parts
    }

    /// Whether the part counts periods of tasks that the health report has no room to list.
    pub(super) fn has_unlisted_periods(&self) -> bool {
        let mut findings = self.observation.findings.iter();
        findings.any(|finding| finding.task.is_none() && !finding.periods.is_empty())
    }

    pub(super) fn is_task(&self) -> bool {
        self.trouble.subject.is_task()
    }

    /// Whether the part counts recurring tasks that the health report does not name.
    pub(super) fn has_unlisted_tasks(&self) -> bool {
        !self.is_task() && self.observation.findings.iter().any(counts_unlisted_tasks)
    }

    /// Lower ranks are more important.
    pub(super) fn rank(&self) -> u8 {
        match self.trouble.subject {
            Subject::Task(_) if self.observation.has_periods() => 0,
            Subject::Task(_) => 1,
            Subject::HealthProblem(_) if self.observation.is_critical() => 2,
            Subject::Target(_) => 3,
            Subject::HealthProblem(_) | Subject::Others => 4,
        }
    }

    /// Sorts the new tasks first, and among them and among the rest those with a period.
    pub(super) fn sort_key(&self) -> (bool, u8, Reverse<(u64, u64)>) {
        let newness = (self.observation.began_ms, self.trouble.last_failure_ms);
        (!self.is_new_task, self.rank(), Reverse(newness))
    }

    /// Says what is wrong with the subject, such as `clearing is overdue` or `105 overdue`.
    pub(super) fn description(&self) -> String {
        let Trouble { label, last_event, .. } = &self.trouble;
        let findings: Vec<&HealthFinding> = self.observation.findings.iter().collect();
        if !self.observation.is_ongoing() && last_event.is_empty() {
            return format!("{label}: briefly unfinished");
        }
        if findings.is_empty() {
            return if last_event.is_empty() { label } else { last_event }.clone();
        }

        let has_failed = |finding: &&HealthFinding| {
            finding.kind == FindingKind::OpenFailures && finding.cause.as_deref() != Some("parent")
        };
        match self.trouble.subject {
            // A problem's label is its description, which can change. The observation has the latest one.
            Subject::HealthProblem(_) => self.observation.label.clone(),
            Subject::Task(_) if findings.iter().copied().any(has_ended_task) => format!("{label} no longer runs"),
            Subject::Task(_) if findings.iter().any(has_failed) => format!("{label} failed"),
            Subject::Task(_) => format!("{label} is overdue"),
            Subject::Target(_) if !self.has_unlisted_tasks() => match findings
                .iter()
                .find_map(|finding| finding.name.as_ref().or(finding.task.as_ref()))
            {
                Some(example) => format!("{}, such as {},", totals(&findings), one_line(example, 64)),
                None => totals(&findings),
            },
            Subject::Target(_) | Subject::Others => format!("further tasks with {}", totals(&findings)),
        }
    }

    /// One example of each cause and reason, because each needs another command or another repair.
    pub(super) fn distinct_findings(&self) -> Vec<&HealthFinding> {
        let is_health_problem = self.trouble.is_health_problem();
        let limit = if is_health_problem { PROBLEMS_MAX } else { EXAMPLES_MAX };

        // A finding without a task only sums up the runs of further tasks, so it is a poor example.
        let mut findings: Vec<&HealthFinding> = self.observation.findings.iter().collect();
        findings.sort_by_key(|finding| finding.task.is_none());

        let mut distinct: Vec<&HealthFinding> = Vec::new();
        for finding in findings {
            let is_repeat = distinct.iter().any(|other| {
                if is_health_problem {
                    other.message == finding.message
                } else {
                    finding.task.is_none() || (other.cause == finding.cause && other.reason == finding.reason)
                }
            });
            if !is_repeat && distinct.len() < limit {
                distinct.push(finding);
            }
        }
        distinct
    }
}
