//! What each event does to a job.

use super::*;

#[test]
fn a_202_makes_the_run_wait_for_its_report_and_nothing_else() {
    let mut leader = one_shot(false);
    leader.start();
    assert_eq!((leader.outcomes(), leader.state().life), (vec![], Life::Pending));
    assert_eq!(leader.timers(), [(DUE + HEARTBEAT, TimerKind::Job)]);
    leader.now_ms += 2 * TIMEOUT;
    leader.fail_over();
    assert_eq!(leader.due(), [], "it is not sent again");
}

#[test]
fn the_first_final_report_wins_and_its_repetition_stores_nothing() {
    let mut leader = one_shot(false);
    let sent = leader.start();
    assert_eq!(leader.report(sent, FAILED), GO_ON);
    let first = leader.group.clone();
    leader.now_ms += 5_000;
    assert_eq!(leader.report(sent, FAILED), GO_ON);
    assert_eq!(leader.group, first);
    assert_eq!(leader.report(sent, SUCCEEDED), LATE);
    assert_eq!(leader.outcomes(), [(Verdict::Failed, Reason::JobFailed)]);
    assert_eq!(leader.detail_of(sent).summary(), format!("at {DUE}"));
}

#[test]
fn a_failed_job_can_be_redriven_for_as_long_as_other_failures() {
    for (status, failed, kept_ms) in [(FAILED, 1, 9_000), (SUCCEEDED, 0, 1_000)] {
        let mut leader = one_shot(false);
        let sent = leader.start();
        leader.report(sent, status);
        let state = leader.state();
        assert_eq!(
            (state.failures.recent().len(), state.expire_ms),
            (failed, Some(DUE + kept_ms))
        );
    }
}

#[test]
fn at_most_one_heartbeat_a_second_is_stored_and_those_between_still_count() {
    let mut leader = one_shot(false);
    let sent = leader.start();
    leader.report(sent, RUNNING);
    leader.now_ms += 999;
    assert_eq!(leader.decide(sent, leader.said(RUNNING)), None);
    let report = leader.said(RUNNING);
    assert_eq!(
        leader.apply_job(JobOp::Heartbeat { ticket: sent, report }),
        Reply::Changed
    );
    leader.wait_until(DUE + 999 + HEARTBEAT);
    assert_eq!(leader.outcomes(), []);
    leader.wait_until(DUE + 1_000 + HEARTBEAT);
    assert_eq!(leader.outcomes(), [(Verdict::Failed, Reason::HeartbeatLost)]);
    assert_eq!(leader.detail_of(sent).summary(), format!("at {DUE}"));
}

#[test]
fn a_heartbeat_keeps_what_it_omits_and_only_the_start_of_its_message() {
    let mut leader = one_shot(false);
    let sent = leader.start();
    for (progress, message) in [(Some(400_000), "语".repeat(300)), (None, String::new())] {
        leader.now_ms += 1_000;
        let report = StoredReport {
            progress,
            message,
            ..leader.said(RUNNING)
        };
        assert_eq!(leader.apply_job(JobOp::Heartbeat { ticket: sent, report }), Reply::Done);
    }
    let job = leader.state().jobs.running()[0].clone();
    assert_eq!(
        (job.progress, job.message),
        (Some(400_000), "语".repeat(RUNNING_MESSAGE_BYTES_MAX / 3))
    );
}

#[test]
fn heartbeats_never_extend_the_timeout() {
    let mut leader = one_shot(false);
    let sent = leader.start();
    for minute in 1..60 {
        leader.wait_until(DUE + minute * MINUTE);
        assert_eq!(leader.report(sent, RUNNING), GO_ON);
    }
    leader.wait_until(DUE + TIMEOUT);
    assert_eq!(leader.outcomes(), [(Verdict::Failed, Reason::JobTimeout)]);
    assert_eq!(leader.report(sent, RUNNING), ReportResponse::new(true, true));
}

#[test]
fn a_late_report_is_kept_and_the_verdict_stays() {
    let mut leader = one_shot(false);
    let sent = leader.start();
    leader.wait_until(DUE + HEARTBEAT);
    for (status, kept) in [
        (RUNNING, RUNNING),
        (SUCCEEDED, SUCCEEDED),
        (FAILED, SUCCEEDED),
        (RUNNING, SUCCEEDED),
    ] {
        leader.now_ms += 2_000;
        assert_eq!(leader.report(sent, status), LATE);
        assert_eq!(
            leader.detail_of(sent).late_report.map(|late| late.has_succeeded),
            Some(kept)
        );
    }
    assert_eq!(leader.outcomes(), [(Verdict::Failed, Reason::HeartbeatLost)]);
}

#[test]
fn a_new_leader_gives_a_job_one_whole_heartbeat_interval() {
    let mut leader = one_shot(false);
    leader.start();
    leader.now_ms += 20 * MINUTE;
    leader.fail_over();
    leader.wait_until(leader.since_ms);
    assert_eq!(leader.timers(), [(leader.since_ms + HEARTBEAT, TimerKind::Job)]);
    leader.wait_until(leader.since_ms + HEARTBEAT);
    assert_eq!(leader.outcomes(), [(Verdict::Failed, Reason::HeartbeatLost)]);
}

#[test]
fn a_new_leader_waits_briefly_for_a_job_whose_timeout_has_passed() {
    let mut leader = one_shot(false);
    leader.start();
    leader.now_ms += 2 * TIMEOUT;
    leader.fail_over();
    leader.wait_until(leader.since_ms + JOB_TAKEOVER_MS - 1);
    assert_eq!(leader.outcomes(), []);
    leader.wait_until(leader.since_ms + JOB_TAKEOVER_MS);
    assert_eq!(leader.outcomes(), [(Verdict::Failed, Reason::JobTimeout)]);
}

#[test]
fn a_timeout_loses_against_a_heartbeat_or_a_new_leader_that_comes_first() {
    for (is_failover, reply) in [(false, Reply::Changed), (true, Reply::Stale)] {
        let mut leader = one_shot(false);
        let sent = leader.start();
        leader.now_ms += HEARTBEAT;
        let timeout = leader.overdue().remove(0);
        if is_failover {
            leader.fail_over();
        } else {
            leader.report(sent, RUNNING);
        }
        assert_eq!((leader.apply_job(timeout), leader.outcomes()), (reply, vec![]));
    }
}

#[test]
fn a_report_before_the_202_advances_the_schedule_once() {
    for status in [RUNNING, SUCCEEDED] {
        let mut leader = recurring(Overlap::QueueOne);
        leader.now_ms = 3 * DUE;
        let sent = leader.send();
        assert_eq!(leader.report(sent, status), GO_ON);
        leader.settle(sent, ACCEPTED);
        let state = leader.state();
        assert_eq!((state.next_due_ms, state.dues_past, state.begun), (Some(4 * DUE), 3, 1));
        assert_eq!((state.counts.skipped, state.attempts.len(), state.repeated), (2, 1, 0));
        assert_eq!(state.is_running(), status == RUNNING);
    }
}

#[test]
fn a_report_accepts_a_job_whose_leader_has_died_and_stops_the_repetition() {
    let mut leader = one_shot(false);
    let sent = leader.send();
    leader.fail_over();
    assert_eq!(leader.report(sent, RUNNING), GO_ON);
    assert_eq!((leader.due(), &leader.changes.cancelled), (vec![], &vec![leader.key]));
}

#[test]
fn a_failed_request_does_not_retry_a_job_that_has_reported() {
    let mut leader = one_shot(false);
    let sent = leader.send();
    leader.report(sent, RUNNING);
    leader.settle(sent, 500);
    leader.now_ms += MINUTE;
    assert_eq!((leader.due(), leader.state().is_running()), (vec![], true));
}

#[test]
fn a_failed_retry_does_not_undo_a_report_of_the_attempt_before() {
    let mut leader = one_shot(false);
    let first = leader.send();
    leader.settle(first, 504);
    leader.now_ms += 1_000;
    let second = leader.send();
    leader.report(first, RUNNING);
    leader.settle(second, 500);
    leader.now_ms += MINUTE;
    assert_eq!((leader.due(), leader.state().live[0].attempts), (vec![], 2));
}

#[test]
fn another_success_delivers_at_once_also_after_a_heartbeat() {
    let mut leader = one_shot(false);
    let sent = leader.send();
    leader.report(sent, RUNNING);
    leader.settle(sent, 200);
    assert_eq!(leader.outcomes(), [(Verdict::Delivered, Reason::Http(200))]);
    assert_eq!(leader.state().life, Life::Finished);
}

#[test]
fn a_target_that_ends_the_task_keeps_the_job_that_it_has_accepted() {
    let mut leader = recurring(Overlap::Allow);
    let sent = leader.send();
    leader.report(sent, RUNNING);
    leader.settle(sent, 410);
    assert_eq!((leader.state().next_due_ms, leader.state().is_running()), (None, true));
    leader.report(sent, SUCCEEDED);
    assert_eq!(
        (leader.state().counts.delivered, leader.state().life),
        (1, Life::Finished)
    );
}

#[test]
fn after_a_lost_202_the_urls_of_both_attempts_are_good() {
    for last in [0, 1] {
        let mut leader = one_shot(false);
        let first = leader.send();
        leader.settle(first, 504);
        leader.now_ms += 1_000;
        let urls = [first, leader.start()];
        assert_eq!(leader.report(urls[1 - last], RUNNING), GO_ON);
        assert_eq!(leader.report(urls[last], SUCCEEDED), GO_ON);
        assert_eq!(leader.outcomes(), [(Verdict::Delivered, Reason::JobSucceeded)]);
        assert!(
            leader.detail_of(urls[1]).report.is_some(),
            "it is with the outcome's attempt"
        );
    }
}

#[test]
fn with_rerun_a_job_follows_the_retry_policy() {
    let mut leader = one_shot(true);
    for attempt in 1..=3 {
        assert_eq!(leader.outcomes(), []);
        let sent = leader.start();
        assert_eq!((sent.attempt, sent.fire.due_ms), (attempt, DUE));
        leader.report(sent, FAILED);
        assert_eq!(leader.due(), [], "it waits for its delay");
        leader.now_ms += MINUTE;
    }
    assert_eq!(leader.outcomes(), [(Verdict::Failed, Reason::JobFailed)]);
}

#[test]
fn a_report_of_an_earlier_job_does_not_touch_its_rerun() {
    let mut leader = one_shot(true);
    let old = leader.start();
    leader.wait_until(DUE + HEARTBEAT);
    leader.now_ms += MINUTE;
    assert_eq!(
        (leader.report(old, RUNNING), leader.state().is_running()),
        (LATE, false)
    );
    let new = leader.start();
    assert_eq!((leader.report(old, FAILED), leader.state().is_running()), (LATE, true));
    leader.report(new, SUCCEEDED);
    assert_eq!(leader.outcomes(), [(Verdict::Delivered, Reason::JobSucceeded)]);
}

#[test]
fn a_rerun_remembers_its_earlier_job_however_many_others_end() {
    let mut leader = one_shot(true);
    let old = leader.start();
    leader.report(old, FAILED);
    for _ in 0..2 * JOBS_ENDED_KEPT {
        leader.now_ms += 1;
        leader.run_now();
        let manual = leader.start();
        leader.report(manual, SUCCEEDED);
    }
    assert_eq!(leader.state().jobs.ended().len(), JOBS_ENDED_KEPT);
    assert_eq!(leader.report(old, SUCCEEDED), LATE);
}

#[test]
fn a_redrive_has_the_same_id_but_is_not_ended_by_the_failed_job() {
    let mut leader = one_shot(false);
    let old = leader.start();
    leader.wait_until(DUE + HEARTBEAT);
    let (key, fire, stamp) = (leader.key, old.fire, leader.stamp());
    leader.apply(Op::Redrive(Redrive {
        key,
        revision: 1,
        fire,
        fired_revision: 1,
        stamp,
    }));
    assert_eq!(leader.start().fire_id(), old.fire_id());
    assert_eq!(
        (leader.report(old, SUCCEEDED), leader.state().is_running()),
        (LATE, true)
    );
}

#[test]
fn a_delete_a_new_schedule_and_a_cancellation_tell_the_job_to_stop() {
    for reason in [Reason::Deleted, Reason::Updated, Reason::Cancelled] {
        let mut leader = recurring(Overlap::Allow);
        let sent = leader.start();
        match reason {
            Reason::Deleted => _ = leader.apply(leader.deleting()),
            Reason::Updated => leader.update(false),
            _ => _ = leader.apply_job(leader.cancelling(None).expect("it runs")),
        }
        assert_eq!(
            [leader.report(sent, RUNNING), leader.report(sent, SUCCEEDED)],
            [CANCEL; 2]
        );
        let state = leader.state();
        assert_eq!(
            (leader.outcomes()[0], state.is_running()),
            ((Verdict::Cancelled, reason), false)
        );
        assert_eq!(state.next_due_ms.is_some(), reason != Reason::Deleted);
        assert_eq!(
            response(None, &sent, &leader.said(RUNNING)),
            CANCEL,
            "also after the task has expired"
        );
    }
}

#[test]
fn a_new_schedule_with_the_same_due_time_has_a_job_of_its_own() {
    let mut leader = one_shot(false);
    let old = leader.start();
    leader.update(false);
    let new = leader.start();
    assert_eq!((old.fire, leader.report(old, SUCCEEDED)), (new.fire, CANCEL));
    assert_eq!(
        (leader.report(new, RUNNING), leader.state().is_running()),
        (GO_ON, true)
    );
}

#[test]
fn an_update_that_keeps_the_schedule_keeps_the_job_and_its_id() {
    let mut leader = recurring(Overlap::Allow);
    let sent = leader.start();
    leader.update(true);
    assert!(leader.cancelling(Some(sent.fire_id())).is_some());
    assert_eq!(leader.report(sent, SUCCEEDED), GO_ON);
    let outcome = leader.state().outcomes[0];
    assert_eq!(
        (outcome.fire.id(leader.key, outcome.revision), outcome.verdict),
        (sent.fire_id(), Verdict::Delivered)
    );
}

#[test]
fn a_cancellation_with_an_id_leaves_other_runs_alone() {
    let mut leader = one_shot(false);
    assert_eq!(leader.cancelling(None), None, "nothing has begun");
    let scheduled = leader.start();
    leader.run_now();
    let manual = leader.start();
    leader.now_ms += 1;
    leader.apply_job(leader.cancelling(Some(manual.fire_id())).expect("it runs"));
    assert_eq!(
        [leader.report(scheduled, RUNNING), leader.report(manual, RUNNING)],
        [GO_ON, CANCEL]
    );
}

#[test]
fn a_pause_does_not_hold_a_timeout() {
    let mut leader = recurring(Overlap::QueueOne);
    leader.start();
    let (key, stamp, note) = (leader.key, leader.stamp(), String::new());
    leader.apply(Op::Pause(Pause {
        key,
        revision: 1,
        until_ms: None,
        note,
        stamp,
    }));
    assert_eq!(leader.timers(), [(DUE + HEARTBEAT, TimerKind::Job)]);
}

#[test]
fn a_running_job_counts_for_overlap_whatever_has_started_it() {
    for is_manual in [false, true] {
        for (overlap, next) in [
            (Overlap::Allow, vec![None]),
            (Overlap::Skip, vec![Some(Reason::Overlap)]),
            (Overlap::QueueOne, vec![]),
        ] {
            let mut leader = recurring(overlap);
            if is_manual {
                leader.now_ms = DUE - MINUTE;
                leader.run_now();
            }
            let sent = leader.start();
            leader.now_ms += DUE;
            assert_eq!(
                leader.due().iter().map(|due| due.skip).collect::<Vec<_>>(),
                next,
                "{overlap:?}"
            );
            let has_timer = |leader: &Leader| leader.timers().iter().any(|(_, kind)| *kind == TimerKind::Fire);
            assert_eq!(has_timer(&leader), overlap != Overlap::QueueOne);
            leader.report(sent, SUCCEEDED);
            assert!(has_timer(&leader));
        }
    }
}

#[test]
fn each_running_job_of_a_task_is_counted_for_its_flow() {
    let mut leader = one_shot(false);
    let first = leader.start();
    leader.run_now();
    leader.start();
    let places = |leader: &Leader| {
        let has = |place| {
            index_terms_of(&leader.state()).any(|index_term| index_term == IndexTerm::job(Some(Target([1; 16])), place))
        };
        [0, 1, 2].map(has)
    };
    assert_eq!(places(&leader), [true, true, false]);
    leader.report(first, SUCCEEDED);
    assert_eq!(places(&leader), [true, false, false]);
}

#[test]
fn a_manual_run_waits_for_a_running_job_unless_overlap_allows_both() {
    for (overlap, starting) in [(Overlap::Allow, 1), (Overlap::Skip, 0), (Overlap::QueueOne, 0)] {
        let mut leader = recurring(overlap);
        let sent = leader.start();
        leader.run_now();
        assert_eq!(leader.due().len(), starting, "{overlap:?}");
        leader.report(sent, SUCCEEDED);
        assert_eq!(leader.due().len(), 1);
        assert!(leader.timers().contains(&(leader.now_ms, TimerKind::Retry)));
    }
}

#[test]
fn a_rerun_whose_202_was_lost_is_not_taken_for_the_job_before() {
    let mut leader = one_shot(true);
    let old = leader.start();
    leader.report(old, FAILED);
    leader.now_ms += MINUTE;
    let new = leader.send();
    let Op::Attempted(mut settle, _) = leader.settling(new, 500) else {
        panic!("a failure accepts no job");
    };
    settle.result = AttemptResult::Failed;
    leader.apply(Op::Attempted(settle, None));
    assert_eq!([leader.report(new, RUNNING), leader.report(new, FAILED)], [LATE, LATE]);
}

#[test]
fn an_import_does_not_start_a_running_job_again() {
    let mut leader = one_shot(false);
    leader.start();
    let text = crate::export::text(&leader.task, &leader.state(), None).expect("it is exported");
    let line: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let state = &line["state"];
    assert_eq!((&state["life"], &state["open_runs"]), (&"finished".into(), &1.into()));
    assert_ne!(state["retrying"], true);
}
