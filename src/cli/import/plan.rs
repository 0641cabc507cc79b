//! Formats the preview that an import from a crontab or dkron shows before it changes anything. No I/O.

use comfy_table::Table;
use comfy_table::presets::UTF8_FULL_CONDENSED;

use crate::import::found::{Found, Job};
use crate::import::reimport::Updates;
use xcron_types::instant::rfc3339_ms;
use xcron_types::text::escaped;
use xcron_types::v1::Preview;

/// Formats the table of tasks to create, update or keep, followed by notes and by the jobs that cannot be imported.
pub(super) fn text(found: &Found, previews: &[Preview], updates: &Updates) -> String {
    let (mut text, mut differing, mut notes) = (String::new(), 0, Vec::new());
    if !found.jobs.is_empty() {
        let mut table = Table::new();
        let header = [
            "from",
            "task",
            "schedule",
            "next in the source",
            "next in xcron",
            "action",
            "command",
        ];
        table.load_style(UTF8_FULL_CONDENSED).set_header(header);
        for (job, preview) in found.jobs.iter().zip(previews) {
            let (old, new, differs) = next_runs(job, preview);
            differing += usize::from(differs);
            let update = updates.get(&job.id);
            let action = match update {
                None if job.task.contains_key("paused") => "create paused",
                None => "create",
                Some(None) => "keep",
                Some(Some(_)) => "update",
            };
            let changes = update.into_iter().flatten().flat_map(|update| &update.changes);
            notes.extend(
                changes
                    .chain(&preview.notes)
                    .map(|note| (job.place.clone(), note.clone())),
            );
            let command = job
                .user
                .as_ref()
                .map_or(job.command.clone(), |user| format!("(as {user}) {}", job.command));
            let [place, id, schedule, command] =
                [&job.place, &job.id, &schedule(job), &command].map(|cell| escaped(cell).into_owned());
            table.add_row([place, id, schedule, old, new, action.to_owned(), command]);
        }
        text = format!("{table}\n");
    }
    if differing > 0 {
        text = format!("{text}! {differing} of them would run at different times than before\n");
    }
    notes.extend_from_slice(&found.notes);
    text + &list("notes", &notes) + &list("not imported", &found.left)
}

fn list(heading: &str, entries: &[(String, String)]) -> String {
    if entries.is_empty() {
        return String::new();
    }
    let line = |text, (place, why): &(String, String)| format!("{text}  {}: {}\n", escaped(place), escaped(why));
    entries.iter().fold(format!("{heading}:\n"), line)
}

/// Returns the job's next run times in the source scheduler, its next run times in xcron, and whether they differ.
fn next_runs(job: &Job, Preview { next, .. }: &Preview) -> (String, String, bool) {
    let local: Vec<String> = next
        .iter()
        .map(|due| due.local.clone().unwrap_or_else(|| due.at.to_string()))
        .collect();
    let local = local.join("\n");
    match &job.dues_ms {
        None => ("counted from its start".to_owned(), local, false),
        // If the times match, show both columns in the task's time zone, which is easier to read than UTC.
        Some(old) if old.iter().copied().eq(next.iter().map(|due| due.at.as_millis())) => (local.clone(), local, false),
        Some(old) => (
            old.iter().map(|due| rfc3339_ms(*due)).collect::<Vec<_>>().join("\n"),
            local,
            true,
        ),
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
    use serde_json::{Map, json};

    use super::*;

    fn preview(at: &str) -> Preview {
        serde_json::from_value(json!({ "text": "", "notes": [], "next": [{ "at": at }] }))
            .expect("the answer for an interval")
    }

    #[test]
    fn a_plan_says_where_due_times_differ_and_what_is_left() {
        let job = Job {
            place: "line 7".to_owned(),
            id: "backup-1".to_owned(),
            command: "backup --all".to_owned(),
            user: None,
            identity: None,
            task: Map::from_iter([("schedule".to_owned(), json!({"cron": "@daily"}))]),
            dues_ms: Some(vec![1_772_323_200_000]),
        };
        let mut found = Found::default();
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
