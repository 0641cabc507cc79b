//! Channels and rules in the directory.

use super::*;
use crate::directory::{Conflict, Denied, Directory, Edit};
use crate::stored::{decode_directory, encode_directory};
use xcron_types::limits::{ALERTING_BYTES_MAX, ALERTING_ENTRIES_MAX, ALERTING_ENTRIES_PER_NAMESPACE_MAX};

fn put_channel(key: &str, path: &str) -> Edit {
    let channel = channel(ChannelKind::Slack, &format!("http://h/{path}"));
    Edit::PutChannel(key.to_owned(), Box::new(channel))
}

fn put_rule(key: &str, json: &str) -> Edit {
    Edit::PutRule(key.to_owned(), Box::new(read_rule(json).expect("valid")))
}

fn after(edits: &[Edit]) -> Directory {
    let apply = |directory: Directory, edit| directory.edited(edit).expect("possible");
    edits.iter().fold(Directory::default(), apply)
}

/// Makes edits until one has a conflict.
fn filled(edit: impl Fn(usize) -> Edit) -> (Directory, Conflict) {
    let mut directory = Directory::default();
    loop {
        let edit = edit(directory.channels.len());
        match directory.check_alerting(&edit) {
            Ok(()) => directory = directory.edited(&edit).expect("checked"),
            Err(conflict) => {
                assert_eq!(directory.edited(&edit), None);
                return (directory, conflict);
            }
        }
    }
}

#[test]
fn a_rule_names_only_channels_of_its_own_namespace() {
    let (directory, rule) = (after(&[put_channel("a/c", "")]), r#"{"channels":["c"]}"#);
    assert!(directory.edited(&put_rule("a/r", rule)).is_some());
    assert_eq!(directory.edited(&put_rule("b/r", rule)), None);
}

#[test]
fn a_channel_stays_while_a_rule_of_its_namespace_names_it() {
    let rule = put_rule("a/r", r#"{"channels":["c"]}"#);
    let directory = after(&[put_channel("a/c", ""), put_channel("a-b/c", ""), rule]);
    let remove = |key: &str| Edit::RemoveChannel(key.to_owned());
    assert_eq!(directory.edited(&remove("a/c")), None);
    assert!(directory.edited(&remove("a-b/c")).is_some());
    let unused = directory.edited(&Edit::RemoveRule("a/r".to_owned())).expect("possible");
    assert_eq!(unused.edited(&remove("a/c")).expect("unused").channels.len(), 1);
}

#[test]
fn a_rule_keeps_its_creation_and_gets_a_revision_with_each_change() {
    let first = after(&[put_channel("a/c", ""), put_rule("a/r", r#"{"channels":["c"]}"#)]);
    let later = |digest_ms| Rule {
        created_ms: 99,
        revision: 0,
        digest_ms,
        ..first.rules["a/r"].clone()
    };
    let put = |rule| first.edited(&Edit::PutRule("a/r".to_owned(), Box::new(rule)));
    assert_eq!(put(later(60_000)).as_ref(), Some(&first));
    let changed = &put(later(5_000)).expect("possible").rules["a/r"];
    assert_eq!(
        (first.rules["a/r"].revision, changed.revision, changed.created_ms),
        (2, 3, 7)
    );
}

#[test]
fn a_namespace_has_a_bounded_number_of_channels_which_it_can_still_change() {
    let (directory, conflict) = filled(|number| put_channel(&format!("a/{number}"), ""));
    assert_eq!(
        conflict,
        Conflict::Count(ALERTING_ENTRIES_PER_NAMESPACE_MAX, "channels")
    );
    assert_eq!(directory.channels.len(), ALERTING_ENTRIES_PER_NAMESPACE_MAX);
    assert!(directory.edited(&put_channel("a/0", "longer")).is_some());
    assert!(directory.edited(&put_channel("b/0", "")).is_some());
}

#[test]
fn bytes_are_bounded_for_a_namespace_and_for_the_cluster() {
    let long = "x".repeat(2_000);
    let (own, conflict) = filled(|number| put_channel(&format!("a/{number}"), &long));
    assert!(matches!(conflict, Conflict::Bytes(..)) && own.channels.len() == 32);
    let (all, conflict) = filled(|number| put_channel(&format!("{number}/c"), &long));
    assert_eq!(conflict, Conflict::Full("channels"));
    assert!((ALERTING_BYTES_MAX - 4_000..ALERTING_BYTES_MAX + 1_000).contains(&encode_directory(&all).len()));
}

#[test]
fn a_team_edits_only_its_own_and_leaves_room_for_others() {
    let (mut directory, small) = (Directory::default(), channel(ChannelKind::Slack, "http://h/"));
    for edit in [put_channel("b/c", ""), Edit::RemoveRule("b/r".to_owned())] {
        assert_eq!(directory.allows("a", &edit), Err(Denied::NotOwn));
    }
    let keys = (10..ALERTING_ENTRIES_MAX).map(|number| format!("{}/{number}", number / 10));
    directory.channels = keys.map(|key| (key, small.clone())).collect();
    assert_eq!(
        directory.allows("1", &put_channel("1/new", "")),
        Err(Denied::Share("channels"))
    );
    assert_eq!(directory.allows("1", &put_channel("1/10", "")), Ok(()));
    assert_eq!(directory.allows("a", &put_channel("a/new", "")), Ok(()));
}

#[test]
fn the_bytes_of_channels_and_rules_are_frozen() {
    let mail = r#"{"kind":"email","url":"smtp://m:1","from":"f@m","to":["t@m"],"username":"u","password":"p"}"#;
    let mail = Channel {
        sign_with: Some("s".to_owned()),
        ..read_channel(mail, None).expect("valid")
    };
    let when = r#"{"failed":{"after":2},"skipped":true,"late":"1s","running_longer_than":"2s","no_success_for":"3s"}"#;
    let rule = Rule {
        tasks: vec!["t".to_owned()],
        ..read_rule(&format!(
            r#"{{"match":{{"labels":{{"k":"v"}}}},"channels":["c"],"when":{when},"digest":"4s"}}"#
        ))
        .expect("valid")
    };
    let edits = [
        Edit::PutChannel("n/c".to_owned(), Box::new(mail)),
        Edit::PutRule("n/r".to_owned(), Box::new(rule)),
        Edit::RemoveRule("n/r".to_owned()),
        Edit::RemoveChannel("n/c".to_owned()),
    ];
    let channel = &b"\x03n/c\x05\x0asmtp://m:1\x0asmtp://m:1\x01\x01p\x01\x01s\x01\x03f@m\x01\x03t@m\x01\x01u\x01"[..];
    let rule =
        &b"\x03n/r\x01\x01k\x01v\x01\x01t\x01\x01c\x01\x02\x01\x01\xe8\x07\x01\xd0\x0f\x01\xb8\x17\xa0\x1f\x07"[..];
    let frozen = [
        [&[9], channel].concat(),
        [&[11], rule, &[0]].concat(),
        b"\x0c\x03n/r".to_vec(),
        b"\x0a\x03n/c".to_vec(),
    ];
    for (edit, bytes) in edits.iter().zip(frozen) {
        assert_eq!(postcard::to_vec(edit).expect("it encodes"), bytes);
    }
    let stored = [&[1, 2, 2, 9, 48, 1], channel, &[10, 32, 1], rule, &[2]].concat();
    assert_eq!(encode_directory(&after(&edits[..2])), stored);
    assert_eq!(decode_directory(&stored), Ok(after(&edits[..2])));
    assert_eq!(encode_directory(&after(&edits)), [1, 4, 0]);
    let kinds = ChannelKind::ALL.map(|(name, _)| name);
    assert_eq!(
        kinds,
        [
            "slack",
            "dingtalk",
            "feishu",
            "wecom",
            "webhook",
            "email",
            "pagerduty",
            "teams",
            "discord"
        ]
    );
}
