//! A task follows the changes of its calendar, and what is stored for that is frozen.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::apply::testing::MemoryGroup;
use crate::flow::RateLimitSlot;
use crate::form::read::whole;
use crate::op::Op;
use crate::op::calendar::{CalendarOp, CalendarUpdate, Preconditions, SeenCalendar};
use crate::stored::{decode_state, decode_task, encode_state, encode_task};
use crate::target::Target;
use crate::task::testing::{task, view};
use crate::task::{FireKey, InitialState};

const HOUR: u64 = 3_600_000;
/// 2027-01-01, a Friday. The tasks are created at its midnight in UTC, and run at noon.
const FIRST: i64 = 20_819;
const START: u64 = FIRST.unsigned_abs() * 24 * HOUR;
/// The days with holidays, changes and runs.
const DAYS: i64 = 70;

fn days(holidays: &BTreeSet<i64>) -> BusinessDays {
    BusinessDays {
        weekend: 0b100_0001,
        holidays: holidays.iter().map(|day| Day(FIRST + day)).collect(),
        workdays: Vec::new(),
        valid_until: None,
    }
}

fn task_of(json: &str) -> Task {
    task("t", whole(json.as_bytes(), "default", START).expect("valid"))
}

fn noon(day: i64) -> u64 {
    (FIRST + day).unsigned_abs() * 24 * HOUR + 12 * HOUR
}

/// The day fields, the rule, and the unmoved dates.
fn rules() -> [(&'static str, &'static str, Vec<i64>); 5] {
    let every_third = || {
        (-30..DAYS + 30)
            .filter(|day| Day(FIRST + day).date().0.day() % 3 == 1)
            .collect()
    };
    [
        ("*/3 * *", r#""on_holiday":"skip""#, every_third()),
        ("*/3 * *", r#""on_holiday":"next""#, every_third()),
        ("*/3 * *", r#""on_holiday":"previous""#, every_third()),
        ("* * *", r#""business_day":2"#, vec![0, 31, 59]),
        ("* * *", r#""business_day":-1"#, vec![30, 58, 89]),
    ]
}

/// The day of one run under one version, without the product's code.
fn day_under(rule: usize, date: i64, holidays: &BTreeSet<i64>) -> Option<i64> {
    let is_business = |day: &i64| !holidays.contains(day) && ![1, 2].contains(&day.rem_euclid(7));
    let month = |day: i64| Day(FIRST + day).date().0.month();
    let in_month = |day: &i64| month(*day) == month(date);
    match rule {
        0 => Some(date).filter(is_business),
        1 => (date..date + 99).find(is_business),
        2 => (date - 99..=date).rev().find(is_business),
        3 => (date..date + 31).filter(in_month).filter(is_business).nth(1),
        _ => (date - 31..=date).rev().filter(in_month).find(is_business),
    }
}

fn holidays() -> impl Strategy<Value = BTreeSet<i64>> {
    prop::collection::btree_set(-10..DAYS, 0..45)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(39), failure_persistence: None, ..ProptestConfig::with_cases(400) })]

    /// The stored due time catches up after some changes only, as if the leader were behind.
    #[test]
    fn each_run_happens_once_on_the_day_that_the_changes_leave_it(
        rule in 0..5_usize,
        first in holidays(),
        changes in prop::collection::btree_map(1..DAYS.unsigned_abs() * 24, (holidays(), any::<bool>()), 0..8),
    ) {
        let (fields, choice, dates) = &rules()[rule];
        let due_of = |date: &i64| changes.iter().fold(day_under(rule, *date, &first), |old, (hour, (holidays, _))| {
            let new = day_under(rule, *date, holidays);
            if [old, new].into_iter().flatten().any(|day| noon(day) <= START + hour * HOUR) { old } else { new }
        });
        let wanted: BTreeSet<u64> = dates.iter().filter_map(due_of).filter(|day| (0..DAYS).contains(day)).map(noon).collect();

        let mut task = task_of(&format!(r#"{{"schedule":{{"cron":"0 12 {fields}","calendar":{{"name":"c",{choice}}}}},"callback":{{"url":"http://h/"}}}}"#));
        task.created_ms = START;
        let mut calendar = Calendar::new(1, START - 1, days(&first));
        let mut timetable = |calendar: &Calendar| {
            task.definition.bounds.calendar.as_mut().expect("it has one").attached = Some(Arc::new(calendar.clone()));
            task.timetable().expect("valid").expect("recurring")
        };
        let mut state = view(task_of(r#"{"schedule":{"every":"1s"},"callback":{"url":"http://h/"}}"#), 0).state;
        (state.next_due_ms, state.calendar_ms) = (timetable(&calendar).next_after(START), calendar.since_ms);
        let (mut fired, end) = (Vec::new(), (BTreeSet::new(), true));
        for (hour, (holidays, is_prompt)) in changes.iter().chain([(&(DAYS.unsigned_abs() * 24), &end)]) {
            let (timetable, at_ms) = (timetable(&calendar), START + hour * HOUR);
            if let Some(moved) = catch_up(TaskKey([0; 16]), &timetable, &state, 0).filter(|_| *is_prompt) {
                (state.next_due_ms, state.calendar_ms) = (moved.next_due_ms, calendar.since_ms);
            }
            while let Some(due_ms) = state.next_due_ms.filter(|due_ms| *due_ms <= at_ms && *is_prompt) {
                fired.push(due_ms);
                state.next_due_ms = timetable.next_after(due_ms);
            }
            calendar = calendar.changed(calendar.version + 1, at_ms, days(holidays));
        }
        prop_assert_eq!(fired, Vec::from_iter(wanted));
    }
}

fn set(version: u64, holidays: Option<&[i64]>) -> Op<'static> {
    let days = holidays.map(|holidays| days(&holidays.iter().copied().collect()));
    let update = CalendarUpdate {
        key: "default/c".to_owned(),
        version,
        days,
    };
    Op::Calendar(Box::new(CalendarOp::Set { update, at_ms: START }))
}

#[test]
fn a_group_takes_only_a_higher_version() {
    let mut group = MemoryGroup::default();
    for op in [set(5, Some(&[3])), set(4, Some(&[4])), set(5, None)] {
        group.apply(op);
    }
    let [(_, copy)] = &group.rows::<CalendarCopy>()[..] else {
        panic!("one copy")
    };
    assert_eq!(
        (&copy.calendar.days.holidays[..], copy.is_deleted),
        (&[Day(FIRST + 3)][..], false)
    );
}

#[test]
fn the_warning_begins_thirty_days_before_the_last_valid_day() {
    let days = BusinessDays {
        valid_until: Some(Day(FIRST + 40)),
        ..days(&BTreeSet::new())
    };
    let warning = |day| expiry_warning("cn", &days, noon(day), Language::English).unwrap_or_default();
    assert_eq!(warning(9), "");
    assert!(warning(10).contains("is valid until 2027-02-10") && warning(41).contains("was valid"));
}

#[test]
fn a_calendar_without_an_end_runs_out_before_a_year_without_holidays() {
    let day = |text: &str| Day::of(text.parse().expect("a date"));
    for (holidays, valid_until, today, expected) in [
        ("2026-05-01", None, "2026-11-30", None),
        ("2026-05-01", None, "2026-12-01", Some("2026-12-31")),
        ("2026-05-01 2028-05-01", None, "2027-12-20", Some("2026-12-31")),
        ("2026-05-01 2027-05-01", None, "2026-12-20", None),
        ("2026-05-01", Some("2199-12-31"), "2026-12-20", None),
        ("2100-05-01", None, "2026-12-20", None),
        ("", None, "2026-12-20", None),
    ] {
        let days = BusinessDays {
            weekend: 0,
            holidays: holidays.split_whitespace().map(day).collect(),
            workdays: Vec::new(),
            valid_until: valid_until.map(day),
        };
        let now_ms = day(today).0.unsigned_abs() * 86_400_000;
        assert_eq!(
            runs_out_after(&days, now_ms),
            expected.map(day),
            "{holidays} on {today}"
        );
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold(String::new(), |text, byte| format!("{text}{byte:02x}"))
}

fn encoded(value: &impl Serialize) -> String {
    hex(&postcard::to_vec(value).expect("it encodes"))
}

#[test]
fn the_operations_are_frozen() {
    let (key, id) = (TaskKey([9; 16]), CalendarId::of("default", "c"));
    let seen = SeenCalendar { id, since_ms: 2 };
    let moves = vec![Move {
        key,
        revision: 3,
        expected_ms: Some(4),
        next_due_ms: None,
        moved_from_ms: 5,
        expire_ms: 6,
    }];
    let outset = InitialState {
        pause: Some((Some(3), "n".to_owned())),
        created_ms: Some(4),
        runs: 5,
        last_success_ms: Some(6),
    };
    let terms = Preconditions {
        key,
        calendar: Some(seen),
        outset: Some((outset, 7)),
    };
    let ops = [
        set(5, Some(&[3])),
        Op::Calendar(Box::new(CalendarOp::Remove { id, version: 1 })),
        Op::Calendar(Box::new(CalendarOp::Move { seen, moves })),
        Op::Calendar(Box::new(CalendarOp::Warn {
            seen,
            tasks: vec![key],
            at_ms: 3,
        })),
        Op::With(Box::new(terms), Box::new(Op::Lead { node: 1 })),
        Op::Turn(RateLimitSlot {
            flow: Target([8; 16]),
            at_ms: 1,
            until_ms: 2,
        }),
    ];
    assert_eq!(
        ops.iter().map(encoded).collect::<Vec<_>>(),
        [
            "1a000964656661756c742f6305014101acc502000080a8aff4ac34",
            "1a0195fe02fe3ce1000901",
            "1a0295fe02fe3ce10009020109090909090909090909090909090909030104000506",
            "1a0395fe02fe3ce1000902010909090909090909090909090909090903",
            "1b090909090909090909090909090909090195fe02fe3ce100090201010103016e0104050106070001",
            "1c080808080808080808080808080808080102"
        ]
    );
}

#[test]
fn a_copy_is_frozen() {
    let calendar = Calendar::new(1, 2, days(&BTreeSet::from([3]))).changed(4, START, days(&BTreeSet::new()));
    assert_eq!(
        encoded(&CalendarCopy::new("default/c".to_owned(), calendar)),
        "0964656661756c742f630480a8aff4ac34410000000180a8aff4ac34e8c502339fcfe7f3f97c3e9fcfe7f3f97c3e9fcfe7f3f97c3e9fcfe7f3f17c3e9fcfe7f3f97c3e9fcfe7f3f97c3e9fcfe7f3f97c3e9fcf0000"
    );
}

#[test]
fn a_task_and_its_state_are_frozen() {
    let task = task_of(
        r#"{"schedule":{"any":[{"cron":"0 0 1 ? * 2"}],"dialect":"quartz","timezone":"Asia/Tokyo","calendar":{"name":"c","on_holiday":"next"}},
            "callback":{"url":"http://h/{{due}}","template":true}}"#,
    );
    let mut state = view(task.clone(), 7).state;
    state.definition_summary = crate::stored::definition_summary_of(&encode_task(&task));
    state.calendar_ms = 8;
    state.templated.note_success(Some(6));
    state.pin_template_inputs(FireKey::scheduled(7), 1);
    let (of_task, of_state) = (encode_task(&task), encode_state(&state));
    assert_eq!(
        [hex(&of_task), hex(&of_state)],
        [
            "0101740101010b3020302031203f202a20320a417369612f546f6b796f10687474703a2f2f682f7b7b6475657d7d027b7d070c0202000d01020f01001b001c01011d0b0a417369612f546f6b796f1e03016301",
            "01bc78591e015bf91684cb042da39d66380100010700000000000000000007081402e78a9e9b8fd9d58f880187bae7be94dfbbf3380f00100201741b0995fe02fe3ce10009081c001d001e0a01010601070001010607"
        ]
    );
    assert_eq!((decode_task(&of_task), decode_state(&of_state)), (Ok(task), Ok(state)));
}

#[test]
fn an_owner_is_frozen() {
    let task = task_of(r#"{"schedule":{"every":"1s"},"owner":"shop","callback":{"url":"http://h/"}}"#);
    assert!(hex(&encode_task(&task)).ends_with("21050473686f70"));
    assert_eq!(decode_task(&encode_task(&task)), Ok(task));
}
