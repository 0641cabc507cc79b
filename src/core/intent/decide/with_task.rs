//! Decides what becomes of a write on a task that exists, and all actions on single tasks. `decide.rs` has the writes that set a
//! definition.

use crate::apply::View;
use crate::features::lost;
use crate::features::overdue::gone;
use crate::features::periods::{notes, request};
use crate::form::run_body;
use crate::intent::decide::{
    Decided, Decider, Decision, Undecided, is_past, success_response, update_then_decide_again,
};
use crate::intent::{Intent, Rejection, When, Written, dues_to_backfill};
use crate::op::ledger::Action;
use crate::op::tracking::TrackingOp;
use crate::op::{Backfill, Op, Pause, Redrive, Resume, Run, SkipNext, Touch};
use crate::reason::Reason;
use crate::spent::skip_spent_due_times;
use crate::task::run_body::RunBody;
use crate::task::{FireKey, Life, LiveFire, Outcome, TaskState, Trigger};
use crate::template::uses_last_success;
use xcron_types::id::FireId;
use xcron_types::json::malformed;
use xcron_types::limits::{LIVE_FIRES_MAX, REPLAYS_MAX, TOUCH_BEFORE_MS};
use xcron_types::v1::ResolvedBy;

/// How far ahead the due times that a touch passes over are counted as skipped.
const COUNTED_AHEAD_MS: u64 = 366 * 24 * 60 * 60 * 1_000;

impl<V: View> Decider<'_, V> {
    pub(super) fn with_task(&self, state: &TaskState) -> Decided<V> {
        if let Some(update) = self.keep_runs_lost_before_pause(state)? {
            return Ok(update);
        }

        match self.request.intent.bare() {
            Intent::Create(definition) => self.create_again(definition, state),
            Intent::Put(definition, condition) => self.put(definition, *condition, state),
            Intent::Arm(definition, condition, arming) => self.put_or_restart(definition, *condition, *arming, state),
            Intent::Patch(patch, condition) => self.patch(patch, *condition, state),
            Intent::Delete(condition) => self.delete(*condition, state),
            Intent::Pause { until_ms, note } => self.pause(*until_ms, note, state),
            Intent::Resume => self.resume(state),
            Intent::RunPeriod(_) | Intent::ResolvePeriod(..) => self.decide_period_request(state),
            Intent::Run | Intent::Redrive(_) | Intent::Resolve(..) | Intent::Backfill { .. }
                if state.ledger.is_some() && !self.names_run_with_body(state) =>
            {
                self.decide_period_request(state)
            }
            Intent::ImportLedger(_) | Intent::PurgeLedger | Intent::Undelete(..) => {
                unreachable!("`decide_with` handles these first")
            }
            Intent::Run => self.run(state),
            Intent::RunWithBody(json, note) => self.run_with_body(json, note.as_deref(), state),
            Intent::Position {
                due_ms,
                restarts_since_ms,
            } => self.position(*due_ms, *restarts_since_ms, state),
            Intent::DeleteIfUnsent(condition) => self.delete_if_unsent(*condition, state),
            Intent::Resolve(fire, note) => self.resolve(*fire, note, state),
            Intent::WithOpenRuns(..) | Intent::Restarting(_) | Intent::Import(..) | Intent::By(..) => {
                unreachable!("`bare` removes these")
            }
            Intent::Touch(when) => self.touch(*when, state),
            Intent::Backfill { from_ms, to_ms } => self.backfill(*from_ms, *to_ms, state),
            Intent::Redrive(fire) => self.redrive(*fire, state),
            Intent::SkipNext => self.skip_next(state),
        }
    }

    /// The update that must come first if the task is paused, because a write may skip the due times of the pause.
    fn keep_runs_lost_before_pause(&self, state: &TaskState) -> Result<Option<Decision>, Undecided<V::Error>> {
        if state.pause.is_none() || !state.definition_summary.is_template {
            return Ok(None);
        }
        let update = lost::before_end_of_pause(&self.read_task(state)?, state, self.at.now_ms);
        Ok(update.map(|update| update_then_decide_again(update, state)))
    }

    fn pause(&self, until_ms: Option<u64>, note: &str, state: &TaskState) -> Decided<V> {
        if state.life == Life::Finished {
            return Err(Rejection::Finished.into());
        }
        if until_ms.is_some_and(|until_ms| until_ms <= self.received_ms) {
            return Err(self.past().into());
        }

        // A task that is paused already keeps the end and the note that the request does not name.
        let current = state.pause.as_ref();
        let current = current.filter(|pause| pause.until_ms.is_none_or(|until_ms| until_ms > self.at.now_ms));
        let note = match current {
            Some(pause) if note.is_empty() => pause.note.as_str(),
            _ => note,
        };
        let op = Op::Pause(Pause {
            key: self.key,
            revision: state.revision,
            until_ms: until_ms.or(current.and_then(|pause| pause.until_ms)),
            note: note.to_owned(),
            stamp: self.idempotency_stamp(),
        });
        Ok(Decision::Propose(op, success_response(state.revision)))
    }

    fn resume(&self, state: &TaskState) -> Decided<V> {
        if state.pause.is_none() {
            // A schedule that a 410 has ended starts again, as it does after any edit.
            if gone::ending_run(self.view, self.key, state)
                .map_err(Undecided::View)?
                .is_some()
            {
                let task = self.read_task(state)?;
                let definition = task.definition.clone();
                return self.update(task, &definition, state, false);
            }
            return Ok(Decision::Already(success_response(state.revision)));
        }
        let op = Op::Resume(Resume {
            key: self.key,
            revision: state.revision,
            passed: self.passed_of(state)?,
            stamp: self.idempotency_stamp(),
            expire_ms: self.finished_expire_ms(&self.read_task(state)?, state),
        });
        Ok(Decision::Propose(op, success_response(state.revision)))
    }

    fn run(&self, state: &TaskState) -> Decided<V> {
        if state.waiting() >= LIVE_FIRES_MAX {
            let waiting = u32::try_from(state.waiting()).unwrap_or(u32::MAX);
            return Err(Rejection::Busy { waiting }.into());
        }
        let op = Op::Run(Run {
            key: self.key,
            revision: state.revision,
            stamp: self.idempotency_stamp(),
        });
        Ok(Decision::Propose(op, success_response(state.revision)))
    }

    fn run_with_body(&self, json: &str, note: Option<&str>, state: &TaskState) -> Decided<V> {
        let definition = self.read_task(state)?.definition;
        if state.timer_key(&definition).is_some() {
            let message =
                "`body` cannot be given to a transactional timer, whose handler gets its body from the database";
            return Err(Rejection::Invalid(malformed(message)).into());
        }

        let body = RunBody {
            json: run_body::for_task(&definition, json).map_err(Rejection::Invalid)?,
            note: note.map(str::to_owned),
        };
        room_for(1, state)?;
        if !state.has_room_for(&body) {
            let open = state.needed_bodies().count();
            return Err(Rejection::Invalid(malformed(format!(
                "`body` has no room, because {open} runs with their own body are unfinished or have failed: wait for them, or \
                 retry or resolve them"
            )))
            .into());
        }

        let run = Run {
            key: self.key,
            revision: state.revision,
            stamp: self.idempotency_stamp(),
        };
        Ok(Decision::Propose(
            Op::RunWithBody(run, Box::new(body)),
            success_response(state.revision),
        ))
    }

    /// Whether the request retries or resolves a run with its own body, which a ledger does not know.
    fn names_run_with_body(&self, state: &TaskState) -> bool {
        let (Intent::Redrive(id) | Intent::Resolve(id, _)) = self.request.intent.bare() else {
            return false;
        };
        let failed = state
            .open_failures()
            .with_own_body()
            .map(|failure| failure.outcome.run());
        let mut runs = failed.chain(state.retrying().map(|live| state.run(live.fire)));
        runs.any(|run| run.has_own_body() && run.id(self.key) == *id)
    }

    fn touch(&self, when: When, state: &TaskState) -> Decided<V> {
        let Some(expected_ms) = state.next_due_ms else {
            return Err(Rejection::Finished.into());
        };
        if state.is_next_due_provisional() {
            return Err(Rejection::Firing.into());
        }
        // What is due within a moment would be fired before this is committed.
        if state.next_start_ms() <= Some(self.at.now_ms + TOUCH_BEFORE_MS) && state.pause.is_none() {
            return Err(Rejection::Firing.into());
        }
        if !state.is_recurring() {
            self.refuse_if_sent(state)?;
        }
        let due_ms = match when {
            When::At(at_ms) if is_past(at_ms, self.received_ms) => return Err(self.past().into()),
            When::At(at_ms) => at_ms,
            When::After(after_ms) => self.at.now_ms.saturating_add(after_ms),
        };
        // Two fires for the same due time would have the same id.
        let due_ms = due_ms.max(state.latest_due_ms().map_or(0, |fired_ms| fired_ms + 1));
        // A due time that an edit has cancelled is free again.
        let is_taken = |due_ms: u64| {
            let fire = FireKey::scheduled(due_ms);
            let mut ended = state.outcomes.iter();
            ended.any(|ended| ended.run() == state.run(fire) && ended.reason != Reason::Updated)
        };
        let mut nearest = due_ms..=due_ms.saturating_add(state.outcomes.len() as u64);
        let due_ms = nearest.find(|due_ms| !is_taken(*due_ms)).unwrap_or(due_ms);
        let touch = Touch {
            key: self.key,
            revision: state.revision,
            expected_ms,
            due_ms,
            stamp: self.idempotency_stamp(),
        };
        let op = match self.passed_over(expected_ms.max(state.moved_from_ms), due_ms, state)? {
            Some((from_ms, count)) => Op::Tracking(Box::new(TrackingOp::Postpone { touch, from_ms, count })),
            None => Op::Touch(touch),
        };
        let task = (state.definition_summary.is_template && state.is_recurring())
            .then(|| self.read_task(state))
            .transpose()?;
        let clock = task
            .filter(|task| notes::sends_formatted_due_date(&task.definition))
            .and_then(|task| notes::clock_of(&task.definition));
        let is_new = clock.is_some_and(|clock| clock.day(expected_ms) != clock.day(due_ms));
        Ok(Decision::Propose(
            op,
            Written {
                is_new,
                ..success_response(state.revision)
            },
        ))
    }

    /// The first of the due times between two instants, and their number.
    fn passed_over(
        &self,
        after_ms: u64,
        before_ms: u64,
        state: &TaskState,
    ) -> Result<Option<(u64, u64)>, Undecided<V::Error>> {
        if !state.is_recurring() || state.has_fixed_delay() {
            return Ok(None);
        }
        // Counting takes time, and a touch may go a century ahead.
        let end_ms = before_ms.min(self.at.now_ms.saturating_add(COUNTED_AHEAD_MS));
        Ok(self.read_task(state)?.timetable().ok().flatten().and_then(|timetable| {
            let from_ms = timetable.next_between(after_ms, end_ms)?;
            Some((from_ms, timetable.missed(from_ms, end_ms - 1).skipped + 1))
        }))
    }

    /// The due times from `from_ms` on and before `to_ms` once more. Those that the schedule has yet to fire are left out: their
    /// instant is ahead, or their jitter is not over.
    fn backfill(&self, from_ms: u64, to_ms: u64, state: &TaskState) -> Decided<V> {
        let task = self.read_task(state)?;
        // A pause fires none of the due times that it holds, so they may be made up for.
        let next_ms = state.next_due_ms.filter(|_| state.pause.is_none());
        let to_ms = to_ms.min(self.at.now_ms).min(next_ms.unwrap_or(u64::MAX));
        let dues_ms = dues_to_backfill(&task, from_ms, to_ms).map_err(Rejection::BadSchedule)?;
        if dues_ms.is_empty() {
            return Ok(Decision::Already(success_response(state.revision)));
        }
        room_for(dues_ms.len(), state)?;
        let op = Op::Backfill(Backfill {
            key: self.key,
            revision: state.revision,
            dues_ms,
            stamp: self.idempotency_stamp(),
        });
        Ok(Decision::Propose(op, success_response(state.revision)))
    }

    fn position(&self, due_ms: u64, restarts_since_ms: Option<u64>, state: &TaskState) -> Decided<V> {
        let is_there = state.next_due_ms == Some(due_ms)
            && state.lifecycle.series_since_ms(state.next_due_ms) == restarts_since_ms;
        // A repeated import must not undo what has happened since the first.
        if is_there || state.dues_past > 0 || state.is_touched || state.life != Life::Pending {
            return Ok(Decision::Already(success_response(state.revision)));
        }
        if due_ms <= self.at.now_ms {
            return Err(self.past().into());
        }
        if state
            .next_start_ms()
            .is_some_and(|start_ms| start_ms <= self.at.now_ms + TOUCH_BEFORE_MS)
            && state.pause.is_none()
        {
            return Err(Rejection::Firing.into());
        }
        let op = TrackingOp::Position {
            key: self.key,
            expected_ms: state.next_due_ms,
            due_ms,
            restarts_since_ms,
        };
        Ok(Decision::Propose(
            Op::Tracking(Box::new(op)),
            success_response(state.revision),
        ))
    }

    fn open_failure(&self, id: FireId, state: &TaskState) -> Result<Outcome, Rejection> {
        let resolved = || {
            state
                .tracking
                .resolutions
                .iter()
                .find(|known| known.run.id(self.key) == id)
        };
        let found = state.open_failures().get_by_id(self.key, id);
        let failed = found.filter(|found| !found.is_being_retried).map(|found| found.outcome);
        failed.ok_or_else(|| match resolved().map(|known| known.by) {
            Some(ResolvedBy::LaterRun) if state.definition_summary.is_template => Rejection::Covered,
            Some(ResolvedBy::Redrive) | None => Rejection::NotFailed,
            Some(by) => Rejection::Resolved(by),
        })
    }

    /// The run with this id, if it waits for its next attempt.
    fn retrying<'s>(&self, id: FireId, state: &'s TaskState) -> Option<&'s LiveFire> {
        state.retrying().find(|live| state.run(live.fire).id(self.key) == id)
    }

    fn resolve(&self, id: FireId, note: &str, state: &TaskState) -> Decided<V> {
        if let Some(&run) = self.retrying(id, state) {
            if state.may_be_in_flight(&run, self.at.now_ms, self.in_flight_until_ms()) {
                return Err(Rejection::Firing.into());
            }
            let expire_ms = self.finished_expire_ms(&self.read_task(state)?, state);
            let action = Action::ResolveWaiting {
                run,
                note: note.to_owned(),
                expire_ms,
            };
            return Ok(Decision::Propose(
                action.on(self.key, self.idempotency_stamp()),
                success_response(state.revision),
            ));
        }
        let op = TrackingOp::Resolve {
            key: self.key,
            run: self.open_failure(id, state)?.run(),
            note: note.to_owned(),
            stamp: self.idempotency_stamp(),
        };
        Ok(Decision::Propose(
            Op::Tracking(Box::new(op)),
            success_response(state.revision),
        ))
    }

    fn redrive(&self, id: FireId, state: &TaskState) -> Decided<V> {
        if let Some(run) = self.retrying(id, state) {
            let op = request::retry_now(self.key, state, run, self.idempotency_stamp())?;
            return Ok(Decision::Propose(op, success_response(state.revision)));
        }
        let (key, failed) = (self.key, self.open_failure(id, state)?);
        if failed.is_count() {
            return Err(Rejection::OnlyCounted.into());
        }
        if failed.fire.has_own_body() && state.own_body(failed.fire).is_none() {
            let message = "the body of this run is not known, because it was given after the backup: resolve the run, and start another";
            return Err(Rejection::Invalid(malformed(message)).into());
        }
        if state.definition_summary.is_template
            && failed.run().continues_last_success()
            && uses_last_success(&self.read_task(state)?.definition.callback)
        {
            if state.last_success_ms() >= Some(failed.fire.due_ms) {
                return Err(Rejection::Covered.into());
            }
            let undone = state
                .open_failures()
                .iter()
                .map(|other| other.outcome.fire)
                .chain(state.live.iter().map(|live| live.fire));
            let windows = undone.filter(|fire| fire.run(0).continues_last_success() && fire.trigger != Trigger::Result);
            if let Some(due_ms) = windows.map(|fire| fire.due_ms).max()
                && due_ms > failed.fire.due_ms
            {
                return Err(Rejection::Narrower { due_ms }.into());
            }
        }
        // A task that keeps every failure also remembers the retries that have no room yet.
        if let Err(busy) = room_for(1, state)
            && (failed.fire.has_own_body() || !self.read_task(state)?.definition.counts_every_run())
        {
            return Err(busy.into());
        }
        let op = Op::Redrive(Redrive {
            key,
            revision: state.revision,
            fire: failed.fire,
            fired_revision: failed.revision,
            stamp: self.idempotency_stamp(),
        });
        Ok(Decision::Propose(op, success_response(state.revision)))
    }

    fn skip_next(&self, state: &TaskState) -> Decided<V> {
        let passed = self.passed_of(state)?;
        let next_ms = passed.map_or(state.next_due_ms, |passed| passed.next_due_ms);
        let expected_ms = next_ms.ok_or(Rejection::Finished)?;
        if state.is_next_due_provisional() {
            return Err(Rejection::Firing.into());
        }
        // What is due within a moment would be fired before this is committed.
        if expected_ms + state.delay_ms <= self.at.now_ms + TOUCH_BEFORE_MS && state.pause.is_none() {
            return Err(Rejection::Firing.into());
        }
        let task = self.read_task(state)?;
        let timetable = task.timetable();
        let timetable = timetable.map_err(|error| Rejection::BadSchedule(error.to_string()))?;
        let op = Op::SkipNext(SkipNext {
            key: self.key,
            revision: state.revision,
            passed,
            expected_ms,
            next_due_ms: timetable.and_then(|timetable| {
                skip_spent_due_times(
                    &timetable,
                    state,
                    timetable.following(expected_ms.max(state.moved_from_ms), state.begun),
                )
            }),
            stamp: self.idempotency_stamp(),
            expire_ms: self.finished_expire_ms(&task, state),
        });
        Ok(Decision::Propose(op, success_response(state.revision)))
    }
}

fn room_for(count: usize, state: &TaskState) -> Result<(), Rejection> {
    if state.replays() + count <= REPLAYS_MAX {
        return Ok(());
    }
    let waiting = u32::try_from(state.replays()).unwrap_or(u32::MAX);
    Err(Rejection::Busy { waiting })
}
