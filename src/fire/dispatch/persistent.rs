//! The dispatcher's part of the persistent retry policy: parks failed runs, and drives `recovery.rs`, which wakes them.

use std::convert::Infallible;
use std::time::Duration;

use crate::dispatch::Dispatcher;
use crate::dispatch::fired::{Ended, Fired};
use crate::recovery::{ROUND_INTERVAL_MS, Reception};
use xcron_core::features::recovery::{park, route_of};
use xcron_core::op::{AttemptResult, Settle};
use xcron_core::task::parked::{ParkedRun, is_unavailable, position_of};
use xcron_storage::store::StoreError;

/// Delay before the extra attempt of a run that has failed while others were recovering.
const SECOND_CHANCE_MS: u64 = 10_000;

impl Dispatcher {
    /// Reports an attempt with persistent retries to the recovery logic. Returns the run if it is to be parked: listed
    /// in an index, so that it can be retried early once its receiver works again.
    ///
    /// A run that fails while others are recovering may get a second chance, which brings forward the retry in
    /// `record`, the attempt's pending log record.
    pub(super) fn note_attempt_and_park(
        &self,
        task: &Fired,
        attempt: Ended,
        record: &mut Settle,
    ) -> Option<Box<ParkedRun>> {
        if !task.retry.is_persistent() {
            return None;
        }

        let reception = match record.result {
            // `DeliveredLast` is a success with which the receiver also ends the task.
            AttemptResult::Delivered | AttemptResult::DeliveredLast => Reception::Success,
            _ if is_unavailable(record.reason) => Reception::Unavailable,
            _ => Reception::ErrorResponse,
        };
        // A route groups the runs that probably recover together, and the position orders them by due time.
        let route = route_of(task.id.namespace(), &task.state, &task.url);
        let attempted_run = &record.of;
        let task_key = attempted_run.key;
        let run_key = attempted_run.fire;
        let position = position_of(task_key, run_key);
        let was_parked = task.state.tracking.parked.iter().any(|run| run.fire == run_key);
        let has_second_chance = self.0.recovery.note_attempt(route, position, reception, was_parked);

        // Even an early retry respects `Retry-After`, and gives a receiver that has timed out a pause.
        let retry_delay_ms_min = attempt.answer.persistent_rest_ms(attempt.elapsed_ms);
        let not_before_ms = attempt.at_ms + retry_delay_ms_min;
        if has_second_chance && let AttemptResult::Retry { at_ms } = &mut record.result {
            let second_chance_ms = not_before_ms.max(attempt.at_ms + SECOND_CHANCE_MS);
            *at_ms = second_chance_ms.min(*at_ms);
        }

        // Only a run whose retry is far away gets parked.
        park(record, &task.state, &task.retry, route, not_before_ms).map(Box::new)
    }

    /// Wakes parked runs until the node stops. On the test clock, [`Self::recover_now`] does that instead.
    pub(crate) async fn recover(self) {
        if !self.0.parts.trusted_clock.is_frozen() {
            let Err(fault) = self.recover_in_real_time().await;
            self.0.parts.failure.report(fault.to_string());
        }
    }

    /// Brings forward distant retries once their receiver works again, until the store fails. Used unless the node runs
    /// on the test clock.
    ///
    /// Each periodic round probes the failing receivers with single runs. Between rounds, receivers that work again get
    /// their remaining runs in waves.
    async fn recover_in_real_time(&self) -> Result<Infallible, StoreError> {
        let interval = Duration::from_millis(ROUND_INTERVAL_MS);
        let mut next_round = std::pin::pin!(tokio::time::sleep(interval));
        loop {
            tokio::select! {
                biased;
                () = &mut next_round => {
                    if let Some(now_ms) = self.now_ms_if_runs_may_start() {
                        self.0.recovery.round(now_ms).await?;
                    }
                    next_round.set(tokio::time::sleep(interval));
                }
                () = self.0.recovery.wave_is_due() => {
                    if let Some(now_ms) = self.now_ms_if_runs_may_start() {
                        self.wake_waves(now_ms).await?;
                    }
                }
            }
        }
    }

    /// Takes one step towards retrying parked runs (failed runs whose next retry is far away) early, during an advance
    /// of the test clock that began at `advance_began_ms`. A step either wakes a wave of runs whose receiver works
    /// again, or starts a round that probes the failing receivers.
    ///
    /// Returns the time of the next step, which is the present time if runs may have been woken. `None` means that no
    /// step is needed: no run is parked, or this node may not start attempts.
    pub(crate) async fn recover_now(&self, advance_began_ms: u64) -> Result<Option<u64>, StoreError> {
        let Some(now_ms) = self.now_ms_if_runs_may_start() else {
            return Ok(None);
        };
        if self.wake_waves(now_ms).await? {
            return Ok(Some(now_ms));
        }
        let Some(last_round_ms) = self.0.recovery.last_round_ms_if_any_parked().await? else {
            return Ok(None);
        };

        // A user's test suite usually repairs its receiver between two advances, so a receiver that fails early in an
        // advance will probably fail throughout. The interval therefore grows to a quarter of the time advanced so far,
        // and a day of failures takes dozens of steps instead of thousands.
        let interval_ms = ROUND_INTERVAL_MS.max(last_round_ms.saturating_sub(advance_began_ms) / 4);
        if now_ms < last_round_ms + interval_ms {
            return Ok(Some(last_round_ms + interval_ms));
        }
        self.0.recovery.round(now_ms).await?;
        Ok(Some(now_ms))
    }

    async fn wake_waves(&self, now_ms: u64) -> Result<bool, StoreError> {
        let held = self.0.parts.deliver.held_attempts();
        let queued = |flow| {
            let (waiting, _) = self.0.queues.lock().counts(flow);
            waiting + held.get(&flow).map_or(0, |held| held.count)
        };
        self.0.recovery.waves(now_ms, queued).await
    }

    /// The wall time, or `None` while this node may not start attempts.
    fn now_ms_if_runs_may_start(&self) -> Option<u64> {
        if self.may_begin() {
            self.0.parts.trusted_clock.wall_ms()
        } else {
            None
        }
    }
}
