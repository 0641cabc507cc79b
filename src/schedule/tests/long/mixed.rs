//! Lists of schedules and exclusions, compared with what each part gives by the slow second implementation.

use proptest::prelude::*;

use crate::tests::START_MS;
use crate::{Cron, Excluded, Missed, Mixed, Rhythm, Seed, Series, Timetable};
use xcron_testkit::schedule::{Exclusion, Schedule};
use xcron_types::task::Dialect;

const DAY: u64 = 86_400_000;
/// A few hours before the clocks of Berlin and New York change.
const NEAR_CHANGES: [u64; 3] = [1_774_738_800_000, 1_772_946_000_000, 1_793_500_000_000];

/// A part, or an exclusion, in both implementations.
type Both<T, U> = (T, U);

fn cron(line: &str, zone: &str) -> Both<Series, Schedule> {
    let cron = Cron::parse(line, zone).expect("a good line");
    let judge = Schedule::cron(line, zone).expect("known to the second implementation");
    (Series::Cron(cron), judge)
}

fn zone() -> impl Strategy<Value = &'static str> {
    prop::sample::select(&["UTC", "Europe/Berlin", "America/New_York", "Asia/Kathmandu"][..])
}

fn series(near_ms: u64) -> impl Strategy<Value = Both<Series, Schedule>> {
    let lines = [
        "0 9 * * *",
        "*/5 * * * *",
        "30 2 * * *",
        "0 */2 * * MON",
        "15 1,2 * * *",
        "*/7 30 * * * *",
        "0 0 L * *",
        "10-50 * 2 * * *",
        "59 59 23 * * *",
    ];
    let every = (1..100_000_u64, 0..100_000_u64).prop_map(|(interval, anchor)| {
        let (interval_ms, anchor_ms) = (interval * 1_000, START_MS + anchor * 1_000);
        (
            Series::Every { interval_ms, anchor_ms },
            Schedule::Every(interval_ms, anchor_ms),
        )
    });
    let once = (0..86_400_u64).prop_map(move |second| {
        let at_ms = near_ms + second * 1_000;
        (Series::Once { at_ms }, Schedule::Instant(at_ms))
    });
    prop_oneof![
        4 => (prop::sample::select(lines.to_vec()), zone()).prop_map(|(line, zone)| cron(line, zone)),
        1 => every,
        1 => once,
    ]
}

fn exclusion(near_ms: u64) -> impl Strategy<Value = Both<Excluded, Exclusion>> {
    let lines = [
        "* 9-16 * * *",
        "* * * * SUN",
        "*/2 * * * *",
        "0-29 * * * * *",
        "30 2 * * *",
        "* 1-3 * * *",
    ];
    let covering = |(line, zone): (&str, &str)| {
        let cron = Cron::covering_in(line, zone, Dialect::Linux, Seed::default()).expect("a good line");
        (Excluded::Cron(cron), Exclusion::cron(line, zone).expect("known"))
    };
    let span = move |(from, length): (u64, u64)| {
        let (from_ms, end_ms) = (near_ms + from, near_ms + from + length);
        (Excluded::Span { from_ms, end_ms }, Exclusion::Span(from_ms, end_ms))
    };
    prop_oneof![
        2 => (prop::sample::select(lines.to_vec()), zone()).prop_map(covering),
        1 => (0..DAY, 1..DAY).prop_map(span),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn a_list_is_the_union_of_its_parts_without_the_excluded(
        (from_ms, parts, exclusions) in prop::sample::select(&NEAR_CHANGES[..]).prop_flat_map(|from_ms| {
            (Just(from_ms), prop::collection::vec(series(from_ms), 1..4), prop::collection::vec(exclusion(from_ms), 0..4))
        }),
        extra_ms in 0..3_600_000_u64, late_ms in 0..DAY,
    ) {
        let (from_ms, end_ms) = (from_ms + extra_ms, from_ms + extra_ms + DAY);
        let (series, judges): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
        let (excluded, covers): (Vec<_>, Vec<_>) = exclusions.into_iter().unzip();
        let dues = Schedule::Any(judges, covers).dues(from_ms, end_ms);
        let table = Timetable::new(Rhythm::Mixed(Mixed { series, excluded }));
        let stepped = std::iter::successors(table.next_after(from_ms), |due_ms| table.next_after(*due_ms));
        let stepped: Vec<u64> = stepped.take_while(|due_ms| *due_ms <= end_ms).take(3_000).collect();
        prop_assert_eq!(&stepped[..], &dues[..dues.len().min(3_000)], "{:?}", table);
        if let Some(due_ms) = dues.first() {
            let now_ms = (due_ms + late_ms).min(end_ms);
            let past = dues.partition_point(|due_ms| *due_ms <= now_ms);
            let missed = Missed { latest_ms: dues[past - 1], skipped: past as u64 - 1 };
            prop_assert_eq!(table.missed(*due_ms, now_ms), missed, "{:?}", table);
        }
    }
}

fn table(line: &str, excluded: &[&str], spans: &[(u64, u64)]) -> Timetable {
    let crons = excluded
        .iter()
        .map(|line| Excluded::Cron(Cron::covering_in(line, "UTC", Dialect::Linux, Seed::default()).expect("good")));
    let spans = spans.iter().map(|(from_ms, end_ms)| Excluded::Span {
        from_ms: *from_ms,
        end_ms: *end_ms,
    });
    Timetable::new(Rhythm::Mixed(Mixed {
        series: vec![cron(line, "UTC").0],
        excluded: crons.chain(spans).collect(),
    }))
}

#[test]
fn the_search_reaches_over_years_and_ends() {
    let next = |line, excluded: &[&str], spans: &[(u64, u64)]| {
        let table = table(line, excluded, spans);
        table
            .next_after(START_MS)
            .map(|due_ms| table.local_text(due_ms).expect("a crontab line"))
    };
    let december = Some("2026-12-01 00:00:00 +00:00 Tue".to_owned());
    assert_eq!(next("* * * * * *", &["* * * 1-11 *"], &[]), december);
    assert_eq!(
        next("* * * * * *", &["*/2 * * * * *", "1-59/2 * * * 1-11 *"], &[]).as_deref(),
        Some("2026-12-01 00:00:01 +00:00 Tue")
    );
    let leap = ["* * * 1,3-12 *", "* * 1-28 * *"];
    assert_eq!(
        next("0 9 * * *", &leap, &[]).as_deref(),
        Some("2028-02-29 09:00:00 +00:00 Tue")
    );
    // Spans cost nothing, however long they are.
    let century = START_MS + 36_525 * DAY;
    assert_eq!(
        next("*/5 * * * *", &[], &[(START_MS, century)]).as_deref(),
        Some("2126-03-02 00:00:00 +00:00 Sat")
    );
    assert_eq!(next("0 9 * * *", &["* 9 * * *"], &[]), None, "nothing is left");
    assert_eq!(next("* * * * * *", &["*/2 * * * * *", "1-59/2 * * * * *"], &[]), None);
}
