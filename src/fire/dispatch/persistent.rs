//! The dispatcher's part of the persistent retry policy: parks failed runs, and drives `recovery.rs`, which wakes them.

use std::convert::Infallible;
use std::time::Duration;

use crate::dispatch::Dispatcher;
use crate::dispatch::fired::{Ended, Fired};
use crate::recovery::{ROUND_INTERVAL_MS, ResponseKind};
use xcron_core::features::recovery::{park, route_of};
use xcron_core::op::{AttemptResult, Settle};
use xcron_core::task::parked::{ParkedRun, is_unavailable, position_of};
use xcron_storage::store::StoreError;

/// Delay before the early retry of a run that has failed while others were recovering.
const EARLY_RETRY_MS: u64 = 10_000;

impl Dispatcher {
    /// Tells the recovery logic how an attempt has ended, if its task has persistent retries. That logic retries failed
    /// runs early once their receiver works again, and may bring forward the retry in the attempt's log `record`.
    ///
    /// If the retry is still far away, returns the index entry by which the recovery logic can find the run later. Such
    /// a run is called parked.
    pub(super) fn note_attempt_and_park(
        &self,
        task: &Fired,
        attempt: Ended,
        record: &mut Settle,
    ) -> Option<Box<ParkedRun>> {
        if !task.retry.is_persistent() {
            return None;
        }

        // A route groups the runs that probably recover together, because they call the same part of a receiver.
        let route = route_of(task.id.namespace(), &task.state, &task.url);
        let run_key = record.of.fire;
        let position_in_route = position_of(record.of.key, run_key);
        let was_parked = task.state.tracking.parked.iter().any(|run| run.fire == run_key);
        let response = classify_response(record);
        let should_retry_early = self
            .0
            .recovery
            .note_attempt(route, position_in_route, response, was_parked);

        // Even an early retry respects `Retry-After`, and gives a receiver that has timed out a pause.
        let retry_delay_ms_min = attempt.answer.persistent_rest_ms(attempt.elapsed_ms);
        let not_before_ms = attempt.at_ms + retry_delay_ms_min;
        if should_retry_early && let AttemptResult::Retry { at_ms: retry_ms } = &mut record.result {
            let early_retry_ms = not_before_ms.max(attempt.at_ms + EARLY_RETRY_MS);
            *retry_ms = early_retry_ms.min(*retry_ms);
        }

        park(record, &task.state, &task.retry, route, not_before_ms).map(Box::new)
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
    /// At a fixed interval, a round of probes retries single runs to test the failing receivers. A receiver that works
    /// again then gets its remaining runs, a portion (wave) at a time.
    async fn recover_in_real_time(&self) -> Result<Infallible, StoreError> {
        let interval = Duration::from_millis(ROUND_INTERVAL_MS);
        let mut next_round = std::pin::pin!(tokio::time::sleep(interval));
        loop {
            tokio::select! {
                biased;
                () = &mut next_round => {
                    if let Some(now_ms) = self.now_ms_if_runs_may_start() {
                        self.0.recovery.probe_receivers(now_ms).await?;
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

    /// Takes one step of [`Self::recover`] on the test clock, during an advance that began at `advance_began_ms`.
    ///
    /// If a failing receiver works again, retries some of the runs that wait for it. Otherwise probes the failing
    /// receivers, if the next round of probes is due.
    ///
    /// Returns when to call this again, which is the present time if runs may have become due. `None` means that no run
    /// is waiting for a receiver, or that this node may not start runs.
    pub(crate) async fn recover_now(&self, advance_began_ms: u64) -> Result<Option<u64>, StoreError> {
        let Some(now_ms) = self.now_ms_if_runs_may_start() else {
            return Ok(None);
        };
        if self.retry_for_recovered_receivers(now_ms).await? {
            return Ok(Some(now_ms));
        }
        let Some(last_round_ms) = self.0.recovery.last_round_ms_if_any_parked().await? else {
            return Ok(None);
        };

        // A user's test suite usually repairs its receiver between two advances, so a receiver that fails early in an
        // advance will probably fail throughout. The interval therefore grows to a quarter of the time advanced so far,
        // and a day of failures takes dozens of steps instead of thousands.
        let advanced_ms = last_round_ms.saturating_sub(advance_began_ms);
        let interval_ms = ROUND_INTERVAL_MS.max(advanced_ms / 4);
        let next_round_ms = last_round_ms + interval_ms;
        if now_ms < next_round_ms {
            return Ok(Some(next_round_ms));
        }

        self.0.recovery.probe_receivers(now_ms).await?;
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

/// Classifies an attempt by what it says about the health of its receiver.
fn classify_response(record: &Settle) -> ResponseKind {
    match record.result {
        // `DeliveredLast` is a success with which the receiver also ends the task.
        AttemptResult::Delivered | AttemptResult::DeliveredLast => ResponseKind::Success,
        _ if is_unavailable(record.reason) => ResponseKind::Unavailable,
        _ => ResponseKind::ErrorResponse,
    }
}
