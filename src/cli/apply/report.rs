//! Formats a plan as text. No I/O.

use crate::apply::planner::{Action, Plan, Step};
use crate::apply::runs::{RunChange, Runs};
use xcron_schedule::local_time;
use xcron_types::json::{RawJson, Timestamp};
use xcron_types::text::escaped;
use xcron_types::v1::FieldChange;

/// Maximum number of example runs shown for each kind of change: moved, added and removed.
const RUNS_SHOWN: usize = 3;
const VALUE_CHARS_MAX: usize = 200;

/// Formats a plan like a diff: a line for each step with its details below, and then the totals.
pub(super) fn text(plan: &Plan) -> String {
    let mut lines = Vec::new();
    for step in &plan.steps {
        let sign = match step.action {
            Action::Create => '+',
            Action::Update => '~',
            Action::Delete => '-',
        };
        lines.push(format!("{sign} {} {}", step.kind.word(), step.name));

        let zone = step.runs.zone.as_deref();
        let changes = step.changes.iter().map(|change| describe_change(change, zone));
        for detail in changes.chain(describe_runs(&step.runs)) {
            lines.push(format!("    {detail}"));
        }
    }

    if plan.steps.is_empty() {
        lines.push(format!("no changes; unchanged: {}", plan.unchanged));
    } else {
        let counts = format_action_counts(&plan.steps, ["to create", "to update", "to delete"]);
        lines.push(format!("plan: {counts}, {} unchanged", plan.unchanged));
    }

    // Escape control characters, so that stored names and values cannot affect the terminal.
    lines.iter().map(|line| escaped(line).into_owned() + "\n").collect()
}

/// Formats the numbers of creates, updates and deletes. Each is followed by its word from `words`, in that order.
pub(super) fn format_action_counts(steps: &[Step], words: [&str; 3]) -> String {
    let count = |(action, word)| format!("{} {word}", steps.iter().filter(|step| step.action == action).count());
    [Action::Create, Action::Update, Action::Delete]
        .into_iter()
        .zip(words)
        .map(count)
        .collect::<Vec<_>>()
        .join(", ")
}

pub(crate) fn describe_change(change: &FieldChange, zone: Option<&str>) -> String {
    let field = &change.field;
    if let Some(difference) = list_difference(change) {
        return format!("{field}: {difference}");
    }

    // Outside the schedule, a string that looks like a time may be the user's own data.
    let zone = if field.starts_with("schedule") { zone } else { None };
    let from = describe_value(change.from.as_ref(), zone);
    let to = describe_value(change.to.as_ref(), zone);
    format!("{field}: {from} -> {to}")
}

/// The removed and added items of a list of strings, such as holidays. `None` if there are none, or for other values.
fn list_difference(change: &FieldChange) -> Option<String> {
    let old: Vec<String> = serde_json::from_str(change.from.as_ref()?.as_str()).ok()?;
    let new: Vec<String> = serde_json::from_str(change.to.as_ref()?.as_str()).ok()?;

    let mut items = Vec::new();
    for removed in old.iter().filter(|item| !new.contains(item)) {
        items.push(format!("-{removed}"));
    }
    for added in new.iter().filter(|item| !old.contains(item)) {
        items.push(format!("+{added}"));
    }

    if items.is_empty() { None } else { Some(items.join(" ")) }
}

/// Shortens a JSON value for display. With a `zone`, a timestamp is shown as a local time.
fn describe_value(value: Option<&RawJson>, zone: Option<&str>) -> String {
    let text = value.map_or("(none)", RawJson::as_str);
    if zone.is_some()
        && let Ok(time) = serde_json::from_str::<Timestamp>(text)
    {
        return local_time(time.as_millis(), zone);
    }

    match text.char_indices().nth(VALUE_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// Returns the lines that say how many runs a step moves, adds, removes or cancels, with a few examples.
fn describe_runs(runs: &Runs) -> Vec<String> {
    let mut lines = Vec::new();
    lines.extend(describe_matching_runs(runs, "move", RunChange::is_moved));
    lines.extend(describe_matching_runs(runs, "appear", RunChange::is_added));
    lines.extend(describe_matching_runs(runs, "vanish", RunChange::is_removed));

    if runs.unknown {
        lines.push(format!("its runs are not listed, because {}", runs.why_unknown));
    }

    if runs.cancelled > 0 {
        lines.push(format!(
            "! running jobs and open retries that this cancels: {}",
            runs.cancelled
        ));
    }
    lines
}

/// Describes the changed runs that pass `test`: a heading with the `verb` and their number, such as "runs that move:
/// 12", and a line for each of the first few. Returns no lines if there are no such runs.
fn describe_matching_runs(runs: &Runs, verb: &str, test: fn(&RunChange) -> bool) -> Vec<String> {
    let matching: Vec<&RunChange> = runs.changes.iter().filter(|run| test(run)).collect();
    if matching.is_empty() {
        return Vec::new();
    }

    let at_least = if runs.truncated { "at least " } else { "" };
    let mut lines = vec![format!("runs that {verb}: {at_least}{}", matching.len())];
    lines.extend(matching.iter().take(RUNS_SHOWN).map(|run| describe_run(run, runs)));
    lines
}

/// Formats a run's old and new due time, in the zone of its task.
fn describe_run(run: &RunChange, runs: &Runs) -> String {
    let task_zone = run.task.as_ref().and_then(|task| runs.zones.get(task));
    let zone = task_zone.unwrap_or(&runs.zone).as_deref();

    let due_times = [run.from, run.to].into_iter().flatten();
    let local_times: Vec<String> = due_times.map(|time| local_time(time.as_millis(), zone)).collect();
    let times = local_times.join(" -> ");

    match &run.task {
        Some(task) => format!("  {task}: {times}"),
        None => format!("  {times}"),
    }
}
