//! The operations of clients on a task. Each was decided by the leader for a state that it had read. If the task has changed
//! since then, nothing is done and the leader decides again ([`Reply::Changed`]).

use crate::apply::fire::{cancel_all, cancel_results, finish_if_done, put_back, skip};
use crate::apply::{Batch, Tally, TaskChange, View};
use crate::history::ApplyRule;
use crate::op::{Create, Delete, ExpectedState, Passed, Pause, Replace, Reply, Resume, Run, Stamp, Touch};
use crate::reason::Reason;
use crate::secondary_index::WITH_PERIOD;
use crate::stored::definition_summary_as;
use crate::task::run_body::RunBody;
use crate::task::{FireKey, IdempotencyRecord, Life, LiveFire, PauseState as Paused, Phase, TaskState, Trigger};
use xcron_types::limits::{IDEMPOTENCY_RECORDS_KEPT, LEDGER_KEPT_MS, LIVE_FIRES_MAX, REPLAYS_MAX};

impl<V: View> Batch<'_, V> {
    pub(crate) fn create(&mut self, create: &Create<'_>, delay_ms: u64) -> Result<Reply, V::Error> {
        let summary = definition_summary_as(&create.task, self.follows(ApplyRule::TrackRuns)?);
        let (loaded, tally) = self.load_task(create.key)?;
        if loaded.state.is_some() {
            return Ok(Reply::Changed);
        }
        let mut state = TaskState::new(create.due_ms, create.target);
        state.delay_ms = delay_ms;
        if let Some(stamp) = create.stamp {
            remember_request(&mut state, stamp);
        }
        let has_period = summary.labels.contains(&WITH_PERIOD);
        state.definition_summary = summary;
        loaded.state = Some(state);
        loaded.definition = TaskChange::Put(create.task.to_vec());
        tally.created += 1;
        self.ledger_to_update = has_period.then_some(create.key);
        Ok(Reply::Done)
    }

    /// Starts a new revision. If the schedule stays, the fires of the old one go on with the new content; else they end.
    pub(crate) fn replace(&mut self, replace: &Replace<'_>, delay_ms: u64) -> Result<Reply, V::Error> {
        let summary = definition_summary_as(&replace.task, self.follows(ApplyRule::TrackRuns)?);
        let (loaded, tally) = self.load_task(replace.key)?;
        let Some(state) = loaded.state_at_revision(replace.revision.saturating_sub(1)) else {
            return Ok(Reply::Changed);
        };
        let has_period = state.ledger.is_some() || summary.labels.contains(&WITH_PERIOD);
        let stays = replace.seen.is_some();
        let next_ms = replace.passed.map_or(state.next_due_ms, |passed| passed.next_due_ms);
        let is_other = stays && next_ms.is_some_and(|next_ms| next_ms != replace.due_ms);
        if is_other || replace.seen.is_some_and(|seen| seen != ExpectedState::of(state)) {
            return Ok(Reply::Changed);
        }
        if !skip_paused_due_times(state, replace.passed, replace.stamp.at_ms, tally) {
            return Ok(Reply::Changed);
        }
        // A due time that a client has moved stays moved, unless the schedule changes.
        if state.next_due_ms != Some(replace.due_ms) {
            state.forget_move();
        }

        if stays {
            if summary.on_result.is_none() {
                cancel_results(state, replace.stamp.at_ms, Reason::Updated, tally);
            }
            state.carried = state.carried.saturating_add(1);
        } else {
            // It stays the next one: only its content changes.
            if state.next_due_ms == Some(replace.due_ms) {
                state.next_due_ms = None;
            }
            cancel_all(state, replace.stamp.at_ms, Reason::Updated, tally);
            // The runs of periods go on.
            (state.begun, state.carried) = (0, state.ledger.as_ref().map_or(0, |_| state.carried.saturating_add(1)));
        }
        state.revision = replace.revision;
        state.target = replace.target;
        state.definition_summary = summary;
        state.life = Life::Pending;
        // It may have come already, and its fire goes on.
        let has_come = state
            .live
            .iter()
            .any(|live| live.fire == FireKey::scheduled(replace.due_ms));
        state.next_due_ms = Some(replace.due_ms).filter(|due_ms| !has_come && *due_ms != TaskState::NO_DUE);
        state.delay_ms = delay_ms;
        state.expire_ms = None;
        remember_request(state, replace.stamp);
        loaded.definition = TaskChange::Put(replace.task.to_vec());
        loaded.refreshes_dispatcher = true;
        tally.updated += 1;
        self.ledger_to_update = has_period.then_some(replace.key);
        Ok(Reply::Done)
    }

    pub(crate) fn delete(&mut self, delete: &Delete) -> Result<Reply, V::Error> {
        let (loaded, tally) = self.load_task(delete.key)?;
        let Some(state) = loaded.state_at_revision(delete.revision) else {
            return Ok(Reply::Changed);
        };
        if !skip_paused_due_times(state, delete.passed, delete.at_ms, tally) {
            return Ok(Reply::Changed);
        }
        state.retire_ledger((delete.at_ms, Reason::Deleted), tally);
        cancel_all(state, delete.at_ms, Reason::Deleted, tally);
        state.life = Life::Deleted;
        state.failures.replace_recent(Vec::new());
        state.expire_ms = Some(delete.expire_ms);
        if let Some(ledger) = state.ledger.as_mut().or(state.retired_ledger.as_mut()) {
            ledger.id_reserved_until_ms = delete.expire_ms;
            state.expire_ms = Some(delete.expire_ms.max(delete.at_ms + LEDGER_KEPT_MS));
        }
        state.pause = None;
        loaded.definition = TaskChange::Drop;
        loaded.refreshes_dispatcher = true;
        tally.deleted += 1;
        Ok(Reply::Done)
    }

    /// Queued fires do not start any more. A claimed fire continues, because no other leadership may make its attempt.
    pub(crate) fn pause(&mut self, pause: &Pause) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(pause.key)?;
        let found = loaded
            .state_at_revision(pause.revision)
            .filter(|state| state.life == Life::Pending);
        let Some(state) = found else {
            return Ok(Reply::Changed);
        };
        if is_duplicate_request(state, pause.stamp) {
            return Ok(Reply::Done);
        }
        let since_ms = state.pause.as_ref().map_or(pause.stamp.at_ms, |held| held.at_ms);
        state.pause = Some(Paused {
            at_ms: since_ms,
            until_ms: pause.until_ms,
            note: pause.note.clone(),
        });
        remember_request(state, pause.stamp);
        loaded.refreshes_dispatcher |= state.claimed().is_none();
        Ok(Reply::Done)
    }

    pub(crate) fn resume(&mut self, resume: &Resume) -> Result<Reply, V::Error> {
        let (loaded, tally) = self.load_task(resume.key)?;
        let found = loaded
            .state_at_revision(resume.revision)
            .filter(|state| state.pause.is_some());
        let Some(state) = found else {
            return Ok(Reply::Changed);
        };
        if is_duplicate_request(state, resume.stamp) {
            return Ok(Reply::Done);
        }
        if !skip_paused_due_times(state, resume.passed, resume.stamp.at_ms, tally) {
            return Ok(Reply::Changed);
        }
        state.pause = None;
        remember_request(state, resume.stamp);
        finish_if_done(state, resume.expire_ms);
        Ok(Reply::Done)
    }

    /// Adds a manual fire beside the schedule. The task may be paused or finished.
    pub(crate) fn run(&mut self, run: &Run, body: Option<&RunBody>) -> Result<Reply, V::Error> {
        let is_tracking = self.follows(ApplyRule::TrackRuns)?;
        let (loaded, _) = self.load_task(run.key)?;
        let found = loaded.state_at_revision(run.revision).filter(|state| match body {
            Some(body) => state.replays() < REPLAYS_MAX && state.has_room_for(body),
            None => state.waiting() < LIVE_FIRES_MAX,
        });
        let Some(state) = found else {
            return Ok(Reply::Changed);
        };
        if is_duplicate_request(state, run.stamp) {
            return Ok(Reply::Done);
        }
        let fire = FireKey {
            due_ms: run.stamp.at_ms,
            trigger: body.map_or(Trigger::Manual, |_| Trigger::OwnBody),
            number: state.next_number(),
        };
        if let Some(body) = body {
            state.add_body(fire, body.clone());
        }
        queue(state, fire, fire.due_ms);
        if is_tracking {
            state.tracking.edit(|tracked| {
                tracked.manual_runs.push((run.stamp.request, fire.number));
                tracked
                    .manual_runs
                    .drain(..tracked.manual_runs.len().saturating_sub(IDEMPOTENCY_RECORDS_KEPT));
            });
        }
        remember_request(state, run.stamp);
        Ok(Reply::Done)
    }

    /// Moves the next due time. A queued fire for the old one does not start any more.
    pub(crate) fn move_next_run(&mut self, touch: &Touch) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(touch.key)?;
        let found = loaded
            .state_at_revision(touch.revision)
            .filter(|state| state.next_due_ms == Some(touch.expected_ms));
        let Some(state) = found else {
            return Ok(Reply::Changed);
        };
        state.next_due_ms = Some(touch.due_ms);
        state.is_touched = true;
        state.moved_from_ms = state.moved_from_ms.max(touch.expected_ms);
        remember_request(state, touch.stamp);
        loaded.refreshes_dispatcher |= state.claimed().is_none();
        Ok(Reply::Done)
    }
}

/// Skips the due times that passed during a pause. `false` if they are not those for which the leader has decided.
pub(crate) fn skip_paused_due_times(
    state: &mut TaskState,
    passed: Option<Passed>,
    at_ms: u64,
    tally: &mut Tally,
) -> bool {
    let Some(passed) = passed else { return true };
    let (Some(pause), Some(next_ms)) = (&state.pause, state.next_due_ms) else {
        return false;
    };
    if next_ms < passed.from_ms && next_ms <= pause.at_ms {
        queue_scheduled_run(state, next_ms, at_ms, tally);
    } else if next_ms != passed.from_ms {
        return false;
    }
    skip(state, passed.from_ms, passed.count, Reason::Paused, at_ms, tally);
    state.next_due_ms = passed.next_due_ms;
    state.forget_move();
    true
}

/// Turns a due time from before the pause into a live fire: its attempt may be on its way. If it is not, the fire starts when the
/// task is resumed.
pub(crate) fn queue_scheduled_run(state: &mut TaskState, due_ms: u64, at_ms: u64, tally: &mut Tally) {
    if state.waiting() >= LIVE_FIRES_MAX {
        skip(state, due_ms, 1, Reason::Overlap, at_ms, tally);
        return;
    }
    state.dues_past += 1;
    let fire = FireKey::scheduled(due_ms);
    let live = LiveFire {
        fire,
        run: state.dues_past,
        attempts: 0,
        phase: Phase::Queued {
            at_ms: state.start_ms(fire),
        },
    };
    put_back(state, live);
}

/// Queues a fire that a client has started. A finished task is pending again.
pub(crate) fn queue(state: &mut TaskState, fire: FireKey, at_ms: u64) {
    let live = LiveFire {
        fire,
        run: 0,
        attempts: 0,
        phase: Phase::Queued { at_ms },
    };
    put_back(state, live);
    state.life = Life::Pending;
    state.expire_ms = None;
}

/// Whether this request was done already: the leader may decide it twice before the first decision is applied.
pub(crate) fn is_duplicate_request(state: &TaskState, stamp: Stamp) -> bool {
    state.answer_to(stamp.request).is_some()
}

/// Remembers the request, so that a repetition gets the same answer and is not done again.
pub(crate) fn remember_request(state: &mut TaskState, stamp: Stamp) {
    // A leader's own operation: no client can repeat it.
    if stamp.request == 0 {
        return;
    }
    state.idempotency_records.push(IdempotencyRecord {
        request: stamp.request,
        at_ms: stamp.at_ms,
        revision: state.revision,
    });
    if state.idempotency_records.len() > IDEMPOTENCY_RECORDS_KEPT {
        state.idempotency_records.remove(0);
    }
}
