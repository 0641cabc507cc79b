//! Open failures, and the runs that repeat their work.

use super::*;
use crate::intent::{Condition, Intent, Rejection};
use xcron_types::limits::{FAILED_KEPT, HISTORY_FIRES_MIN, HISTORY_MS, HISTORY_PAGE_OUTCOMES};
use xcron_types::v1::ResolvedBy;

impl Leader {
    /// Fails the next run of the schedule, and returns its id.
    fn fail(&mut self) -> FireId {
        self.now_ms = self.state().next_due_ms.expect("it recurs");
        let sent = self.start();
        self.report(sent, FAILED);
        self.now_ms += 1;
        sent.fire_id()
    }

    fn backfill(&mut self) {
        self.ask(Intent::Backfill {
            from_ms: 1,
            to_ms: self.now_ms,
        })
        .expect("valid");
    }
}

#[test]
fn a_delivered_backfill_closes_the_failure_and_drops_its_redrive() {
    let mut leader = recurring(Overlap::QueueOne).tracking();
    let id = leader.fail();
    leader.backfill();
    let backfill = leader.start();
    leader.ask(Intent::Redrive(id)).expect("it is open");
    leader.report(backfill, SUCCEEDED);
    assert_eq!(leader.due(), []);
    assert_eq!(
        leader.ask(Intent::Redrive(id)),
        Err(Rejection::Resolved(ResolvedBy::Backfill))
    );
}

#[test]
fn a_one_shot_that_is_scheduled_anew_and_delivered_cannot_be_redriven() {
    let mut leader = one_shot(false).tracking();
    let id = leader.fail();
    let patch = Intent::Patch(r#"{"schedule":{"after":"0s"}}"#.into(), Condition::None);
    leader.ask(Intent::Restarting(Box::new(patch))).expect("valid");
    leader.settle(leader.send(), 200);
    assert_eq!(
        leader.ask(Intent::Redrive(id)),
        Err(Rejection::Resolved(ResolvedBy::LaterRun))
    );
}

#[test]
fn a_failure_stays_open_if_its_redrive_is_cancelled() {
    let mut leader = recurring(Overlap::QueueOne).tracking();
    let id = leader.fail();
    leader.ask(Intent::Redrive(id)).expect("it is open");
    leader.apply_job(leader.cancelling(Some(id)).expect("it is queued"));
    assert_eq!(leader.state().failures.recent()[0].run().id(leader.key), id);
}

#[test]
fn only_the_widest_window_is_redriven_and_it_closes_the_others() {
    let mut leader = recurring(Overlap::QueueOne).tracking();
    let patch = r#"{"callback":{"template":true,"body":"{{last_success}}"}}"#;
    leader.ask(Intent::Patch(patch.into(), Condition::None)).expect("valid");
    let (narrow, wide) = (leader.fail(), leader.fail());
    assert_eq!(
        leader.ask(Intent::Redrive(narrow)),
        Err(Rejection::Narrower { due_ms: 2 * DUE })
    );
    leader.ask(Intent::Redrive(wide)).expect("it is open");
    leader.settle(leader.send(), 200);
    assert_eq!(leader.state().open_failures().count(), 0);
}

#[test]
fn failures_that_are_no_longer_kept_leave_a_count_until_it_is_resolved() {
    let mut leader = recurring(Overlap::QueueOne).tracking();
    let ids: Vec<_> = (0..40).map(|_| leader.fail()).collect();
    assert_eq!(
        (
            leader.state().open_failures().count(),
            leader.state().failures.recent().len()
        ),
        (40, FAILED_KEPT + 1)
    );
    assert_eq!(leader.ask(Intent::Redrive(ids[0])), Err(Rejection::OnlyCounted));
    leader
        .ask(Intent::Resolve(ids[0], "by hand".into()))
        .expect("it is open");
    assert_eq!(leader.state().open_failures().count(), FAILED_KEPT as u64);
    assert_eq!(
        hex(&leader.stored_tracking()),
        "0100000000000001c0cf2401000481ecb80b0762792068616e640000"
    );
}

#[test]
fn scheduled_runs_wait_for_a_backfill_even_with_overlap_skip() {
    let mut leader = recurring(Overlap::Skip).tracking();
    leader.fail();
    leader.backfill();
    let backfill = leader.start();
    leader.now_ms = 3 * DUE + MINUTE;
    assert_eq!(leader.due(), []);
    leader.report(backfill, SUCCEEDED);
    for due_ms in [2 * DUE, 3 * DUE] {
        assert_eq!((leader.due()[0].fire.due_ms, leader.due()[0].skip), (due_ms, None));
        leader.settle(leader.send(), 200);
    }
}

#[test]
fn a_recurring_task_keeps_its_last_runs_however_old() {
    let mut leader = Leader::new(cron("10 0 1 * *", "http://x/"), false).tracking();
    for _ in 0..40 {
        leader.fail();
    }
    assert!(leader.now_ms > 100 * HISTORY_MS);
    assert_eq!(
        leader.state().pages.count() as usize * HISTORY_PAGE_OUTCOMES,
        HISTORY_FIRES_MIN
    );
}
