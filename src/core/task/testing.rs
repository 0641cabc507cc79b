//! Tasks for tests: definitions with default values, which a test changes where it needs to.

use super::{
    Bounds, Callback, Definition, Delivery, HistoryLimit, Misfire, Overlap, Schedule, Task, TaskState, TaskView,
};
use crate::features::periods::ledger::{LedgerMetadata, PeriodLedger};
use crate::stored::{definition_summary_of, encode_task};
use crate::target::target_in;
use xcron_schedule::period::Unit;
use xcron_types::id::TaskId;

/// A one-shot at this instant, with this URL and an empty body.
pub fn once(at_ms: u64, url: &str) -> Definition {
    Definition {
        name: String::new(),
        labels: Vec::new(),
        schedule: Schedule::Once { at_ms },
        bounds: Bounds::default(),
        misfire: Misfire::default(),
        overlap: Overlap::default(),
        callback: Callback {
            url: url.to_owned(),
            body: b"{}".to_vec(),
            ..Callback::default()
        },
        retry: None,
        delivery: Delivery::AtLeastOnce,
        retention_ms: None,
        outset: None,
        period: None,
        overdue_after_ms: None,
        unexpected_api: None,
        owner: None,
        flow: None,
        history: HistoryLimit::default(),
    }
}

/// The same with a crontab line, in UTC.
pub fn cron(expression: &str, url: &str) -> Definition {
    let schedule = Schedule::Cron {
        expression: expression.to_owned(),
        timezone: "UTC".to_owned(),
    };
    Definition {
        schedule,
        ..once(0, url)
    }
}

/// The first revision of a task with this definition.
pub fn task(id: &str, definition: Definition) -> Task {
    Task {
        id: TaskId::parse(id).expect("valid"),
        definition,
        created_ms: 1,
        revision: 1,
    }
}

/// A new task that is due at this instant.
pub fn view(task: Task, due_ms: u64) -> TaskView {
    let state = TaskState {
        revision: task.revision,
        definition_summary: definition_summary_of(&encode_task(&task)),
        ..TaskState::new(
            due_ms,
            target_in(task.id.other_namespace(), &task.definition.callback.url),
        )
    };
    TaskView { task, state }
}

/// An empty ledger of days that is not upgraded.
pub fn old_ledger() -> PeriodLedger {
    PeriodLedger::new(Unit::Day, 0)
}

/// An empty ledger of days, in the current format.
pub fn upgraded_ledger() -> PeriodLedger {
    let mut ledger = old_ledger();
    ledger.metadata = Some(LedgerMetadata::default());
    ledger
}
