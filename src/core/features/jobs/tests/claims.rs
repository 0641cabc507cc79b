//! Claims, and executions that outlast their job.

use super::*;
use crate::features::jobs::ruling::{decide_claimed, decide_release};
use crate::op::tracking::{ReportSender, TrackingOp};
use xcron_types::jobs::ReportResponse;
use xcron_types::limits::STOPPING_MS_MAX;

fn by(claimant: u128) -> ReportSender {
    ReportSender {
        claimant: Some(claimant),
        ..ReportSender::default()
    }
}

impl Leader {
    pub(super) fn tracking(mut self) -> Self {
        self.apply(Op::Tracking(Box::new(TrackingOp::Start)));
        self
    }

    fn ruled(
        &self,
        sender: ReportSender,
        sent: JobTicket,
        has_succeeded: Option<bool>,
    ) -> (Option<Op<'static>>, Option<ReportResponse>) {
        let kept = |attempt| Ok::<_, Infallible>(self.detail(attempt).late_report);
        let Ok(decided) = decide_claimed(&self.view(), (sent, sender), &self.said(has_succeeded), DEFAULTS, kept);
        (
            decided
                .op
                .map(|op| Op::Tracking(Box::new(TrackingOp::Report(Box::new(op))))),
            decided.response,
        )
    }

    pub(super) fn tell(
        &mut self,
        sender: ReportSender,
        sent: JobTicket,
        has_succeeded: Option<bool>,
    ) -> ReportResponse {
        let (op, response) = self.ruled(sender, sent, has_succeeded);
        assert!(op.is_none_or(|op| self.apply(op) == Reply::Done));
        response.unwrap_or_else(|| self.tell(sender, sent, has_succeeded))
    }

    fn pass(&mut self, ms: u64) {
        self.wait_until(self.now_ms + ms);
        let watch = JobWatch {
            generation: 1,
            since_ms: self.since_ms,
            now_ms: self.now_ms,
        };
        if let Some(op) = decide_release(&self.view(), watch) {
            self.apply(Op::Tracking(Box::new(op)));
        }
    }

    /// Claimant 1 wins the job that is due, and loses its heartbeat.
    fn lose_winner(&mut self) -> JobTicket {
        let sent = self.send();
        self.tell(by(1), sent, RUNNING);
        self.pass(HEARTBEAT + MINUTE);
        self.pass(MINUTE);
        sent
    }
}

#[test]
fn a_claim_after_the_202_declares_a_heartbeat_once_the_group_is_upgraded() {
    for is_upgraded in [false, true] {
        let mut leader = one_shot(false).tracking();
        if is_upgraded {
            leader.apply(crate::history::begin_current_rules());
        }
        let declaring = leader.send();
        let mut accepted = declaring;
        accepted.terms.heartbeat_ms = None;
        leader.settle(accepted, ACCEPTED);

        leader.tell(by(1), declaring, RUNNING);
        let heartbeat_ms = leader.state().jobs.running()[0].terms.heartbeat_ms;
        assert_eq!(heartbeat_ms, is_upgraded.then_some(HEARTBEAT));
    }
}

#[test]
fn of_two_claims_that_race_the_first_committed_wins() {
    let mut leader = one_shot(false).tracking();
    let sent = leader.send();
    let ops = [1, 2].map(|claimant| leader.ruled(by(claimant), sent, RUNNING).0.expect("a claim"));
    assert_eq!(ops.map(|op| leader.apply(op)), [Reply::Done, Reply::Changed]);
    let answers = [1, 2, 1].map(|claimant| leader.tell(by(claimant), sent, RUNNING));
    assert_eq!(
        answers.map(|answer| (answer.cancel, answer.fence)),
        [(false, Some(1 << 20)), (true, None), (false, Some(1 << 20))]
    );
}

#[test]
fn a_losers_final_report_changes_nothing() {
    let mut leader = one_shot(false).tracking();
    let sent = leader.send();
    leader.tell(by(1), sent, RUNNING);
    let before = leader.state();
    assert!(leader.tell(by(2), sent, FAILED).cancel && leader.tell(by(2), sent, SUCCEEDED).cancel);
    assert_eq!(leader.state(), before);
}

#[test]
fn a_rerun_reopens_the_claim_with_a_higher_fence_and_stops_the_silent_winner() {
    let mut leader = one_shot(true).tracking();
    let first = leader.lose_winner();
    assert_eq!(leader.tell(by(2), leader.send(), RUNNING).fence, Some((1 << 20) + 1));
    assert!(leader.tell(by(1), first, RUNNING).cancel);
}

#[test]
fn the_silent_winner_may_win_its_rerun_and_finish_at_its_old_url() {
    let mut leader = one_shot(true).tracking();
    let first = leader.lose_winner();
    assert!(!leader.tell(by(1), leader.send(), RUNNING).cancel);
    leader.tell(by(1), first, SUCCEEDED);
    assert_eq!(leader.state().counts.delivered, 1);
}

#[test]
fn a_job_that_reports_again_holds_the_next_run_and_can_be_cancelled() {
    let mut leader = recurring(Overlap::QueueOne).tracking();
    let sent = leader.lose_winner();
    assert!(!leader.tell(by(1), sent, RUNNING).cancel);
    leader.pass(4 * MINUTE);
    assert_eq!(leader.due(), []);
    leader.apply_job(leader.cancelling(None).expect("it is at work"));
    assert!(leader.tell(by(1), sent, RUNNING).cancel);
    leader.tell(by(1), sent, FAILED);
    assert_eq!(leader.due().len(), 1);
}

#[test]
fn a_silent_job_must_stop_once_a_run_has_started_in_its_place() {
    let mut leader = recurring(Overlap::QueueOne).tracking();
    let sent = leader.lose_winner();
    leader.pass(4 * MINUTE);
    let next = leader.start();
    leader.report(next, SUCCEEDED);
    assert!(leader.tell(by(1), sent, RUNNING).cancel);
}

#[test]
fn a_cancelled_job_holds_its_flow_while_it_reports_but_not_for_ever() {
    for (keeps_reporting, held_ms) in [(false, HEARTBEAT), (true, STOPPING_MS_MAX)] {
        let mut leader = one_shot(false).tracking();
        let sent = leader.send();
        leader.tell(by(1), sent, RUNNING);
        leader.apply_job(leader.cancelling(None).expect("it runs"));
        while index_terms_of(&leader.state()).any(|index_term| index_term == IndexTerm::job(None, 0))
            && leader.now_ms < TIMEOUT
        {
            assert!(!keeps_reporting || leader.tell(by(1), sent, RUNNING).cancel);
            leader.pass(MINUTE);
        }
        assert_eq!(leader.now_ms, DUE + held_ms);
    }
}

#[test]
fn a_late_success_resolves_the_failure_and_keeps_its_verdict() {
    let mut leader = one_shot(false).tracking();
    let sent = leader.lose_winner();
    assert_eq!(leader.state().open_failures().count(), 1);
    assert!(leader.tell(by(1), sent, SUCCEEDED).late);
    assert_eq!(
        (leader.state().open_failures().count(), leader.state().counts.failed),
        (0, 1)
    );
}

#[test]
fn a_late_success_drops_a_rerun_that_is_in_flight() {
    let mut leader = one_shot(true).tracking();
    let (first, second) = (leader.lose_winner(), leader.send());
    leader.tell(by(1), first, SUCCEEDED);
    assert!(leader.tell(by(2), second, RUNNING).cancel);
    assert_eq!((leader.due(), leader.state().counts.delivered), (vec![], 1));
}

#[test]
fn a_job_in_doubt_is_not_rerun_even_if_its_report_is_late() {
    for is_late in [false, true] {
        let mut leader = one_shot(true).tracking();
        let sent = if is_late { leader.lose_winner() } else { leader.start() };
        leader.tell(
            ReportSender {
                is_in_doubt: true,
                ..by(1)
            },
            sent,
            FAILED,
        );
        let state = leader.state();
        assert!(
            state.live.is_empty() && state.failures.recent()[0].has_reported_doubt,
            "{state:?}"
        );
    }
}

#[test]
fn a_restored_task_adopts_a_job_that_began_after_the_backup() {
    let manual = FireKey {
        due_ms: DUE,
        trigger: Trigger::Manual,
        number: 3,
    };
    for (fire, skipped) in [(manual, 0), (FireKey::scheduled(3 * DUE), 2)] {
        let mut leader = recurring(Overlap::QueueOne).tracking();
        let sent = JobTicket {
            fire,
            expected_ms: fire.due_ms,
            next_due_ms: Some(4 * DUE),
            revision: 3,
            edits: 2,
            ..leader.send()
        };
        let restored = |claimant| ReportSender {
            is_from_before_restore: true,
            ..by(claimant)
        };
        assert_eq!(
            [1, 2].map(|claimant| leader.tell(restored(claimant), sent, RUNNING).cancel),
            [false, true]
        );
        leader.tell(restored(1), sent, FAILED);
        let state = leader.state();
        assert_eq!(
            (state.failures.recent()[0].run().id(leader.key), state.counts.skipped),
            (sent.fire_id(), skipped)
        );
    }
}

#[test]
fn the_bytes_of_a_claim_are_frozen() {
    let mut leader = one_shot(false).tracking();
    let op = leader.ruled(by(7), leader.send(), RUNNING).0.expect("a claim");
    assert_eq!(
        hex(&op),
        "1d01fa2b7cb7a3b687b23ce3b68d6ee8c87101c0cf24000001c0cf240000000080dddb0101e0a712ffffffffffffffffff010107000000c0cf24e895250101\
         01fa2b7cb7a3b687b23ce3b68d6ee8c87101c0cf24000001c0cf240000000080dddb0101e0a712ffffffffffffffffff01c0cf2400000961742036303030303000"
    );
    leader.apply(op);
    assert_eq!(
        hex(&leader.stored_tracking()),
        "01000000000001c0cf240100c0cf240000000107808040e0a712c0ac80020000000000"
    );
}
