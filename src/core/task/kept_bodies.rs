//! Decides how long a task keeps the bodies of single runs (`run_body.rs`).
//!
//! A body is *needed* while its run is unfinished or an open failure. Afterwards it is kept for the history, until the run
//! leaves that, or a new body needs the room.

use crate::task::fire::FireKey;
use crate::task::outcome::Outcome;
use crate::task::run_body::{BODIES_BYTES_MAX, KeptBody, RunBody, total_bytes};
use crate::task::state::{Life, TaskState};
use xcron_types::limits::FAILED_KEPT;

impl TaskState {
    /// The body that the run of `fire` sends instead of the task's. `None` if it has none, or that is no longer kept.
    pub fn own_body(&self, fire: FireKey) -> Option<&RunBody> {
        let kept = self.run_bodies.iter().find(|kept| kept.is_of(fire))?;
        Some(&kept.body)
    }

    /// The bodies of the runs that can still be sent.
    pub(crate) fn needed_bodies(&self) -> impl Iterator<Item = &KeptBody> {
        self.run_bodies.iter().filter(|kept| self.needs(kept))
    }

    fn needs(&self, kept: &KeptBody) -> bool {
        self.live.iter().any(|live| kept.is_of(live.fire))
            || self
                .failures
                .recent_and_retried()
                .any(|failure| kept.is_of(failure.fire))
    }

    pub(crate) fn has_room_for(&self, body: &RunBody) -> bool {
        self.needed_bodies().count() < FAILED_KEPT
            && total_bytes(self.needed_bodies()) + body.bytes() <= BODIES_BYTES_MAX
    }

    /// Keeps the `body` of the new run `fire`, for which the task [has room](Self::has_room_for).
    pub(crate) fn add_body(&mut self, fire: FireKey, body: RunBody) {
        while total_bytes(&self.run_bodies) + body.bytes() > BODIES_BYTES_MAX
            && let Some(oldest) = self.run_bodies.iter().position(|kept| !self.needs(kept))
        {
            self.run_bodies.remove(oldest);
        }
        self.run_bodies.push(KeptBody { fire, body, page: None });
    }

    /// Notes that `outcomes` have moved to the history's page `number`, and drops the bodies that nothing refers to.
    pub(crate) fn archive_bodies(&mut self, number: u32, outcomes: &[Outcome]) {
        // An undelete brings the open failures back.
        let is_deleted = self.life == Life::Deleted;

        let mut bodies = std::mem::take(&mut self.run_bodies);
        bodies.retain_mut(|kept| {
            if outcomes.iter().any(|outcome| kept.is_of(outcome.fire)) {
                kept.page = Some(number);
            }
            is_deleted
                || self.needs(kept)
                || kept.page >= Some(self.pages.first)
                || self.outcomes.iter().any(|outcome| kept.is_of(outcome.fire))
        });
        self.run_bodies = bodies;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::write::queue;
    use crate::op::{EncodedOps, Op, Run, Stamp, join};
    use crate::stored::{decode_state, encode_state};
    use crate::target::Target;
    use crate::task::fire::Trigger;
    use xcron_types::id::TaskKey;
    use xcron_types::limits::RUN_BODY_BYTES_MAX;

    fn fire(number: u32) -> FireKey {
        FireKey {
            due_ms: 5,
            trigger: Trigger::OwnBody,
            number,
        }
    }

    fn body(bytes: usize) -> RunBody {
        RunBody {
            json: "1".repeat(bytes),
            note: None,
        }
    }

    #[test]
    fn only_the_body_of_a_finished_run_makes_room() {
        let mut state = TaskState::new(1, Target::default());
        for number in 1..=9 {
            state.add_body(fire(number), body(RUN_BODY_BYTES_MAX));
            if number == 1 || number == 9 {
                queue(&mut state, fire(number), 5);
            }
        }

        let kept: Vec<_> = (1..=9)
            .filter(|number| state.own_body(fire(*number)).is_some())
            .collect();
        assert_eq!(kept, [1, 9]);
        assert!(!state.has_room_for(&body(RUN_BODY_BYTES_MAX)) && state.has_room_for(&body(1)));
    }

    #[test]
    fn a_body_goes_when_its_page_of_the_history_has_gone() {
        let mut state = TaskState::new(1, Target::default());
        state.add_body(fire(1), body(1));
        let outcome = crate::task::imported::failure_in_doubt(fire(1), 1, 1);

        state.archive_bodies(0, &[outcome]);
        assert!(state.own_body(fire(1).again(1, 2)).is_some());
        state.pages.first = 1;
        state.archive_bodies(1, &[]);
        assert!(state.run_bodies.is_empty());
    }

    #[test]
    fn the_bytes_are_frozen() {
        let mut state = TaskState::new(1, Target::default());
        state.has_revisions = true;
        state.add_body(fire(3), body(1));
        let stored = encode_state(&state);
        assert!(
            stored.ends_with(&[2, 41, 0, 42, 8, 1, 5, 6, 3, 1, b'1', 0, 0]),
            "{stored:?}"
        );
        assert_eq!(decode_state(&stored), Ok(state));

        let key = TaskKey([0xab; 16]);
        let run = Run {
            key,
            revision: 2,
            stamp: Stamp { request: 3, at_ms: 4 },
        };
        let entry = join([EncodedOps::one(&Op::RunWithBody(run, Box::new(body(1))))].iter());
        assert_eq!(entry, [&[1, 1, 35][..], &key.0, &[2, 3, 4, 1, b'1', 0]].concat());
        assert_eq!(
            fire(3).id(key, 1),
            xcron_types::id::FireId::new(key, 1, 5, Some((32, 3)))
        );
    }
}
