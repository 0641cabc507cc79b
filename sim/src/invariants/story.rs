//! Shows the history of one task in the order of time, to find the reason for a violation.

use std::fmt::Write;

use xcron_types::id::TaskId;

use crate::history::{History, Op};
use crate::invariants::NodeState;
use crate::invariants::facts::{describe_attempt, describe_report, ms};

/// The calls, attempts and faults that concern a task, one line each, with true times; then its state on each node.
pub fn story(history: &History, nodes: &[NodeState], task: &str) -> String {
    let ops: Vec<&Op> = history.ops.iter().filter(|op| op.call.task() == task).collect();
    let attempts: Vec<_> = history.attempts.iter().filter(|attempt| attempt.task == task).collect();
    let begins = ops
        .iter()
        .map(|op| op.from_us)
        .chain(attempts.iter().map(|attempt| attempt.at_us));
    let ends = ops.iter().map(|op| op.to_us);
    let ends = ends.chain(
        attempts
            .iter()
            .map(|attempt| attempt.ended_us.unwrap_or(history.ended_us)),
    );
    let (Some(from_us), Some(to_us)) = (begins.min(), ends.max()) else {
        return format!("nothing happened to {task}\n");
    };
    let mut lines: Vec<(u64, String)> = Vec::new();
    for Op {
        client,
        node,
        call,
        from_us,
        to_us,
        result,
    } in ops
    {
        let what = format!(
            "client {client} asks node {node}: {call:?} -> {result:?} at {}",
            ms(*to_us)
        );
        lines.push((*from_us, what));
    }
    lines.extend(
        attempts
            .iter()
            .map(|attempt| (attempt.at_us, describe_attempt(attempt))),
    );
    for report in &history.runs.reports {
        let attempt = &history.attempts[report.attempt];
        if attempt.task == task {
            lines.push((report.from_us, describe_report(report, attempt)));
        }
    }
    for deletion in history.runs.deletions.iter().filter(|deletion| deletion.task == task) {
        lines.push((deletion.to_us, format!("fired: {:?}", deletion.fired)));
    }
    for fault in &history.faults {
        if fault.from_us <= to_us && fault.to_us >= from_us {
            let node = fault.node.map_or("all".to_owned(), |node| format!("node {node}"));
            lines.push((
                fault.from_us,
                format!("FAULT on {node} until {}: {}", ms(fault.to_us), fault.what),
            ));
        }
    }
    lines.push((history.healed_us, "healed".to_owned()));
    lines.push((history.ended_us, "the end".to_owned()));
    lines.sort_by_key(|(at_us, _)| *at_us);
    let mut text = format!("the story of {task}:\n");
    for (at_us, line) in lines {
        writeln!(text, "{:>14}  {line}", ms(at_us)).expect("a text takes it");
    }
    let key = TaskId::parse(task).map_or_default(|id| id.key().0);
    for node in nodes {
        for (_, state) in node.groups.iter().filter_map(|group| group.tasks.get(&key)) {
            writeln!(text, "stored on node {}: {state:?}", node.node).expect("a text takes it");
        }
    }
    text
}
