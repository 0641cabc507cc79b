//! Decides writes, that is, turns client requests into log operations. Moves expensive searches for a schedule's due
//! times to another thread so that they block no other work.

use std::time::Duration;

use crate::raft::Group;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use xcron_core::intent::{Decision, Request, Sends, Undecided, decide_with};
use xcron_runtime::searches::{SearchTurn, WAIT_MAX};
use xcron_schedule::steps;
use xcron_storage::store::StoreError;
use xcron_types::limits::{BATCH_STEPS_MAX, QUICK_STEPS_MAX};

/// Search steps allowed for each remaining write once a batch has used up its budget: enough for a cron expression
/// without exclusions.
const PLAIN_STEPS_MAX: u64 = 1_000;

pub(super) type Decided = Result<Decision, Undecided<StoreError>>;

/// The work that one batch has spent on schedule searches, across all its groups.
#[derive(Default)]
pub(super) struct SearchBudget {
    steps: u64,
    /// The value of `steps` when the batch last yielded to other async tasks.
    yielded_at: u64,
    /// When the batch first queued for a long search, on the monotonic clock.
    waits_since: Option<Duration>,
}

impl SearchBudget {
    /// Runs `work` with a small budget of search steps, and charges the steps to the batch. Returns `None` if the
    /// budget runs out.
    pub(super) fn quickly<T>(&mut self, work: impl FnOnce() -> T) -> Option<T> {
        let budget = if self.is_used_up() {
            PLAIN_STEPS_MAX
        } else {
            QUICK_STEPS_MAX
        };
        let (done, steps_taken) = steps::counted(|| steps::within(budget, work));
        self.steps += steps_taken;
        done
    }

    /// Whether the batch has spent enough steps since its last yield that the caller must yield now. Returning `true`
    /// restarts the count.
    pub(super) fn must_yield(&mut self) -> bool {
        let must = self.steps - self.yielded_at > QUICK_STEPS_MAX;
        if must {
            self.yielded_at = self.steps;
        }
        must
    }

    /// Returns how much longer the batch may wait for the search thread, or `None` if its time is up. The first call
    /// starts the timer.
    fn queueing_time_left(&mut self, now: Duration) -> Option<Duration> {
        let waits_since = *self.waits_since.get_or_insert(now);
        WAIT_MAX.checked_sub(now.saturating_sub(waits_since))
    }

    fn use_up(&mut self) {
        self.steps = self.steps.max(BATCH_STEPS_MAX);
    }

    fn is_used_up(&self) -> bool {
        self.steps >= BATCH_STEPS_MAX
    }
}

impl Replicas {
    /// Turns a single client write into a log operation or a response: inline if its schedule search is short, and
    /// otherwise on the search thread.
    pub(super) async fn decide(
        &self,
        group: &Group,
        request: &Request,
        unrecorded_sends: Sends,
    ) -> Result<Decided, Refusal> {
        match steps::quickly(|| decide_with(request, group.store().as_ref(), self.moment(), unrecorded_sends)) {
            Some(decided) => Ok(decided),
            None => {
                Box::pin(self.decide_off_thread(group, request, unrecorded_sends, &mut SearchBudget::default())).await
            }
        }
    }

    /// Decides a client write on the search thread, because finding its schedule's next due time takes long. The
    /// decision is either an operation for the log or an immediate response. The search is charged to `budget`, which a
    /// batch of writes shares.
    ///
    /// Fails only if the search cannot start. Any verdict on the write itself, even a rejection, is in `Decided`.
    ///
    /// The response to a delete says whether a callback was sent. `unrecorded_sends` supplies the callbacks that may
    /// have been sent but are not in the task's stored state yet.
    pub(super) async fn decide_off_thread(
        &self,
        group: &Group,
        request: &Request,
        unrecorded_sends: Sends,
        budget: &mut SearchBudget,
    ) -> Result<Decided, Refusal> {
        let Some(permit) = self.queue_for_search_thread(request.id.namespace(), budget).await else {
            // The batch has queued for too long, or has no search steps left. Make its remaining expensive writes fail
            // quickly too.
            budget.use_up();
            return Err(Refusal::Searches);
        };

        let request = request.clone();
        let store = group.store().clone();
        let time_and_settings = self.moment();
        let search =
            move || steps::counted(|| decide_with(&request, store.as_ref(), time_and_settings, unrecorded_sends));

        let (decided, steps_taken) = permit.run(search).await;
        budget.steps += steps_taken;
        Ok(decided)
    }

    /// Waits for the namespace's turn on the search thread. Returns `None` if the batch reaches either limit of its
    /// `budget`: the time that it may spend queueing, or its number of search steps.
    async fn queue_for_search_thread(&self, namespace: &str, budget: &mut SearchBudget) -> Option<SearchTurn> {
        let time_left = budget.queueing_time_left(self.0.clock.monotonic())?;
        let has_no_steps_left = budget.is_used_up();
        if has_no_steps_left {
            return None;
        }
        self.0.searches.turn_within(namespace, time_left).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_schedule::Cron;

    #[test]
    fn a_batch_that_has_used_up_its_budget_still_takes_plain_lines() {
        let read = |lines| (0..lines).for_each(|_| drop(Cron::parse("* * * * *", "UTC")));
        for (steps, takes_all) in [
            (BATCH_STEPS_MAX - 1, true),
            (BATCH_STEPS_MAX, false),
            (10 * BATCH_STEPS_MAX, false),
        ] {
            let mut spent = SearchBudget {
                steps,
                ..SearchBudget::default()
            };
            assert_eq!(spent.quickly(|| read(33)).is_some(), takes_all, "{steps}");
            assert!(spent.quickly(|| read(1)).is_some());
        }
    }
}
