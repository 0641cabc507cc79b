//! Decides how the response to a batch is read, and derives each run's outcome from it.

use std::sync::Arc;

use crate::dispatch::Dispatcher;
use crate::dispatch::batch::send::Member;
use crate::dispatch::loaded_task::{AttemptOutcome, EndedAttempt, LoadedTask};
use xcron_core::retry::TargetAnswer;
use xcron_core::task::{BodyFault, Captured};
use xcron_outbound::deliver::{Batched, Reading};
use xcron_types::task::Capture;

/// The receiver's response to a whole batch, or the failure to get one.
pub(super) struct BatchResponse<'a> {
    /// The status or network error with which the request ended, and its timing.
    pub(super) ended: EndedAttempt,
    /// The runs that the body lists as failed.
    pub(super) rejected_runs: Option<&'a Batched>,
    /// The response, as captured for the history.
    pub(super) captured: Option<&'a Captured>,
}

impl Dispatcher {
    /// Merges the settings by which each member's task reads a response into one set (a [`Reading`]) for the whole
    /// batch.
    pub(super) fn combined_response_rules(&self, members: &[Member]) -> Reading {
        Reading {
            secret_headers: all_secret_headers(members),
            capture: self.combined_capture_setting(members),
            // The response may list the ids of failed runs, so its reader must know which runs were sent.
            batch: Some(Arc::new(list_runs(members))),
            ..Reading::default()
        }
    }

    /// Decides whether to capture a batch's response for the history. It is captured if any run may want it, unless the
    /// disk is nearly full. Each run applies its own capture setting afterwards.
    fn combined_capture_setting(&self, members: &[Member]) -> Capture {
        let has_disk_space = self.0.parts.space.takes_more();
        let may_want_response = |member: &Member| member.task.response_rules.capture != Capture::Never;

        if has_disk_space && members.iter().any(may_want_response) {
            Capture::Always
        } else {
            Capture::Never
        }
    }

    /// Derives one run's outcome from the response to its whole batch, and counts its attempt in the metrics.
    pub(super) fn count_and_decide_outcome(&self, member: &Member, response: &BatchResponse<'_>) -> AttemptOutcome {
        let run = member.active.run;
        let (task, attempt) = member.task_and_attempt();

        // A response may accept the batch, but reject single runs in it.
        let rejection = response.rejection_of(member);
        let run_result = response.result_for_run(rejection);
        let captured = response.copy_for_history(task, rejection);

        self.count_run(run.flow(), (task, attempt), run_result);

        // The task's retry policy decides whether the run has succeeded, will be retried, or has failed for good.
        let mut outcome = self.decide_outcome(&member.active.group, run, task, attempt, run_result);
        outcome.captured = captured;
        outcome
    }
}

impl BatchResponse<'_> {
    pub(super) fn has_delivered(&self, member: &Member) -> bool {
        let is_success =
            matches!(self.ended.answer, TargetAnswer::Status { code, .. } if member.task.success.includes(code));
        is_success && self.rejection_of(member).is_none()
    }

    /// Returns why the body fails the member's run, although the status is a success for its task. Returns `None` if
    /// the body accepts the run, or if the request as a whole has failed.
    fn rejection_of(&self, member: &Member) -> Option<BodyFault> {
        match self.ended.answer {
            TargetAnswer::Status { code, .. } if member.task.success.includes(code) => {
                self.rejected_runs?.rejection(member.id)
            }
            _ => None,
        }
    }

    /// Returns how the request has ended for one run: as for the whole batch, unless the run has a `rejection`.
    fn result_for_run(&self, rejection: Option<BodyFault>) -> EndedAttempt {
        let mut result = self.ended;
        if rejection.is_some() {
            result.answer = self.ended.answer.rejected();
        }
        result
    }

    /// Copies the captured response for the history of one run, and notes that run's own `rejection` in the copy.
    /// Returns `None` if nothing was captured, or if the run's `task` does not keep such a response.
    fn copy_for_history(&self, task: &LoadedTask, rejection: Option<BodyFault>) -> Option<Box<Captured>> {
        if !self.is_kept_by(task, rejection) {
            return None;
        }
        let captured = self.captured?;

        let mut copy = Box::new(captured.clone());
        if let Captured::Response {
            rejection: noted_rejection,
            ..
        } = &mut *copy
        {
            *noted_rejection = rejection;
        }
        Some(copy)
    }

    /// Whether the task's `capture` setting keeps this response in the history. A task keeps all responses, none, or
    /// only those of failed runs.
    fn is_kept_by(&self, task: &LoadedTask, rejection: Option<BodyFault>) -> bool {
        let rules = &task.response_rules;
        let is_run_rejected = rejection.is_some();

        match self.ended.answer {
            TargetAnswer::Status { code, .. } => rules.keeps(code, is_run_rejected),
            // There was no response, or its body failed the whole batch. Both are failures for every run.
            TargetAnswer::None { .. } | TargetAnswer::Rejected { .. } => rules.capture != Capture::Never,
        }
    }
}

/// Lists the headers that are secret for any of the members' tasks, without duplicates.
fn all_secret_headers(members: &[Member]) -> Vec<String> {
    let mut names = Vec::new();
    for member in members {
        names.extend_from_slice(&member.task.response_rules.secret_headers);
    }
    names.sort_unstable();
    names.dedup();
    names
}

/// Lists the members' runs, for the HTTP client that sends the batch and reads its response.
fn list_runs(members: &[Member]) -> Batched {
    let describe = |member: &Member| {
        let trigger = member.attempt.fire.trigger;
        let run_number = member.attempt.run;
        (member.id, trigger, run_number)
    };
    Batched::new(members.iter().map(describe).collect())
}
