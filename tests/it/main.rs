//! The integration tests of the program, in one binary.
//!
//! A module such as `long` or `recovery` in a test's path decides in which part of the gate it runs: `.config/nextest.toml`.
//!
//! `XCRON_TEST_SEED` sets the random seed. These variables make a run longer; `campaign/judge.rs` has those of the judge.
//!
//! - `XCRON_TEST_KILL_ROUNDS`: rounds of `kill -9` (20; 8 in the gate).
//! - `XCRON_TEST_TIMERS`: timers beside the forecast (4,000; a million in `scripts/full.sh`).
//! - `XCRON_TEST_MACHINES`: machines replaced in turn (3; also 5 in `scripts/full.sh`).
//! - `XCRON_TEST_DAMAGE_TRIALS`: trials per kind of damage (3; 1 in the gate).
//! - `XCRON_TEST_LINEAR_SECS`: seconds of load and faults (20; 12 in the gate).
//! - `XCRON_TEST_STORE_STATUSES`: kinds of error injected at each call to the object store (1; 2 in
//!   `scripts/full.sh`).
//! - `XCRON_TEST_FUZZ_CASES`: inputs per fuzz target (600).
//! - `XCRON_TEST_RACING_DELETES`: deletes that race their due times (1,000).
//! - `XCRON_TEST_DUE_AT_ONCE`: tasks due in one second (20,000).

#![allow(clippy::print_stdout, reason = "what a failing test has to tell")]

mod adaptive_limit;
mod alerts;
mod apply;
mod audit;
mod batches;
mod busy;
mod calendars;
mod calls;
mod campaign;
mod campaign_short;
mod cli;
mod clock;
mod commands;
mod defaults;
mod deletes;
mod delivery;
mod dev;
mod edits;
mod failures;
mod firing;
mod first_channel;
mod flow_patterns;
mod flows;
mod front;
mod gate;
mod golden;
mod harness;
mod header_keys;
mod input;
mod jobs;
mod keys;
mod kill;
mod long;
mod meaning;
mod offered_batches;
mod outbound;
mod pages;
mod periods;
mod process;
mod production;
mod readme;
mod recovery;
mod releases;
mod sdk;
mod signatures;
mod test_clock;
mod text;
mod timer_history;
mod timer_search;
mod worker;
