//! Edits that move a daily run within its date.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::intent::{Condition, Intent};
use xcron_types::failures::OpenRuns;

const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Due at 00:10, which is now.
fn daily() -> Leader {
    Leader::new(cron("10 0 * * *", "http://x/"), false).tracking()
}

#[test]
fn a_run_that_waits_for_a_retry_continues_when_its_hour_changes() {
    let mut leader = daily();
    let sent = leader.send();
    leader.settle(sent, 500);

    leader.edit("10 2 * * *");

    let state = leader.state();
    let unfinished: Vec<_> = state.live.iter().map(|live| live.fire).collect();
    assert_eq!((unfinished, state.open_failures().count()), (vec![sent.fire], 0));
    assert_eq!(state.next_due_ms, Some(DAY + 2 * HOUR + DUE));
}

#[test]
fn a_run_in_flight_is_not_repeated_at_its_new_hour() {
    let mut leader = daily();

    leader.edit("10 2 * * *");

    let state = leader.state();
    assert_eq!((state.live.len(), state.open_failures().count()), (1, 0));
    assert_eq!(state.next_due_ms, Some(DAY + 2 * HOUR + DUE));
}

#[test]
fn a_run_that_the_edit_cancels_is_the_only_one_of_its_date() {
    let mut leader = daily();
    leader.settle(leader.send(), 500);

    let patch = Intent::Patch(r#"{"schedule":{"cron":"10 2 * * *"}}"#.to_owned(), Condition::None);
    leader
        .ask(Intent::WithOpenRuns(Box::new(patch), OpenRuns::Cancel))
        .expect("valid");

    let state = leader.state();
    assert_eq!(
        (state.open_failures().count(), state.next_due_ms),
        (1, Some(DAY + 2 * HOUR + DUE))
    );
}

#[test]
fn a_first_run_keeps_its_old_time_if_the_new_one_has_passed() {
    let mut leader = daily();
    leader.now_ms = 5 * MINUTE;

    leader.edit("1 0 * * *");

    assert_eq!(leader.state().next_due_ms, Some(DUE));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(12), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn each_date_has_one_run_however_its_hour_changes(edits in prop::collection::vec(prop::option::weighted(0.3, 0..24_u64), 71)) {
        let mut leader = daily();
        let mut dates = Vec::new();
        let mut due_hour = 0;

        // The edits end in the last hour of the third day, by when each of the hours has come.
        for (hour, new_hour) in (0..).zip(edits.into_iter().chain([None])) {
            leader.now_ms = hour * HOUR + DUE;
            if let Some(new_hour) = new_hour && new_hour != due_hour {
                due_hour = new_hour;
                leader.edit(&format!("10 {new_hour} * * *"));
            }
            while !leader.due().is_empty() {
                let sent = leader.send();
                dates.push(sent.fire.due_ms / DAY);
                leader.settle(sent, 200);
            }
        }

        prop_assert_eq!(dates, [0, 1, 2]);
    }
}
