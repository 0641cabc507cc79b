//! Events that several rules share, edits of single rules, and messages that are closed.

use super::*;
use crate::auxiliary::AuxRow;
use crate::features::alerts::sending::MessageEnd;
use crate::features::alerts::shared::{EventInbox, SharedOp, SharedOutbox};
use crate::features::runs::output::{KeptOutput, OutputUsage};
use crate::op::runs::RunsOp;
use crate::op::tracking::TrackingOp;
use crate::task::AttemptKey;

/// The task has failed twice under three rules, one of which waits for the second failure.
fn failed_twice() -> MemoryGroup {
    let mut group = group_with(failed(1), hourly());
    group.apply(Op::Tracking(Box::new(TrackingOp::Start)));
    apply(
        &mut group,
        set_rules(rule_set(
            2,
            &[
                ("default/a", rule(failed(1))),
                ("default/b", rule(failed(1))),
                ("default/c", rule(failed(2))),
            ],
        )),
    );
    run(&mut group, "t", &[500, 500]);
    group
}

/// Takes the events to their mailboxes, with each step twice.
fn relay(group: &mut MemoryGroup) -> Vec<AlertOp> {
    let (row, namespace) = (group.rows::<SharedOutbox>().remove(0).0, "default".to_owned());
    apply(group, AlertOp::Shared(SharedOp::Seal(row.clone())));
    let (number, events) = group.rows::<SharedOutbox>().remove(0).1.sealed.expect("sealed");
    let steps = [
        SharedOp::Seal(row.clone()),
        SharedOp::Collect {
            namespace: namespace.clone(),
            source: row.home,
            number,
            events,
        },
        SharedOp::Distribute(namespace),
        SharedOp::Acknowledge(row, number),
    ]
    .map(AlertOp::Shared);
    for step in steps.iter().chain(&steps) {
        apply(group, step.clone());
    }
    steps.into()
}

#[test]
fn an_event_is_stored_once_and_reaches_each_of_its_rules_once() {
    let mut group = failed_twice();
    let stored: u64 = group.rows::<SharedOutbox>()[0]
        .1
        .open
        .0
        .iter()
        .map(|(_, events)| events.total())
        .sum();
    assert_eq!((stored, group.rows::<Outbox>().len()), (2, 0));
    relay(&mut group);
    let mut waiting: Vec<u64> = group
        .rows::<Mailbox>()
        .iter()
        .map(|(_, mailbox)| mailbox.waiting())
        .collect();
    waiting.sort_unstable();
    assert_eq!((waiting, group.rows::<SharedOutbox>().len()), (vec![1, 2, 2], 0));
}

#[test]
fn an_edit_carries_only_what_has_changed_and_needs_its_base() {
    let mut group = failed_twice();
    let (copy, new) = (
        group.rows::<RuleSet>().remove(0).1,
        rule_set(9, &[("default/a", rule(failed(1))), ("default/c", rule(failed(3)))]),
    );
    let edit = AlertOp::edit(&copy, &new);
    assert!(
        matches!(&edit, AlertOp::EditRules { changed, removed, .. } if changed.rules.len() == 1 && removed.len() == 1)
    );
    assert!(!apply(&mut group, AlertOp::edit(&RuleSet::default(), &new)) && apply(&mut group, edit));
    assert_eq!(group.rows::<RuleSet>()[0].1, new);
}

#[test]
fn a_folded_message_leaves_its_counts_to_the_next() {
    let mut group = failed_twice();
    relay(&mut group);
    let before = group.rows::<Mailbox>().remove(0).1;
    apply(
        &mut group,
        AlertOp::Compose {
            mailbox: before.id.clone(),
            at_ms: 1,
        },
    );
    let message = group.rows::<Mailbox>()[0].1.message.as_ref().map(|message| message.id);
    let ending = MessageEnd::Folded(SendFailure {
        since_ms: 1,
        attempts: 2,
        cause: "spam".to_owned(),
        retry_ms: 3,
        is_throttled: false,
        settings: 4,
    });
    assert!(apply(
        &mut group,
        AlertOp::Close {
            mailbox: before.id.clone(),
            message,
            at_ms: 2,
            ending
        }
    ));
    let after = group.rows::<Mailbox>().remove(0).1;
    assert_eq!(
        (after.waiting(), after.pending.samples.len(), after.message),
        (before.waiting(), 0, None)
    );
}

#[test]
fn the_stored_bytes_are_frozen() {
    let mut group = failed_twice();
    let attempt = AttemptKey {
        fire: FireKey::scheduled(1),
        number: 2,
    };
    let mut bytes = group.rows::<SharedOutbox>()[0].1.encode();
    let mut ops = relay(&mut group);
    let mailbox = group.rows::<Mailbox>().remove(0).1.id;
    ops.extend([
        AlertOp::edit(&full_rules(), &RuleSet::default()),
        AlertOp::Close {
            mailbox,
            message: None,
            at_ms: 1,
            ending: MessageEnd::Forgotten,
        },
    ]);
    bytes.extend(
        [
            group.rows::<EventInbox>()[0].1.encode(),
            KeptOutput { attempt, bytes: 3 }.encode(),
            OutputUsage(4).encode(),
        ]
        .concat(),
    );
    let rest = (
        ops,
        RunsOp::DropOutput(vec![(key("t"), attempt)]),
        KeptOutput::row("n", key("t"), attempt),
    );
    postcard::to_extend(&rest, &mut bytes).expect("it encodes");
    assert_eq!(hex(&TaskKey::of(&bytes).0), "f8e3833950783e32ae33b6cedf9c9409");
}
