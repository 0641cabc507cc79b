//! Decides what becomes of a write on a task that exists, and all actions on single tasks. `decide.rs` has the writes that set a
//! definition.

use crate::apply::View;
use crate::intent::decide::{Decided, Decider, Decision, is_past, written};
use crate::intent::{Intent, Rejection, When, dues_to_backfill};
use crate::op::{Backfill, Op, Pause, Redrive, Resume, Run, SkipNext, Touch};
use crate::task::{FireKey, Life, TaskState};
use crate::template::uses_last_success;
use xcron_types::id::FireId;
use xcron_types::limits::{LIVE_FIRES_MAX, REPLAYS_MAX, TOUCH_BEFORE_MS};

impl<V: View> Decider<'_, V> {
    pub(super) fn with_task(&self, state: &TaskState) -> Decided<V> {
        match &self.request.intent {
            Intent::Create(definition) => self.create_again(definition, state),
            Intent::Put(definition, condition) => self.put(definition, *condition, state),
            Intent::Arm(definition, condition, arming) => self.arm(definition, *condition, *arming, state),
            Intent::Patch(patch, condition) => self.patch(patch, *condition, state),
            Intent::Delete(condition) => self.delete(*condition, state),
            Intent::Pause { until_ms, note } => self.pause(*until_ms, note, state),
            Intent::Resume => self.resume(state),
            Intent::Run => self.run(state),
            Intent::Touch(when) => self.touch(*when, state),
            Intent::Backfill { from_ms, to_ms } => self.backfill(*from_ms, *to_ms, state),
            Intent::Redrive(fire) => self.redrive(*fire, state),
            Intent::SkipNext => self.skip_next(state),
        }
    }

    fn pause(&self, until_ms: Option<u64>, note: &str, state: &TaskState) -> Decided<V> {
        if state.life == Life::Finished {
            return Err(Rejection::Finished.into());
        }
        if until_ms.is_some_and(|until_ms| until_ms <= self.received_ms) {
            return Err(self.past().into());
        }
        let op = Op::Pause(Pause {
            key: self.key,
            revision: state.revision,
            until_ms,
            note: note.to_owned(),
            stamp: self.stamp(),
        });
        Ok(Decision::Propose(op, written(state.revision)))
    }

    fn resume(&self, state: &TaskState) -> Decided<V> {
        if state.pause.is_none() {
            return Ok(Decision::Already(written(state.revision)));
        }
        let op = Op::Resume(Resume {
            key: self.key,
            revision: state.revision,
            passed: self.passed_of(state)?,
            stamp: self.stamp(),
            expire_ms: self.expire_ms(),
        });
        Ok(Decision::Propose(op, written(state.revision)))
    }

    fn run(&self, state: &TaskState) -> Decided<V> {
        if state.waiting() >= LIVE_FIRES_MAX {
            let waiting = u32::try_from(state.waiting()).unwrap_or(u32::MAX);
            return Err(Rejection::Busy { waiting }.into());
        }
        let op = Op::Run(Run {
            key: self.key,
            revision: state.revision,
            stamp: self.stamp(),
        });
        Ok(Decision::Propose(op, written(state.revision)))
    }

    fn touch(&self, when: When, state: &TaskState) -> Decided<V> {
        let Some(expected_ms) = state.next_due_ms else {
            return Err(Rejection::Finished.into());
        };
        // What is due within a moment would be fired before this is committed.
        if state.next_start_ms() <= Some(self.at.now_ms + TOUCH_BEFORE_MS) && state.pause.is_none() {
            return Err(Rejection::Firing.into());
        }
        let due_ms = match when {
            When::At(at_ms) if is_past(at_ms, self.received_ms) => return Err(self.past().into()),
            When::At(at_ms) => at_ms,
            When::After(after_ms) => self.at.now_ms.saturating_add(after_ms),
        };
        // Two fires for the same due time would have the same id.
        let due_ms = due_ms.max(state.latest_due_ms().map_or(0, |fired_ms| fired_ms + 1));
        // An earlier revision's fires have other ids.
        let is_taken = |due_ms: u64| {
            let fire = FireKey::scheduled(due_ms);
            let mut ended = state.outcomes.iter();
            ended.any(|ended| (ended.revision, ended.fire) == (state.revision, fire))
        };
        let mut nearest = due_ms..=due_ms.saturating_add(state.outcomes.len() as u64);
        let due_ms = nearest.find(|due_ms| !is_taken(*due_ms)).unwrap_or(due_ms);
        let op = Op::Touch(Touch {
            key: self.key,
            revision: state.revision,
            expected_ms,
            due_ms,
            stamp: self.stamp(),
        });
        Ok(Decision::Propose(op, written(state.revision)))
    }

    /// The due times from `from_ms` on and before `to_ms` once more. Those that the schedule has yet to fire are left out: their
    /// instant is ahead, or their jitter is not over.
    fn backfill(&self, from_ms: u64, to_ms: u64, state: &TaskState) -> Decided<V> {
        let task = self.task(state)?;
        // A pause fires none of the due times that it holds, so they may be made up for.
        let next_ms = state.next_due_ms.filter(|_| state.pause.is_none());
        let to_ms = to_ms.min(self.at.now_ms).min(next_ms.unwrap_or(u64::MAX));
        let dues_ms = dues_to_backfill(&task, from_ms, to_ms).map_err(Rejection::BadSchedule)?;
        if dues_ms.is_empty() {
            return Ok(Decision::Already(written(state.revision)));
        }
        room_for(dues_ms.len(), state)?;
        let op = Op::Backfill(Backfill {
            key: self.key,
            revision: state.revision,
            dues_ms,
            stamp: self.stamp(),
        });
        Ok(Decision::Propose(op, written(state.revision)))
    }

    fn redrive(&self, fire: FireId, state: &TaskState) -> Decided<V> {
        let key = self.key;
        let mut failed = state.failed.iter();
        let failed = failed.find(|failed| failed.fire.id(key, failed.revision) == fire);
        let failed = failed.ok_or(Rejection::NotFailed)?;
        let is_covered = !failed.fire.is_backfill() && state.last_success_ms() >= Some(failed.fire.due_ms);
        if state.extract.is_template && is_covered && uses_last_success(&self.task(state)?.definition.callback) {
            return Err(Rejection::Covered.into());
        }
        room_for(1, state)?;
        let op = Op::Redrive(Redrive {
            key,
            revision: state.revision,
            fire: failed.fire,
            fired_revision: failed.revision,
            stamp: self.stamp(),
        });
        Ok(Decision::Propose(op, written(state.revision)))
    }

    fn skip_next(&self, state: &TaskState) -> Decided<V> {
        let passed = self.passed_of(state)?;
        let next_ms = passed.map_or(state.next_due_ms, |passed| passed.next_due_ms);
        let expected_ms = next_ms.ok_or(Rejection::Finished)?;
        // What is due within a moment would be fired before this is committed.
        if expected_ms + state.delay_ms <= self.at.now_ms + TOUCH_BEFORE_MS && state.pause.is_none() {
            return Err(Rejection::Firing.into());
        }
        let task = self.task(state)?;
        let timetable = task.timetable();
        let timetable = timetable.map_err(|error| Rejection::BadSchedule(error.to_string()))?;
        let op = Op::SkipNext(SkipNext {
            key: self.key,
            revision: state.revision,
            passed,
            expected_ms,
            next_due_ms: timetable
                .and_then(|timetable| timetable.following(expected_ms.max(state.moved_from_ms), state.begun)),
            stamp: self.stamp(),
            expire_ms: self.expire_ms(),
        });
        Ok(Decision::Propose(op, written(state.revision)))
    }
}

fn room_for(count: usize, state: &TaskState) -> Result<(), Rejection> {
    if state.replays() + count <= REPLAYS_MAX {
        return Ok(());
    }
    let waiting = u32::try_from(state.replays()).unwrap_or(u32::MAX);
    Err(Rejection::Busy { waiting })
}
