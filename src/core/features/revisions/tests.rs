//! The record of edits is bounded, has no secrets, and keeps its bytes.

use super::*;
use crate::auxiliary::{AuxKind, AuxRow};
use crate::op::{EncodedOps, Op, decode, join};
use crate::task::testing::{once, task};
use xcron_types::id::TaskKey;

/// A task with its record.
struct Edited(Task, Revisions);

impl Edited {
    fn new() -> Self {
        Self(task("t", once(1, "http://h/")), Revisions::default())
    }

    fn edit(&mut self, change: impl FnOnce(&mut Definition)) {
        let old = self.0.clone();
        change(&mut self.0.definition);
        self.0.revision += 1;

        let newer = of_edit(&self.1, &old, &self.0, Editor::default(), 5);
        self.1.add(&newer);
    }

    fn list(&self) -> Vec<RevisionInfo> {
        self.1.list(&self.0).revisions
    }

    fn refusal(&self, number: u32) -> String {
        self.1.rollback(number, &self.0).expect_err("refused").message
    }
}

fn header(name: &str, value: &str) -> Vec<(String, String)> {
    vec![(name.to_owned(), value.to_owned())]
}

#[test]
fn each_of_the_last_twenty_edits_can_be_undone() {
    let mut edited = Edited::new();
    for revision in 2..=30 {
        edited.edit(|task| task.name = revision.to_string());
    }

    assert_eq!(edited.list().iter().filter(|entry| entry.at.is_some()).count(), 20);
    assert_eq!(edited.1.rollback(10, &edited.0).expect("kept").definition.name, "10");
    assert!(edited.refusal(9).contains("no longer kept"));
    assert!(edited.refusal(31).contains("does not exist"));
}

#[test]
fn an_edit_after_an_unrecorded_revision_can_be_undone() {
    let mut edited = Edited::new();
    edited.edit(|task| task.name = "a".to_owned());
    (edited.0.revision, edited.0.definition.name) = (3, "b".to_owned());
    edited.edit(|task| task.name = "c".to_owned());

    assert_eq!(edited.1.rollback(3, &edited.0).expect("kept").definition.name, "b");
}

#[test]
fn a_large_task_lists_all_edits_in_bounded_space() {
    let mut edited = Edited::new();
    for revision in 2..=30 {
        let fields: Vec<_> = (0..100)
            .map(|field| format!(r#""{field}":"{revision:0>600}""#))
            .collect();
        edited.edit(|task| {
            task.callback.body = format!("{{{}}}", fields.join(",")).into_bytes();
            task.name = revision.to_string();
        });
    }

    assert!(edited.1.encode().len() < 300 << 10);
    let list = edited.list();
    assert_eq!(list.len(), 21);
    assert!(list[0].omitted_changes > 0 && list[0].changes.iter().any(|change| change.field == "name"));
    assert!(list[1].kept && edited.refusal(10).contains("too large"));
}

#[test]
fn no_secret_is_stored() {
    let mut edited = Edited::new();
    for secret in ["first-secret", "second-secret"] {
        edited.edit(|task| {
            task.callback.headers = header("authorization", secret);
            task.callback.url = format!("http://h/?token={secret}");
        });
    }

    assert!(!String::from_utf8_lossy(&edited.1.encode()).contains("-secret"));
    let rollback = edited.1.rollback(2, &edited.0).expect("kept");
    assert!(rollback.keeps_newer_secret && rollback.is_unchanged);
}

#[test]
fn a_header_that_is_marked_later_is_hidden_in_earlier_revisions() {
    let mut edited = Edited::new();
    edited.edit(|task| task.callback.headers = header("x-a", "precious"));
    edited.edit(|task| task.callback.secret_headers = vec!["x-a".to_owned()]);

    assert!(!format!("{:?}", edited.list()).contains("precious"));
    let rollback = edited.1.rollback(2, &edited.0).expect("kept");
    assert_eq!(rollback.definition.callback.headers, header("x-a", HIDDEN));
}

#[test]
fn a_rollback_sends_no_secret_to_another_host() {
    let mut edited = Edited::new();
    edited.edit(|task| task.callback.headers = header("authorization", "s"));
    edited.edit(|task| task.callback.url = "http://other/".to_owned());

    assert!(edited.refusal(2).contains("Revisions keep no secrets"));
}

#[test]
fn the_bytes_are_frozen() {
    let edit = RecordedEdit {
        at_ms: 3,
        editor: Editor {
            who: Some("w".to_owned()),
            note: Some("n".to_owned()),
            rollback_to: Some(4),
        },
        changes: vec![RecordedChange {
            field: "f".to_owned(),
            from: None,
            to: Some("5".to_owned()),
        }],
        omitted_changes: 6,
        replaces_secret: true,
    };
    let revisions = vec![Revision {
        number: 2,
        edit: Some(edit),
        task: Some(vec![7]),
        marked_headers: vec![8],
    }];
    let bytes = b"\x01\x02\x01\x03\x01\x01w\x01\x01n\x01\x04\x01\x01f\x00\x01\x015\x06\x01\x01\x01\x07\x01\x08";
    assert_eq!(Revisions(revisions.clone()).encode(), [&[1], &bytes[..]].concat());
    assert_eq!((AuxKind::Revisions as u8, header_hash("")), (23, 0x2d06_8005_38d3_94c2));

    let op = Op::Recorded(TaskKey([0xab; 16]), revisions, Box::new(Op::Lead { node: 9 }));
    let entry = join([EncodedOps::one(&op)].iter());
    assert_eq!(entry, [&[1, 1, 34][..], &[0xab; 16], bytes, &[0, 9]].concat());
    assert_eq!(decode(&entry), Ok(vec![op]));
}
