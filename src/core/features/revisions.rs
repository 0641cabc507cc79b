//! A recurring task's record of its edits, and rollbacks (doc/reference/tasks.md#revisions).
//!
//! The leader describes an edit with `of_edit`, and logs the result in the same operation as the edit. A rollback is an
//! ordinary write-back of the definition from [`Revisions::rollback`].
//!
//! The record has no secrets, so a rollback keeps the task's present ones. Keeping old values was rejected: undoing a
//! change of the schedule would bring back a credential that has been revoked since.

use xxhash_rust::xxh3::xxh3_64;

use crate::form::callback::refuse_hidden;
use crate::form::show;
use crate::stored::{decode_task, encode_task};
use crate::task::revisions::{DEFINITIONS_BYTES_MAX, Editor, RecordedChange, RecordedEdit, Revision, Revisions};
use crate::task::{Callback, Definition, HIDDEN, Task, secret};
use xcron_types::json::{Invalid, RawJson, Timestamp, malformed};
use xcron_types::revisions::{RevisionInfo, RevisionList};
use xcron_types::v1::FieldChange;

#[cfg(test)]
mod tests;

/// The most bytes of the changes that one edit lists.
const CHANGES_BYTES_MAX: usize = 4 << 10;
/// The most characters of a field's path or value in a change.
const TEXT_CHARS_MAX: usize = 256;

/// The entries to add to `known` for the edit that turns `old` into `new`.
pub(crate) fn of_edit(known: &Revisions, old: &Task, new: &Task, editor: Editor, at_ms: u64) -> Vec<Revision> {
    let mut revisions = Vec::new();
    if known.0.last().is_none_or(|last| last.number != old.revision) {
        revisions.push(revision_of(old, None));
    }

    // This fails only for a stored body that is not JSON, which the API never accepts.
    let all_changes = show::changes(&old.definition, &new.definition).unwrap_or_default();
    let changes = changes_that_fit(&all_changes);
    let edit = RecordedEdit {
        at_ms,
        editor,
        omitted_changes: u32::try_from(all_changes.len() - changes.len()).unwrap_or(u32::MAX),
        changes,
        replaces_secret: replaces_secret(&old.definition.callback, &new.definition.callback),
    };
    revisions.push(revision_of(new, Some(edit)));
    revisions
}

fn revision_of(task: &Task, edit: Option<RecordedEdit>) -> Revision {
    let original = &task.definition.callback;
    let mut masked = task.clone();
    let callback = &mut masked.definition.callback;

    hide_headers(callback, |name| original.is_secret(name));
    for (_, url) in callback.urls_mut() {
        *url = secret::masked(url);
    }
    // A rollback computes these anew, like any other move.
    callback.set_moved_from(Vec::new());

    Revision {
        number: task.revision,
        edit,
        task: Some(encode_task(&masked)).filter(|bytes| bytes.len() <= DEFINITIONS_BYTES_MAX / 2),
        marked_headers: original.secret_headers.iter().map(|name| header_hash(name)).collect(),
    }
}

fn hide_headers(callback: &mut Callback, is_secret: impl Fn(&str) -> bool) {
    for (name, value) in &mut callback.headers {
        if is_secret(name) {
            HIDDEN.clone_into(value);
        }
    }
}

fn header_hash(name: &str) -> u64 {
    xxh3_64(name.as_bytes())
}

fn replaces_secret(old: &Callback, new: &Callback) -> bool {
    let is_replaced = |(name, value): &(String, String)| {
        let mut new_headers = new.headers.iter();
        (old.is_secret(name) || new.is_secret(name)) && new_headers.any(|other| other.0 == *name && other.1 != *value)
    };
    let has_other_secret = |old_url: &String, new_url: &String| {
        secret::restored(&secret::masked(old_url), new_url).is_ok_and(|restored| restored != *old_url)
    };

    let mut urls = old.urls().zip(new.urls());
    old.headers.iter().any(is_replaced) || urls.any(|((_, old_url), (_, new_url))| has_other_secret(old_url, new_url))
}

/// Shortens the changes, and keeps their order. Those of the body and the headers get room last, so that a large body
/// cannot hide a change of the schedule.
fn changes_that_fit(changes: &[FieldChange]) -> Vec<RecordedChange> {
    let mut by_priority: Vec<_> = changes.iter().map(shortened_change).enumerate().collect();
    by_priority.sort_by_key(|(_, change)| {
        let field = &change.field;
        (
            field.starts_with("callback.body"),
            field.starts_with("callback.headers"),
            !field.starts_with("schedule"),
        )
    });

    let mut bytes = 0;
    by_priority.retain(|(_, RecordedChange { field, from, to })| {
        bytes += field.len() + from.iter().chain(to).map(String::len).sum::<usize>();
        bytes <= CHANGES_BYTES_MAX
    });

    by_priority.sort_by_key(|(position, _)| *position);
    by_priority.into_iter().map(|(_, change)| change).collect()
}

fn shortened_change(change: &FieldChange) -> RecordedChange {
    let value = |json: &RawJson| match shortened(json.as_str()) {
        Some(start) => serde_json::Value::from(start).to_string(),
        None => json.as_str().to_owned(),
    };
    RecordedChange {
        field: shortened(&change.field).unwrap_or_else(|| change.field.clone()),
        from: change.from.as_ref().map(value),
        to: change.to.as_ref().map(value),
    }
}

/// `None` if the text is short enough.
fn shortened(text: &str) -> Option<String> {
    let (end, _) = text.char_indices().nth(TEXT_CHARS_MAX)?;
    Some(format!("{}...", &text[..end]))
}

/// An earlier definition, ready to be written back. Its secrets are `***`.
#[derive(Debug)]
pub struct Rollback {
    pub definition: Definition,
    /// Whether a secret has been replaced since that revision, and keeps its new value.
    pub keeps_newer_secret: bool,
    /// Whether the task has this definition already, apart from secrets.
    pub is_unchanged: bool,
}

impl Revisions {
    /// The list for the API. `current` is the task as it is now.
    pub fn list(&self, current: &Task) -> RevisionList {
        let mut list = RevisionList::default();
        list.current = current.revision;
        list.revisions = self.0.iter().rev().map(|revision| self.show(revision)).collect();
        list
    }

    fn show(&self, revision: &Revision) -> RevisionInfo {
        let mut shown = RevisionInfo::default();
        shown.revision = revision.number;
        shown.kept = revision.task.is_some();
        let Some(edit) = &revision.edit else { return shown };

        shown.at = Some(Timestamp::from_millis(edit.at_ms));
        shown.who.clone_from(&edit.editor.who);
        shown.note.clone_from(&edit.editor.note);
        shown.rollback_to = edit.editor.rollback_to;
        shown.omitted_changes = edit.omitted_changes;

        for RecordedChange { field, from, to } in &edit.changes {
            let header = field.strip_prefix("callback.headers.");
            let is_secret = header.is_some_and(|name| self.is_marked_since(revision.number, name));
            let value = |json: &String| {
                if is_secret {
                    RawJson::of(&HIDDEN).ok()
                } else {
                    json.parse().ok()
                }
            };
            let change = FieldChange::new(
                field.clone(),
                from.as_ref().and_then(value),
                to.as_ref().and_then(value),
            );
            shown.changes.push(change);
        }
        shown
    }

    /// Whether a client has marked this header as secret in the revision `number` or a later one.
    fn is_marked_since(&self, number: u32, header: &str) -> bool {
        let hash = header_hash(header);
        let mut later = self.0.iter().filter(|revision| revision.number >= number);
        later.any(|revision| revision.marked_headers.contains(&hash))
    }

    /// Prepares the rollback of the `current` task to the revision `number`.
    pub fn rollback(&self, number: u32, current: &Task) -> Result<Rollback, Invalid> {
        let mut definition = if number == current.revision {
            current.definition.clone()
        } else {
            self.definition(number, current)?
        };
        hide_headers(&mut definition.callback, |name| self.is_marked_since(number, name));

        let mut with_secrets = definition.clone();
        refuse_hidden(&mut with_secrets.callback, Some(&current.definition.callback)).map_err(|missing| {
            malformed(format!(
                "{missing}. Revisions keep no secrets: first give the task the URL and the secrets of revision {number} \
                 with an update, then repeat the rollback"
            ))
        })?;

        let later = self.0.iter().filter(|revision| revision.number > number);
        let mut later_edits = later.filter_map(|revision| revision.edit.as_ref());
        Ok(Rollback {
            definition,
            keeps_newer_secret: later_edits.any(|edit| edit.replaces_secret),
            is_unchanged: with_secrets.is_same(&current.definition),
        })
    }

    fn definition(&self, number: u32, current: &Task) -> Result<Definition, Invalid> {
        let revision = self.0.iter().find(|revision| revision.number == number);
        if let Some(bytes) = revision.and_then(|revision| revision.task.as_ref()) {
            let task = decode_task(bytes).map_err(|error| malformed(format!("`revision` {number}: {error}")))?;
            return Ok(task.definition);
        }

        let kept = self.0.iter().filter(|revision| revision.task.is_some());
        let kept: Vec<_> = kept.map(|revision| revision.number.to_string()).collect();
        let cause = if number == 0 || number > current.revision {
            format!("does not exist: the task is at revision {}", current.revision)
        } else if revision.is_some() {
            "is no longer kept, because the task's definitions are too large to keep them all".to_owned()
        } else {
            "is no longer kept: a recurring task remembers its last 20 edits, and a timer none".to_owned()
        };
        let advice = if kept.is_empty() {
            "Update the task instead".to_owned()
        } else {
            format!("These are kept: {}", kept.join(", "))
        };
        Err(malformed(format!("`revision` {number} {cause}. {advice}")))
    }
}
