//! Faults that are visible in calls and attempts.

use super::{Sample, attempt, cron, once, op, query, wall};
use crate::history::{Answered, Attempt, Call, CallResult, RestoredNode};
use crate::invariants::{
    bounded_repeats, delete_is_final, exact_schedule, healed, idempotent_create, linearizable, never_early, no_loss,
    once_without_faults, one_owner, only_created_tasks, restored_data_refused, run_count,
};

#[test]
fn a_target_that_hangs_delays_a_fire_only_while_its_places_are_taken_and_not_for_long() {
    for (in_flight, began_ms, is_loss) in [(4, 64_000, false), (3, 64_000, true), (4, 120_000, true)] {
        let mut run = super::good();
        run.history.attempts[3] = attempt(began_ms, &cron("cron"), 60_000, 1, 1, 200);
        for at_ms in std::iter::repeat_n(54_000, in_flight).chain([40_000]) {
            run.add(Attempt {
                ended_us: Some((at_ms + 10_000) * 1_000),
                answered: Answered::Nothing,
                ..attempt(at_ms, &once("hangs", at_ms), at_ms, 1, 1, 200)
            });
        }
        assert_eq!(run.breaks().contains(&no_loss::NAME), is_loss, "{in_flight} {began_ms}");
    }
}

/// Whether I1 reports the due time at 120 s, which never runs because two attempts for the one before last until the
/// next. The first attempt ends at 125 s. `pauses` has the group and the time of each transfer.
fn is_lost_between_retries(retry_ms: u64, pauses: &[(u16, u64)]) -> bool {
    let task = cron("cron");
    let mut run = super::good();
    run.history.ended_us = 200_000_000;
    run.history.transfer_pauses = pauses.iter().map(|&(group, at_ms)| (group, at_ms * 1_000)).collect();

    run.history.attempts[3] = Attempt {
        ended_us: Some(125_000_000),
        ..attempt(60_000, &task, 60_000, 1, 1, 503)
    };
    run.history.attempts[4] = Attempt {
        ended_us: Some(181_000_000),
        ..attempt(retry_ms, &task, 60_000, 2, 1, 200)
    };
    run.add(attempt(181_000, &task, 180_000, 1, 3, 200));
    run.breaks().contains(&no_loss::NAME)
}

#[test]
fn the_pause_of_a_transfer_between_two_retries_is_no_loss() {
    assert!(!is_lost_between_retries(125_100, &[]), "there is no gap");
    assert!(!is_lost_between_retries(126_000, &[(0, 124_900)]));
}

#[test]
fn a_gap_between_two_retries_that_no_transfer_explains_is_a_loss() {
    for (case, retry_ms, pauses) in [
        ("no transfer", 126_000, &[][..]),
        ("another group", 126_000, &[(1, 124_900)]),
        ("the pause is long over", 126_000, &[(0, 123_000)]),
        ("the pause begins too late", 126_000, &[(0, 125_700)]),
        ("the pause lasts too long", 126_900, &[(0, 124_900)]),
        ("one pause follows another", 127_500, &[(0, 124_900), (0, 126_500)]),
    ] {
        assert!(is_lost_between_retries(retry_ms, pauses), "{case}");
    }
}

#[test]
fn a_loss_is_found() {
    let name = no_loss::NAME;
    Sample::shows("a one-shot never fires", name, |run| {
        drop(run.history.attempts.remove(0));
    });
    Sample::shows("a due of a cron task never comes", name, |run| {
        drop(run.history.attempts.remove(3));
    });
    Sample::shows("late without a reason", name, |run| {
        run.history.attempts[4] = attempt(124_000, &cron("cron"), 120_000, 1, 2, 200);
    });
    Sample::shows("late after the healing", name, |run| {
        run.fault(50_000, 70_000);
        run.history.attempts[3] = attempt(81_000, &cron("cron"), 60_000, 1, 1, 200);
    });
    Sample::shows("skipped, though the latest that was missed", name, |run| {
        run.fault(50_000, 70_000);
        run.history.attempts.remove(3);
    });
    Sample::shows("a delete that came too late for an excuse", name, |run| {
        run.history.attempts.remove(0);
        run.history
            .ops
            .push(op(15_000, 15_100, Call::Delete("once".into()), CallResult::Unknown));
    });
    // An attempt to the same target without an answer, from before the due time to the end of the run.
    let silent = |at_ms, ended_us| Attempt {
        answered: Answered::Nothing,
        ended_us,
        ..attempt(at_ms, &once("flaky", 40_000), 40_000, 1, 1, 0)
    };
    Sample::shows("late although no attempt to its target is made", name, |run| {
        run.history.attempts.remove(0);
        run.add(silent(1_000, Some(2_000_000)));
    });
    let mut waiting = super::good();
    waiting.history.attempts.remove(0);
    waiting.add(silent(1_000, Some(2_000_000)));
    waiting.add(silent(2_000, None));
    assert!(
        !waiting.breaks().contains(&name),
        "it waits for a place at a silent target"
    );
    let late_but_soon_after = |run: &mut Sample| {
        run.fault(50_000, 70_000);
        run.history.attempts[3] = attempt(79_000, &cron("cron"), 60_000, 1, 1, 200);
    };
    Sample::accepts("soon after the healing", late_but_soon_after);
    let mut deleted = super::good();
    deleted.history.attempts.remove(0);
    deleted
        .history
        .ops
        .push(op(9_000, 15_100, Call::Delete("once".into()), CallResult::Unknown));
    assert!(!deleted.breaks().contains(&name), "perhaps deleted in time");
}

#[test]
fn an_early_attempt_is_found() {
    let name = never_early::NAME;
    Sample::shows("by the node's clock", name, |run| {
        run.history.attempts[0].node_wall_ms -= 1;
    });
    Sample::shows("by the true clock", name, |run| {
        run.history.attempts[0].at_us -= 1_000_000;
    });
    let mut again = super::good();
    again.history.attempts[0].node_wall_ms -= 1;
    again.history.attempts[0].trigger = "redrive";
    assert!(!again.breaks().contains(&name), "a client has sent it again");
    Sample::accepts("within the clock's error", |run| {
        run.history.skew_ms_max = 1_000;
        run.history.attempts[0].at_us -= 1_000_000;
    });
}

#[test]
fn a_repeat_without_a_fault_is_found() {
    let again = |run: &mut Sample| {
        let mut again = attempt(12_000, &once("once", 10_000), 10_000, 2, 1, 200);
        again.generation = 2;
        run.add(again);
    };
    Sample::shows("another generation repeats", once_without_faults::NAME, again);
    Sample::accepts("around a fault", |run| {
        run.fault(11_000, 11_500);
        again(run);
    });
    Sample::shows("a number is left out", once_without_faults::NAME, |run| {
        run.history.attempts[2].attempt = 3;
    });
    Sample::shows("it begins with the second", once_without_faults::NAME, |run| {
        run.history.attempts[0].attempt = 2;
    });
}

#[test]
fn repeats_beyond_the_policy_are_found() {
    let name = bounded_repeats::NAME;
    let flaky = once("flaky", 40_000);
    Sample::shows("more than the policy", name, |run| {
        run.add(attempt(50_000, &flaky, 40_000, 3, 1, 500));
        run.add(attempt(60_000, &flaky, 40_000, 4, 1, 500));
    });
    Sample::shows("overlapping", name, |run| {
        run.history.attempts[1].ended_us = Some(46_000_000);
    });
    Sample::shows("overlapping without an end", name, |run| {
        run.history.attempts[1].ended_us = None;
    });
    let by_the_next_leadership = |run: &mut Sample, node, ended_us| {
        run.fault(39_000, 44_000);
        run.history.attempts[1].ended_us = ended_us;
        (run.history.attempts[2].generation, run.history.attempts[2].node) = (2, node);
    };
    let mut elsewhere = super::good();
    by_the_next_leadership(&mut elsewhere, 1, Some(46_000_000));
    assert!(!elsewhere.breaks().contains(&name), "another node cannot know");
    Sample::shows("overlapping over a change of leadership", name, |run| {
        by_the_next_leadership(run, 0, Some(46_000_000));
    });
    Sample::shows("the number stands still", name, |run| {
        run.history.attempts[2].attempt = 1;
    });
    Sample::shows("after 2xx", name, |run| {
        run.history.attempts[1].answered = Answered::Status(204);
    });
    Sample::shows("two names of a fire", name, |run| {
        run.history.attempts[2].fire_id = "other".into();
    });
    Sample::shows("one name of two fires", name, |run| {
        run.history.attempts[4].fire_id = "cron-60000".into();
    });
    Sample::accepts("repeated after a lost answer", |run| {
        run.history.attempts[1].answered = Answered::Unheard(200);
    });
}

#[test]
fn an_attempt_after_the_delete_is_found() {
    let name = delete_is_final::NAME;
    let gone = once("gone", 30_000);
    Sample::shows("at its due", name, |run| {
        run.add(attempt(30_000, &gone, 30_000, 1, 1, 200));
    });
    let mut before = super::good();
    before.history.ops[4] = op(29_000, 30_010, Call::Delete("gone".into()), CallResult::Done);
    before.add(attempt(30_000, &gone, 30_000, 1, 1, 500));
    assert_eq!(before.breaks(), Vec::<&str>::new(), "it had begun before");
}

#[test]
fn an_impossible_answer_is_found() {
    let name = linearizable::NAME;
    Sample::shows("a stale query", name, |run| {
        run.history.ops.push(op(
            21_000,
            21_100,
            Call::Query("once".into()),
            CallResult::Refused(1008),
        ));
    });
    Sample::shows("a deleted task shows", name, |run| {
        run.history.ops.push(query(6_000, &once("gone", 30_000), 0));
    });
}

#[test]
fn two_tasks_under_one_id_are_found() {
    let name = idempotent_create::NAME;
    Sample::shows("another body", name, |run| run.history.attempts[0].body = "{}".into());
    Sample::shows("another URL", name, |run| {
        run.history.attempts[2].url = "http://ok.test/".into();
    });
    Sample::shows("two contents acknowledged", name, |run| {
        let other = once("once", 11_000);
        run.history
            .ops
            .push(op(1_500, 1_600, Call::Create(other), CallResult::Done));
    });
    Sample::shows("first one, then another of two that may be", name, |run| {
        let other = once("flaky", 41_000);
        run.history.ops[3].result = CallResult::Unknown;
        run.history
            .ops
            .push(op(4_000, 4_100, Call::Create(other.clone()), CallResult::Unknown));
        run.history.attempts[2] = attempt(45_000, &other, 41_000, 1, 1, 200);
    });
}

#[test]
fn a_wrong_count_is_found() {
    let name = run_count::NAME;
    Sample::shows("it falls", name, |run| {
        run.history.ops.push(query(145_000, &cron("cron"), 1));
    });
    Sample::shows("nothing was taken yet", name, |run| {
        run.history.ops.push(query(8_000, &once("once", 10_000), 1));
    });
    Sample::shows("a failure is counted", name, |run| {
        run.history.ops.push(query(42_000, &once("flaky", 40_000), 1));
    });
    Sample::shows("a delivery is forgotten", name, |run| {
        run.history.ops[5] = query(20_000, &once("once", 10_000), 0);
    });
    Sample::accepts("a query during the report", |run| {
        run.history.ops.push(query(11_000, &once("once", 10_000), 0));
    });
}

#[test]
fn a_wrong_due_is_found() {
    let name = exact_schedule::NAME;
    Sample::shows("not a due of the line", name, |run| {
        run.history.attempts[3] = attempt(60_500, &cron("cron"), 60_500, 1, 1, 200);
    });
    Sample::shows("a run is counted twice", name, |run| run.history.attempts[4].run = 3);
    Sample::shows("all runs are too high", name, |run| {
        run.history.attempts[3].run = 2;
        run.history.attempts[4].run = 3;
    });
    Sample::shows("a run too high for the first", name, |run| {
        run.nodes.clear();
        run.history.attempts[3].run = 4;
        run.history.attempts[4].run = 5;
    });
    Sample::shows("before the creation", name, |run| {
        run.add(attempt(2_500, &cron("cron"), 0, 1, 1, 200));
    });
}

#[test]
fn two_owners_are_found() {
    let name = one_owner::NAME;
    Sample::shows("another node", name, |run| run.history.attempts[1].node = 1);
    Sample::shows("another run of the node", name, |run| {
        run.history.attempts[3].run_of_node = 2;
    });
    Sample::shows("two leaders in the states", name, |run| {
        run.nodes[1].groups[0].leader = Some(8);
    });
}

#[test]
fn a_cluster_that_does_not_heal_is_found() {
    let name = healed::NAME;
    let create = |at_ms, result| op(at_ms, at_ms + 100, Call::Create(once("late", 900_000)), result);
    Sample::shows("a call without an answer", name, |run| {
        run.history.ops.push(create(140_000, CallResult::Unknown));
    });
    Sample::shows("a node that answers nothing", name, |run| {
        run.fault(100_000, 125_000);
        let mut silent = create(136_000, CallResult::Refused(1004));
        silent.node = 1;
        run.history.ops.push(silent);
    });
    Sample::accepts("soon after the healing", |run| {
        run.fault(100_000, 130_000);
        run.history.ops.push(create(135_000, CallResult::Unknown));
    });
}

#[test]
fn a_fire_without_a_create_is_found() {
    let name = only_created_tasks::NAME;
    Sample::shows("never created", name, |run| {
        run.add(attempt(70_000, &once("ghost", 70_000), 70_000, 1, 1, 200));
    });
    Sample::shows("its create was refused", name, |run| {
        run.add(attempt(70_000, &once("ghost", 70_000), 70_000, 1, 1, 200));
        run.history.ops.push(op(
            9_000,
            9_100,
            Call::Create(once("ghost", 70_000)),
            CallResult::Refused(1009),
        ));
    });
    Sample::shows("before it was created", name, |run| {
        run.add(attempt(70_000, &once("ghost", 70_000), 70_000, 1, 1, 200));
        run.history.ops.push(op(
            71_000,
            71_100,
            Call::Create(once("ghost", 70_000)),
            CallResult::Unknown,
        ));
    });
    Sample::shows("stored, though its create was refused", name, |run| {
        run.history.ops[2].result = CallResult::Refused(1009);
    });
    assert_eq!(wall(0) % 60_000, 0, "the sample's dues are whole minutes");
}

#[test]
fn a_node_that_goes_on_with_an_older_copy_is_found() {
    let name = restored_data_refused::NAME;
    let refused = RestoredNode {
        node: 1,
        began_us: 70_000_000,
        reached: 2,
        ..RestoredNode::default()
    };
    let wrote = RestoredNode {
        wrote_us: Some(71_000_000),
        ..refused.clone()
    };
    let served = RestoredNode {
        served_us: Some(72_000_000),
        ..refused.clone()
    };
    let alone = RestoredNode {
        reached: 0,
        ..served.clone()
    };
    Sample::shows("it may have voted", name, |run| run.history.restored_nodes.push(wrote));
    Sample::shows("it served", name, |run| run.history.restored_nodes.push(served));
    Sample::accepts("refused, or no other node was reachable", |run| {
        run.history.restored_nodes.extend([refused, alone]);
    });
}
