//! A job's open failures behave alike wherever they are stored. The tasks here name their date, so they keep every
//! failure.

mod long;

use super::*;
use crate::features::jobs::ruling::decide_claimed;
use crate::history::begin_current_rules;
use crate::op::tracking::{LostRuns, ReportSender, TrackingOp};
use crate::task::OpenFailure;
use xcron_types::limits::{FAILED_KEPT, REPLAYS_MAX};

const INTERVAL: u64 = 10 * MINUTE;
const PLAIN: ReportSender = ReportSender {
    claimant: None,
    is_in_doubt: false,
    is_from_before_restore: false,
};
const IN_DOUBT: ReportSender = ReportSender {
    is_in_doubt: true,
    ..PLAIN
};
const OF_OLD_CLUSTER: ReportSender = ReportSender {
    is_from_before_restore: true,
    ..PLAIN
};

fn dated_job(rules: Op<'_>) -> Leader {
    let mut definition = cron("*/10 * * * *", "http://x/?day={{due}}");
    definition.overlap = Overlap::Allow;
    definition.misfire.policy = crate::task::MisfirePolicy::All;
    definition.callback.handling = RareCallbackOptions {
        is_template: true,
        ..RareCallbackOptions::default()
    }
    .boxed();

    let mut leader = Leader::new(definition, false);
    leader.apply(rules);
    leader
}

impl Leader {
    /// Starts the next run, which is a retry if one is queued, and ends it with `result`.
    fn end_next_run(&mut self, result: Option<bool>) -> JobTicket {
        if self.state().live.is_empty() {
            self.now_ms = self.state().next_due_ms.expect("it recurs");
        }
        let sent = self.start();
        self.tell(PLAIN, sent, result);
        sent
    }

    /// Fails so many runs that the first is in a range. Returns the ticket of that one.
    fn fail_beyond_recent(&mut self) -> JobTicket {
        let first = self.end_next_run(FAILED);
        for _ in 0..FAILED_KEPT {
            self.end_next_run(FAILED);
        }
        assert!(self.failure_of(first).is_some_and(|failure| failure.range_ms.is_some()));
        first
    }

    /// Loses the due times that are so many `intervals` after the next one. Returns the tickets that another cluster
    /// would have given to their jobs.
    fn lose(&mut self, intervals: impl Iterator<Item = u64>) -> Vec<JobTicket> {
        let expected_ms = self.state().next_due_ms.expect("it recurs");
        let dues_ms: Vec<u64> = intervals.map(|count| expected_ms + count * INTERVAL).collect();
        let last_ms = *dues_ms.last().expect("some are lost");

        self.now_ms = last_ms + 1;
        let lost = LostRuns {
            key: self.key,
            revision: 1,
            expected_ms,
            queues_first: false,
            dues_ms: dues_ms.clone(),
            reason: Reason::Misfire,
            next_due_ms: Some(last_ms + INTERVAL),
            at_ms: self.now_ms,
        };
        assert_eq!(
            self.apply(Op::Tracking(Box::new(TrackingOp::Lose(Box::new(lost))))),
            Reply::Done
        );
        dues_ms.into_iter().map(|due_ms| self.ticket_at(due_ms)).collect()
    }

    /// Loses so many irregular due times that some move into a page. Returns the ticket of such a one.
    fn lose_beyond_state(&mut self) -> JobTicket {
        let lost = self.lose((0..2_400).map(|number| number * (number + 1) / 2));
        let unlisted = lost.into_iter().find(|ticket| self.failure_of(*ticket).is_none());
        unlisted.expect("a page has some")
    }

    fn ticket_at(&self, due_ms: u64) -> JobTicket {
        JobTicket {
            key: self.key,
            revision: 1,
            fire: FireKey::scheduled(due_ms),
            attempt: 1,
            expected_ms: due_ms,
            skipped: crate::op::Skipped::default(),
            next_due_ms: Some(due_ms + INTERVAL),
            terms: JobTerms {
                timeout_ms: TIMEOUT,
                heartbeat_ms: Some(HEARTBEAT),
            },
            expire_ms: u64::MAX,
            edits: 0,
        }
    }

    fn retry(&mut self, failure: OpenFailure) {
        self.now_ms += 1;
        let redrive = Redrive {
            key: self.key,
            revision: 1,
            fire: failure.outcome.fire,
            fired_revision: failure.outcome.revision,
            stamp: self.stamp(),
        };
        assert_eq!(self.apply(Op::Redrive(redrive)), Reply::Done);
    }

    fn failure_of(&self, sent: JobTicket) -> Option<OpenFailure> {
        self.state().open_failures().get(sent.run())
    }

    fn open_count(&self) -> u64 {
        self.state().open_failures().count()
    }
}

#[test]
fn a_late_success_closes_a_failure_in_a_range() {
    let mut leader = dated_job(begin_current_rules());
    let sent = leader.fail_beyond_recent();

    leader.tell(PLAIN, sent, SUCCEEDED);
    assert_eq!(
        (leader.failure_of(sent), leader.open_count()),
        (None, FAILED_KEPT as u64)
    );
}

#[test]
fn a_late_success_closes_a_failure_in_a_page() {
    let mut leader = dated_job(begin_current_rules());
    let sent = leader.lose_beyond_state();

    leader.tell(PLAIN, sent, SUCCEEDED);
    assert_eq!((leader.failure_of(sent), leader.open_count()), (None, 2_399));
}

#[test]
fn a_late_doubt_marks_only_its_own_failure_in_a_range() {
    let mut leader = dated_job(begin_current_rules());
    let sent = leader.fail_beyond_recent();
    leader.end_next_run(FAILED);

    leader.tell(IN_DOUBT, sent, FAILED);
    let state = leader.state();
    let in_doubt = state
        .open_failures()
        .iter()
        .filter(|failure| failure.outcome.is_in_doubt());
    assert_eq!(
        Vec::from_iter(in_doubt.map(|failure| failure.outcome.run())),
        [sent.run()]
    );
}

#[test]
fn an_adopted_job_is_no_longer_a_lost_run() {
    let mut leader = dated_job(begin_current_rules());
    let lost = leader.lose(0..3);

    assert_eq!(leader.tell(OF_OLD_CLUSTER, lost[1], RUNNING), GO_ON);
    assert_eq!((leader.failure_of(lost[1]), leader.open_count()), (None, 2));
}

#[test]
fn an_adopted_job_is_no_longer_a_lost_run_in_a_page() {
    let mut leader = dated_job(begin_current_rules());
    let sent = leader.lose_beyond_state();

    leader.tell(OF_OLD_CLUSTER, sent, RUNNING);
    assert_eq!((leader.failure_of(sent), leader.open_count()), (None, 2_399));
}

#[test]
fn reports_from_before_the_rule_leave_the_ranges_as_their_release_did() {
    let mut leader = dated_job(Op::Tracking(Box::new(TrackingOp::KeepWork)));
    let lost = leader.lose(0..3);
    let ranges = leader.state().failures.ranges().clone();

    leader.tell(OF_OLD_CLUSTER, lost[1], RUNNING);
    leader.tell(IN_DOUBT, lost[2], FAILED);
    assert_eq!(leader.state().failures.ranges(), &ranges);
}

#[test]
fn a_late_success_drops_only_its_own_queued_retry() {
    let mut leader = dated_job(begin_current_rules());
    let lost = leader.lose(0..REPLAYS_MAX as u64 + 5);
    for sent in &lost {
        leader.retry(leader.failure_of(*sent).expect("it is open"));
    }

    leader.tell(PLAIN, lost[3], SUCCEEDED);
    let state = leader.state();
    let retried = state.open_failures().iter().filter(|failure| failure.is_being_retried);
    assert_eq!((leader.failure_of(lost[3]), retried.count()), (None, lost.len() - 1));
}

#[test]
fn a_late_doubt_stops_only_its_own_queued_retry() {
    let mut leader = dated_job(begin_current_rules());
    let lost = leader.lose(0..REPLAYS_MAX as u64 + 5);
    for sent in &lost {
        leader.retry(leader.failure_of(*sent).expect("it is open"));
    }

    leader.tell(IN_DOUBT, lost[3], FAILED);
    let state = leader.state();
    let stopped = state.open_failures().iter().filter(|failure| !failure.is_being_retried);
    let stopped = stopped.map(|failure| (failure.outcome.run(), failure.outcome.is_in_doubt()));
    assert_eq!(Vec::from_iter(stopped), [(lost[3].run(), true)]);
}

#[test]
fn only_a_doubt_that_older_rules_would_lose_needs_the_current_ones() {
    let mut leader = dated_job(begin_current_rules());
    let old = leader.fail_beyond_recent();
    let recent = leader.end_next_run(FAILED);

    let needs = [(old, IN_DOUBT), (recent, IN_DOUBT), (old, PLAIN)].map(|sent_by| {
        let no_late_report = |_| Ok::<_, Infallible>(None);
        let Ok(decision) = decide_claimed(&leader.view(), sent_by, &leader.said(FAILED), DEFAULTS, no_late_report);
        decision.needs_current_rules
    });
    assert_eq!(needs, [true, false, false]);
}

#[test]
fn a_cancel_keeps_a_task_longer_if_only_ranges_have_failures() {
    let mut leader = dated_job(begin_current_rules());
    leader.lose(0..1);
    leader.now_ms = DUE + INTERVAL;
    leader.start();

    let Some(JobOp::Cancel { expire_ms, .. }) = leader.cancelling(None) else {
        panic!("a job is running");
    };
    assert_eq!(expire_ms, leader.now_ms + DEFAULTS.failed_retention_ms);
}
