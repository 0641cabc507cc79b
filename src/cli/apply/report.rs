//! Formats a plan as text. No I/O.

use crate::apply::planner::{Action, Plan, Step};
use crate::apply::runs::{RunChange, Runs};
use xcron_schedule::local_time;
use xcron_types::json::RawJson;
use xcron_types::json::diff::FieldChange;
use xcron_types::text::escaped;

/// Maximum number of example runs shown for each kind of change: moved, added and removed.
const RUNS_SHOWN: usize = 3;
const VALUE_CHARS_MAX: usize = 200;

pub(super) fn text(plan: &Plan) -> String {
    let mut lines = Vec::new();
    for Step {
        action,
        kind,
        name,
        changes,
        runs,
        ..
    } in &plan.steps
    {
        let sign = match action {
            Action::Create => '+',
            Action::Update => '~',
            Action::Delete => '-',
        };
        lines.push(format!("{sign} {} {name}", kind.word()));
        lines.extend(
            changes
                .iter()
                .map(|one| change(one, runs.zone.as_deref()))
                .chain(of_runs(runs))
                .map(|line| format!("    {line}")),
        );
    }
    lines.push(if plan.steps.is_empty() {
        format!("no changes; unchanged: {}", plan.unchanged)
    } else {
        format!(
            "plan: {}, {} unchanged",
            counts(&plan.steps, ["to create", "to update", "to delete"]),
            plan.unchanged
        )
    });
    lines.iter().map(|line| escaped(line).into_owned() + "\n").collect()
}

pub(super) fn counts(steps: &[Step], words: [&str; 3]) -> String {
    let count = |(action, word)| format!("{} {word}", steps.iter().filter(|step| step.action == action).count());
    [Action::Create, Action::Update, Action::Delete]
        .into_iter()
        .zip(words)
        .map(count)
        .collect::<Vec<_>>()
        .join(", ")
}

fn change(FieldChange { field, from, to }: &FieldChange, zone: Option<&str>) -> String {
    let strings = |value: &Option<RawJson>| serde_json::from_str::<Vec<String>>(value.as_ref()?.as_str()).ok();
    // For a list of strings, such as holidays, show only the added and removed items.
    if let Some((old, new)) = strings(from).zip(strings(to)) {
        let only_in = |sign, list: &[String], other: &[String]| {
            list.iter()
                .filter(|item| !other.contains(item))
                .map(|item| format!("{sign}{item}"))
                .collect::<Vec<_>>()
        };
        let difference = [only_in('-', &old, &new), only_in('+', &new, &old)].concat();
        if !difference.is_empty() {
            return format!("{field}: {}", difference.join(" "));
        }
    }
    let [from, to] = [from, to].map(|value| {
        let text = value.as_ref().map_or("(none)", RawJson::as_str);
        if zone.is_some()
            && field.starts_with("schedule")
            && let Ok(time) = serde_json::from_str::<xcron_types::json::Timestamp>(text)
        {
            return local_time(time.as_millis(), zone);
        }
        text.char_indices()
            .nth(VALUE_CHARS_MAX)
            .map_or(text.to_owned(), |(end, _)| format!("{}...", &text[..end]))
    });
    format!("{field}: {from} -> {to}")
}

fn of_runs(runs: &Runs) -> Vec<String> {
    let mut lines = Vec::new();
    for (verb, ends) in [
        ("move", (true, true)),
        ("appear", (false, true)),
        ("vanish", (true, false)),
    ] {
        let such: Vec<&RunChange> = runs
            .changes
            .iter()
            .filter(|run| (run.from.is_some(), run.to.is_some()) == ends)
            .collect();
        if !such.is_empty() {
            lines.push(format!(
                "runs that {verb}: {}{}",
                if runs.truncated { "at least " } else { "" },
                such.len()
            ));
        }
        lines.extend(such.iter().take(RUNS_SHOWN).map(|RunChange { task, from, to }| {
            let zone = task
                .as_ref()
                .and_then(|task| runs.zones.get(task))
                .unwrap_or(&runs.zone);
            let times: Vec<String> = [from, to]
                .into_iter()
                .flatten()
                .map(|time| local_time(time.as_millis(), zone.as_deref()))
                .collect();
            format!(
                "  {}{}",
                task.as_ref().map_or(String::new(), |task| format!("{task}: ")),
                times.join(" -> ")
            )
        }));
    }
    if runs.has_fixed_delay {
        lines.push("its runs are not listed, because a fixed delay counts from the end of each run".to_owned());
    } else if runs.unknown {
        lines.push("its runs are not listed, because this plan changes its calendar too".to_owned());
    }
    lines.extend(
        (runs.cancelled > 0).then(|| format!("! running jobs and open retries that this cancels: {}", runs.cancelled)),
    );
    lines
}
