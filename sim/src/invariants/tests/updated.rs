//! Updated tasks, and at-most-once tasks.

use xcron_core::task::{FireKey, LiveFire, Overlap, Phase, Verdict};

use super::{Sample, attempt, cron, once, op, outcome, query, spec, wall};
use crate::history::{Answered, Attempt, Call, CallResult, Task};
use crate::invariants::{
    at_most_once, bounded_repeats, durable_creates, full_accounting, linearizable, no_loss, one_after_the_other,
    run_count, update_is_atomic,
};

/// The task "once" after an update at 6 s, before its due time at 10 s.
fn moved() -> Task {
    Task {
        url: "http://ok.test/moved".into(),
        body: "{\"moved\":true}".into(),
        ..once("once", 20_000)
    }
}

fn update(from_ms: u64, task: Task, result: CallResult) -> crate::history::Op {
    let replaces = None;
    op(from_ms, from_ms + 100, Call::Update { task, replaces }, result)
}

/// The good run, but "once" was moved to 20 s and fired then.
fn with_update(run: &mut Sample) {
    run.history.ops.insert(5, update(6_000, moved(), CallResult::Done));
    run.history.attempts[0] = attempt(20_000, &moved(), 20_000, 1, 2, 200);
    let place = run
        .history
        .ops
        .iter()
        .position(|op| matches!(op.result, CallResult::Shown(_)));
    run.history.ops[place.expect("a query")] = query(25_000, &moved(), 1);
    run.change("once", |(stored, state)| {
        let mut new = spec(&moved(), 1_050);
        new.revision = 2;
        *stored = Some(new);
        state.revision = 2;
        state.dues_past = 2;
        state.counts.cancelled = 1;
        state.outcomes = vec![
            outcome(10_000, 0, Verdict::Cancelled),
            outcome(20_000, 1, Verdict::Delivered),
        ];
    });
}

fn shows(what: &str, invariant: &str, spoil: impl FnOnce(&mut Sample)) {
    Sample::shows(what, invariant, |run| {
        with_update(run);
        spoil(run);
    });
}

#[test]
fn an_update_is_accepted() {
    Sample::accepts("as it should be", with_update);
    Sample::accepts("on its way when the update was acknowledged", |run| {
        with_update(run);
        run.history.ops[5] = update(9_950, moved(), CallResult::Done);
        run.add(attempt(10_001, &once("once", 10_000), 10_000, 1, 1, 200));
    });
}

#[test]
fn mixed_and_late_attempts_are_found() {
    let name = update_is_atomic::NAME;
    shows("the old due with the new body", name, |run| {
        run.add(attempt(10_000, &moved(), 10_000, 1, 1, 200));
    });
    shows("the new due with the old body", name, |run| {
        run.history.attempts[0] = attempt(20_000, &once("once", 10_000), 20_000, 1, 2, 200);
    });
    shows("the old one after the update", name, |run| {
        run.add(attempt(10_000, &once("once", 10_000), 10_000, 1, 1, 200));
    });
    Sample::shows("a due that a new crontab line has not", name, |run| {
        let mut hourly = cron("cron");
        hourly.body = "{}".into();
        hourly.when = crate::history::When::Cron {
            line: "@hourly".into(),
            zone: "UTC".into(),
        };
        run.history
            .ops
            .push(update(50_000, hourly.clone(), CallResult::Unknown));
        run.add(attempt(120_001, &hourly, 120_000, 1, 2, 200));
    });
}

#[test]
fn updated_tasks_are_checked_by_all_invariants() {
    shows("the new due never comes", no_loss::NAME, |run| {
        drop(run.history.attempts.remove(0));
    });
    shows("the old content is stored", durable_creates::NAME, |run| {
        run.change("once", |(stored, _)| *stored = Some(spec(&once("once", 10_000), 1_050)));
    });
    shows("the old content is shown", linearizable::NAME, |run| {
        run.history.ops.push(query(60_000, &once("once", 10_000), 1));
    });
    shows("a delivery is not counted", run_count::NAME, |run| {
        run.change("once", |(_, state)| state.counts.delivered = 0);
    });
    shows("a due is nothing", full_accounting::NAME, |run| {
        run.change("once", |(_, state)| state.counts.cancelled = 0);
    });
    shows("two names of one fire", bounded_repeats::NAME, |run| {
        let mut again = attempt(25_000, &moved(), 20_000, 2, 2, 200);
        again.fire_id = "another".into();
        run.add(again);
    });
}

/// The good run, but "flaky" is an at-most-once task, so its first attempt is the only one.
fn with_once(run: &mut Sample) {
    let is_its = |task: &Task| task.id == "flaky";
    for op in &mut run.history.ops {
        match &mut op.call {
            Call::Create(task) if is_its(task) => task.at_most_once = true,
            _ => {}
        }
        match &mut op.result {
            CallResult::Shown(shown) if shown.url.ends_with("flaky") => shown.run_count = 0,
            _ => {}
        }
    }
    run.history.attempts.remove(2);
    run.change("flaky", |(stored, state)| {
        let mut task = once("flaky", 40_000);
        task.at_most_once = true;
        *stored = Some(spec(&task, 4_050));
        (state.counts.delivered, state.counts.failed) = (0, 1);
        state.outcomes = vec![outcome(40_000, 1, Verdict::Failed)];
    });
}

#[test]
fn overlapping_fires_are_found() {
    let queued = |run: &mut Sample| {
        for op in &mut run.history.ops {
            if let Call::Create(task) = &mut op.call
                && task.id == "cron"
            {
                task.rules.overlap = Overlap::QueueOne;
            }
        }
        run.change("cron", |(stored, _)| {
            let stored = stored.as_mut().expect("it is pending");
            stored.definition.overlap = Overlap::QueueOne;
        });
    };
    Sample::accepts("one after the other", queued);
    Sample::shows("a retry beside the next fire", one_after_the_other::NAME, |run| {
        queued(run);
        run.add(attempt(121_000, &cron("cron"), 60_000, 2, 1, 200));
    });
}

#[test]
fn a_second_attempt_is_found() {
    Sample::accepts("one attempt", with_once);
    Sample::shows("a retry", at_most_once::NAME, |run| {
        with_once(run);
        run.add(attempt(45_000, &once("flaky", 40_000), 40_000, 2, 1, 200));
    });
    Sample::shows("a repeat by another leader", at_most_once::NAME, |run| {
        with_once(run);
        run.fault(39_000, 41_000);
        let mut again = attempt(45_000, &once("flaky", 40_000), 40_000, 1, 1, 200);
        again.generation = 2;
        run.add(again);
    });
    // On a connection that the target had closed: the request is lost, but the node cannot know that.
    let lost = |is_sent| {
        move |run: &mut Sample| {
            with_once(run);
            run.add(Attempt {
                is_sent,
                answered: Answered::Lost,
                ..attempt(35_000, &once("flaky", 40_000), 40_000, 1, 1, 0)
            });
        }
    };
    Sample::shows("a repeat of one that was sent and lost", at_most_once::NAME, lost(true));
    let mut unsent = super::good();
    lost(false)(&mut unsent);
    assert!(
        !unsent.breaks().contains(&at_most_once::NAME),
        "one without a connection has not begun"
    );
}

#[test]
fn at_most_once_fires_are_lost_only_near_a_fault() {
    let unknown = |run: &mut Sample| {
        with_once(run);
        run.history.attempts.remove(1);
        run.change("flaky", |(_, state)| {
            (state.counts.failed, state.counts.skipped) = (0, 1);
            state.outcomes = vec![outcome(40_000, 1, Verdict::Skipped)];
        });
    };
    Sample::shows("without a fault", no_loss::NAME, unknown);
    Sample::accepts("its leader died", |run| {
        unknown(run);
        run.fault(40_000, 41_000);
    });
}

#[test]
fn a_claim_without_an_end_is_found() {
    Sample::shows("it waits for ever", full_accounting::NAME, |run| {
        run.change("cron", |(_, state)| {
            state.counts.delivered -= 1;
            state.outcomes.truncate(1);
            let phase = Phase::Claimed {
                generation: 1,
                at_ms: wall(120_001),
            };
            state.live.push(LiveFire {
                fire: FireKey::scheduled(wall(120_000)),
                run: 2,
                attempts: 0,
                phase,
            });
        });
    });
}
