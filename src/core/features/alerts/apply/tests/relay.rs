//! The way of events into messages.

use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::*;
use xcron_types::limits::{ALERT_COUNTS_MAX, ALERT_SAMPLES_MAX};

fn outbox_of(group: &MemoryGroup) -> Option<(OutboxId, Outbox)> {
    let (row, outbox) = group.rows::<Outbox>().pop()?;
    Some((OutboxId::of_row(&row)?, outbox))
}

/// Takes the group's events into its own mailboxes.
fn forward(group: &mut MemoryGroup) {
    let (id, _) = outbox_of(group).expect("there are events");
    apply(group, AlertOp::Seal(id));
    let batch = outbox_of(group).and_then(|(_, outbox)| outbox.sealed).expect("sealed");
    assert!(apply(group, AlertOp::Collect(id, batch.clone())));
    assert!(apply(group, AlertOp::Acknowledge(id, batch.number)));
}

/// Sends the message of the first mailbox, if one is due.
fn send(group: &mut MemoryGroup, at_ms: u64) -> Option<AlertMessage> {
    let mailbox = group.rows::<Mailbox>()[0].1.id.clone();
    apply(
        group,
        AlertOp::Compose {
            mailbox: mailbox.clone(),
            at_ms,
        },
    );
    let content = group.rows::<Mailbox>()[0].1.message.clone()?;
    assert!(apply(
        group,
        AlertOp::Sent {
            mailbox,
            message: content.id,
            at_ms
        }
    ));
    Some(content)
}

#[test]
fn a_storm_is_one_message_at_once_and_one_digest_with_exact_totals() {
    let mut group = group_with(failed(1), hourly());
    let mut messages = Vec::new();
    for number in 0..600 {
        let id = format!("t{number}");
        group.apply(create(&id, once(DUE, &format!("http://host{}/", number % 50))));
        run(&mut group, &id, &[500]);
        forward(&mut group);
        messages.extend(send(&mut group, DUE + number * 100));
    }
    messages.extend(send(&mut group, DUE + 60_000));
    let sizes = |message: &AlertMessage| {
        let events = &message.events;
        (events.total(), events.samples.len(), events.counts.len())
    };
    let sizes: Vec<_> = messages.iter().map(sizes).collect();
    assert_eq!(sizes, [(1, 1, 1), (599, ALERT_SAMPLES_MAX, ALERT_COUNTS_MAX)]);
    assert_eq!(group.rows::<Outbox>(), []);
}

#[test]
fn a_full_digest_keeps_the_latest_event_of_a_task_and_a_rare_recovery() {
    let mut group = group_with(failed(1), hourly());
    run(&mut group, "t", &[500, 200].repeat(20));
    run(&mut group, "t", &[500]);
    assert_eq!(
        take_events(&mut group).samples.last().map(|event| event.at_ms),
        Some(DUE + 40 * HOUR + 10)
    );
    for number in 0..20 {
        group.apply(create(&number.to_string(), hourly()));
        run(&mut group, &number.to_string(), &[500]);
    }
    run(&mut group, "t", &[200]);
    assert_eq!(take_kinds(&mut group).last(), Some(&EventKind::Recovered));
}

#[test]
fn a_group_takes_only_later_rules_unless_they_name_the_version_that_they_replace() {
    let mut group = MemoryGroup::default();
    let mut set = |revision, replaces| {
        apply(
            &mut group,
            AlertOp::SetRules {
                rules: rule_set(revision, &[]),
                replaces,
            },
        )
    };
    let taken = [(5, None), (5, None), (4, None), (3, Some(4)), (3, Some(5)), (4, None)];
    assert_eq!(
        taken.map(|(revision, replaces)| set(revision, replaces)),
        [true, false, false, false, true, true]
    );
}

#[test]
fn a_home_that_lacks_the_rule_refuses_its_events() {
    let mut group = group_with(failed(1), hourly());
    run(&mut group, "t", &[500]);
    let (id, outbox) = outbox_of(&group).expect("an event");
    let number = BatchNumber {
        generation: 1,
        log_index: 1,
    };
    let collect = AlertOp::Collect(
        id,
        EventBatch {
            number,
            events: outbox.open,
        },
    );
    assert!(!apply(&mut MemoryGroup::default(), collect));
}

#[test]
fn events_after_a_restore_are_no_repeats_though_the_log_begins_again() {
    let mut group = group_with(failed(1), hourly());
    for (generation, log_index) in [(0, 9_000), (50, 0)] {
        (group.group.generation, group.log_index) = (generation, log_index);
        run(&mut group, "t", &[500]);
        forward(&mut group);
    }
    assert_eq!(group.rows::<Mailbox>()[0].1.waiting(), 2);
}

/// Two groups with tasks and a home. Every operation that a leader has ever proposed may be applied again, at any time.
struct Cluster {
    groups: [MemoryGroup; 3],
    proposed: Vec<(usize, AlertOp)>,
    /// What each channel has got, by the id of the message.
    received: BTreeMap<String, BTreeMap<String, EventDigest>>,
    now_ms: u64,
}

const HOME: usize = 2;

impl Cluster {
    fn new() -> Self {
        let rule = Rule {
            channels: vec!["chat".to_owned(), "mail".to_owned()],
            ..rule(failed(1))
        };
        let mut group = group_with(failed(1), hourly());
        apply(&mut group, set_rules(rule_set(2, &[("default/all", rule)])));
        Self {
            groups: [group.clone(), group.clone(), group],
            proposed: Vec::new(),
            received: BTreeMap::new(),
            now_ms: DUE,
        }
    }

    fn propose(&mut self, group: usize, op: AlertOp, is_lost: bool) -> bool {
        self.proposed.push((group, op.clone()));
        !is_lost && apply(&mut self.groups[group], op)
    }

    /// A leader's round for one group. `lost` is the proposal that does not arrive now, after which the leader dies.
    fn forward(&mut self, group: usize, lost: Option<u8>) -> Option<()> {
        let (id, _) = outbox_of(&self.groups[group])?;
        self.propose(group, AlertOp::Seal(id), lost == Some(0));
        let batch = outbox_of(&self.groups[group])?.1.sealed?;
        // All groups in memory have the same home.
        let source = TaskKey((group as u128).to_be_bytes());
        let collect = AlertOp::Collect(OutboxId { source, ..id }, batch.clone());
        if self.propose(HOME, collect, lost == Some(1)) {
            self.propose(group, AlertOp::Acknowledge(id, batch.number), lost == Some(2));
        }
        None
    }

    fn send(&mut self, channel: usize, lost: Option<u8>) -> Option<()> {
        self.now_ms += 60_000;
        let read = |cluster: &Self| Some(cluster.groups[HOME].rows::<Mailbox>().get(channel)?.1.clone());
        let (mailbox, at_ms) = (read(self)?.id, self.now_ms);
        self.propose(
            HOME,
            AlertOp::Compose {
                mailbox: mailbox.clone(),
                at_ms,
            },
            lost == Some(0),
        );
        let content = read(self)?.message?;
        let message = content.id;
        if lost == Some(1) {
            let failure = SendFailure {
                since_ms: 0,
                attempts: 1,
                cause: String::new(),
                retry_ms: 0,
                is_throttled: false,
                settings: 0,
            };
            self.propose(
                HOME,
                AlertOp::NotSent {
                    mailbox,
                    message,
                    failure,
                },
                false,
            );
            return None;
        }
        let received = self.received.entry(mailbox.channel.clone()).or_default();
        let before = received.insert(message.to_string(), content.events.clone());
        assert!(
            before.is_none_or(|before| before == content.events),
            "one id, one content"
        );
        self.propose(
            HOME,
            AlertOp::Sent {
                mailbox,
                message,
                at_ms,
            },
            lost == Some(2),
        );
        None
    }
}

mod long {
    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(54), ..ProptestConfig::default() })]

        #[test]
        fn every_failure_is_in_exactly_one_message_of_each_channel(
            steps in prop::collection::vec((0..5_u8, 0..2_usize, prop::option::of(0..3_u8), any::<Index>()), 0..120),
        ) {
            let (mut cluster, mut failures) = (Cluster::new(), 0);
            for (step, which, lost, old) in steps {
                match step {
                    0 => {
                        run(&mut cluster.groups[which], "t", &[500]);
                        failures += 1;
                    }
                    1 => drop(cluster.forward(which, lost)),
                    2 => drop(cluster.send(which, lost)),
                    3 if !cluster.proposed.is_empty() => {
                        let (group, op) = old.get(&cluster.proposed).clone();
                        apply(&mut cluster.groups[group], op);
                    }
                    _ => drop(cluster.groups[which].apply(Op::Lead { node: 1 })),
                }
            }
            for which in [0, 0, 1, 1] {
                cluster.forward(which, None);
            }
            for (which, channel) in ["chat", "mail"].into_iter().enumerate() {
                cluster.send(which, None);
                cluster.send(which, None);
                let messages = cluster.received.get(channel).into_iter().flat_map(BTreeMap::values);
                prop_assert_eq!(messages.map(EventDigest::total).sum::<u64>(), failures);
            }
            prop_assert!(cluster.groups.iter().all(|group| group.rows::<Outbox>().is_empty()));
        }
    }
}
