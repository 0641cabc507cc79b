//! Counting business days in calendars with long closures.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::{LocalClock, Shift, steps};

const TODAY: i64 = 20_000;
const NOW_MS: u64 = (TODAY * DAY * 1_000).unsigned_abs();

fn business_days() -> impl Strategy<Value = BusinessDays> {
    let day = || TODAY - 900..TODAY + 900;
    let closure = (TODAY - 450..TODAY + 50, prop_oneof![0..900_i64, 360..400_i64]);
    let workdays = prop::collection::btree_set(day(), 0..4);
    (0..128_u8, closure, workdays, prop::option::of(day())).prop_map(|(weekend, (first, length), workdays, last)| {
        let holidays = (first..first + length).filter(|day| !workdays.contains(day));
        BusinessDays {
            weekend,
            holidays: holidays.map(Day).collect(),
            workdays: workdays.into_iter().map(Day).collect(),
            valid_until: last.map(Day),
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(31), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_shift_equals_a_search_day_by_day(old in business_days(), new in business_days(), from in -500..500_i64, count in -31..=31_i64) {
        let calendar = Calendar::new(1, 0, old).changed(2, NOW_MS, new);
        for version in [calendar.as_of(NOW_MS), calendar.as_of(NOW_MS + 1)] {
            let wanted = (0..count.abs()).fold(Day(TODAY + from), |day, _| {
                let next = Day(day.0 + count.signum());
                version.nearest(next, count.signum()).unwrap_or(next)
            });
            prop_assert_eq!(version.shifted(Day(TODAY + from), count), wanted);
        }
    }
}

#[test]
fn only_placeholders_that_search_for_years_exceed_the_inline_budget() {
    let clock = LocalClock::new("UTC").expect("a known zone");
    for (days_apart, is_quick) in [(2, true), (360, false)] {
        let days = BusinessDays {
            weekend: 0x7f,
            holidays: Vec::new(),
            workdays: (0..40).map(|number| Day(TODAY + number * days_apart)).collect(),
            valid_until: None,
        };
        let calendar = Calendar::new(1, 0, days);
        let write = |_| clock.write(NOW_MS, &[Shift::BusinessDays(31)], Some(calendar.as_of(NOW_MS)), None);
        assert_eq!(
            steps::quickly(|| (0..64).map(write).collect::<Vec<_>>()).is_some(),
            is_quick
        );
    }
}
