//! Faults in the final states of the nodes.

use xcron_core::reason::Reason;
use xcron_core::target::Target;
use xcron_core::task::{Life, TaskState, Verdict};

use super::{Sample, cron, key, once, outcome, spec, waiting, wall};
use crate::history::CallResult;
use crate::invariants::{
    due_index_matches_tasks, durable_creates, full_accounting, index_terms_match_tasks, low_water, one_owner,
    only_created_tasks, replicas_agree, run_count,
};

#[test]
fn a_lost_task_is_found() {
    let name = durable_creates::NAME;
    Sample::shows("nothing is stored", name, |run| {
        for node in &mut run.nodes {
            node.groups[0].tasks.remove(&key("once"));
        }
    });
    Sample::shows("another content", name, |run| {
        run.change("once", |(spec, _)| {
            *spec = Some(super::spec(&once("once", 11_000), 1_050));
        });
    });
    Sample::shows("deleted without a delete", name, |run| {
        run.change("cron", |(_, state)| state.life = Life::Deleted);
    });
    Sample::shows("a delete undone", name, |run| {
        run.change("gone", |row| {
            *row = (
                Some(spec(&once("gone", 30_000), 3_050)),
                TaskState::new(wall(30_000), Target([7; 16])),
            );
        });
    });
}

#[test]
fn the_most_advanced_replica_counts() {
    Sample::accepts("a replica that lags", |run| {
        let lagging = &mut run.nodes[0].groups[0];
        lagging.applied = vec![2, 1, 29];
        lagging.tasks.remove(&key("flaky"));
        super::reindex(lagging);
    });
}

#[test]
fn replicas_that_differ_are_found() {
    let name = replicas_agree::NAME;
    Sample::shows("the digest", name, |run| run.nodes[1].groups[0].digest = 6);
    Sample::shows("a task", name, |run| {
        let row = run.nodes[1].groups[0].tasks.get_mut(&key("once"));
        row.expect("one of the sample's tasks").1.repeated = 1;
    });
    Sample::shows("a task less", name, |run| {
        drop(run.nodes[0].groups[0].tasks.remove(&key("gone")));
    });
    Sample::shows("the index", name, |run| run.nodes[1].groups[0].dues.truncate(2));
    Sample::shows("the leader", one_owner::NAME, |run| {
        run.nodes[1].groups[0].leader = None;
    });
}

#[test]
fn a_wrong_index_is_found() {
    let name = due_index_matches_tasks::NAME;
    Sample::shows("an entry is missing", name, |run| {
        run.nodes[1].groups[0].dues.truncate(2);
    });
    Sample::shows("an entry too many", name, |run| {
        run.nodes[0].groups[0].dues.push((wall(999_000), key("cron"), 2));
    });
    Sample::shows("an entry of no task", name, |run| {
        run.nodes[0].groups[0].dues.push((wall(999_000), [3; 16], 1));
    });
    Sample::shows("another reason", name, |run| run.nodes[0].groups[0].dues[0].2 = 2);
}

#[test]
fn a_due_below_the_mark_is_found() {
    Sample::shows("hidden below the mark", low_water::NAME, |run| {
        run.nodes[0].groups[0].low_water_ms = wall(180_001);
    });
}

#[test]
fn a_wrong_index_term_is_found() {
    let name = index_terms_match_tasks::NAME;
    Sample::shows("a row is missing", name, |run| {
        run.nodes[1].groups[0].index_terms.pop_first();
    });
    Sample::shows("a row of a task that is gone", name, |run| {
        run.nodes[0].groups[0].index_terms.insert((2, 7, key("gone")));
    });
    Sample::shows("an id that is not found", name, |run| {
        run.nodes[0].groups[0].ids.pop_first();
    });
    Sample::shows("a wrong count", name, |run| {
        run.nodes[0].groups[0].index_counts.clear();
    });
    Sample::accepts("a target of many tasks", |run| {
        let view = &mut run.nodes[0].groups[0];
        view.index_terms.retain(|(kind, ..)| *kind != 2);
        view.index_counts.values_mut().for_each(|count| count.1 = true);
    });
}

#[test]
fn a_due_time_without_an_outcome_is_found() {
    let name = full_accounting::NAME;
    Sample::shows("counted twice", name, |run| {
        run.change("cron", |(_, state)| state.counts.skipped = 1);
    });
    Sample::shows("not counted", name, |run| {
        run.change("cron", |(_, state)| (state.dues_past, state.counts.delivered) = (1, 1));
    });
    Sample::shows("a due left out", name, |run| {
        run.change("cron", |(_, state)| state.next_due_ms = Some(wall(240_000)));
    });
    Sample::shows("an instant that is not due", name, |run| {
        run.change("cron", |(_, state)| state.next_due_ms = Some(wall(180_500)));
    });
    Sample::shows("pending, and nothing to come", name, |run| {
        run.change("cron", |(_, state)| state.next_due_ms = None);
    });
    Sample::shows("finished, and something to come", name, |run| {
        run.change("once", |(_, state)| state.next_due_ms = Some(wall(10_000)));
    });
    Sample::shows("kept for ever", name, |run| {
        run.change("gone", |(_, state)| state.expire_ms = None);
    });
    Sample::shows("a one-shot with two dues", name, |run| {
        run.change("once", |(_, state)| (state.dues_past, state.counts.failed) = (2, 1));
    });
    Sample::shows("a one-shot of another due", name, |run| {
        run.change("once", |(_, state)| state.outcomes[0].fire.due_ms += 1_000);
    });
    Sample::shows("a retry forgotten", name, |run| {
        run.change("flaky", |(_, state)| {
            *state = TaskState {
                next_due_ms: None,
                dues_past: 1,
                live: vec![waiting(40_000, 45_000)],
                ..TaskState::new(0, Target([7; 16]))
            };
        });
    });
    Sample::shows("given up before the last attempt", name, |run| {
        run.change("flaky", |(_, state)| {
            (state.counts.delivered, state.counts.failed) = (0, 1);
            state.outcomes[0].verdict = Verdict::Failed;
            state.outcomes[0].reason = Reason::Http(500);
        });
    });
    Sample::shows("a due that waits for ever", name, |run| {
        run.history.ended_us = 250_000_000;
        run.change("cron", |_| {});
    });
}

#[test]
fn a_stored_count_that_is_wrong_is_found() {
    let name = run_count::NAME;
    Sample::shows("more than was taken", name, |run| {
        run.change("cron", |(_, state)| (state.dues_past, state.counts.delivered) = (3, 3));
    });
    Sample::shows("fewer than was taken", name, |run| {
        run.change("cron", |(_, state)| {
            (state.counts.delivered, state.counts.skipped) = (1, 1);
        });
    });
    Sample::shows("other than the outcomes say", name, |run| {
        run.change("cron", |(_, state)| {
            state.outcomes[0] = outcome(60_000, 3, Verdict::Failed);
        });
    });
    Sample::accepts("a report that was lost with its leader: skipped", |run| {
        run.fault(60_000, 62_000);
        run.history.ops[7].result = CallResult::Unknown;
        run.history.ops.pop();
        run.change("cron", |(_, state)| {
            (state.counts.delivered, state.counts.skipped) = (1, 1);
            state.outcomes[0] = outcome(60_000, 0, Verdict::Skipped);
        });
    });
}

#[test]
fn a_stored_task_without_a_create_is_found() {
    Sample::shows("a row without a create", only_created_tasks::NAME, |run| {
        for node in &mut run.nodes {
            let row = (
                Some(spec(&cron("ghost"), 2_050)),
                TaskState::new(wall(180_000), Target([7; 16])),
            );
            node.groups[0].tasks.insert(key("ghost"), row);
            super::reindex(&mut node.groups[0]);
        }
    });
}
