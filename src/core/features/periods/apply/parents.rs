//! Stores in a ledger whether its waiting periods are still blocked by parent tasks.

use crate::features::periods::ledger::{Entry, ParentStatus, PeriodLedger, Stage};

/// Stores whether the parent tasks (those listed in `needs`) still block a waiting period. Returns the text of an alert
/// if the wait has just become overdue.
fn update_parent_status(entry: &mut Entry, parents: &ParentStatus) -> Option<String> {
    let was_overdue = matches!(
        entry.stage,
        Stage::Waiting(ParentStatus::Unmet { is_overdue: true, .. })
    );
    entry.stage = Stage::Waiting(parents.clone());

    let ParentStatus::Unmet {
        task,
        unmet,
        is_overdue,
    } = parents
    else {
        return None;
    };
    if was_overdue || !is_overdue {
        return None;
    }

    // `task` is the parent that blocks this period, and `unmet.period` is the parent's period that is not done yet.
    let awaited = match &unmet.period {
        Some(period) => format!("period {period} of {task}"),
        None => format!("{task}, which is deleted, is unreachable or has no period"),
    };
    Some(format!("Period {} is still waiting for {awaited}.", entry.run.label()))
}

/// Calls [`update_parent_status`] for each period index in `updates`, and returns the texts of the alerts.
pub(super) fn update_parent_statuses(ledger: &mut PeriodLedger, updates: &[(u32, ParentStatus)]) -> Vec<String> {
    let mut overdue_alerts = Vec::new();
    for (index, parents) in updates {
        if let Some(entry) = ledger.entries.get_mut(index) {
            overdue_alerts.extend(update_parent_status(entry, parents));
        }
    }
    overdue_alerts
}
