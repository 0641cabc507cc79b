//! The judge: whatever an operator does, each run is done once, or is listed as not done and counted in an alert.
//!
//! A seed draws one script for each of three stories (`script.rs`). Many scripts share a node on the test clock, each in a namespace of
//! its own (`stage.rs`). The law (`law.rs`) knows only what the operator, the receiver and the chat have seen, never the product's code.
//!
//! Five further laws have scripts of their own: `periods.rs`, `overdue.rs`, `deploys.rs`, `chats.rs` and
//! `crowds.rs`.
//!
//! The receivers deduplicate by `webhook-id`, and at times refuse, lose responses, fail, crash or go silent. What the
//! operator has asked to skip or repeat is excused.
//!
//! When a test other than `judge::periods`, `judge::chats` and `judge::crowds` finds a fault, it removes every step
//! that the fault does not need.
//! It prints the remaining steps with what the receiver and the operator saw. In `judge::each_run`, `t9+5m`
//! is five minutes after tick 9, and a day has eight ticks.
//!
//! A *script* is the sequence of actions that one seed produces. The judge skips a script if a write got no clear
//! response, or if an alert had more events than a message shows. The output says how many scripts were judged. Many
//! scripts share one node, so the judge plays no holds, freezes or blocked targets. It plays no backlog at a flow's
//! rate either, because the test clock turns rates off. Faults of machines are left to the simulation.
//!
//! These variables change a run:
//!
//! - `XCRON_TEST_JUDGE_SEEDS`: the number of seeds, from `XCRON_TEST_SEED` on. The default is 64, and 12 for
//!   `judge::crowds`.
//! - `XCRON_TEST_JUDGE_BIN`: the program that the judge runs, instead of this build.
//! - `XCRON_TEST_JUDGE_SHRINKS`: the rounds in which `judge::overdue` and `judge::deploys` shrink a fault, by default
//!   4.

mod api;
mod chats;
mod crowds;
mod deploys;
mod expected;
mod guides;
mod law;
mod operator;
mod overdue;
mod periods;
mod play;
mod receiver;
mod script;
mod stage;
mod trial;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::harness::setting;
use play::{Fault, Report};
use script::{Script, Story};

/// The gate's seeds. So many reach all of [`WORTH_REACHING`].
const SEEDS: u64 = 64;
const ONCE_FAILED: [u64; 14] = [
    92, 230, 392, 730, 870, 926, 1_176, 1_484, 1_114, 1_559, 1_566, 1_584, 1_677, 1_822,
];
const SCRIPTS_PER_NODE: usize = 96;
const NODES_AT_ONCE: usize = 3;
/// A node that refused every action would keep the law.
const WORTH_REACHING: &str = "Label Respell Exclude Move Put Patch Apply Pause Resume SkipNext Touch Run Cancel Redrive RedriveAll \
    Resolve Backfill TestCall Holiday DeleteIfUnsent already_sent in_flight duplicate claim_lost stopped job_failed job_timeout \
    heartbeat_lost overlap updated";

async fn play_all(scripts: &[Script]) -> Vec<Report> {
    let nodes = stream::iter(scripts.chunks(SCRIPTS_PER_NODE)).map(stage::play);
    nodes.buffered(NODES_AT_ONCE).concat().await
}

/// Removes steps until the fault needs each of the rest.
async fn shrink(mut report: Report, fault: Fault) -> Report {
    let mut random = StdRng::seed_from_u64(report.script.seed);
    loop {
        let shorter = play_all(&report.script.shorter(&mut random)).await;
        let failing = shorter.into_iter().filter(|other| other.faults.contains_key(&fault));
        match failing.min_by_key(|other| other.script.steps.len()) {
            Some(shortest) => report = shortest,
            None => return report,
        }
    }
}

mod campaign_short {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn each_run_is_done_once_or_is_listed_and_alerted() {
        let (first, count) = (setting("XCRON_TEST_SEED", 1), setting("XCRON_TEST_JUDGE_SEEDS", SEEDS));
        let once_failed = ONCE_FAILED
            .into_iter()
            .filter(|seed| first == 1 && count >= SEEDS && *seed > count);
        let scripts = (first..first + count)
            .chain(once_failed)
            .flat_map(|seed| Story::ALL.map(|story| Script::draw(seed, story)));
        let scripts: Vec<Script> = scripts.collect();
        let reports = play_all(&scripts).await;
        println!("{} of {} scripts were judged", reports.len(), scripts.len());

        let mut failing = BTreeMap::<(Fault, Story), Vec<&Report>>::new();
        for report in &reports {
            for fault in report.faults.keys() {
                failing.entry((*fault, report.script.story)).or_default().push(report);
            }
        }
        let shrunk = stream::iter(&failing).for_each_concurrent(NODES_AT_ONCE, async |((fault, story), reports)| {
            let seeds: Vec<u64> = reports.iter().map(|report| report.script.seed).take(10).collect();
            let shortest = shrink(reports[0].clone(), *fault).await;
            println!(
                "\n{fault:?} in {story:?}, with {} seeds such as {seeds:?}\n{shortest}",
                reports.len()
            );
        });
        shrunk.await;
        assert!(
            failing.is_empty(),
            "{:?}; repeat one seed with XCRON_TEST_SEED=N XCRON_TEST_JUDGE_SEEDS=1",
            failing.keys()
        );

        assert!(!reports.is_empty(), "no script got all its responses");
        if first == 1 && count >= SEEDS {
            let reached: BTreeSet<&str> = reports
                .iter()
                .flat_map(|report| &report.reached)
                .map(String::as_str)
                .collect();
            let missed: Vec<&str> = WORTH_REACHING
                .split(' ')
                .filter(|what| !reached.contains(what))
                .collect();
            assert!(missed.is_empty(), "no seed has reached {missed:?}");
        }
    }
}
