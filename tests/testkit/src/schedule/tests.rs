//! Known instants. That the product agrees is tested in `src/schedule/tests/laws.rs`.

use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::calendar::{civil, days, weekday};
use super::{Schedule, Zone};

const HOUR: u64 = 3_600_000;
/// 2026-03-01T00:00:00Z, a Sunday.
const START_MS: u64 = 1_772_323_200_000;

fn cron(line: &str, zone: &str) -> Schedule {
    Schedule::cron(line, zone).unwrap_or_else(|| panic!("{line} in {zone} is not known"))
}

#[test]
fn the_calendar_is_right() {
    assert_eq!(civil(0), (1970, 1, 1));
    assert_eq!(civil(20_513), (2026, 3, 1));
    assert_eq!(weekday(20_513), 0, "a Sunday");
    for day in -1_000..60_000 {
        let (year, month, date) = civil(day);
        assert_eq!(days(year, month, date), day);
    }
}

mod long {
    use super::*;

    #[test]
    fn clocks_show_what_the_zone_database_says() {
        for name in [
            "UTC",
            "Asia/Shanghai",
            "Asia/Tokyo",
            "Asia/Kolkata",
            "Asia/Kathmandu",
            "America/Phoenix",
            "Europe/Berlin",
            "Europe/Paris",
            "Europe/London",
            "America/New_York",
            "America/Los_Angeles",
        ] {
            let (ours, known) = (Zone::named(name).expect("known"), TimeZone::get(name).expect("a zone"));
            // Each half hour from 2007 to 2037, and the second before it.
            for half_hour in 1_167_609_600 / 1_800..2_145_916_800 / 1_800 {
                for at in [half_hour * 1_800 - 1, half_hour * 1_800] {
                    let offset = known.to_offset(Timestamp::from_second(at).expect("in range"));
                    assert_eq!(ours.offset(at), i64::from(offset.seconds()), "{name} at {at}");
                }
            }
        }
    }
}

#[test]
fn known_dues() {
    let dues = |line, zone, hours| cron(line, zone).dues(START_MS, START_MS + hours * HOUR);
    assert_eq!(
        dues("0 * * * *", "UTC", 2),
        [START_MS + HOUR, START_MS + 2 * HOUR],
        "after, and up to"
    );
    assert_eq!(
        dues("30 1 * * MON-FRI", "Asia/Shanghai", 24),
        [START_MS + 17 * HOUR + HOUR / 2]
    );
    assert_eq!(
        dues("0 0 */2 * MON", "UTC", 24 * 9),
        [START_MS + 24 * 8 * HOUR],
        "both must match"
    );
    assert_eq!(
        dues("30 2 8 3 *", "America/New_York", 24 * 8),
        [START_MS + (24 * 7 + 7) * HOUR],
        "the end of the gap"
    );
    assert_eq!(
        dues("30 1 1 11 *", "America/New_York", 24 * 300),
        [START_MS + (24 * 245 + 5) * HOUR + HOUR / 2],
        "once, though clocks show it twice"
    );
    let minute = |line, from_ms, until_ms| cron(line, "UTC").dues(START_MS + from_ms, START_MS + until_ms);
    assert_eq!(
        minute("5,*/30 * * * * *", 4_000, 60_000),
        [5, 30, 60].map(|second| START_MS + second * 1_000),
        "six fields begin with seconds"
    );
    assert_eq!(
        dues("1,2 30 2 8 3 *", "America/New_York", 24 * 8),
        [START_MS + (24 * 7 + 7) * HOUR],
        "both seconds at the end of the gap"
    );
    for (line, day) in [
        ("0 0 L * 8-8", None),
        ("0 0 L 3 *", Some(30)),
        ("0 0 L-3 3 *", Some(27)),
        ("0 0 LW 5 *", Some(89)),
        ("0 0 15W 3 *", Some(15)),
        ("0 0 * 3 TUE#1", Some(2)),
        ("0 0 * 3 2L", Some(30)),
    ] {
        let dues = Schedule::cron(line, "UTC").map(|schedule| schedule.dues(START_MS, START_MS + 24 * 100 * HOUR));
        let expected = day.map(|day| vec![START_MS + 24 * day * HOUR]);
        assert_eq!(dues, expected, "{line}");
    }
}

#[test]
fn one_instant_is_a_due_or_not() {
    let once = Schedule::Once(START_MS);
    assert!(once.is_due(START_MS) && !once.is_due(START_MS + 1_000));
    let every = Schedule::Every(60_000, START_MS);
    assert_eq!(
        every.dues(START_MS - 60_001, START_MS + 60_000),
        [START_MS - 60_000, START_MS, START_MS + 60_000]
    );
    let hourly = cron("@hourly", "UTC");
    assert!(hourly.is_due(START_MS) && !hourly.is_due(START_MS + 60_000) && !hourly.is_due(START_MS + 1));
    let named = cron("CRON_TZ=Asia/Shanghai 0 8 * * *", "America/New_York");
    assert!(named.is_due(START_MS) && !named.is_due(START_MS + HOUR));
}

#[test]
fn what_is_not_known_is_not_judged() {
    for (line, zone) in [
        ("* * * * *", "Asia/Tehran"),
        ("* * * *", "UTC"),
        ("0 0 1,L * *", "UTC"),
        ("60 * * * *", "UTC"),
        ("@reboot", "UTC"),
    ] {
        assert!(Schedule::cron(line, zone).is_none(), "{line} in {zone}");
    }
}
