//! Formats the preview that an import from a crontab or dkron shows before it changes anything. No I/O.

use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use serde_json::{Value, json};

use crate::import::found::{Job, ParsedJobs};
use crate::import::reimport::Updates;
use xcron_types::instant::rfc3339_ms;
use xcron_types::text::escaped;
use xcron_types::v1::Preview;

/// Formats the preview of an import: a table of the tasks to create, update or keep, then notes, and then the jobs that
/// cannot be imported. `previews` has the node's preview of each job's schedule, in the order of `parsed.jobs`.
pub(super) fn text(parsed: &ParsedJobs, previews: &[Preview], updates: &Updates) -> String {
    let table = if parsed.jobs.is_empty() {
        String::new()
    } else {
        jobs_table(&parsed.jobs, previews, updates)
    };

    let mut notes = notes_on_changes_and_schedules(&parsed.jobs, previews, updates);
    notes.extend_from_slice(&parsed.notes);

    table + &format_list("notes", &notes) + &format_list("not imported", &parsed.not_imported)
}

/// The JSON of what an import does with each job. `accepted` is the number of tasks that the node has accepted or has already.
pub(super) fn json(parsed: &ParsedJobs, updates: &Updates, accepted: usize, is_dry_run: bool) -> Value {
    let task = |job: &Job| json!({ "id": job.id, "from": job.file_position, "action": planned_action(job, updates) });
    let remark = |(place, text): &(String, String)| json!({ "from": place, "message": text });

    json!({
        "dry_run": is_dry_run,
        "accepted": accepted,
        "tasks": parsed.jobs.iter().map(task).collect::<Vec<_>>(),
        "notes": parsed.notes.iter().map(remark).collect::<Vec<_>>(),
        "not_imported": parsed.not_imported.iter().map(remark).collect::<Vec<_>>(),
    })
}

/// Lists what will change in each job's existing task, and the node's remarks on the job's schedule. Each note comes
/// with the position of its job in the file, such as `line 7`.
fn notes_on_changes_and_schedules(jobs: &[Job], previews: &[Preview], updates: &Updates) -> Vec<(String, String)> {
    let mut notes = Vec::new();
    for (job, preview) in jobs.iter().zip(previews) {
        let changes: &[String] = match updates.get(&job.id) {
            Some(update) => &update.changes,
            // The job has no task yet.
            None => &[],
        };
        for note in changes.iter().chain(&preview.notes) {
            notes.push((job.file_position.clone(), note.clone()));
        }
    }
    notes
}

/// Formats a table with one row for each job to import. Adds a warning if xcron would run some jobs at different times
/// than the scheduler that they come from.
fn jobs_table(jobs: &[Job], previews: &[Preview], updates: &Updates) -> String {
    let mut table = Table::new();
    table.load_style(UTF8_FULL_CONDENSED).set_header([
        "from",
        "task",
        "schedule",
        "next in the source",
        "next in xcron",
        "action",
        "command",
    ]);

    let mut differing = 0;
    for (job, preview) in jobs.iter().zip(previews) {
        let next_runs = compare_next_runs(job, preview);
        if next_runs.are_different {
            differing += 1;
        }

        let command = match &job.user {
            Some(user) => format!("(as {user}) {}", job.command),
            None => job.command.clone(),
        };

        table.add_row([
            escaped(&job.file_position).into_owned(),
            escaped(&job.id).into_owned(),
            escaped(&schedule(job)).into_owned(),
            next_runs.source_times,
            next_runs.xcron_times,
            planned_action(job, updates).to_owned(),
            escaped(&command).into_owned(),
        ]);
    }

    if differing > 0 {
        return format!("{table}\n! {differing} of them would run at different times than before\n");
    }
    format!("{table}\n")
}

/// Describes what the import will do with the job's task.
fn planned_action(job: &Job, updates: &Updates) -> &'static str {
    // A job is in `updates` only if it already has a task.
    let Some(update) = updates.get(&job.id) else {
        let starts_paused = job.task.contains_key("paused");
        return if starts_paused { "create paused" } else { "create" };
    };

    if update.is_needed() { "update" } else { "keep" }
}

fn format_list(heading: &str, entries: &[(String, String)]) -> String {
    if entries.is_empty() {
        return String::new();
    }

    let mut text = format!("{heading}:\n");
    for (place, remark) in entries {
        text.extend(["  ", &escaped(place), ": ", &escaped(remark), "\n"]);
    }
    text
}

/// A job's next run times as two table cells, with one time on each line.
struct NextRuns {
    /// The times in the scheduler that the job is imported from.
    source_times: String,
    xcron_times: String,
    /// Whether the times are known to differ.
    are_different: bool,
}

/// Formats and compares a job's next run times in its old scheduler (the source) and in xcron's `preview`.
fn compare_next_runs(job: &Job, preview: &Preview) -> NextRuns {
    let local_times: Vec<String> = preview
        .next
        .iter()
        .map(|due| due.local.clone().unwrap_or_else(|| due.at.to_string()))
        .collect();
    let xcron_times = local_times.join("\n");

    // The source's times are unknown if they depend on when that scheduler was started.
    let Some(source_ms) = &job.dues_ms else {
        return NextRuns {
            source_times: "counted from its start".to_owned(),
            xcron_times,
            are_different: false,
        };
    };

    // If the times match, show both columns in the task's time zone, which is easier to read than UTC.
    let xcron_ms = preview.next.iter().map(|due| due.at.as_millis());
    if source_ms.iter().copied().eq(xcron_ms) {
        return NextRuns {
            source_times: xcron_times.clone(),
            xcron_times,
            are_different: false,
        };
    }

    let source_times: Vec<_> = source_ms.iter().map(|due_ms| rfc3339_ms(*due_ms)).collect();
    NextRuns {
        source_times: source_times.join("\n"),
        xcron_times,
        are_different: true,
    }
}

fn schedule(job: &Job) -> String {
    let schedule = &job.task["schedule"];
    let text = ["cron", "at", "every"]
        .into_iter()
        .find_map(|field| schedule[field].as_str());
    text.unwrap_or("manual").to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::Map;

    use super::*;

    fn preview(at: &str) -> Preview {
        serde_json::from_value(json!({ "text": "", "notes": [], "next": [{ "at": at }] }))
            .expect("the answer for an interval")
    }

    #[test]
    fn a_plan_says_where_due_times_differ_and_what_is_left() {
        let job = Job {
            file_position: "line 7".to_owned(),
            id: "backup-1".to_owned(),
            command: "backup --all".to_owned(),
            user: None,
            identity: None,
            task: Map::from_iter([("schedule".to_owned(), json!({"cron": "@daily"}))]),
            dues_ms: Some(vec![1_772_323_200_000]),
        };
        let mut found = ParsedJobs::default();
        found.jobs.push(job);
        let text = super::text(&found, &[preview("2026-03-01T00:00:00.000Z")], &Updates::new());
        assert!(
            text.contains("@daily") && text.contains("backup --all") && !text.contains('!'),
            "{text}"
        );
        found.leave("line 8", "no reason");
        let text = super::text(&found, &[preview("2026-03-01T01:00:00.000Z")], &Updates::new());
        assert!(text.contains("! 1 of them"), "{text}");
        assert!(text.ends_with("not imported:\n  line 8: no reason\n"), "{text}");
    }
}
