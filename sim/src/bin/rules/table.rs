//! The table of outcomes in doc/start/rules.md, as the model predicts them.

use crate::case::{Case, FIRST_DUE, HOUR, MINUTE, Meanwhile, TASKS, TaskKind, Times, Trouble};
use crate::model::{self, Fate};

const COLUMNS: [(&str, Trouble); 5] = [
    ("No connection", Trouble::NoConnection),
    ("404", Trouble::Status(404)),
    ("502", Trouble::Status(502)),
    ("xcron down, or flow paused", Trouble::FlowPause { has_end: false }),
    ("Task paused", Trouble::TaskPause { has_end: false }),
];

/// The manual's table: the outcome of a lone task's first due time when the trouble lasts for 80 minutes.
pub fn markdown() -> String {
    let headings = COLUMNS.map(|(heading, _)| heading).join(" | ");
    let mut lines = vec![
        format!("| Task | {headings} |"),
        format!("|---{}|", "|---".repeat(COLUMNS.len())),
    ];

    for task in TASKS {
        let cells = COLUMNS.map(|(_, trouble)| outcome(task, trouble)).join(" | ");
        lines.push(format!("| {} | {cells} |", name(task)));
    }
    lines.join("\n") + "\n"
}

fn name(task: TaskKind) -> &'static str {
    match task {
        TaskKind::Timer => "Timer",
        TaskKind::Latest => "Hourly, `latest`",
        TaskKind::All => "Hourly, `all`",
        TaskKind::Skip => "Hourly, `skip`",
        TaskKind::Grace => "Timer with a `grace` of an hour",
        TaskKind::Exclude => "Daily, and the trouble ends in its `exclude`",
        TaskKind::Period => "Hourly `period`",
        TaskKind::AtMostOnce => "At-most-once timer",
        TaskKind::LongJob => "Timer that starts a long job",
        TaskKind::Original => "Timer of the original API",
    }
}

fn outcome(task: TaskKind, trouble: Trouble) -> &'static str {
    let times = Times::FIXED;
    let case = Case {
        task,
        trouble,
        meanwhile: Meanwhile::Nothing,
        times,
    };

    match model::fate(&case, FIRST_DUE) {
        Fate::DoneBy(time) if time <= times.until + MINUTE => "within a minute",
        Fate::DoneBy(time) if time < times.until + HOUR => "when that has ended",
        Fate::DoneBy(_) => "within an hour",
        Fate::Open => "at its next attempt",
        Fate::Undone if model::open_failures(&case) > 0 => "open failure",
        Fate::Undone | Fate::Dropped
            if task == TaskKind::Latest && trouble != (Trouble::TaskPause { has_end: false }) =>
        {
            "replaced"
        }
        Fate::Undone if task == TaskKind::Skip && !model::sends_nothing(trouble) => "failed",
        Fate::Undone => "skipped, reported",
        Fate::Dropped => "skipped",
    }
}
