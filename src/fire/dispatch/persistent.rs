//! The dispatcher's part of persistent retries: parks failed runs, and drives `recovery.rs`, which wakes them.

use std::convert::Infallible;
use std::time::Duration;

use crate::dispatch::loaded_task::{EndedAttempt, LoadedTask};
use crate::dispatch::{Dispatcher, Queued};
use crate::recovery::{ROUND_INTERVAL_MS, ResponseKind};
use xcron_core::due::DueAttempt;
use xcron_core::features::recovery::{park, route_of, routes_of_target};
use xcron_core::op::{AttemptResult, RecordAttempt};
use xcron_core::retry::RetryDecision;
use xcron_core::task::parked::{ParkedRun, Route, is_unavailable, position_of};
use xcron_storage::store::StoreError;

/// Delay before the early retry of a run that has failed while others were recovering.
const EARLY_RETRY_MS: u64 = 10_000;

impl Dispatcher {
    /// Whether the attempt belongs to a wake whose other runs succeed, which shows that the receiver works again.
    pub(super) fn is_recovering(&self, run: Queued, task: &LoadedTask, attempt: DueAttempt) -> bool {
        if !task.retry.is_persistent() || attempt.attempt == 1 {
            return false;
        }

        let route = route_of(task.id.namespace(), &task.state, attempt.fire.trigger, &task.url);
        let position = position_of(run.key, attempt.fire);
        self.0.recovery.is_in_succeeding_wake(route, position)
    }

    /// Reports how an attempt ended to the recovery logic, which retries failed runs early once their receiver works
    /// again.
    ///
    /// `log_record` is about to be written to the Raft log, and holds the attempt's result and any retry time. This
    /// function may move that retry earlier.
    ///
    /// If the retry is still far away, the run is *parked*: this returns the index entry by which the recovery logic
    /// can find it later. Otherwise returns `None`.
    pub(super) fn note_attempt_and_park(
        &self,
        task: &LoadedTask,
        attempt: EndedAttempt,
        decision: &RetryDecision,
        log_record: &mut RecordAttempt,
    ) -> Option<Box<ParkedRun>> {
        let response = classify_response(attempt, log_record);
        if response == ResponseKind::Success {
            let routes = routes_of_target(task.id.namespace(), &task.state, log_record.of.fire.trigger);
            let position = position_of(log_record.of.key, log_record.of.fire);
            self.0.recovery.note_success_at_target(routes, position);
        }
        if !task.retry.is_persistent() {
            return None;
        }

        // A route groups the runs that probably recover together, because they call the same part of a receiver.
        let route = route_of(task.id.namespace(), &task.state, log_record.of.fire.trigger, &task.url);
        let should_retry_early = self.report_to_recovery(route, task, response, log_record);

        if should_retry_early {
            bring_retry_forward(log_record, attempt.at_ms, decision.not_before_ms);
        }

        park(log_record, &task.state, &task.retry, route, decision).map(Box::new)
    }

    /// Passes the attempt in `log_record` to the recovery logic, as evidence of whether the endpoint `route` works.
    /// Returns `true` if the attempt has failed and should be retried soon, regardless of its backoff.
    fn report_to_recovery(
        &self,
        route: Route,
        task: &LoadedTask,
        response: ResponseKind,
        log_record: &RecordAttempt,
    ) -> bool {
        let task_key = log_record.of.key;
        let run_key = log_record.of.fire;

        // The recovery logic identifies a run by its position in the order of due times.
        let position = position_of(task_key, run_key);
        let was_parked = task.state.tracking.parked.iter().any(|run| run.fire == run_key);
        self.0.recovery.note_attempt(route, position, response, was_parked)
    }

    /// Wakes parked runs until the node stops. On the test clock, [`Self::recover_now`] does that instead.
    pub(crate) async fn recover(self) {
        if !self.0.parts.trusted_clock.is_frozen() {
            let Err(fault) = self.recover_in_real_time().await;
            self.0.parts.failure.report(fault.to_string());
        }
    }

    /// Retries failed runs ahead of their backoff once their receiver works again. Runs until the store fails.
    ///
    /// At a fixed interval, a round of trial runs tests the failing receivers. A receiver that works
    /// again then gets its remaining runs, a portion (wave) at a time.
    async fn recover_in_real_time(&self) -> Result<Infallible, StoreError> {
        let interval = Duration::from_millis(ROUND_INTERVAL_MS);
        let mut next_round = std::pin::pin!(tokio::time::sleep(interval));
        loop {
            tokio::select! {
                biased;
                () = &mut next_round => {
                    if let Some(now_ms) = self.now_ms_if_runs_may_start() {
                        self.0.recovery.send_trial_runs(now_ms).await?;
                    }
                    next_round.set(tokio::time::sleep(interval));
                }
                () = self.0.recovery.wave_is_due() => {
                    if let Some(now_ms) = self.now_ms_if_runs_may_start() {
                        self.retry_for_recovered_receivers(now_ms).await?;
                    }
                }
            }
        }
    }

    /// Takes one step of [`Self::recover`] on the test clock, which moves only when a user's test advances it. The
    /// present advance began at `advance_began_ms`.
    ///
    /// Returns when to take the next step, or `None` if there is nothing to do.
    pub(crate) async fn recover_now(&self, advance_began_ms: u64) -> Result<Option<u64>, StoreError> {
        let Some(now_ms) = self.now_ms_if_runs_may_start() else {
            return Ok(None);
        };

        let has_recovered_receiver = self.retry_for_recovered_receivers(now_ms).await?;
        if has_recovered_receiver {
            // Some of its runs may now be due, and more may follow, so the clock must not move on yet.
            return Ok(Some(now_ms));
        }

        self.send_trial_runs_if_due(now_ms, advance_began_ms).await
    }

    /// On the test clock, tests the failing receivers if that is due. A trial run shows whether its
    /// receiver works again.
    ///
    /// `advance_began_ms` is the time from which the test clock is being fast-forwarded. The further it has moved
    /// since then, the rarer the trial runs become, so that a long advance stays fast.
    ///
    /// Returns when to check again, or `None` if no failed run is waiting for a receiver.
    async fn send_trial_runs_if_due(&self, now_ms: u64, advance_began_ms: u64) -> Result<Option<u64>, StoreError> {
        let Some(last_trial_run_ms) = self.0.recovery.last_round_ms_if_any_parked().await? else {
            // No run is waiting (parked), so there is nothing to test.
            return Ok(None);
        };

        let next_trial_run_ms =
            last_trial_run_ms + test_clock_trial_run_interval_ms(last_trial_run_ms, advance_began_ms);
        if now_ms < next_trial_run_ms {
            return Ok(Some(next_trial_run_ms));
        }

        self.0.recovery.send_trial_runs(now_ms).await?;
        // `send_trial_runs` only makes the trial runs due. The clock must not move on before they are sent.
        Ok(Some(now_ms))
    }

    /// Makes the next portion of failed runs due for each receiver that works again. Returns whether any receiver was
    /// ready for more runs.
    async fn retry_for_recovered_receivers(&self, now_ms: u64) -> Result<bool, StoreError> {
        let held = self.0.parts.deliver.held_attempts();
        let queued = |flow| {
            let (waiting, _) = self.0.queues.lock().counts(flow);
            waiting + held.get(&flow).map_or(0, |held| held.count)
        };
        self.0.recovery.wake_next_waves(now_ms, queued).await
    }

    /// The wall time, or `None` while this node may not start attempts.
    fn now_ms_if_runs_may_start(&self) -> Option<u64> {
        if self.may_start_runs() {
            self.0.parts.trusted_clock.wall_ms()
        } else {
            None
        }
    }
}

/// Moves the retry in `log_record`, if there is one, to [`EARLY_RETRY_MS`] after the failure, but not before
/// `not_before_ms`. A retry that is planned for an earlier time stays as it is.
fn bring_retry_forward(log_record: &mut RecordAttempt, failed_at_ms: u64, not_before_ms: u64) {
    if let AttemptResult::Retry { at_ms: planned_ms } = &mut log_record.result {
        let early_ms = not_before_ms.max(failed_at_ms + EARLY_RETRY_MS);
        if early_ms < *planned_ms {
            *planned_ms = early_ms;
        }
    }
}

/// The time between two tests of the failing receivers while a user's test advances the test clock. It grows to a
/// quarter of the time advanced so far: 8 hours into an advance, the next trial run comes 2 hours later.
///
/// A test usually repairs its receiver between two advances, so frequent trial runs during one advance would only slow
/// it.
fn test_clock_trial_run_interval_ms(last_trial_run_ms: u64, advance_began_ms: u64) -> u64 {
    let advanced_ms = last_trial_run_ms.saturating_sub(advance_began_ms);
    ROUND_INTERVAL_MS.max(advanced_ms / 4)
}

/// Classifies an attempt by what it says about the health of its receiver.
fn classify_response(attempt: EndedAttempt, record: &RecordAttempt) -> ResponseKind {
    match record.result {
        // `DeliveredLast` is a success with which the receiver also ends the task.
        AttemptResult::Delivered | AttemptResult::DeliveredLast => ResponseKind::Success,
        _ if attempt.was_full => ResponseKind::Full,
        _ if is_unavailable(record.reason) => ResponseKind::Unavailable,
        _ => ResponseKind::ErrorResponse,
    }
}
