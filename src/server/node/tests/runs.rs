//! The list of runs across the groups of a node, and the loop that keeps it.

use super::*;
use xcron_cluster::router::runs::{RunCalls, RunKind, RunSelection, RunStage, halve_runs};
use xcron_core::features::runs::HOUR_MS;
use xcron_core::features::runs::testing::{create as create_op, recurring, settle};
use xcron_core::history::has_current_rules;
use xcron_core::op::{AttemptResult, Op, Reply};
use xcron_types::limits::RUNS_KEPT_MS;

/// Adds a recurring task with a failed run that ends at each of these instants.
async fn add(node: &Node, name: &str, ends: impl IntoIterator<Item = u64>) {
    let task = recurring(name);
    let group = node.groups.get(node.groups.group_of(task.id.key())).expect("hosted");
    let generation = group.leads().expect("led").generation;
    let runs = (0..).zip(ends).map(|(run, at_ms)| {
        let mut ended = settle(&task, run, AttemptResult::Failed, at_ms);
        ended.of.generation = generation;
        Op::Attempted(ended, None)
    });
    for op in [create_op(&task)].into_iter().chain(runs) {
        assert_eq!(group.propose_waiting(&op).await.ok(), Some(Reply::Done));
    }
}

/// The ends of the runs on all pages.
async fn ends(node: &Node, limit: usize) -> Vec<u64> {
    let selection = RunSelection {
        namespace: "default".to_owned(),
        kind: RunKind::Finished(None),
        task: None,
        labels: Vec::new(),
        target: None,
        since_ms: 0,
        until_ms: u64::MAX,
    };
    let (mut all, mut next) = (Vec::new(), Some(Vec::new()));
    while let Some(from) = next {
        let page = RunCalls::list_runs(node.router.as_ref(), &selection, from, limit).await;
        let page = page.expect("all groups are led");
        assert!(page.missing.is_empty() && page.found.runs.len() <= limit);
        all.extend(page.found.runs.iter().filter_map(|run| match run.stage {
            RunStage::Finished(outcome) => Some(outcome.at_ms),
            RunStage::InProgress { .. } => None,
        }));
        next = page.found.next;
    }
    all
}

async fn eventually(mut is_true: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !is_true().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_mins(2), waiting).await;
    waited.expect("it happens");
}

#[tokio::test]
async fn pages_have_every_run_once_and_in_order_although_one_group_has_most() {
    let fixture = Fixture::new();
    let ((node, _), start_ms) = (fixture.start().await, fixture.now_ms());
    let mut all = (start_ms..start_ms + 300).collect::<Vec<_>>();
    add(&node, "busy", all.clone()).await;
    add(&node, "other/busy", [start_ms]).await;
    for number in 0..30 {
        // Some of them end in the same millisecond.
        let own = [start_ms + number / 3, start_ms + number * 11];
        add(&node, &format!("t{number}"), own).await;
        all.extend(own);
    }
    all.sort_unstable_by(|one, other| other.cmp(one));
    for limit in [7, 100, 1_000] {
        assert_eq!(ends(&node, limit).await, all, "{limit}");
    }
}

#[tokio::test]
async fn a_leader_turns_on_the_current_rules_without_a_write() {
    let fixture = Fixture::new();
    let (node, _) = fixture.start().await;
    for group in node.groups.with_tasks().collect::<Vec<_>>() {
        eventually(async || has_current_rules(group.store().as_ref()) == Ok(true)).await;
    }
}

#[tokio::test]
async fn a_leader_removes_the_runs_of_more_than_a_week_ago() {
    let fixture = Fixture::new();
    let ((node, router), week_ago_ms) = (fixture.start().await, fixture.now_ms() - RUNS_KEPT_MS);
    add(&node, "a", [week_ago_ms - 2 * HOUR_MS, week_ago_ms + HOUR_MS]).await;
    // A new leader looks at once.
    drop(router);
    stop(node).await;
    let (node, _) = fixture.start().await;
    eventually(async || ends(&node, 10).await == [week_ago_ms + HOUR_MS]).await;
}

#[tokio::test]
async fn a_full_disk_costs_the_older_half_of_the_runs() {
    let fixture = Fixture::new();
    let ((node, _), start_ms) = (fixture.start().await, fixture.now_ms());
    add(&node, "a", start_ms..start_ms + 5).await;
    let group = node.groups.get(node.groups.group_of(id_of("a").key()));
    halve_runs(&group.expect("hosted")).await.expect("readable");
    assert_eq!(ends(&node, 10).await, [start_ms + 4, start_ms + 3, start_ms + 2]);
}
