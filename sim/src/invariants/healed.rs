//! I19: after the last fault, every node of the cluster serves again.

use std::collections::BTreeMap;

use crate::history::{CallResult, Op, Violation};
use crate::invariants::facts::{Run, broken, ms};

/// The invariant.
pub const NAME: &str = "I19 healed";

/// Time after the last fault until calls are answered again.
const SERVES_AFTER_US: u64 = 10_000_000;
/// Time after the last fault until no call stays without an answer.
const ANSWERS_AFTER_US: u64 = 15_000_000;
/// The code for "not stored" or "unknown".
const UNAVAILABLE: u64 = 1004;

/// Checks the calls after the last fault.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let healed_us = run.history.healed_us;
    let since = |us: u64| run.history.ops.iter().filter(move |op| op.from_us >= healed_us + us);
    let is_answered = |op: &Op| has_result(op) || run.history.answered_bulks.contains(&(op.client, op.from_us));
    let mut served: BTreeMap<usize, (usize, &Op)> = BTreeMap::new();
    for op in since(SERVES_AFTER_US) {
        let (count, last) = served.entry(op.node).or_insert((0, op));
        *count += usize::from(is_answered(op));
        *last = op;
    }
    let silent = served.into_iter().filter(|(_, (count, _))| *count == 0);
    let silent = silent.map(|(node, (_, last))| {
        let what = format!(
            "node {node} answers no call though all is healed since {}; the last was sent at {}: {:?} -> {:?}",
            ms(healed_us),
            ms(last.from_us),
            last.call,
            last.result
        );
        broken(NAME, last.call.task(), what)
    });
    let open = since(ANSWERS_AFTER_US).filter(|op| !is_answered(op)).map(|op| {
        let what = format!(
            "all is healed since {}, and a call at {}..{} to node {} came to {:?}: {:?}",
            ms(healed_us),
            ms(op.from_us),
            ms(op.to_us),
            op.node,
            op.result,
            op.call
        );
        broken(NAME, op.call.task(), what)
    });
    silent.chain(open).collect()
}

fn has_result(op: &Op) -> bool {
    !matches!(op.result, CallResult::Unknown | CallResult::Refused(UNAVAILABLE))
}
