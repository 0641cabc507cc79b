//! The dialects of Quartz, Spring and AWS, each by its own manual.

use super::{START_MS, dues};
use crate::{Cron, CronError, LocalClock, Seed, Series, other_meanings};
use xcron_types::instant::{instant_ms, rfc3339_ms};
use xcron_types::language::Language;
use xcron_types::task::Dialect::{self, Aws, Linux, Quartz, Spring};

fn read(expression: &str, dialect: Dialect) -> Result<Cron, CronError> {
    Cron::in_dialect(expression, "UTC", dialect, Seed::default())
}

/// After Sunday, 1 March 2026.
#[test]
fn each_dialect_has_its_own_meaning() {
    for (dialect, expression, wanted) in [
        (Quartz, "0 0 9 ? * 2", "2026-03-02T09:00 2026-03-09T09:00"),
        (Quartz, "0 0 9 ? * 6L 2028", "2028-01-28T09:00 2028-02-25T09:00"),
        (Quartz, "0 0 9 ? * 6#3", "2026-03-20T09:00 2026-04-17T09:00"),
        (Quartz, "0 0 9 ? * L", "2026-03-07T09:00 2026-03-14T09:00"),
        (Quartz, "0 0 9 ? * SAT-SUN", "2026-03-01T09:00 2026-03-07T09:00"),
        (Quartz, "0 10/30 * * * ?", "2026-03-01T00:10 2026-03-01T00:40"),
        (Spring, "0 0 9 ? * 1", "2026-03-02T09:00 2026-03-09T09:00"),
        (Spring, "0 0 9 13 * FRI", "2026-03-13T09:00 2026-11-13T09:00"),
        (Spring, "0 0 9 * * */4", "2026-03-02T09:00 2026-03-06T09:00"),
        (Aws, "0 9 ? * 2 *", "2026-03-02T09:00 2026-03-09T09:00"),
        (Aws, "0 9 1 1 ? 2027/3", "2027-01-01T09:00 2030-01-01T09:00"),
        (Linux, "cron(0 9 ? * 2 *)", "2026-03-02T09:00 2026-03-09T09:00"),
        (Linux, "0 3/12 * * *", "2026-03-01T03:00 2026-03-01T15:00"),
        (Linux, "０\u{3000}9\u{a0}* * ＊", "2026-03-01T09:00 2026-03-02T09:00"),
    ] {
        let found = dues(&read(expression, dialect).expect(expression), START_MS, 2);
        let found: Vec<String> = found.into_iter().map(|ms| rfc3339_ms(ms)[..16].to_owned()).collect();
        assert_eq!(found.join(" "), wanted, "{expression}");
    }
}

#[test]
fn what_a_dialect_forbids_is_refused() {
    for (dialect, expression) in [
        (Quartz, "0 0 9 * * *"),
        (Quartz, "0 0 9 ? * 0"),
        (Spring, "0 9 * * *"),
        (Aws, "0 9 * * ?"),
    ] {
        assert!(read(expression, dialect).is_err(), "{expression}");
    }
}

#[test]
fn a_refusal_by_linux_says_what_the_other_dialects_mean() {
    let refusal = read("0 0 9 ? * 2", Linux).expect_err("it has ?").to_string();
    let (quartz, spring) = refusal.split_once("In Spring").expect(&refusal);
    assert!(
        quartz.contains("\"quartz\"") && quartz.contains("Monday") && spring.contains("Tuesday"),
        "{refusal}"
    );
    assert!(!refusal.contains("write *"), "{refusal}");
    let of_five = read("0 9 * * ?", Linux).expect_err("it has ?").to_string();
    assert!(of_five.contains("Kubernetes"), "{of_five}");
}

#[test]
fn an_expression_that_is_often_meant_otherwise_has_a_note() {
    let notes = |expression, dialect| other_meanings(expression, dialect, Language::English).concat();
    assert!(notes("0 0 9 13 * FRI", Linux).contains("Spring"));
    assert!(notes("0 9 * * MON~FRI", Linux).contains("MON-FRI"));
    assert_eq!(notes("0 9 13 * FRI", Linux) + &notes("0 0 9 13 * FRI", Spring), "");
}

#[test]
fn intervals_and_instants_name_their_own_dialect() {
    let series = |text| Series::parse(text, "Asia/Tokyo", Linux, Seed::default(), 7).expect(text);
    for text in ["rate(5 minutes)", "@every 5m"] {
        assert_eq!(
            series(text),
            Series::Every {
                interval_ms: 300_000,
                anchor_ms: 7
            }
        );
    }
    assert_eq!(series("at(2026-03-01T09:00:00)"), Series::Once { at_ms: START_MS });
}

#[test]
fn a_local_time_follows_the_rule_for_fixed_times() {
    let clock = LocalClock::new("Europe/Berlin").expect("known");
    for (local, wanted) in [
        ("2027-03-28T02:30:00Z", "2027-03-28T01:00:00Z"),
        ("2027-10-31T02:30:00Z", "2027-10-31T00:30:00Z"),
    ] {
        assert_eq!(instant_ms(local).map(|ms| clock.instant_ms(ms)), instant_ms(wanted));
    }
}

#[test]
fn a_zone_by_another_name_gets_a_suggestion() {
    for name in ["Asia/Beijing", "GMT+8", "China Standard Time", "Asia/Shangai"] {
        let refusal = LocalClock::new(name).expect_err(name).to_string();
        assert!(refusal.contains("did you mean Asia/Shanghai"), "{refusal}");
    }
}

#[test]
fn only_a_step_that_is_longer_than_its_field_has_a_note() {
    for (dialect, expression, has_note) in [
        (Linux, "*/90 * * * *", true),
        (Linux, "TZ=Asia/Tokyo 0 1,*/36 * * *", true),
        (Linux, "0 0 */45 * *", true),
        (Linux, "cron(0 0/36 * * ? *)", true),
        (Quartz, "0/90 * * * * ?", true),
        (Linux, "*/60 */24 * */12 */7", false),
        (Spring, "0 */36 * * * *", false),
        (Aws, "0 0 1 1 ? 2030/10", false),
    ] {
        let notes = other_meanings(expression, dialect, Language::English).concat();
        assert_eq!(notes.contains("use `every`"), has_note, "{expression}");
    }
}
