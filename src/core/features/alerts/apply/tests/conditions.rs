//! Which events a rule raises.

use EventKind::{Failed, Late, NoSuccess, Recovered, RunningTooLong};

use super::*;
use crate::features::alerts::conditions::overdue;
use crate::op::{Delete, Pause, Redrive, SkipNext, Stamp};
use crate::task::Schedule;
use crate::task::job::{JobTerms, LongJob};

fn inspect(group: &mut MemoryGroup, at_ms: u64) -> Vec<EventKind> {
    let look = CheckContext {
        at_ms,
        is_sending: false,
    };
    apply(group, AlertOp::Inspect(key("t"), look));
    take_kinds(group)
}

fn late(late_ms: u64) -> Conditions {
    Conditions {
        late_ms: Some(late_ms),
        ..Conditions::default()
    }
}

fn no_success_for(ms: u64) -> Conditions {
    Conditions {
        no_success_for_ms: Some(ms),
        ..Conditions::default()
    }
}

fn pause(group: &mut MemoryGroup) {
    let pause = Pause {
        key: key("t"),
        revision: 1,
        until_ms: None,
        note: String::new(),
        stamp: Stamp::default(),
    };
    assert_eq!(group.apply(Op::Pause(pause)), Reply::Done);
}

#[test]
fn an_event_describes_its_run_and_quotes_the_response() {
    let schedule = Schedule::Cron {
        expression: "0 1 * * *".to_owned(),
        timezone: "Asia/Shanghai".to_owned(),
    };
    let mut group = group_with(failed(1), Definition { schedule, ..hourly() });
    let response = Captured::Response {
        status: 500,
        content_type: None,
        body: "ledger is locked\n".into(),
        is_truncated: false,
        rejection: None,
    };
    group.apply(Op::Attempted(attempt(&group, "t", 500), Some(Box::new(response))));
    let fire = FireKey::scheduled(DUE);
    let wanted = AlertEvent {
        kind: Failed,
        at_ms: DUE + 10,
        task: "t".to_owned(),
        timezone: Some("Asia/Shanghai".to_owned()),
        target: "https://bank.example".to_owned(),
        run: Some(EventRun {
            id: fire.id(key("t"), 1),
            fire,
            attempts: 1,
            reason: Some(Reason::Http(500)),
        }),
        count: 1,
        consecutive_failures: 1,
        elapsed_ms: None,
        excerpt: "ledger is locked".to_owned(),
        is_prominent: false,
        open_failures: 0,
    };
    assert_eq!(take_events(&mut group).samples, [wanted]);
}

#[test]
fn a_rule_matches_by_namespace_labels_and_ids() {
    let labels = |team: &str| vec![("team".to_owned(), team.to_owned())];
    let by_label = Rule {
        labels: BTreeMap::from_iter(labels("billing")),
        ..rule(failed(1))
    };
    let by_id = Rule {
        tasks: vec!["b".to_owned()],
        ..rule(failed(1))
    };
    for (name, rule, wanted) in [
        ("default/r", rule(failed(1)), &["a", "b"][..]),
        ("default/r", by_label.clone(), &["a"]),
        ("default/r", by_id.clone(), &["b"]),
        ("shop/r", by_label, &["shop/a"]),
        ("shop/r", by_id, &["shop/b"]),
    ] {
        let mut group = MemoryGroup::default();
        apply(&mut group, set_rules(rule_set(1, &[(name, rule)])));
        let tasks = [("a", "billing"), ("b", "web"), ("shop/a", "billing"), ("shop/b", "web")];
        let matched = tasks.into_iter().filter_map(|(id, team)| {
            group.apply(create(
                id,
                Definition {
                    labels: labels(team),
                    ..hourly()
                },
            ));
            run(&mut group, id, &[500]);
            (!take_events(&mut group).is_empty()).then_some(id)
        });
        assert_eq!(matched.collect::<Vec<_>>(), wanted, "{name}");
    }
}

#[test]
fn failures_count_from_the_threshold_on_and_recover_once() {
    let mut group = group_with(failed(3), hourly());
    run(&mut group, "t", &[500, 500, 200, 500, 500]);
    assert_eq!(
        take_kinds(&mut group),
        [],
        "no streak is long enough, so nothing recovers"
    );
    run(&mut group, "t", &[500, 500, 200, 200]);
    assert_eq!(take_kinds(&mut group), [Failed, Failed, Recovered]);
    assert!(group.state_of(key("t")).alerted.is_empty());
}

#[test]
fn a_redriven_one_shot_recovers() {
    let mut group = group_with(failed(1), once(DUE, URL));
    let mut again = attempt(&group, "t", 200);
    run(&mut group, "t", &[500]);
    group.apply(Op::Redrive(Redrive {
        key: key("t"),
        revision: 1,
        fire: again.of.fire,
        fired_revision: 1,
        stamp: Stamp::default(),
    }));
    again.of.fire = group.state_of(key("t")).live[0].fire;
    record(&mut group, again);
    assert_eq!(take_kinds(&mut group), [Failed, Recovered]);
}

#[test]
fn a_deleted_task_or_rule_owes_no_recovery() {
    let mut group = group_with(failed(1), hourly());
    run(&mut group, "t", &[500]);
    take_events(&mut group);
    let mut deleted = group.clone();
    deleted.apply(Op::Delete(Delete {
        key: key("t"),
        revision: 1,
        passed: None,
        at_ms: DUE,
        expire_ms: DUE,
    }));
    let namesake = Rule {
        created_ms: 7,
        ..rule(failed(1))
    };
    apply(&mut group, set_rules(rule_set(2, &[("default/all", namesake)])));
    run(&mut group, "t", &[200]);
    for mut group in [group, deleted] {
        assert_eq!(take_kinds(&mut group), []);
        assert!(group.state_of(key("t")).alerted.is_empty());
    }
}

#[test]
fn skipped_runs_are_counted_unless_a_client_asked_for_them() {
    let when = Conditions {
        skipped: true,
        ..Conditions::default()
    };
    let mut group = group_with(when, hourly());
    let asked = SkipNext {
        key: key("t"),
        revision: 1,
        passed: None,
        expected_ms: DUE,
        next_due_ms: Some(DUE + HOUR),
        stamp: Stamp::default(),
        expire_ms: u64::MAX,
    };
    assert_eq!(group.apply(Op::SkipNext(asked)), Reply::Done);
    let mut after_downtime = attempt(&group, "t", 200);
    after_downtime.of.skipped.misfires = 5;
    after_downtime.of.fire.due_ms += 5 * HOUR;
    record(&mut group, after_downtime);
    let totals = take_events(&mut group).totals;
    assert_eq!(totals, [(EventKind::Skipped, 5), (Recovered, 1)].into());
}

#[test]
fn a_run_that_does_not_start_is_late_once_and_recovers_when_it_is_delivered() {
    let mut group = group_with(late(60_000), once(DUE, URL));
    assert_eq!(inspect(&mut group, DUE + 60_000), []);
    assert_eq!(inspect(&mut group, DUE + 60_001), [Late]);
    assert_eq!(inspect(&mut group, DUE + HOUR), []);
    let delivered = RecordAttempt {
        at_ms: DUE + 2 * HOUR,
        ..attempt(&group, "t", 200)
    };
    record(&mut group, delivered);
    assert_eq!(take_kinds(&mut group), [Recovered]);
}

#[test]
fn a_late_start_that_no_sweep_has_seen_is_reported_with_the_outcome() {
    let mut group = group_with(late(60_000), hourly());
    let slow = RecordAttempt {
        at_ms: DUE + 90_000,
        took_ms: Some(90_000),
        ..attempt(&group, "t", 200)
    };
    record(&mut group, slow);
    assert_eq!(take_kinds(&mut group), [], "it was slow, but not late");
    let late = RecordAttempt {
        at_ms: DUE + HOUR + 90_010,
        ..attempt(&group, "t", 200)
    };
    record(&mut group, late);
    let events = take_events(&mut group).samples;
    let found: Vec<_> = events.iter().map(|event| (event.kind, event.elapsed_ms)).collect();
    assert_eq!(found, [(Late, Some(90_000)), (Recovered, None)]);
}

#[test]
fn a_run_is_not_late_while_it_is_sent_or_paused_or_before_its_task_exists() {
    let mut group = group_with(late(1_000), hourly());
    let look = CheckContext {
        at_ms: DUE + HOUR,
        is_sending: true,
    };
    assert!(!apply(&mut group, AlertOp::Inspect(key("t"), look)));
    pause(&mut group);
    assert_eq!(inspect(&mut group, DUE + HOUR), []);
    let Op::Create(overdue) = create("past", once(1, URL)) else {
        panic!("a create")
    };
    group.apply(Op::Create(Create { due_ms: 1, ..overdue }));
    let at_creation = RecordAttempt {
        at_ms: DUE - HOUR + 20,
        ..attempt(&group, "past", 200)
    };
    record(&mut group, at_creation);
    assert_eq!(take_kinds(&mut group), []);
}

#[test]
fn a_job_that_runs_too_long_is_reported_once() {
    let when = Conditions {
        running_longer_than_ms: Some(HOUR),
        ..Conditions::default()
    };
    let (mut state, fire) = (group_with(when, hourly()).state_of(key("t")), FireKey::scheduled(DUE));
    state.jobs.begin(LongJob {
        fire,
        revision: 1,
        terms: JobTerms {
            timeout_ms: 9 * HOUR,
            heartbeat_ms: None,
        },
        accepted_ms: DUE,
        heard_ms: None,
        progress: None,
        message: String::new(),
    });
    let overdue = |reported, at_ms| {
        overdue(
            &when,
            reported,
            &state,
            CheckContext {
                at_ms,
                is_sending: false,
            },
            0,
        )
    };
    let reported = [DurationCondition::Running(fire)];
    assert_eq!(overdue(&[], DUE + HOUR), []);
    assert_eq!(overdue(&[], DUE + 2 * HOUR), [(reported[0], 2 * HOUR)]);
    assert_eq!(overdue(&reported, DUE + 3 * HOUR), []);
}

#[test]
fn a_slow_request_is_reported_when_it_ends() {
    let when = Conditions {
        running_longer_than_ms: Some(5_000),
        ..Conditions::default()
    };
    let mut group = group_with(when, hourly());
    let slow = RecordAttempt {
        at_ms: DUE + 6_000,
        took_ms: Some(6_000),
        ..attempt(&group, "t", 500)
    };
    record(&mut group, slow);
    assert_eq!(take_kinds(&mut group), [RunningTooLong]);
}

#[test]
fn the_last_success_is_remembered_beyond_the_outcomes_in_the_state() {
    let mut group = group_with(no_success_for(30 * HOUR), hourly());
    run(&mut group, "t", &[200]);
    run(&mut group, "t", &[500; 29]);
    assert_eq!(inspect(&mut group, DUE + 30 * HOUR), []);
    assert_eq!(inspect(&mut group, DUE + 30 * HOUR + 11), [NoSuccess]);
    run(&mut group, "t", &[500]);
    assert_eq!(inspect(&mut group, DUE + 31 * HOUR), []);
    run(&mut group, "t", &[200]);
    assert_eq!(inspect(&mut group, DUE + 32 * HOUR), [Recovered]);
}

#[test]
fn a_rare_task_lacks_a_success_only_after_it_was_due() {
    let mut group = group_with(no_success_for(HOUR / 6), hourly());
    run(&mut group, "t", &[200]);
    assert_eq!(
        inspect(&mut group, DUE + HOUR + HOUR / 6),
        [],
        "its run may take that long"
    );
    assert_eq!(inspect(&mut group.clone(), DUE + HOUR + HOUR / 6 + 1), [NoSuccess]);
    run(&mut group, "t", &[500]);
    assert_eq!(inspect(&mut group, DUE + HOUR + 20), [NoSuccess]);
}

#[test]
fn a_paused_task_that_never_ran_lacks_a_success_since_its_creation_but_a_one_shot_does_not() {
    for (definition, wanted) in [(hourly(), &[NoSuccess][..]), (once(DUE, URL), &[])] {
        let mut group = group_with(no_success_for(2 * HOUR), definition);
        pause(&mut group);
        assert_eq!(inspect(&mut group, DUE + HOUR), []);
        assert_eq!(inspect(&mut group, DUE + HOUR + 1), wanted);
    }
}

#[test]
fn the_size_of_batches_does_not_change_the_rows() {
    let (mut single, mut ops) = (MemoryGroup::default(), Vec::new());
    let mut step = |make: &dyn Fn(&MemoryGroup) -> Op<'static>| {
        ops.push(make(&single));
        single.apply(make(&single));
    };
    step(&|_| create("t", hourly()));
    for (revision, after) in [(1, 1), (2, 9), (3, 2)] {
        step(&|group| Op::Attempted(attempt(group, "t", 500), None));
        step(&|_| {
            Op::Alert(Box::new(set_rules(rule_set(
                revision,
                &[("default/all", rule(failed(after)))],
            ))))
        });
    }
    step(&|group| Op::Attempted(attempt(group, "t", 200), None));
    let mut whole = MemoryGroup::default();
    whole.apply_all(&ops);
    assert_eq!(whole, single);
    assert_eq!(take_kinds(&mut whole), [Failed, Recovered]);
}
