//! What edits do to runs.

use super::*;
use crate::intent::{Condition, Decision, Intent, Moment, Rejection, Request, Undecided, When};
use crate::op::tracking::TrackingOp;
use xcron_types::failures::OpenRuns;

fn schedule(cron: &str) -> Intent {
    Intent::Patch(format!(r#"{{"schedule":{{"cron":"{cron}"}}}}"#), Condition::None)
}

impl Leader {
    pub(super) fn ask(&mut self, intent: Intent) -> Result<Op<'static>, Rejection> {
        let (now_ms, key) = (
            self.now_ms,
            self.state()
                .idempotency_records
                .last()
                .map_or(1, |last| last.request + 1),
        );
        let request = Request {
            id: self.task.id.clone(),
            key,
            received_ms: now_ms,
            intent,
        };
        let op = match self.group.decide(
            &request,
            Moment {
                now_ms,
                retention_ms: 1,
            },
        ) {
            Ok(Decision::Propose(op, _)) => op,
            Err(Undecided::Rejected(rejection)) => return Err(rejection),
            other => panic!("{other:?}"),
        };
        if matches!(&op, Op::Tracking(op) if matches!(**op, TrackingOp::MarkSpent { .. })) {
            // This precedes the edit, which the leader then decides again.
            assert_eq!(self.apply(op), Reply::Changed);
            return self.ask(request.intent);
        }

        assert_eq!(self.apply(op.clone()), Reply::Done);
        self.task = self.group.task(self.key).expect("infallible").expect("it exists");
        match op {
            Op::Recorded(_, _, edit) => Ok(*edit),
            other => Ok(other),
        }
    }

    pub(super) fn edit(&mut self, cron: &str) {
        self.ask(schedule(cron)).expect("valid");
    }
}

/// Its first run waits for a retry.
fn retrying() -> (Leader, JobTicket) {
    let mut leader = recurring(Overlap::QueueOne).tracking();
    let sent = leader.send();
    leader.settle(sent, 500);
    (leader, sent)
}

#[test]
fn a_retry_keeps_its_id_through_every_schedule_that_has_its_due_time() {
    let (mut leader, first) = retrying();
    for cron in ["0-59/10 * * * *", "*/5 * * * *", "10 0 * * *"] {
        leader.edit(cron);
    }
    leader.now_ms += 1_000;
    let second = leader.send();
    assert_eq!(
        (second.fire_id(), second.revision, second.attempt),
        (first.fire_id(), 4, 2)
    );
}

#[test]
fn a_run_that_a_new_schedule_cancels_is_named_and_can_be_redriven_under_its_id() {
    let (mut leader, first) = retrying();
    leader.edit("7 * * * *");
    assert!(leader.state().tracking.notes[0].contains("1970-01-01 00:10:00"));
    leader.ask(Intent::Redrive(first.fire_id())).expect("it is open");
    assert_eq!(leader.send().fire_id(), first.fire_id());
}

#[test]
fn open_runs_decides_for_all() {
    for (choice, cron, open) in [(OpenRuns::Keep, "7 * * * *", 0), (OpenRuns::Cancel, "*/5 * * * *", 1)] {
        let (mut leader, _) = retrying();
        leader
            .ask(Intent::WithOpenRuns(Box::new(schedule(cron)), choice))
            .expect("valid");
        assert_eq!(
            (leader.state().failures.recent().len(), leader.state().live.len()),
            (open, 1 - open)
        );
    }
}

#[test]
fn a_job_in_flight_goes_on_and_the_new_schedule_follows_it() {
    for (cron, next_ms) in [("*/5 * * * *", 15 * MINUTE), ("17 * * * *", 17 * MINUTE)] {
        let mut leader = recurring(Overlap::QueueOne).tracking();
        let sent = leader.send();
        leader.edit(cron);
        assert_eq!(leader.report(sent, SUCCEEDED), GO_ON);
        assert_eq!(
            (leader.state().counts.total(), leader.state().next_due_ms),
            (1, Some(next_ms))
        );
    }
}

#[test]
fn a_skipped_due_time_stays_skipped_behind_one_that_an_edit_adds() {
    let mut leader = recurring(Overlap::QueueOne).tracking();
    leader.now_ms = MINUTE;
    leader.ask(Intent::SkipNext).expect("it is ahead");
    leader.edit("*/5 * * * *");
    leader.now_ms = 5 * MINUTE;
    assert_eq!(leader.send().next_due_ms, Some(15 * MINUTE));
}

#[test]
fn a_run_that_was_brought_forward_replaces_its_due_time_even_if_it_starts_after_that() {
    let mut leader = recurring(Overlap::QueueOne).tracking();
    leader.now_ms = MINUTE;
    leader.ask(Intent::Touch(When::At(2 * MINUTE))).expect("it is ahead");
    leader.now_ms = DUE + MINUTE;
    let sent = leader.send();
    assert_eq!(
        (sent.fire.due_ms, sent.skipped.count(), sent.next_due_ms),
        (2 * MINUTE, 0, Some(2 * DUE))
    );
}

#[test]
fn cancelling_a_run_that_was_brought_forward_does_not_bring_back_its_due_time() {
    let mut leader = recurring(Overlap::QueueOne).tracking();
    leader.now_ms = MINUTE;
    leader.ask(Intent::Touch(When::At(MINUTE))).expect("it is ahead");
    leader
        .ask(Intent::WithOpenRuns(
            Box::new(schedule("10,20 * * * *")),
            OpenRuns::Cancel,
        ))
        .expect("valid");
    assert_eq!(
        (leader.state().open_failures().count(), leader.state().next_due_ms),
        (1, Some(2 * DUE))
    );
}

#[test]
fn the_due_times_that_a_touch_passes_over_are_skipped() {
    let mut leader = recurring(Overlap::QueueOne).tracking();
    leader.now_ms = MINUTE;
    leader.ask(Intent::Touch(When::At(4 * DUE))).expect("it is ahead");
    let skipped = leader.state().outcomes[0];
    assert_eq!(
        (skipped.fire.due_ms, skipped.count, skipped.reason),
        (2 * DUE, 2, Reason::Asked)
    );
}

#[test]
fn the_bytes_of_a_change_of_schedule_are_frozen() {
    let (mut leader, _) = retrying();
    let Ok(Op::ChangeSchedule(_, mut change)) = leader.ask(schedule("10,20 * * * *")) else {
        panic!("the schedule changes")
    };
    change.resets_run_count = true;
    assert_eq!(
        hex(&(change, leader.stored_tracking())),
        "000101c0ac8002000100010101010201c0ac800200000000000000"
    );
    leader.now_ms += 1_000;
    leader.settle(leader.send(), 200);
    assert_eq!(
        hex(&leader.state().outcomes),
        "01c0cf240000828080801001020000c80101a8d724"
    );
}
