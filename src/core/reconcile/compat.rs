//! Public functions of earlier releases that the product no longer calls.

use std::collections::BTreeMap;

use crate::reconcile::{Situation, Step, next_step_across_zones};

/// The next step that moves a Raft group's members towards their planned nodes, in a cluster without zones.
pub fn next_step(situation: &Situation) -> Step {
    next_step_across_zones(situation, &BTreeMap::new())
}
