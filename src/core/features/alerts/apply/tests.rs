//! Tests of the operations on alerts: a group with rules and tasks, and the bytes that it stores.

mod conditions;
mod relay;
mod shared;

use std::collections::BTreeMap;

use super::*;
use crate::apply::testing::MemoryGroup;
use crate::auxiliary::AuxRow;
use crate::directory::Directory;
use crate::features::alerts::conditions::CheckContext;
use crate::features::alerts::message::{AlertMessage, EventDigest};
use crate::features::alerts::rows::{
    BatchNumber, Collected, EventBatch, KeptMessage, Mailbox, MailboxId, SendFailure, SentMessages,
};
use crate::features::alerts::rule::{Conditions, Rule};
use crate::features::alerts::rules::RuleSet;
use crate::op::{AttemptResult, Create, FireRef, Op, RecordAttempt, Skipped};
use crate::reason::Reason;
use crate::stored::encode_task;
use crate::target::Target;
use crate::task::testing::{cron, once, task};
use crate::task::{Captured, Definition};
use xcron_types::id::{FireId, Namespace, TaskId};

const URL: &str = "https://bank.example/clear?key=secret";
const HOUR: u64 = 3_600_000;
/// The first due time of every task.
const DUE: u64 = 1_000 * HOUR;

fn key(id: &str) -> TaskKey {
    TaskKey::of(id.as_bytes())
}

fn failed(after: u32) -> Conditions {
    Conditions {
        failed_after: Some(after),
        ..Conditions::default()
    }
}

fn rule(when: Conditions) -> Rule {
    Rule {
        channels: vec!["chat".to_owned()],
        when,
        digest_ms: 60_000,
        ..Rule::default()
    }
}

fn rule_set(revision: u64, rules: &[(&str, Rule)]) -> RuleSet {
    let rules = rules.iter().map(|(key, rule)| ((*key).to_owned(), rule.clone()));
    RuleSet::of(&Directory {
        revision,
        rules: rules.collect(),
        ..Directory::default()
    })
}

fn set_rules(rules: RuleSet) -> AlertOp {
    AlertOp::SetRules { rules, replaces: None }
}

/// Applies one operation as a log entry of its own. Returns whether it was done.
fn apply(group: &mut MemoryGroup, op: AlertOp) -> bool {
    group.log_index += 1;
    group.apply(Op::Alert(Box::new(op))) == Reply::Done
}

/// A group with the rule `default/all` and the task `t`, which was created an hour before it is due.
fn group_with(when: Conditions, definition: Definition) -> MemoryGroup {
    let mut group = MemoryGroup::default();
    assert!(apply(
        &mut group,
        set_rules(rule_set(1, &[("default/all", rule(when))]))
    ));
    group.apply(create("t", definition));
    group
}

fn hourly() -> Definition {
    cron("0 * * * *", URL)
}

/// `id` may begin with a namespace.
fn create(id: &str, definition: Definition) -> Op<'static> {
    let (namespace, own) = id.split_once('/').unwrap_or(("default", id));
    let task = Task {
        id: (TaskId::parse(own).expect("valid")).within(&Namespace::parse(namespace).expect("valid")),
        created_ms: DUE - HOUR,
        ..task(own, definition)
    };
    Op::Create(Create {
        key: key(id),
        task: encode_task(&task).into(),
        due_ms: DUE,
        target: Target::default(),
        stamp: None,
    })
}

/// The only attempt of the task's next run, which starts on time and takes 10 ms. A recurring task is due again an hour later.
fn attempt(group: &MemoryGroup, id: &str, status: u16) -> RecordAttempt {
    let state = group.state_of(key(id));
    let due_ms = state.next_due_ms.expect("it is pending");
    RecordAttempt {
        of: FireRef {
            key: key(id),
            generation: group.group.generation,
            revision: state.revision,
            fire: FireKey::scheduled(due_ms),
            expected_ms: due_ms,
            skipped: Skipped::default(),
            next_due_ms: state.is_recurring().then_some(due_ms + HOUR),
        },
        attempt: 1,
        result: if status == 200 {
            AttemptResult::Delivered
        } else {
            AttemptResult::Failed
        },
        reason: Reason::Http(status),
        is_sent: true,
        at_ms: due_ms + 10,
        took_ms: Some(10),
        expire_ms: u64::MAX,
    }
}

fn record(group: &mut MemoryGroup, settle: RecordAttempt) {
    assert_eq!(group.apply(Op::Attempted(settle, None)), Reply::Done);
}

fn run(group: &mut MemoryGroup, id: &str, statuses: &[u16]) {
    for status in statuses {
        record(group, attempt(group, id, *status));
    }
}

/// Removes the outboxes, and returns their open events.
fn take_events(group: &mut MemoryGroup) -> EventDigest {
    let version = group.rows::<RuleSet>()[0].1.version;
    let mut events = EventDigest::default();
    for (row, outbox) in group.rows::<Outbox>() {
        events.merge(outbox.open);
        assert!(apply(group, AlertOp::Discard { row, version }));
    }
    events
}

fn take_kinds(group: &mut MemoryGroup) -> Vec<EventKind> {
    take_events(group).samples.iter().map(|event| event.kind).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| format!("{byte:02x}").into_bytes())
        .map(char::from)
        .collect()
}

fn full_rules() -> RuleSet {
    let when = Conditions {
        skipped: true,
        late_ms: Some(2),
        running_longer_than_ms: Some(3),
        no_success_for_ms: Some(4),
        ..failed(1)
    };
    let rule = Rule {
        labels: [("team".to_owned(), "billing".to_owned())].into(),
        tasks: vec!["t".to_owned()],
        ..rule(when)
    };
    rule_set(5, &[("n/r", rule)])
}

fn full_message(message: FireId, fire: FireKey) -> AlertMessage {
    let events = EventDigest::from(AlertEvent {
        kind: EventKind::Recovered,
        at_ms: 8,
        task: "t".to_owned(),
        timezone: Some("Z".to_owned()),
        target: "h".to_owned(),
        run: Some(EventRun {
            id: message,
            fire,
            attempts: 9,
            reason: Some(Reason::Http(10)),
        }),
        count: 11,
        consecutive_failures: 12,
        elapsed_ms: Some(13),
        excerpt: "e".to_owned(),
        is_prominent: false,
        open_failures: 0,
    });
    AlertMessage {
        id: message,
        namespace: "n".to_owned(),
        rule: "r".to_owned(),
        created_ms: 1,
        events,
    }
}

fn every_op(batch: EventBatch, mailbox: &MailboxId, message: FireId, failure: SendFailure) -> [AlertOp; 9] {
    let number = batch.number;
    let outbox = OutboxId {
        rule: RuleId([1; 8]),
        source: TaskKey([2; 16]),
    };
    [
        AlertOp::SetRules {
            rules: RuleSet::default(),
            replaces: Some(1),
        },
        AlertOp::Inspect(
            TaskKey([3; 16]),
            CheckContext {
                at_ms: 1,
                is_sending: true,
            },
        ),
        AlertOp::Seal(outbox),
        AlertOp::Collect(outbox, batch),
        AlertOp::Acknowledge(outbox, number),
        AlertOp::Compose {
            mailbox: mailbox.clone(),
            at_ms: 1,
        },
        AlertOp::Sent {
            mailbox: mailbox.clone(),
            message,
            at_ms: 1,
        },
        AlertOp::NotSent {
            mailbox: mailbox.clone(),
            message,
            failure,
        },
        AlertOp::Discard {
            row: mailbox.row(),
            version: 1,
        },
    ]
}

#[test]
fn the_stored_bytes_are_frozen() {
    let rules = full_rules();
    let (rule, fire) = (rules.rules[0].id, FireKey::scheduled(6));
    let message = FireId::parse(&"77".repeat(16)).expect("valid");
    let number = BatchNumber {
        generation: 14,
        log_index: 15,
    };
    let batch = EventBatch {
        number,
        events: EventDigest::default(),
    };
    let mailbox = MailboxId {
        namespace: "n".to_owned(),
        channel: "c".to_owned(),
        rule,
    };
    let failure = SendFailure {
        since_ms: 1,
        attempts: 2,
        cause: "x".to_owned(),
        retry_ms: 3,
        is_throttled: true,
        settings: 4,
    };
    let mut alerted = Alerted::default();
    alerted.edit(|marks| {
        marks.no_success_since_ms = Some(1);
        marks.rules = [(
            rule,
            vec![
                DurationCondition::Late(fire),
                DurationCondition::Running(fire),
                DurationCondition::NoSuccess,
            ],
        )]
        .into();
    });
    let full = Mailbox {
        message: Some(full_message(message, fire)),
        composed: 2,
        sent_ms: Some(3),
        failure: Some(failure.clone()),
        ..Mailbox::new(mailbox.clone())
    };
    let ops = every_op(batch.clone(), &mailbox, message, failure);
    let rows = [
        rules.encode(),
        Outbox {
            sealed: Some(batch),
            open: EventDigest::default(),
        }
        .encode(),
        Collected([(1, number)].into()).encode(),
        full.encode(),
        postcard::to_vec(&alerted).expect("it encodes"),
    ];
    let ops = ops.iter().map(|op| postcard::to_vec(op).expect("it encodes"));
    let lines: Vec<String> = rows.into_iter().chain(ops).map(|bytes| hex(&bytes) + "\n").collect();
    assert_eq!(lines.concat(), include_str!("tests/golden.txt"));
}

#[test]
fn the_bytes_of_sent_messages_are_frozen() {
    let message = full_message(FireId::parse(&"77".repeat(16)).expect("valid"), FireKey::scheduled(6));
    // The test above has the bytes of a message.
    let inner = hex(&postcard::to_vec(&message).expect("it encodes"));
    let sent = SentMessages(vec![KeptMessage {
        channel: "c".to_owned(),
        message,
        sent_ms: Some(3),
        failure: Some("x".to_owned()),
    }]);
    assert_eq!(hex(&sent.encode()), format!("01010163{inner}0103010178"));
}
