//! The invariants, one small file each, and the check of a whole run.
//!
//! Every invariant reads a [`Run`] (`facts.rs`): what clients and targets saw, and the state of each node at the end
//! (`view.rs`). [`Commits`] and [`low_water`] check each commit during the run. [`story`] shows the history of one task.

mod accepted_once;
mod at_most_once;
mod bounded_repeats;
mod calendar_runs;
mod commits;
mod delete_is_final;
mod done_once;
mod due_index_matches_tasks;
mod durable_creates;
mod exact_schedule;
mod explained;
mod facts;
mod failures_alerted;
mod fencing;
mod fired_is_true;
mod fixed_delay;
mod full_accounting;
mod healed;
mod idempotent_create;
mod index_terms_match_tasks;
mod job_flow;
mod linearizable;
mod listed_runs;
mod loads;
pub mod low_water;
mod never_early;
mod never_fewer_voters;
mod no_loss;
mod once_without_faults;
mod one_after_the_other;
mod one_outcome;
mod one_owner;
mod only_created_tasks;
mod periods;
mod placeholders;
mod recovery;
mod replays;
mod replicas_agree;
mod restarts;
mod restored_data_refused;
mod revivals;
mod run_count;
mod story;
#[cfg(test)]
mod tests;
mod update_is_atomic;
mod view;

pub use commits::Commits;
pub use facts::Run;
pub use story::story;
pub use view::{GroupView, NodeState, meta, read};

use crate::history::{History, Violation};

/// The check of one invariant.
pub type Check = fn(&Run<'_>) -> Vec<Violation>;

/// Every invariant.
pub const ALL: &[(&str, Check)] = &[
    (no_loss::NAME, no_loss::check),
    (never_early::NAME, never_early::check),
    (once_without_faults::NAME, once_without_faults::check),
    (bounded_repeats::NAME, bounded_repeats::check),
    (delete_is_final::NAME, delete_is_final::check),
    (update_is_atomic::NAME, update_is_atomic::check),
    (linearizable::NAME, linearizable::check),
    (idempotent_create::NAME, idempotent_create::check),
    (run_count::NAME, run_count::check),
    (exact_schedule::NAME, exact_schedule::check),
    (durable_creates::NAME, durable_creates::check),
    (one_owner::NAME, one_owner::check),
    (fencing::NAME, fencing::check),
    (replicas_agree::NAME, replicas_agree::check),
    (due_index_matches_tasks::NAME, due_index_matches_tasks::check),
    (index_terms_match_tasks::NAME, index_terms_match_tasks::check),
    (explained::NAME, explained::check),
    (replays::NAME, replays::check),
    (low_water::NAME, low_water::check),
    (healed::NAME, healed::check),
    (full_accounting::NAME, full_accounting::check),
    (at_most_once::NAME, at_most_once::check),
    (only_created_tasks::NAME, only_created_tasks::check),
    (never_fewer_voters::NAME, never_fewer_voters::check),
    (restored_data_refused::NAME, restored_data_refused::check),
    (one_after_the_other::NAME, one_after_the_other::check),
    (one_outcome::NAME, one_outcome::check),
    (accepted_once::NAME, accepted_once::check),
    (fired_is_true::NAME, fired_is_true::check),
    (failures_alerted::NAME, failures_alerted::check),
    (revivals::NAME, revivals::check),
    (restarts::NAME, restarts::check),
    (job_flow::NAME, job_flow::check),
    (listed_runs::NAME, listed_runs::check),
    (calendar_runs::NAME, calendar_runs::check),
    (placeholders::NAME, placeholders::check),
    (done_once::NAME, done_once::check),
    (periods::NAME, periods::check),
    (recovery::NAME, recovery::check),
    (fixed_delay::NAME, fixed_delay::check),
];

/// All violations of a run. `nodes` has the final states; if it is empty, only the history is checked.
pub fn judge(history: &History, nodes: &[NodeState]) -> Vec<Violation> {
    let run = Run::new(history, nodes);
    ALL.iter().flat_map(|(_, check)| check(&run)).collect()
}
