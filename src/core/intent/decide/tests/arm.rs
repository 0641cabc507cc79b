//! Revivals and restarts.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::fired::{DUE, Leader, OK, key};
use super::*;
use crate::intent::Arming;
use xcron_types::tasks::Fired;

const MINUTE: u64 = 60_000;
const DELETE: Intent = Intent::Delete(Condition::None);

fn revive(condition: Condition) -> Intent {
    let arming = Arming {
        revives: true,
        ..Arming::default()
    };
    Intent::Arm(once(DUE, "http://x/"), condition, arming)
}

/// A countdown of a minute. Another `name` makes it another definition.
fn restart(name: &str, max_wait_ms: Option<u64>) -> Intent {
    let definition = Definition {
        name: name.to_owned(),
        schedule: Schedule::After { after_ms: MINUTE },
        ..once(0, "http://x/")
    };
    let arming = Arming {
        revives: false,
        restarts: true,
        max_wait_ms,
    };
    Intent::Arm(definition, Condition::None, arming)
}

fn deleted() -> Leader {
    let mut leader = Leader::with_order();
    leader.write_as(1, DELETE).expect("deleted");
    leader
}

#[test]
fn a_deleted_id_says_until_when_it_is_reserved() {
    let until_ms = NOW + 24 * HOUR;
    let order = once(DUE, "http://x/");
    for (intent, is_create) in [
        (Intent::Create(order.clone()), true),
        (Intent::Put(order, Condition::None), false),
        (restart("", None), false),
    ] {
        assert_eq!(
            deleted().write(intent),
            Err(Rejection::Reserved { until_ms, is_create })
        );
    }
}

#[test]
fn a_revived_task_is_new_but_for_its_revision() {
    let mut leader = Leader::with(hourly());
    (0..20).for_each(|_| leader.attempt(OK));
    assert_eq!(leader.delete(), Fired::Yes);
    leader.now_ms = NOW;
    let written = leader.write(revive(Condition::Absent)).expect("revived");
    assert_eq!(
        (written.revision, written.is_new, leader.group.group.pending),
        (2, true, 1)
    );
    let (state, Ok(task)) = (leader.state(), leader.group.task(key()));
    assert_eq!((state.revision, task.map(|task| task.revision)), (2, Some(2)));
    assert_eq!(
        (state.counts.total(), state.expire_ms, leader.group.page(key(), 0)),
        (0, None, Ok(None))
    );
    let again = leader.write(revive(Condition::Absent)).expect("the same task");
    assert_eq!((again.revision, again.is_new), (2, false));
    assert_eq!(leader.delete(), Fired::No);
}

#[test]
fn a_deleted_task_matches_no_revision() {
    assert_eq!(
        deleted().write(revive(Condition::Revision(1))),
        Err(Rejection::NotFound)
    );
}

#[test]
fn a_late_delete_spares_the_revived_task() {
    let mut leader = deleted();
    for key in 2..40 {
        leader.write_as(key, DELETE).expect("deleted already");
    }
    leader.write(revive(Condition::None)).expect("revived");
    for key in [1, 39] {
        assert_eq!(
            leader.write_as(key, DELETE).map(|written| written.fired),
            Ok(Some(Fired::No))
        );
        assert_eq!(leader.state().life, Life::Pending);
    }
}

#[test]
fn a_late_revival_undoes_no_delete_even_if_it_had_changed_nothing() {
    let mut leader = deleted();
    for key in [2, 3] {
        leader.write_as(key, revive(Condition::None)).expect("revived");
    }
    leader.delete();
    for key in [2, 3] {
        assert_eq!(
            leader
                .write_as(key, revive(Condition::None))
                .map(|written| written.revision),
            Ok(2)
        );
        assert_eq!(leader.state().life, Life::Deleted);
    }
}

#[test]
fn a_restart_creates_then_postpones_then_arms_again() {
    let mut leader = Leader::new();
    let restarted = |leader: &mut Leader| {
        leader.now_ms += 1_000;
        let written = leader.write(restart("", None)).expect("restarted");
        assert_eq!(leader.state().next_due_ms, Some(leader.now_ms + MINUTE));
        (written.revision, written.is_new, leader.state().live.len())
    };
    assert_eq!(restarted(&mut leader), (1, true, 0));
    assert_eq!(restarted(&mut leader), (1, false, 0));
    leader.attempt(OK);
    assert_eq!(restarted(&mut leader), (2, false, 0), "it had finished");
    leader.attempt(Reason::Http(500));
    assert_eq!(restarted(&mut leader), (3, false, 0), "it was retrying");
    leader.now_ms += MINUTE;
    assert_eq!(restarted(&mut leader), (4, false, 0), "it was due");
}

#[test]
fn a_repeated_restart_moves_nothing() {
    let mut leader = Leader::new();
    for key in [1, 2, 1, 2] {
        leader.write_as(key, restart("", None)).expect("restarted");
        leader.now_ms += 1_000;
    }
    assert_eq!(leader.state().next_due_ms, Some(NOW + 1_000 + MINUTE));
}

#[test]
fn concurrent_restarts_do_not_refuse_each_other() {
    let mut leader = Leader::new();
    leader.write(restart("", None)).expect("created");
    let ops = [1, 2].map(|key| {
        leader.now_ms += 10;
        match leader.decide(key, restart("", None)) {
            Ok(Decision::Propose(op, _)) => op,
            other => panic!("{other:?}"),
        }
    });
    assert_eq!(leader.group.apply_all(&ops).0, [Reply::Done; 2]);
}

#[test]
fn a_restart_needs_a_countdown() {
    let Intent::Arm(_, condition, arming) = restart("", None) else {
        panic!("it is made so")
    };
    let refused = Leader::new().write(Intent::Arm(hourly(), condition, arming));
    assert!(matches!(refused, Err(Rejection::Invalid(invalid)) if invalid.field() == Some("schedule.after")));
}

mod long {
    use super::*;

    proptest! {
        /// Calls that never leave a minute of quiet, and a dispatcher that is always one call late.
        #[test]
        fn max_wait_bounds_each_series_and_loses_no_run(calls in proptest::collection::vec((1..MINUTE, 0..2_u8), 1..120)) {
            let max_wait_ms = 3 * MINUTE;
            let (mut leader, mut ids, mut since_ms) = (Leader::new(), BTreeSet::new(), NOW);
            leader.write(restart("0", Some(max_wait_ms))).expect("created");
            for (pause_ms, name) in calls {
                let due_ms = leader.state().next_due_ms.expect("armed");
                leader.now_ms += pause_ms;
                leader.write(restart(&name.to_string(), Some(max_wait_ms))).expect("restarted");
                let (state, now_ms) = (leader.state(), leader.now_ms);
                if due_ms <= now_ms + xcron_types::limits::TOUCH_BEFORE_MS {
                    prop_assert_eq!(state.live.first().map(|live| live.fire.due_ms), Some(due_ms));
                    prop_assert!(ids.insert(FireKey::scheduled(due_ms).id(key(), state.revision).to_string()));
                    leader.attempt(OK);
                    since_ms = now_ms;
                }
                prop_assert_eq!(state.next_due_ms, Some((now_ms + MINUTE).min(since_ms + max_wait_ms)));
            }
            let counts = leader.state().counts;
            prop_assert_eq!((counts.delivered, counts.total()), (ids.len() as u64, ids.len() as u64));
        }
    }
}
