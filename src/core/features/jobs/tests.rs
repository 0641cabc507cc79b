//! Long jobs through their decisions and operations, on a group in memory.

mod bytes;
mod claims;
mod daily;
mod edits;
mod events;
mod failures;
mod many_failures;

mod long {
    mod laws;
}

use std::convert::Infallible;

use super::*;
use crate::apply::testing::MemoryGroup;
use crate::apply::{Changes, TimerKind, View, timers_of};
use crate::auxiliary::AuxRow;
use crate::due::{DueAttempt, Rules, due_attempts};
use crate::op::{Create, Delete, ExpectedState, FireRef, Op, Pause, RecordAttempt, Redrive, Replace, Reply, Run};
use crate::secondary_index::{IndexTerm, index_terms_of};
use crate::stored::encode_task;
use crate::target::Target;
use crate::task::testing::{cron, once, task};
use crate::task::tracking::StoredTracking;
use crate::task::{AttemptDetail, Completion, Definition, JobTerms, Overlap, RareCallbackOptions, Task, Verdict};
use xcron_types::id::TaskKey;
use xcron_types::limits::{JOBS_ENDED_KEPT, RUNNING_MESSAGE_BYTES_MAX};

const MINUTE: u64 = 60_000;
const DUE: u64 = 10 * MINUTE;
const TIMEOUT: u64 = 60 * MINUTE;
const HEARTBEAT: u64 = 5 * MINUTE;
const DEFAULTS: JobDefaults = JobDefaults {
    retry: Some(RetryPolicy::QUICK),
    retention_ms: 1_000,
    failed_retention_ms: 9_000,
};
const GO_ON: ReportResponse = ReportResponse::new(false, false);
const CANCEL: ReportResponse = ReportResponse::new(true, false);
const LATE: ReportResponse = ReportResponse::new(false, true);
const RUNNING: Option<bool> = None;
const SUCCEEDED: Option<bool> = Some(true);
const FAILED: Option<bool> = Some(false);

/// One task and its leader.
struct Leader {
    group: MemoryGroup,
    task: Task,
    key: TaskKey,
    now_ms: u64,
    /// Since when it leads.
    since_ms: u64,
    /// Those of the last operation.
    changes: Changes,
}

fn one_shot(rerun: bool) -> Leader {
    Leader::new(once(DUE, "http://x/"), rerun)
}

/// Every ten minutes.
fn recurring(overlap: Overlap) -> Leader {
    Leader::new(
        Definition {
            overlap,
            ..cron("*/10 * * * *", "http://x/")
        },
        false,
    )
}

impl Leader {
    fn new(mut definition: Definition, rerun: bool) -> Self {
        let completion = Some(Completion {
            timeout_ms: TIMEOUT,
            heartbeat_ms: Some(HEARTBEAT),
            rerun,
        });
        definition.callback.handling = RareCallbackOptions {
            completion,
            is_template: definition.callback.is_template(),
            ..RareCallbackOptions::default()
        }
        .boxed();
        let task = task("clearing", definition);
        let (key, mut group) = (task.id.key(), MemoryGroup::default());
        group.apply(Op::Lead { node: 1 });
        group.apply(Op::Create(Create {
            key,
            task: encode_task(&task).into(),
            due_ms: DUE,
            target: Target([1; 16]),
            stamp: None,
        }));
        Self {
            group,
            task,
            key,
            now_ms: DUE,
            since_ms: 0,
            changes: Changes::default(),
        }
    }

    fn apply(&mut self, op: Op<'_>) -> Reply {
        let replies;
        (replies, self.changes) = self.group.apply_all(&[op]);
        replies[0]
    }

    fn apply_job(&mut self, op: JobOp) -> Reply {
        self.apply(Op::Job(Box::new(op)))
    }

    fn state(&self) -> TaskState {
        self.group.state_of(self.key)
    }

    fn stored_tracking(&self) -> StoredTracking<'static> {
        let state = self.state();
        StoredTracking::of(&state.tracking, state.failures.retried()).into_owned()
    }

    fn view(&self) -> TaskView {
        TaskView {
            task: self.task.clone(),
            state: self.state(),
        }
    }

    fn stamp(&self) -> Stamp {
        Stamp {
            request: self.now_ms.into(),
            at_ms: self.now_ms,
        }
    }

    fn fail_over(&mut self) {
        self.apply(Op::Lead { node: 2 });
        self.since_ms = self.now_ms;
    }

    fn due(&self) -> Vec<DueAttempt> {
        let rules = Rules::of(&self.task).expect("a good schedule");
        due_attempts(&self.state(), &rules, self.since_ms, self.now_ms).attempts
    }

    /// Sends the request that is due, and records nothing.
    fn send(&self) -> JobTicket {
        let due = self.due()[0];
        JobTicket {
            key: self.key,
            revision: self.state().revision,
            fire: due.fire,
            attempt: due.attempt,
            expected_ms: due.expected_ms,
            skipped: due.skipped,
            next_due_ms: due.next_due_ms,
            terms: JobTerms {
                timeout_ms: TIMEOUT,
                heartbeat_ms: Some(HEARTBEAT),
            },
            expire_ms: u64::MAX,
            edits: self.state().revision - self.state().id_revision(due.fire),
        }
    }

    /// The operation for this status. One that is no success is retried after a second.
    fn settling(&self, sent: JobTicket, status: u16) -> Op<'static> {
        let at_ms = self.now_ms;
        let settle = RecordAttempt {
            of: FireRef {
                key: sent.key,
                generation: self.group.group.generation,
                revision: sent.revision,
                fire: sent.fire,
                expected_ms: sent.expected_ms,
                skipped: sent.skipped,
                next_due_ms: sent.next_due_ms,
            },
            attempt: sent.attempt,
            result: match status {
                200..300 => AttemptResult::Delivered,
                410 => AttemptResult::Stop,
                _ => AttemptResult::Retry { at_ms: at_ms + 1_000 },
            },
            reason: Reason::Http(status),
            is_sent: true,
            at_ms,
            took_ms: Some(1),
            expire_ms: at_ms + 1_000,
        };
        match status {
            ACCEPTED => Op::Job(Box::new(JobOp::Accept {
                settle,
                captured: None,
                terms: sent.terms,
            })),
            _ => Op::Attempted(settle, None),
        }
    }

    fn settle(&mut self, sent: JobTicket, status: u16) {
        self.apply(self.settling(sent, status));
    }

    fn start(&mut self) -> JobTicket {
        let sent = self.send();
        self.settle(sent, ACCEPTED);
        sent
    }

    fn said(&self, has_succeeded: Option<bool>) -> StoredReport {
        let message = format!("at {}", self.now_ms);
        StoredReport {
            at_ms: self.now_ms,
            has_succeeded,
            progress: None,
            message,
            output: String::new(),
        }
    }

    fn decide(&self, sent: JobTicket, report: StoredReport) -> Option<JobOp> {
        let kept = |attempt| Ok::<_, Infallible>(self.detail(attempt).late_report);
        let Ok(op) = decide_report(&self.view(), sent, report, DEFAULTS, kept);
        op.filter(|_| self.state().life != Life::Deleted)
    }

    fn report(&mut self, sent: JobTicket, has_succeeded: Option<bool>) -> ReportResponse {
        let report = self.said(has_succeeded);
        let answer = response(Some(&self.state()), &sent, &report);
        if let Some(op) = self.decide(sent, report) {
            assert_eq!(self.apply_job(op), Reply::Done);
        }
        answer
    }

    fn overdue(&self) -> Vec<JobOp> {
        let (generation, since_ms, now_ms) = (self.group.group.generation, self.since_ms, self.now_ms);
        decide_overdue(
            &self.view(),
            JobWatch {
                generation,
                since_ms,
                now_ms,
            },
            DEFAULTS,
        )
    }

    /// Moves the time, and looks for overdue jobs.
    fn wait_until(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        for op in self.overdue() {
            assert_eq!(self.apply_job(op), Reply::Done);
        }
    }

    fn cancelling(&self, id: Option<FireId>) -> Option<JobOp> {
        decide_cancel(&self.view(), id, self.stamp(), DEFAULTS)
    }

    fn deleting(&self) -> Op<'static> {
        let (key, revision, at_ms) = (self.key, self.state().revision, self.now_ms);
        Op::Delete(Delete {
            key,
            revision,
            passed: None,
            at_ms,
            expire_ms: at_ms + 1_000,
        })
    }

    fn update(&mut self, keeps_schedule: bool) {
        let state = self.state();
        self.task.revision += 1;
        let reply = self.apply(Op::Replace(Replace {
            key: self.key,
            task: encode_task(&self.task).into(),
            revision: self.task.revision,
            due_ms: state.next_due_ms.unwrap_or(DUE),
            target: state.target,
            passed: None,
            stamp: self.stamp(),
            seen: keeps_schedule.then(|| ExpectedState::of(&state)),
        }));
        assert_eq!(reply, Reply::Done);
    }

    fn run_now(&mut self) {
        let (key, revision, stamp) = (self.key, self.state().revision, self.stamp());
        assert_eq!(self.apply(Op::Run(Run { key, revision, stamp })), Reply::Done);
    }

    fn detail(&self, attempt: AttemptKey) -> AttemptDetail {
        let Ok(row) = self.group.auxiliary(&attempt.row(self.key));
        row.map_or_default(|bytes| AttemptDetail::decode(&bytes).expect("a detail"))
    }

    fn detail_of(&self, sent: JobTicket) -> AttemptDetail {
        self.detail(AttemptKey {
            fire: sent.fire,
            number: sent.attempt,
        })
    }

    fn outcomes(&self) -> Vec<(Verdict, Reason)> {
        let outcomes = self.state().outcomes;
        outcomes
            .iter()
            .map(|outcome| (outcome.verdict, outcome.reason))
            .collect()
    }

    fn timers(&self) -> Vec<(u64, TimerKind)> {
        let timers = timers_of(&self.state());
        timers.iter().map(|(at_ms, entry)| (*at_ms, entry.kind)).collect()
    }
}

fn hex(value: &impl serde::Serialize) -> String {
    let bytes = postcard::to_vec(value).expect("it encodes");
    bytes
        .iter()
        .fold(String::new(), |text, byte| format!("{text}{byte:02x}"))
}
