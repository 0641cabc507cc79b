//! Counts the unfinished runs and periods of some findings. A count that may be too low says "at least".

use std::collections::BTreeSet;

use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::text::thousands;

/// Returns a text such as `105 overdue, 1 failed`, which is empty if nothing is unfinished.
pub(super) fn totals(findings: &[&HealthFinding]) -> String {
    let mut overdue = 0;
    let mut failed = 0;
    for finding in findings {
        match finding.kind {
            FindingKind::Overdue => overdue += finding.count,
            // A period that has waited too long for its parent is listed as a failure, but has not run.
            FindingKind::OpenFailures if finding.cause.as_deref() == Some("parent") => overdue += finding.count,
            FindingKind::OpenFailures => failed += finding.count,
            _ => {}
        }
    }

    let overlap = Overlap::of(findings.iter().copied());
    let mut parts = Vec::new();
    for (count, word) in [(overdue.saturating_sub(overlap.count), "overdue"), (failed, "failed")] {
        if count > 0 {
            parts.push(format!("{} {word}", thousands(count)));
        }
    }

    let is_exact = overlap.is_exact && findings.iter().all(|finding| !finding.at_least);
    if is_exact || parts.is_empty() {
        parts.join(", ")
    } else {
        format!("at least {}", parts.join(", "))
    }
}

/// The periods that are counted twice, because a failed period also becomes overdue.
pub(super) struct Overlap {
    /// An upper bound, unless `is_exact`.
    pub(super) count: u64,
    is_exact: bool,
}

impl Overlap {
    pub(super) fn of<'f>(findings: impl Iterator<Item = &'f HealthFinding>) -> Self {
        let mut overdue = 0;
        let mut failed = 0;
        let mut periods = BTreeSet::new();
        let mut has_all_labels = true;

        for finding in findings.filter(|finding| !finding.periods.is_empty()) {
            match finding.kind {
                FindingKind::Overdue => overdue += finding.count,
                FindingKind::OpenFailures => failed += finding.count,
                _ => continue,
            }
            has_all_labels &= finding.task.is_some() && finding.count == finding.periods.len() as u64;
            for period in &finding.periods {
                periods.insert((&finding.namespace, &finding.task, period));
            }
        }

        let count = if has_all_labels {
            overdue + failed - periods.len() as u64
        } else {
            overdue.min(failed)
        };
        Self {
            count,
            is_exact: has_all_labels || count == 0,
        }
    }
}
