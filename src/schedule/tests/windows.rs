//! The search by windows finds and counts what the day-by-day search does, in few steps.

use std::ops::Range;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::START_MS;
use crate::days::months;
use crate::{Cron, Excluded, Missed, Mixed, Rhythm, Seed, Series, Timetable, steps};
use xcron_types::limits::{CRON_MS_MAX, QUICK_STEPS_MAX, SCHEDULE_STEPS_MAX};
use xcron_types::task::Dialect;

const DAY: u64 = 86_400_000;
/// Shortly before: clock changes in Berlin, New York and Lord Howe; the day that Samoa skipped; the end of Liberia's offset of
/// 44 minutes and 30 seconds; the start of time; and its end.
const STARTS: [u64; 8] = [
    1_774_738_800_000,
    1_772_946_000_000,
    1_793_500_000_000,
    1_775_300_000_000,
    1_325_200_000_000,
    63_500_000_000,
    0,
    CRON_MS_MAX - 100 * DAY,
];

fn one_of(texts: &'static [&'static str]) -> impl Strategy<Value = &'static str> {
    prop::sample::select(texts)
}

/// A line with its time zone in front.
fn line() -> impl Strategy<Value = String> {
    let zone = one_of(&[
        "UTC",
        "Europe/Berlin",
        "America/New_York",
        "Asia/Kathmandu",
        "Australia/Lord_Howe",
        "Pacific/Apia",
        "Africa/Monrovia",
        "Etc/GMT+12",
    ]);
    let sixty = || one_of(&["*", "*", "*", "0", "30", "59", "*/2", "1-59", "0-29", "*/7"]);
    let hour = one_of(&["*", "*", "0", "2", "1-3", "23", "9-17", "1-23", "*/2"]);
    let date = one_of(&["*", "*", "*", "*", "1", "31", "2-31", "*/2", "L", "L-2", "LW", "15W"]);
    let month = one_of(&["*", "*", "*", "1-11", "3,4,12", "*/2"]);
    let weekday = one_of(&["*", "*", "*", "*", "0", "1-5", "*/2", "5#2", "0L"]);
    (zone, sixty(), sixty(), hour, date, month, weekday).prop_map(
        |(zone, second, minute, hour, date, month, weekday)| {
            format!("TZ={zone} {second} {minute} {hour} {date} {month} {weekday}")
        },
    )
}

fn due(line: &str) -> Series {
    Series::Cron(Cron::parse(line, "UTC").expect(line))
}

fn excluded(line: &str) -> Excluded {
    Excluded::Cron(Cron::covering_in(line, "UTC", Dialect::Linux, Seed::default()).expect(line))
}

fn mixed(start_ms: u64) -> impl Strategy<Value = Mixed> {
    let seconds = move |range: Range<u64>| range.prop_map(|seconds| seconds * 1_000);
    let interval = prop_oneof![
        seconds(1..130),
        seconds(1..200_000),
        seconds(1..50).prop_map(|ms| ms * 1_800)
    ];
    let series = prop_oneof![
        5 => line().prop_map(|line| due(&line)),
        2 => (interval, seconds(0..1 << 32)).prop_map(|(interval_ms, anchor_ms)| Series::Every { interval_ms, anchor_ms }),
        1 => seconds(0..400_000).prop_map(move |ms| Series::Once { at_ms: start_ms + ms }),
    ];
    let exclusion = prop_oneof![
        4 => line().prop_map(|line| excluded(&line)),
        1 => (0..3 * DAY, 1..5 * DAY).prop_map(move |(from, length)| Excluded::Span {
            from_ms: start_ms + from,
            end_ms: start_ms + from + length,
        }),
    ];
    (
        prop::collection::vec(series, 1..4),
        prop::collection::vec(exclusion, 0..6),
    )
        .prop_map(|(series, excluded)| Mixed { series, excluded })
}

/// Counts day by day.
fn missed_by_days(mixed: &Mixed, due_ms: u64, now_ms: u64) -> Missed {
    let number = |number: u64| i64::try_from(number).expect("small");
    let (mut latest_ms, mut skipped) = (due_ms, 0);
    for day in due_ms / DAY..=now_ms / DAY {
        let after = |ms: u64| number(ms / 1_000 + 1) - number(day * DAY / 1_000);
        let (count, last) = mixed.day(number(day)).0.count(after(due_ms)..after(now_ms));
        latest_ms = last.map_or(latest_ms, |last| day * DAY + last.unsigned_abs() * 1_000);
        skipped += count;
    }
    Missed { latest_ms, skipped }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, rng_seed: RngSeed::Fixed(44), ..ProptestConfig::default() })]

    #[test]
    fn the_bits_of_days_are_those_that_the_line_matches(line in line(), day in -3..2_932_800_i64) {
        let cron = Cron::parse(&line, "UTC").expect("a good line");
        let one_by_one = (0..64).fold(0, |bits, at| bits | u64::from(cron.pattern.has_day(day + at)) << at);
        prop_assert_eq!(cron.days_from(day, &months(day - 3, day + 66)), one_by_one);
    }
}

mod long {
    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 400, rng_seed: RngSeed::Fixed(44), ..ProptestConfig::default() })]

        #[test]
        fn windows_have_the_due_times_that_days_have(
            (start_ms, mixed) in prop::sample::select(&STARTS[..]).prop_flat_map(|start_ms| (Just(start_ms), mixed(start_ms))),
            afters_ms in prop::collection::vec(0..2 * DAY, 8),
            span_ms in prop_oneof![4 => 0..3 * DAY, 1 => 0..80 * DAY],
        ) {
            for after_ms in afters_ms.iter().map(|ms| start_ms + ms) {
                let found = steps::within(SCHEDULE_STEPS_MAX, || mixed.next_between(after_ms, u64::MAX));
                let Some(found) = found else { break };
                prop_assert_eq!(found, mixed.next_by_days(after_ms), "after {}", after_ms);
            }
            let due_ms = start_ms + afters_ms[0];
            prop_assert_eq!(mixed.missed(due_ms, due_ms + span_ms), missed_by_days(&mixed, due_ms, due_ms + span_ms));
        }
    }
}

fn table(series: Series, lines: &[&str]) -> Timetable {
    Timetable::new(Rhythm::Mixed(Mixed {
        series: vec![series],
        excluded: lines.iter().map(|line| excluded(line)).collect(),
    }))
}

#[test]
fn a_year_of_excluded_minutes_is_skipped_and_counted_quickly() {
    let all_but_one = ["1-59 * * * *", "* 1-23 * * *", "0 0 2-31 * *", "0 0 * 1,2,4-12 *"];
    let yearly = table(due("0 * * * * *"), &all_but_one);
    let (next_ms, taken) = steps::counted(|| yearly.next_after(START_MS));
    assert_eq!(next_ms, Some(START_MS + 365 * DAY));
    assert!(taken < QUICK_STEPS_MAX / 5, "{taken}");
    let missed = steps::quickly(|| yearly.missed(START_MS, START_MS + 1_500 * DAY));
    assert_eq!(missed.map(|missed| missed.skipped), Some(4));
}

/// No two minutes of an hour are alike for this interval, and only the seconds tell that they are excluded.
#[test]
fn a_stored_schedule_beyond_the_budget_keeps_its_due_times() {
    let every = Series::Every {
        interval_ms: 61_000,
        anchor_ms: START_MS,
    };
    let table = table(every, &["*/2 * * * * *", "1-59/2 * * * 1,3-12 *"]);
    assert_eq!(steps::within(SCHEDULE_STEPS_MAX, || table.next_after(START_MS)), None);
    let next_ms = table.next_after(START_MS).expect("in February");
    let is_due = |at_ms: &u64| (at_ms - START_MS).is_multiple_of(61_000) && at_ms / 1_000 % 2 == 1;
    assert_eq!(Some(next_ms), (START_MS + 337 * DAY..).step_by(1_000).find(is_due));
}

#[test]
fn a_search_ends_with_its_budget() {
    let never = table(due("* * * * * *"), &["*/2 * * * * *", "1-59/2 * * * * *"]);
    let plain = Timetable::new(Rhythm::Single(due("TZ=Europe/Berlin * * * * * *")));
    let searches: [&dyn Fn(); 3] = [
        &|| assert_eq!(never.next_after(START_MS), None),
        &|| assert_eq!(never.missed(START_MS, CRON_MS_MAX).skipped, 0),
        &|| assert!(plain.missed(START_MS, CRON_MS_MAX).latest_ms < START_MS + 10_000 * DAY),
    ];
    for search in searches {
        let (done, taken) = steps::counted(|| steps::quickly(search));
        assert!(done.is_none() && taken < QUICK_STEPS_MAX + 2_000, "{taken}");
    }
}

#[test]
fn a_far_instant_is_not_counted_up_to() {
    let table = table(due("* * * * * *"), &["* * 24-26 2 *"]);
    let among = |at_ms| steps::quickly(|| table.is_among(at_ms, START_MS, 100_000));
    let last_ms = START_MS + 99_999_000;
    assert_eq!(
        [last_ms, last_ms + 1_000, CRON_MS_MAX].map(among),
        [Some(true), Some(false), Some(false)]
    );
}
