//! Laws for random lines, zones and instants, most of them near clock changes. The testkit has the slow second implementation.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use proptest::prelude::*;

use crate::{Cron, Missed, Seed};
use xcron_testkit::schedule::{Line, Schedule};
use xcron_types::id::{TaskId, TaskKey};

/// Time zones, each with the instant of a clock change: whole and half hours, changes at midnight, a skipped day, a repeated day.
const CHANGES: [(&str, i64); 14] = [
    ("UTC", 1_772_323_200),
    ("Asia/Kathmandu", 504_901_800),
    ("America/New_York", 1_772_953_200),
    ("America/New_York", 1_793_512_800),
    ("Europe/Dublin", 1_774_746_000),
    ("Europe/Dublin", 1_792_890_000),
    ("Australia/Lord_Howe", 1_775_314_800),
    ("Australia/Lord_Howe", 1_791_041_400),
    ("Pacific/Apia", 1_325_239_200),
    ("America/Sao_Paulo", 1_508_036_400),
    ("America/Sao_Paulo", 1_518_919_200),
    ("Antarctica/Troll", 1_774_746_000),
    ("Antarctica/Troll", 1_792_890_000),
    ("Pacific/Chatham", 1_775_311_200),
];

/// One field: lists of `*`, values and ranges, with and without steps.
fn field(low: u8, high: u8, names: &'static [&'static str]) -> impl Strategy<Value = String> {
    let value = (low..=high).prop_map(move |value| match names.get(usize::from(value)) {
        Some(name) if !name.is_empty() && value % 3 == 0 => (*name).to_owned(),
        _ => value.to_string(),
    });
    let range = (low..=high, low..=high).prop_map(|(a, b)| format!("{}-{}", a.min(b), a.max(b)));
    let step = prop_oneof![1..8_u8, 1..=high.max(1)];
    let item = prop_oneof![
        4 => value,
        2 => range.clone(),
        2 => (range, step.clone()).prop_map(|(range, step)| format!("{range}/{step}")),
        1 => step.prop_map(|step| format!("*/{step}")),
    ];
    prop_oneof![
        3 => Just("*".to_owned()),
        7 => prop::collection::vec(item, 1..4).prop_map(|items| items.join(",")),
    ]
}

fn line() -> impl Strategy<Value = String> {
    const WEEKDAYS: &[&str] = &["SUN", "mon", "TUE", "Wed", "THU", "FRI", "sat"];
    const MONTHS: &[&str] = &[
        "", "JAN", "Feb", "MAR", "APR", "MAY", "jun", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC",
    ];
    let date = prop_oneof![
        8 => field(1, 31, &[]),
        1 => prop_oneof![Just("L".to_owned()), Just("LW".to_owned()), (1..=28_u8).prop_map(|day| format!("{day}W"))],
        1 => (1..=30_u8).prop_map(|before| format!("L-{before}")),
    ];
    let weekday = prop_oneof![
        8 => field(0, 7, WEEKDAYS),
        1 => (0..=7_u8, 1..=5_u8).prop_map(|(day, nth)| format!("{day}#{nth}")),
        1 => (0..=6_usize).prop_map(|day| format!("{}L", WEEKDAYS[day])),
    ];
    // Most lines fire in any month, so that there are due times to compare.
    let month = prop_oneof![3 => Just("*".to_owned()), 1 => field(1, 12, MONTHS)];
    (field(0, 59, &[]), field(0, 23, &[]), date, month, weekday)
        .prop_map(|(minute, hour, date, month, weekday)| format!("{minute} {hour} {date} {month} {weekday}"))
        .prop_filter("too long", |line| line.len() <= 200)
}

/// A zone and an instant in seconds, at a whole minute in UTC.
fn place() -> impl Strategy<Value = (&'static str, i64)> {
    let near =
        (prop::sample::select(&CHANGES[..]), -2_880..2_880_i64).prop_map(|((zone, at), by)| (zone, at + by * 60));
    let any =
        (prop::sample::select(&CHANGES[..]), 5_000_000..34_000_000_i64).prop_map(|((zone, _), at)| (zone, at * 60));
    prop_oneof![3 => near, 1 => any]
}

fn ms(seconds: i64) -> u64 {
    u64::try_from(seconds).expect("after 1970") * 1_000
}

fn parse(line: &str, zone: &str) -> Cron {
    Cron::parse(line, zone).unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// The line, read by the second implementation.
fn read(line: &str) -> Line {
    Line::read(line).unwrap_or_else(|| panic!("{line}: the second implementation refuses it"))
}

/// Every due time in `from..end` by the second implementation.
fn second_implementation(line: &str, zone: &str, from: i64, end: i64) -> Vec<u64> {
    let zone = TimeZone::get(zone).expect("a zone");
    let offset = |at| {
        zone.to_offset(Timestamp::from_second(at).expect("in range"))
            .seconds()
            .into()
    };
    read(line).dues(offset, from, end - 1).into_iter().map(ms).collect()
}

/// Every due time in `from..end`, one after the other by `next_after`.
fn stepped(cron: &Cron, from: u64, end: u64) -> Vec<u64> {
    let dues = std::iter::successors(cron.next_after(from - 1), |due| cron.next_after(*due));
    dues.take_while(|due| *due < end).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn days_match_a_slow_second_implementation(line in line(), year in 1971..2100_i64) {
        // One minute a day, so that the test can search a whole year.
        let days = line.splitn(3, ' ').nth(2).expect("five fields");
        let line = format!("0 0 {days}");
        let known = read(&line);
        let from = (year - 1970) * 31_556_952 / 86_400 * 86_400;
        let expected: Vec<u64> =
            (0..400).map(|day| from + day * 86_400).filter(|at| known.matches(*at)).map(ms).collect();
        prop_assert_eq!(stepped(&parse(&line, "UTC"), ms(from), ms(from + 400 * 86_400)), expected, "{}", line);
    }

    #[test]
    fn the_next_due_is_later(line in line(), (zone, after) in place(), extra_ms in 0..60_000_u64) {
        let after_ms = ms(after) + extra_ms;
        if let Some(next) = parse(&line, zone).next_after(after_ms) {
            prop_assert!(next > after_ms);
            prop_assert_eq!(parse(&line, zone).next_after(next - 1), Some(next));
        }
    }

    #[test]
    fn missed_is_what_stepping_counts((line, (zone, from)) in (line(), place()), minutes in 0..4_320_u64, extra_ms in 0..60_000_u64) {
        let cron = parse(&line, zone);
        if let Some(due_ms) = cron.next_after(ms(from)) {
            let now_ms = due_ms + minutes * 60_000 + extra_ms;
            let dues = stepped(&cron, due_ms, now_ms + 1);
            let latest_ms = *dues.last().expect("the due itself");
            let skipped = u64::try_from(dues.len()).expect("small") - 1;
            prop_assert_eq!(cron.missed(due_ms, now_ms), Missed { latest_ms, skipped }, "{} in {}", line, zone);
        }
    }

    /// Two hours around a clock change, so that there are few enough due times to step through.
    #[test]
    fn seconds_match_a_slow_second_implementation(
        (second, minute, hour) in (field(0, 59, &[]), field(0, 59, &[]), field(0, 23, &[])),
        (zone, change) in prop::sample::select(&CHANGES[..]), before in 0..7_200_i64, late_ms in 0..9_999_999_u64,
    ) {
        let line = format!("{second} {minute} {hour} * * *");
        let (from, end) = (change - before, change - before + 7_200);
        let expected = second_implementation(&line, zone, from, end);
        let cron = parse(&line, zone);
        prop_assert_eq!(&stepped(&cron, ms(from), ms(end)), &expected, "{} in {}", line, zone);
        if let Some(due_ms) = expected.first() {
            let now_ms = (due_ms + late_ms).min(ms(end) - 1);
            let past = expected.partition_point(|due_ms| *due_ms <= now_ms);
            let missed = Missed { latest_ms: expected[past - 1], skipped: past as u64 - 1 };
            prop_assert_eq!(cron.missed(*due_ms, now_ms), missed, "{} in {}", line, zone);
        }
    }

    /// A task has one value for `~`, always the same.
    #[test]
    fn a_choice_is_one_value_of_its_range(line in line(), place in 0..5_usize, is_named: bool, key: u128) {
        let seed = Seed::of(TaskKey(key.to_be_bytes()));
        let (choice, range) = match place {
            _ if is_named => ("2~6", 2..=6),
            0 => ("~", 0..=59),
            1 => ("~", 0..=23),
            2 => ("~", 1..=28),
            3 => ("~", 1..=12),
            _ => ("~", 0..=6),
        };
        let with = |text: &str| {
            let mut fields: Vec<&str> = line.split(' ').collect();
            fields[place] = text;
            fields.join(" ")
        };
        let chosen = Cron::of_task(&with(choice), "UTC", seed);
        prop_assert_eq!(&chosen, &Cron::of_task(&with(choice), "UTC", seed));
        let same = range.filter(|value| Cron::parse(&with(&value.to_string()), "UTC") == chosen);
        prop_assert_eq!(same.count(), 1, "{}", with(choice));
    }

    #[test]
    fn descriptions_are_equal_exactly_if_the_times_are(
        one in line(), other in line(), seconds in (field(0, 59, &[]), field(0, 59, &[])), changed in 0..6_usize, is_plain: bool,
    ) {
        let one = if is_plain { format!("0 {one}") } else { format!("{} {one}", seconds.0) };
        let other = format!("{} {other}", seconds.1);
        let mut fields: Vec<&str> = one.split(' ').collect();
        fields[changed] = other.split(' ').nth(changed).expect("six fields");
        let (one, other) = (parse(&one, "UTC"), parse(&fields.join(" "), "UTC"));
        prop_assert_eq!(one.describe() == other.describe(), one.pattern == other.pattern, "{}\n{}", one.describe(), other.describe());
    }

    #[test]
    fn any_text_is_parsed_or_refused_with_a_message(text in prop_oneof![
        ".*",
        "[-0-9*/,#LWSUNMOFRIJAN@=TZ? ]{0,40}",
        "([-0-9*/,#LW~]{1,5} ){4,5}[-0-9*/,#LWSUN~]{1,5}",
        "(CRON_)?TZ=[A-Za-z/_ ]{0,20} ([-0-9*/,]{1,4} ){5}",
    ]) {
        match Cron::parse(&text, "UTC") {
            Ok(cron) => {
                let next = cron.next_after(1_772_323_200_000);
                prop_assert!(next.is_none_or(|next| next > 1_772_323_200_000));
                let zone = format!("({}).", cron.timezone());
                prop_assert!(cron.describe().ends_with(&zone));
            }
            Err(error) => {
                let said = error.to_string();
                prop_assert!(said.len() > 20 && said.len() < 3_000 && !said.contains(['\n', '\0']), "{}", said);
            }
        }
    }
}

mod long {
    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

        #[test]
        fn dues_match_a_slow_second_implementation(line in line(), (zone, from) in place()) {
            let end = from + 2 * 86_400;
            let expected = second_implementation(&line, zone, from, end);
            prop_assert_eq!(stepped(&parse(&line, zone), ms(from), ms(end)), expected, "{} in {}", line, zone);
        }

        #[test]
        fn missed_over_years_is_what_stepping_counts(line in line(), (zone, from) in place(), days in 0..1_500_u64) {
            // Few due times a day, so that the test can step through years.
            let days_fields = line.splitn(3, ' ').nth(2).expect("five fields");
            for clock in ["30 1,2", "30 */9"] {
                let cron = parse(&format!("{clock} {days_fields}"), zone);
                if let Some(due_ms) = cron.next_after(ms(from)) {
                    let now_ms = due_ms + days * 86_400_000;
                    let dues = stepped(&cron, due_ms, now_ms + 1);
                    let latest_ms = *dues.last().expect("the due itself");
                    let skipped = u64::try_from(dues.len()).expect("small") - 1;
                    prop_assert_eq!(cron.missed(due_ms, now_ms), Missed { latest_ms, skipped }, "{} {} in {}", clock, days_fields, zone);
                }
            }
        }
    }
}

#[test]
fn a_wrong_due_differs_from_the_second_implementation() {
    let (from, end) = (1_772_323_200, 1_772_323_200 + 30 * 86_400);
    let expected = second_implementation("0 5 * * *", "Europe/Berlin", from, end);
    let dues = |line, zone| stepped(&parse(line, zone), ms(from), ms(end));
    assert_eq!(dues("0 5 * * *", "Europe/Berlin"), expected);
    assert_ne!(dues("0 5 * * *", "UTC"), expected, "in another zone");
    assert_ne!(dues("0 5 1-29 * *", "Europe/Berlin"), expected, "without one due time");
    // With the clocks that the simulation uses for its checks.
    let schedule = Schedule::cron("0 5 * * *", "Europe/Berlin").expect("known");
    assert_eq!(schedule.dues(ms(from) - 1, ms(end) - 1), expected);
}

/// Tasks depend on these values: they never change.
#[test]
fn the_choices_of_a_task_are_frozen() {
    let of = |id: &str, line: &str| {
        let seed = Seed::of(TaskId::parse(id).expect("valid").key());
        Cron::of_task(line, "UTC", seed).expect("a good line").describe()
    };
    assert_eq!(
        of("clearing", "~ ~ ~ ~ *"),
        "At 23:33, on the 17th of the month, in June (UTC)."
    );
    assert_eq!(
        of("clearing", "~ 0~29,30~59 3 * * ~"),
        "At 03:16:55 and 03:35:55, on Tuesday (UTC)."
    );
    assert_eq!(
        of("a", "~ ~ ~ ~ *"),
        "At 09:42, on the 25th of the month, in April (UTC)."
    );
}

#[test]
fn every_listed_clock_change_exists() {
    for (zone, at) in CHANGES.into_iter().skip(1) {
        let zone = TimeZone::get(zone).expect("a zone");
        let offset = |at| zone.to_offset(Timestamp::from_second(at).expect("in range"));
        assert_ne!(offset(at - 1), offset(at), "{zone:?} {at}");
    }
}
