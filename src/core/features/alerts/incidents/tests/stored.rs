//! How updates of an incident log are applied and encoded.

use super::*;
use crate::apply::testing::MemoryGroup;
use crate::features::alerts::rules::RuleSet;
use crate::features::alerts::shared::SharedOp;
use crate::op::alert::AlertOp;
use crate::op::{Op, Reply};

fn shared(op: SharedOp) -> Op<'static> {
    Op::Alert(Box::new(AlertOp::Shared(op)))
}

#[test]
fn an_update_that_is_proposed_twice_queues_one_notice() {
    let chat = Chat::new();
    let mut group = MemoryGroup::default();
    let rules = RuleSet::of(&chat.directory);
    group.apply(Op::Alert(Box::new(AlertOp::SetRules { rules, replaces: None })));

    let update = IncidentUpdate {
        mailbox: chat.mailbox.id,
        log: chat.log,
        notice: Some(("xcron: text".to_owned(), 1)),
    };
    let replies = [(); 2].map(|()| group.apply(shared(SharedOp::UpdateIncidents(Box::new(update.clone())))));
    assert_eq!(replies, [Reply::Done, Reply::Changed]);

    let (_, mailbox) = &group.rows::<Mailbox>()[0];
    assert_eq!(
        mailbox.message.as_ref().and_then(AlertMessage::notice),
        Some(("xcron: text", 1))
    );
}

#[test]
fn the_bytes_of_an_update_are_frozen() {
    let mut incident = Trouble::new(Subject::Target("t".to_owned()), 1);
    incident.failing_since_ms = Some(0);
    incident.settle_ms = 2;
    incident.stage = Stage::ReportedOngoing;
    incident.notice_due_ms = Some(3);
    incident.reported_severity = 4;
    incident.causes.insert("s".to_owned());
    let update = IncidentUpdate {
        mailbox: MailboxId {
            namespace: "n".to_owned(),
            channel: "c".to_owned(),
            rule: crate::task::RuleId([9; 8]),
        },
        log: IncidentLog {
            version: 5,
            last_notice_ms: 6,
            late_runs_seen_until_ms: 7,
            troubles: vec![incident],
            ..IncidentLog::default()
        },
        notice: Some(("x".to_owned(), 8)),
    };

    let mailbox = [&[5, 1, b'n', 1, b'c'][..], &[9; 8]].concat();
    let log = [&[5][..], &[0; 10], &[6, 7, 1]].concat();
    let incident = [1, 1, b't', 0, 0, 1, 1, 0, 2, 2, 1, 3, 0, 4, 1, 1, b's', 0, 0, 1, 0];
    let bytes = [&mailbox[..], &log, &incident, &[1, 1, b'x', 8]].concat();
    let encode = |op| postcard::to_vec(&op).expect("it encodes");
    assert_eq!(encode(SharedOp::UpdateIncidents(Box::new(update.clone()))), bytes);
    assert_eq!(
        encode(SharedOp::UpdateTeamIncidents(Box::new(update))),
        [&[7][..], &bytes[1..]].concat()
    );
}

#[test]
fn who_may_read_a_notice_does_not_depend_on_its_text() {
    for (is_for_team, text) in [(true, "xcron: job in namespace x"), (false, "xcron: Node a is down")] {
        let chat = Chat::new();
        let mut group = MemoryGroup::default();
        let rules = RuleSet::of(&chat.directory);
        group.apply(Op::Alert(Box::new(AlertOp::SetRules { rules, replaces: None })));

        let update = Box::new(IncidentUpdate {
            mailbox: chat.mailbox.id,
            log: chat.log,
            notice: Some((text.to_owned(), 1)),
        });
        group.apply(shared(if is_for_team {
            SharedOp::UpdateTeamIncidents(update)
        } else {
            SharedOp::UpdateIncidents(update)
        }));

        let mut message = group.rows::<Mailbox>()[0].1.message.clone().expect("a message");
        message.redact_for_team();
        assert_eq!(message.notice(), Some((if is_for_team { text } else { "" }, 1)));
    }
}
