//! Words the effects of a write that its author may not expect, by comparing the state before and after it.
//!
//! Definitions are compared in their JSON form, so a new field of a task or a resource needs no code here.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::value::RawValue;

use crate::form::show;
use crate::task::{Definition, Life, TaskView};
use xcron_schedule::local_time;
use xcron_types::json::RawJson;
use xcron_types::json::merge::canonical;
use xcron_types::v1::{Delivery, TaskSpec};

const REMOVALS_SHOWN: usize = 10;
const ENTRIES_SHOWN: usize = 3;
const PATH_CHARS_MAX: usize = 100;

/// The note for a channel whose hidden values change. A plan has no other way to learn of that.
pub const NEW_CHANNEL_SECRET: &str = "This write changes the channel's URL or secret.";

/// Returns the notes on a write that has turned the task `before` into `after`.
pub fn of_task(before: &TaskView, after: &TaskView) -> Vec<String> {
    let mut notes = of_definition(&before.task.definition, &after.task.definition);
    notes.extend(next_run_note(before, after));
    notes
}

/// The part of [`of_task`] that does not depend on the task's state. It quotes no removed value, which may be a secret.
pub fn of_definition(old: &Definition, new: &Definition) -> Vec<String> {
    let old_zone = old.timezone().unwrap_or("UTC");
    let new_zone = new.timezone().unwrap_or("UTC");
    let mut old_fields = chosen_fields(old);
    let new_fields = chosen_fields(new);

    // A change of zone has its own note, and entries that follow the task into that zone are not removed.
    if let (Some(before), Some(after)) = (&mut old_fields, &new_fields)
        && old_zone != new_zone
    {
        before.schedule.timezone.clone_from(&after.schedule.timezone);
        if old.bounds.exclude.len() == new.bounds.exclude.len() {
            before.schedule.exclude.clone_from(&after.schedule.exclude);
        }
        if old.schedule.entries().len() == new.schedule.entries().len() {
            before.schedule.any.clone_from(&after.schedule.any);
        }
    }

    let versions = [json_of(&old_fields), json_of(&new_fields), json_of(&new_fields)];
    let mut notes = removal_notes(versions, Quoted::Nothing);
    if old_zone != new_zone {
        notes.push(format!(
            "This write changes the time zone from {old_zone} to {new_zone}."
        ));
    }
    notes
}

/// Names the values that `old` has and `new` lacks. Both have their defaults filled in, so a value also counts as
/// removed if it changes although the `request` omits it.
pub fn of_resource<T: Serialize>(old: &T, new: &T, request: &impl Serialize) -> Vec<String> {
    removal_notes([json_of(old), json_of(new), json_of(request)], Quoted::Entries)
}

/// Like [`of_resource`], for the limits of a flow or a namespace. These are no secrets, so the note quotes them.
pub fn of_limits(old: &impl Serialize, new: &impl Serialize) -> Vec<String> {
    removal_notes([json_of(old), json_of(new), json_of(new)], Quoted::Values)
}

/// The definition without the defaults that every response shows. `None` if its stored body is corrupt.
fn chosen_fields(definition: &Definition) -> Option<TaskSpec> {
    let mut fields = show::public_spec(definition, |url| url.into()).ok()?;
    fields.delivery.take_if(|delivery| *delivery == Delivery::default());
    fields.schedule.timezone.take_if(|zone| zone == "UTC");
    fields.callback.body.take_if(|body| body.as_str() == "{}");
    fields.callback.template.take_if(|is_on| !*is_on);
    Some(fields)
}

fn json_of(value: &impl Serialize) -> RawJson {
    RawJson::of(value).expect("definitions always encode")
}

fn removal_notes([old, new, request]: [RawJson; 3], quoted: Quoted) -> Vec<String> {
    let mut removals = Removals {
        quoted,
        texts: Vec::new(),
    };
    removals.compare_objects("", old.as_str(), new.as_str(), request.as_str());

    let mut texts = removals.texts;
    if texts.is_empty() {
        return Vec::new();
    }
    if texts.len() > REMOVALS_SHOWN {
        let others = texts.split_off(REMOVALS_SHOWN).len();
        texts.push(format!("and {others} more"));
    }
    vec![format!("This write removes {}.", texts.join(", "))]
}

/// How much of the removed data a note may quote.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quoted {
    Nothing,
    /// The entries of lists, such as a rule's channels. No list of a resource holds a secret.
    Entries,
    Values,
}

/// Collects a text for each value that a write removes.
struct Removals {
    quoted: Quoted,
    texts: Vec<String>,
}

impl Removals {
    fn compare_objects(&mut self, prefix: &str, old: &str, new: &str, request: &str) {
        let mut new_members = members(new);
        if prefix.starts_with("callback.body.") {
            // In a body, null is a value like any other.
            new_members = serde_json::from_str(new).unwrap_or_default();
        }
        let requested_members = members(request);

        for (name, old) in members(old) {
            let path: String = prefix.chars().chain(name.chars()).take(PATH_CHARS_MAX).collect();
            let old = old.get();
            let new = new_members.get(&name).map(|value| value.get());
            let requested = requested_members.get(&name).map(|value| value.get());

            match new {
                Some(new) if new == old || new == "null" => {}
                Some(new) if old.starts_with('{') => {
                    self.compare_objects(&format!("{path}."), old, new, requested.unwrap_or_default());
                }
                Some(new) if !entries(old).is_subset(&entries(new)) => self.add_removed_entries(&path, old, new),
                Some(_) if requested.is_some() => {}
                _ if old == "[]" => {}
                _ if self.quoted == Quoted::Values => {
                    self.texts.push(format!("`{path}` (was {})", old.trim_matches('"')));
                }
                _ => self.texts.push(format!("`{path}`")),
            }
        }
    }

    fn add_removed_entries(&mut self, path: &str, old: &str, new: &str) {
        if self.quoted == Quoted::Nothing {
            self.texts.push(format!("entries of `{path}`"));
            return;
        }

        let shortened = |entry: &String| entry.trim_matches('"').chars().take(PATH_CHARS_MAX).collect();
        let mut removed: Vec<String> = entries(old).difference(&entries(new)).map(shortened).collect();
        if removed.len() > ENTRIES_SHOWN {
            let others = removed.split_off(ENTRIES_SHOWN).len();
            removed.push(format!("and {others} more"));
        }
        self.texts.push(format!("entries of `{path}` ({})", removed.join(", ")));
    }
}

/// The members of a JSON object that are not null. Empty for any other value.
fn members(json: &str) -> BTreeMap<String, &RawValue> {
    let mut members: BTreeMap<String, &RawValue> = serde_json::from_str(json).unwrap_or_default();
    members.retain(|_, value| value.get() != "null");
    members
}

/// The entries of a JSON array. Empty for any other value.
fn entries(json: &str) -> BTreeSet<String> {
    let entries: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
    entries.iter().map(|entry| canonical(entry.get())).collect()
}

fn next_run_note(before: &TaskView, after: &TaskView) -> Option<String> {
    let old = &before.task.definition;
    let new = &after.task.definition;
    let old_time = before
        .state
        .next_due_ms
        .map(|due_ms| local_time(due_ms, old.timezone()));
    let new_time = after.state.next_due_ms.map(|due_ms| local_time(due_ms, new.timezone()));

    // A run may have started between the two states, which moves the next due time too.
    let has_advanced = after.state.dues_past > before.state.dues_past;
    let is_same_schedule = old.schedule == new.schedule && old.bounds == new.bounds;
    let was_finished = before.state.life == Life::Finished;

    match (old_time, new_time) {
        (None, Some(to)) if was_finished => Some(format!("This write schedules the finished task again, for {to}.")),
        (None, None) if was_finished && has_advanced => Some("This write runs the finished task again.".to_owned()),
        (None, None) if was_finished && after.state.life == Life::Finished => {
            Some("The task stays finished: this write schedules no run.".to_owned())
        }
        _ if before.state.next_due_ms == after.state.next_due_ms => None,
        _ if is_same_schedule && new.schedule.is_periodic() => None,
        (None, Some(to)) => Some(format!("This write schedules a new run, for {to}.")),
        (Some(from), Some(to)) => Some(format!("This write moves the next run from {from} to {to}.")),
        (Some(from), None) if !is_same_schedule => Some(format!("After this write, the task does not run at {from}.")),
        (_, None) => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn removed_values_are_named_and_requested_changes_are_not() {
        let old = json!({"channels": ["a", "b"], "digest": "5m", "when": {"failed": {"after": 3}, "late": "1m"}});
        let request = json!({"channels": ["a"], "when": {"late": "2m"}});
        let new = json!({"channels": ["a"], "digest": "1m", "when": {"late": "2m"}});

        assert_eq!(
            of_resource(&old, &new, &request),
            ["This write removes entries of `channels` (b), `digest`, `when.failed`."]
        );
    }

    #[test]
    fn exclusions_that_follow_a_new_zone_are_not_called_removed() {
        let task =
            r#"{"schedule":{"cron":"@daily","exclude":[{"cron":"* * * * SAT"}]},"callback":{"url":"http://h/"}}"#;
        let old = crate::form::read::whole(task.as_bytes(), "default", 0).expect("valid");
        let (new, _) = crate::form::read::patched(&old, r#"{"schedule":{"timezone":"Asia/Tokyo"}}"#, 0).expect("valid");

        assert_eq!(
            of_definition(&old, &new),
            ["This write changes the time zone from UTC to Asia/Tokyo."]
        );
    }

    #[test]
    fn a_value_of_the_body_that_becomes_null_is_not_called_removed() {
        let old = json!({"callback": {"body": {"kept": 1, "gone": 2}}});
        let new = json!({"callback": {"body": {"kept": null}}});

        assert_eq!(
            of_resource(&old, &new, &new),
            ["This write removes `callback.body.gone`."]
        );
    }

    #[test]
    fn a_note_stays_short() {
        let old: Value = (0..50).map(|number| (format!("{number:x<500}"), 1)).collect();
        let note = of_resource(&old, &json!({}), &json!({})).concat();

        assert!(note.len() < 1_200 && note.ends_with("and 40 more."), "{note}");
    }
}
