//! Tests of the invariants about jobs, deletes, alerts, revivals, restarts and the list of runs.

use bytes::Bytes;

use super::{Sample, attempt, key, once, op, outcome, over, reindex, spec, wall};
use crate::history::runs::{Completion, Deletion, Fired, Listing, Posted, Receipt, Report, ShownRun, Status};
use crate::history::{Answered, Attempt, Call, CallResult, Rules, Task, When};
use crate::invariants::{
    accepted_once, delete_is_final, failures_alerted, fired_is_true, job_flow, listed_runs, no_loss, one_outcome,
    replicas_agree, restarts, revivals,
};
use xcron_core::auxiliary::{AuxRow, GroupTracking};
use xcron_core::features::alerts::message::{AlertEvent, AlertMessage, EventDigest, EventKind, EventRun};
use xcron_core::reason::Reason;
use xcron_core::task::{FireKey, Life, Outcome, Overlap, Verdict};
use xcron_types::id::{FireId, TaskKey};

/// The due time of the jobs. It is after all attempts of the sample, so that indexes of attempts stay.
const DUE_MS: u64 = 125_000;
/// The id of the node that leads the group of the jobs.
const LEADER: u64 = 1;

fn job(id: &str) -> Task {
    let completion = Completion {
        timeout_secs: 10,
        heartbeat_secs: Some(4),
        may_rerun: false,
    };
    Task {
        rules: Rules {
            completion: Some(completion),
            is_watched: true,
            ..Rules::default()
        },
        url: "http://job.test/flows/jobs".into(),
        ..once(id, DUE_MS)
    }
}

fn fire_id(id: &str) -> FireId {
    FireKey::scheduled(wall(DUE_MS)).id(TaskKey(key(id)), 1)
}

fn request(id: &str, at_ms: u64, number: u16) -> Attempt {
    Attempt {
        fire_id: fire_id(id).to_string(),
        answered: Answered::Accepted,
        ..attempt(at_ms, &job(id), DUE_MS, number, 1, 202)
    }
}

impl Sample {
    /// Adds a job that is accepted at `at_ms`, sends a heartbeat, and reports its failure three seconds later.
    fn fail_job(&mut self, id: &str, at_ms: u64) {
        let task = job(id);
        self.history
            .ops
            .push(op(100_000, 100_100, Call::Create(task.clone()), CallResult::Done));
        self.add(request(id, at_ms, 1));
        self.report(at_ms + 100, Status::Running, Receipt::Taken);
        self.report(at_ms + 3_000, Status::Failed, Receipt::Taken);
        let failed = Outcome {
            reason: Reason::JobFailed,
            at_ms: wall(at_ms + 3_005),
            ..outcome(DUE_MS, 1, Verdict::Failed)
        };
        self.commit_outcome(id, &failed, at_ms + 3_006);
        for node in &mut self.nodes {
            let stored = (Some(spec(&task, 100_050)), over(Life::Finished, failed));
            node.groups[0].tasks.insert(key(id), stored);
            reindex(&mut node.groups[0]);
        }
    }

    fn commit_outcome(&mut self, id: &str, outcome: &Outcome, at_ms: u64) {
        self.history
            .job_outcomes
            .record(TaskKey(key(id)), outcome, Some(LEADER), at_ms * 1_000);
    }

    /// A report for the last attempt.
    fn report(&mut self, at_ms: u64, status: Status, receipt: Receipt) {
        self.history.runs.reports.push(Report {
            attempt: self.history.attempts.len() - 1,
            node: 0,
            status,
            from_us: at_ms * 1_000,
            to_us: at_ms * 1_000 + 10_000,
            receipt,
        });
    }

    fn delete(&mut self, id: &str, at_ms: u64, fired: Fired) {
        self.history
            .ops
            .push(op(at_ms, at_ms + 100, Call::Delete(id.into()), CallResult::Done));
        self.history.runs.deletions.push(Deletion {
            task: id.into(),
            from_us: at_ms * 1_000,
            to_us: at_ms * 1_000 + 100_000,
            fired: Some(fired),
        });
    }

    fn rearm(&mut self, task: &Task, at_ms: u64) {
        let (task, revives) = (task.clone(), true);
        self.history
            .ops
            .push(op(at_ms, at_ms + 100, Call::Rearm { task, revives }, CallResult::Done));
    }
}

/// A fault, with its description.
type Spoiler<'a> = (&'a str, &'a dyn Fn(&mut Sample));

/// The invariant holds after `prepare`, and fails after each of `faults` on top of it.
#[track_caller]
pub(super) fn finds(invariant: &str, prepare: impl Fn(&mut Sample), faults: &[Spoiler<'_>]) {
    let mut sample = super::good();
    prepare(&mut sample);
    assert!(!sample.breaks().contains(&invariant), "without a fault");
    for (what, fault) in faults {
        Sample::shows(what, invariant, |sample| {
            prepare(sample);
            fault(sample);
        });
    }
}

fn failed_job(sample: &mut Sample) {
    sample.fail_job("job", DUE_MS);
}

fn shown(verdict: &str, reason: &str) -> ShownRun {
    ShownRun {
        task: "job".into(),
        fire_id: fire_id("job").to_string(),
        is_redrive: false,
        verdict: verdict.into(),
        reason: reason.into(),
        at_ms: wall(DUE_MS + 3_005),
    }
}

#[test]
fn a_job_needs_one_outcome_that_its_reports_explain() {
    let with_reason =
        |reason| move |sample: &mut Sample| sample.change("job", |(_, state)| state.outcomes[0].reason = reason);
    let prepare = |sample: &mut Sample| {
        failed_job(sample);
        sample.report(DUE_MS + 5_000, Status::Succeeded, Receipt::Late);
        sample.history.runs.shown.push(shown("failed", "job_failed"));
    };
    finds(
        one_outcome::NAME,
        prepare,
        &[
            ("two outcomes", &|sample| {
                sample.change("job", |(_, state)| state.outcomes.push(state.outcomes[0]));
            }),
            ("another one was read", &|sample| {
                sample.history.runs.shown.push(shown("failed", "job_timeout"));
            }),
            ("both final reports count", &|sample| {
                sample.history.runs.reports[2].receipt = Receipt::Taken;
            }),
            ("no report has failed", &|sample| {
                sample.history.runs.reports.remove(1);
            }),
        ],
    );
    let prepare = |sample: &mut Sample| {
        failed_job(sample);
        sample.history.runs.reports.pop();
        sample.change("job", |(_, state)| state.outcomes[0].at_ms = wall(DUE_MS + 5_200));
        with_reason(Reason::HeartbeatLost)(sample);
    };
    finds(
        one_outcome::NAME,
        prepare,
        &[
            ("an early timeout", &with_reason(Reason::JobTimeout)),
            ("a recent heartbeat", &|sample| {
                sample.report(DUE_MS + 4_000, Status::Running, Receipt::Taken);
            }),
            ("no outcome", &|sample| {
                sample.change("job", |(_, state)| state.outcomes.clear());
            }),
        ],
    );
}

/// When the report of [`failed_job`] is acknowledged.
const ACKNOWLEDGED_MS: u64 = DUE_MS + 3_010;

/// Whether I34 holds for a failed job whose outcome has the given timestamp and true commit time.
fn accepts_outcome(mut sample: Sample, stamped_ms: u64, committed_ms: u64) -> bool {
    failed_job(&mut sample);
    sample.change("job", |(_, state)| state.outcomes[0].at_ms = wall(stamped_ms));
    let outcome = sample.nodes[0].groups[0].tasks[&key("job")].1.outcomes[0];
    sample.commit_outcome("job", &outcome, committed_ms);
    !sample.breaks().contains(&one_outcome::NAME)
}

#[test]
fn an_outcome_must_be_stored_before_its_report_is_acknowledged() {
    assert!(accepts_outcome(super::good(), ACKNOWLEDGED_MS, ACKNOWLEDGED_MS));
    assert!(!accepts_outcome(super::good(), ACKNOWLEDGED_MS, ACKNOWLEDGED_MS + 1));
}

#[test]
fn only_a_recent_pause_of_the_leader_explains_a_late_timestamp() {
    let accepts_after_pause = |node_id: u64, ago_ms: u64, gain_ms: u64| {
        let mut sample = super::good();
        let resumed_us = (ACKNOWLEDGED_MS - ago_ms) * 1_000;
        sample
            .history
            .job_outcomes
            .record_resume(node_id, resumed_us, gain_ms * 1_000);
        accepts_outcome(sample, ACKNOWLEDGED_MS + 400, ACKNOWLEDGED_MS)
    };
    assert!(accepts_after_pause(LEADER, 500, 400));
    assert!(!accepts_after_pause(LEADER + 1, 500, 400), "another node was paused");
    assert!(!accepts_after_pause(LEADER, 3_000, 400), "the pause is long over");
    assert!(!accepts_after_pause(LEADER, 500, 99), "the clock gained too little");
}

#[test]
fn an_accepted_job_must_not_be_sent_again() {
    let again = |sample: &mut Sample| sample.add(request("job", DUE_MS + 2_000, 2));
    let after_fault = |sample: &mut Sample| {
        sample.fault(DUE_MS, DUE_MS + 1_000);
        again(sample);
    };
    let without_report = |sample: &mut Sample| {
        sample.history.runs.reports.clear();
        again(sample);
    };
    finds(
        accepted_once::NAME,
        failed_job,
        &[("after a report", &after_fault), ("after a 202", &without_report)],
    );
    let mut sample = super::good();
    failed_job(&mut sample);
    sample.history.runs.reports.clear();
    after_fault(&mut sample);
    assert!(
        !sample.breaks().contains(&accepted_once::NAME),
        "a crash may lose the 202"
    );
}

#[test]
fn a_delete_must_tell_the_truth() {
    let prepare = |sample: &mut Sample| {
        sample.delete("gone", 6_000, Fired::No);
        sample.delete("once", 30_000, Fired::Yes);
    };
    let lost = Attempt {
        answered: Answered::Lost,
        ..attempt(30_000, &once("gone", 30_000), 30_000, 1, 1, 200)
    };
    finds(
        fired_is_true::NAME,
        prepare,
        &[
            ("no, after it was delivered", &|sample| {
                sample.delete("flaky", 50_000, Fired::No);
            }),
            ("no, and a request leaves", &|sample| sample.add(lost.clone())),
            ("no, after the latest due time", &|sample| {
                sample.delete("cron", 130_000, Fired::No);
            }),
            ("yes, before it was sent", &|sample| {
                sample.delete("flaky", 30_000, Fired::Yes);
            }),
            ("a repeat says something else", &|sample| {
                sample.delete("gone", 7_000, Fired::Maybe);
            }),
            ("it says nothing", &|sample| {
                sample.history.runs.deletions[0].fired = None;
            }),
        ],
    );
}

pub(super) fn posted(number: u8) -> Posted {
    let event = AlertEvent {
        kind: EventKind::Failed,
        at_ms: wall(DUE_MS + 3_005),
        task: "job".into(),
        timezone: None,
        target: "http://job.test".into(),
        run: Some(EventRun {
            id: fire_id("job"),
            fire: FireKey::scheduled(wall(DUE_MS)),
            attempts: 1,
            reason: Some(Reason::JobFailed),
        }),
        count: 1,
        consecutive_failures: 1,
        elapsed_ms: None,
        excerpt: String::new(),
        is_prominent: false,
        open_failures: 0,
    };
    Posted {
        channel: "chat".into(),
        message: AlertMessage {
            id: FireId::new(TaskKey([number; 16]), 0, 0, None),
            namespace: "default".into(),
            rule: "rule".into(),
            created_ms: event.at_ms,
            events: EventDigest::from(event),
        },
        has_arrived: true,
    }
}

#[test]
fn each_failure_needs_one_message() {
    let prepare = |sample: &mut Sample| {
        failed_job(sample);
        sample.history.ended_us = 179_000_000;
        sample.history.runs.subscriptions.push(("rule".into(), "chat".into()));
        sample.history.runs.posted = vec![posted(1), posted(1)];
    };
    finds(
        failures_alerted::NAME,
        prepare,
        &[
            ("no message", &|sample| sample.history.runs.posted.clear()),
            ("two messages", &|sample| sample.history.runs.posted.push(posted(2))),
            ("one id for two contents", &|sample| {
                sample.history.runs.posted[0].message.created_ms += 1;
            }),
            ("another channel", &|sample| {
                sample.history.runs.subscriptions.push(("rule".into(), "mail".into()));
            }),
        ],
    );
}

#[test]
fn a_revived_task_sends_only_its_new_content_under_new_ids() {
    let revived = Task {
        body: "{}".into(),
        ..once("once", 10_000)
    };
    let prepare = |sample: &mut Sample| {
        sample.delete("once", 10_100, Fired::Yes);
        sample.rearm(&revived, 10_300);
        let fire_id = "new".into();
        sample.add(Attempt {
            fire_id,
            ..attempt(10_550, &revived, 10_000, 1, 1, 200)
        });
    };
    let old = attempt(10_600, &once("once", 10_000), 10_000, 1, 1, 200);
    finds(
        revivals::NAME,
        prepare,
        &[("the old id", &|sample| {
            sample.history.attempts[1].fire_id.clone_from(&old.fire_id);
        })],
    );
    finds(
        delete_is_final::NAME,
        prepare,
        &[
            ("the old content", &|sample| sample.add(old.clone())),
            ("deleted again", &|sample| sample.delete("once", 10_400, Fired::No)),
        ],
    );
}

#[test]
fn a_restart_moves_the_due_time() {
    let task = Task {
        when: When::After {
            secs: 3,
            max_wait_secs: None,
        },
        ..once("debounce", 0)
    };
    let sent = |due_ms: u64| attempt(due_ms, &task, due_ms, 1, 1, 200);
    let prepare = |sample: &mut Sample| {
        sample.rearm(&task, 125_000);
        sample.rearm(&task, 127_000);
        sample.add(sent(130_050));
    };
    finds(
        restarts::NAME,
        prepare,
        &[
            ("the earlier due time", &|sample| sample.add(sent(128_050))),
            ("no such due time", &|sample| sample.add(sent(135_000))),
            ("it does not run", &|sample| drop(sample.history.attempts.pop())),
        ],
    );
}

#[test]
fn a_full_flow_starts_no_job() {
    let prepare = |sample: &mut Sample| {
        sample.fail_job("one", DUE_MS);
        sample.fail_job("two", DUE_MS + 1);
    };
    finds(
        job_flow::NAME,
        prepare,
        &[("a third job", &|sample| sample.fail_job("three", DUE_MS + 1_000))],
    );
}

#[test]
fn a_job_holds_its_place_until_its_outcome_is_stored_whatever_the_timestamp() {
    for (stored_ms, is_overfull) in [(DUE_MS + 999, false), (DUE_MS + 1_001, true)] {
        let mut sample = super::good();
        sample.fail_job("one", DUE_MS);
        sample.fail_job("two", DUE_MS + 1);
        sample.fail_job("three", DUE_MS + 1_000);

        sample.change("one", |(_, state)| state.outcomes[0].at_ms = wall(DUE_MS + 1_400));
        let outcome = sample.nodes[0].groups[0].tasks[&key("one")].1.outcomes[0];
        sample.commit_outcome("one", &outcome, stored_ms);

        assert_eq!(sample.breaks().contains(&job_flow::NAME), is_overfull, "{stored_ms}");
    }
}

#[test]
fn the_list_of_runs_must_match_the_outcomes() {
    let listed = |due_ms: u64| ShownRun {
        task: "cron".into(),
        at_ms: wall(due_ms + 100),
        ..shown("delivered", "http_200")
    };
    let prepare = |sample: &mut Sample| {
        sample.history.runs.listing = Some(Listing {
            from_us: 140_000_000,
            runs: vec![listed(120_000), listed(60_000)],
            delivered: 4,
            failed: 0,
        });
    };
    let spoil =
        |change: fn(&mut Listing)| move |sample: &mut Sample| sample.history.runs.listing.iter_mut().for_each(change);
    finds(
        listed_runs::NAME,
        prepare,
        &[
            ("one is missing", &spoil(|listing| listing.runs.truncate(1))),
            (
                "one is there twice",
                &spoil(|listing| listing.runs.push(listing.runs[1].clone())),
            ),
            ("oldest first", &spoil(|listing| listing.runs.reverse())),
            ("too few are counted", &spoil(|listing| listing.delivered = 3)),
            ("too many are counted", &spoil(|listing| listing.failed = 1)),
        ],
    );
}

#[test]
fn auxiliary_rows_count_for_the_digest() {
    Sample::shows("a row on all nodes", replicas_agree::NAME, |sample| {
        for node in &mut sample.nodes {
            let row = GroupTracking::key([], TaskKey([0; 16]));
            node.groups[0]
                .auxiliary
                .insert(row, Bytes::from(GroupTracking::default().encode()));
        }
    });
}

#[test]
fn a_due_time_waits_for_a_redriven_job_and_no_longer() {
    for (overlap, answered, began_ms, is_loss) in [
        (Overlap::QueueOne, Answered::Accepted, 126_000, false),
        (Overlap::QueueOne, Answered::Accepted, 129_000, true),
        (Overlap::QueueOne, Answered::Status(200), 126_000, true),
        (Overlap::Allow, Answered::Accepted, 126_000, true),
    ] {
        let (mut run, mut task) = (super::good(), super::cron("cron"));
        task.rules = Rules {
            overlap,
            ..job("").rules
        };
        run.history.ops[1].call = Call::Create(task.clone());
        run.history.attempts[4] = attempt(began_ms, &task, 120_000, 1, 2, 200);
        run.add(Attempt {
            trigger: "redrive",
            answered,
            ..attempt(110_000, &task, 60_000, 1, 0, 202)
        });
        let mut redriven = outcome(60_000, 1, Verdict::Failed);
        (redriven.fire, redriven.at_ms) = (redriven.fire.again(1, 1), wall(125_000));
        for node in &mut run.nodes {
            let (_, state) = node.groups[0].tasks.get_mut(&key("cron")).expect("it is stored");
            state.outcomes.push(redriven);
        }
        assert_eq!(
            run.breaks().contains(&no_loss::NAME),
            is_loss,
            "{overlap:?} {answered:?} {began_ms}"
        );
    }
}
