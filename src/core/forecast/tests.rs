//! Forecasts of made-up indexes: exact for a few tasks, and near the truth for many.

use std::convert::Infallible;

use proptest::prelude::*;

use super::*;
use xcron_schedule::{Cron, Excluded, Mixed, Rhythm, Seed, Series};
use xcron_types::id::TaskId;
use xcron_types::task::Dialect;

/// 2026-03-01T00:00:30Z: in the middle of a minute.
const FROM_MS: u64 = 1_772_323_230_000;
const TARGET: Target = Target([1; 16]);

fn every(interval_ms: u64) -> Timetable {
    Timetable::new(Rhythm::Single(Series::Every {
        interval_ms,
        anchor_ms: 0,
    }))
}

/// The forecast of an index with these next due times. The tasks have intervals, or are due once (`None`).
fn forecast(mut dues: Vec<(u64, TaskKey, DueEntry)>, interval_ms: impl Fn(TaskKey) -> Option<u64>) -> Forecast {
    dues.sort_unstable_by_key(|(at_ms, key, _)| (*at_ms, *key));
    let mut day = DayCount::new(FROM_MS);
    loop {
        let from = dues.partition_point(|(at_ms, key, _)| (*at_ms, *key) < day.next());
        let to = dues.partition_point(|(at_ms, ..)| *at_ms < day.end_ms());
        let read = &dues[from..to.min(from + 50).max(from)];
        if read.is_empty() {
            break;
        }
        day.take(read);
    }
    let timetable = |key| {
        let interval_ms = interval_ms(key);
        Ok::<_, Infallible>(interval_ms.map(|interval_ms| (every(interval_ms), u64::MAX)))
    };
    day.add_later_dues(timetable).expect("infallible");
    day.finish()
}

fn due(number: usize, after_ms: u64, target: Target) -> (u64, TaskKey, DueEntry) {
    let key = TaskId::parse(&number.to_string()).expect("valid").key();
    let kind = TimerKind::Fire;
    (FROM_MS + after_ms, key, DueEntry { kind, target })
}

#[test]
fn costly_schedules_are_read_in_short_parts_and_the_rest_is_estimated() {
    let never_today = Cron::covering_in("* * 25 12 *", "UTC", Dialect::Linux, Seed::default()).expect("a good line");
    let costly = Timetable::new(Rhythm::Mixed(Mixed {
        series: vec![Series::Every {
            interval_ms: 30_000,
            anchor_ms: 0,
        }],
        excluded: vec![Excluded::Cron(never_today); 32],
    }));
    let mut day = DayCount::new(FROM_MS);
    for number in 0..10 {
        day.take(&[due(number, number as u64 * 30_000, TARGET)]);
    }
    let (mut read, mut spent, mut is_done) = (0, 0, false);
    while !is_done {
        let timetable = |_| {
            read += 1;
            Ok::<_, Infallible>(Some((costly.clone(), u64::MAX)))
        };
        let (Ok(was_last), taken) = steps::counted(|| day.add_some_later_dues(timetable));
        assert!(taken < 2 * QUICK_STEPS_MAX, "{taken}");
        (spent, is_done) = (spent + taken, was_last);
    }
    assert!((FORECAST_STEPS_MAX..2 * FORECAST_STEPS_MAX).contains(&spent), "{spent}");
    assert!(read < 10 && day.finish().is_estimate, "{read}");
}

/// Whether an estimate is less than a third off.
fn is_near(found: u64, wanted: u64) -> bool {
    found.abs_diff(wanted) * 3 < wanted
}

proptest! {
    #[test]
    fn few_tasks_are_counted_exactly(dues in proptest::collection::vec((0..86_370_000_u64, any::<bool>()), 0..20)) {
        let entries = dues.iter().enumerate().map(|(number, (after_ms, _))| due(number, *after_ms, TARGET));
        let entries: Vec<_> = entries.collect();
        let hourly: Vec<TaskKey> = entries.iter().zip(&dues).filter(|(_, (_, is_hourly))| *is_hourly).map(|(entry, _)| entry.1).collect();
        let found = forecast(entries.clone(), |key| hourly.contains(&key).then_some(3_600_000));
        let mut wanted: BTreeMap<u16, u64> = BTreeMap::new();
        let end_ms = DayCount::new(FROM_MS).end_ms();
        for (at_ms, key, _) in entries {
            let mut at_ms = at_ms;
            while at_ms < end_ms {
                *wanted.entry(u16::try_from(at_ms / MINUTE_MS - FROM_MS / MINUTE_MS).expect("a day")).or_default() += 1;
                at_ms = if hourly.contains(&key) { (at_ms / 3_600_000 + 1) * 3_600_000 } else { u64::MAX };
            }
        }
        prop_assert!(!found.is_estimate);
        prop_assert_eq!(&found.minutes, &wanted);
        prop_assert_eq!(found.targets.get(&TARGET).map_or(0, TargetForecast::fires), wanted.values().sum::<u64>());
    }
}

#[test]
fn a_herd_is_estimated_from_its_lowest_keys() {
    let other = Target([2; 16]);
    let mut dues: Vec<_> = (0..20_000).map(|number| due(number, 3_600_000, TARGET)).collect();
    dues.push(due(20_000, 3_600_001, other));
    let found = forecast(dues, |_| None);
    let at = found.minutes[&60];
    assert!(found.is_estimate && is_near(at, 20_000), "{at}");
    assert_eq!(found.minutes.len(), 1);
    assert_eq!(found.targets[&other].fires(), 1, "what is behind the herd is seen");
}

#[test]
fn bursts_at_the_beginning_of_a_minute_do_not_stand_for_its_rest() {
    let dues = (0..400).map(|number| due(number, 31_000 + number as u64 % 4 * 1_000, TARGET));
    let found = forecast(dues.collect(), |_| None);
    assert_eq!((found.minutes[&1], found.is_estimate), (400, false));
}

#[test]
fn a_dense_minute_is_estimated_from_its_beginning() {
    let dues = (0..12_000)
        .map(|number| due(number, 30_000 + number as u64 * 10, TARGET))
        .collect();
    let found = forecast(dues, |_| None);
    assert!(found.is_estimate && is_near(found.minutes[&1], 6_000) && is_near(found.minutes[&2], 6_000));
}

#[test]
fn periodic_tasks_are_counted_again_and_again_also_from_a_sample() {
    let found = forecast(vec![due(1, 0, TARGET)], |_| Some(1_000));
    assert_eq!(
        (found.minutes[&0], found.minutes[&1], found.minutes[&1_439]),
        (30, 60, 60)
    );
    let dues = (0..3_000)
        .map(|number| due(number, number as u64 * 1_000, TARGET))
        .collect();
    let found = forecast(dues, |_| Some(6 * 3_600_000));
    let later: u64 = found.minutes.range(100..).map(|(_, fires)| fires).sum();
    assert!(found.is_estimate && is_near(later, 3_000 * 4), "{later}");
}

#[test]
fn the_forecasts_of_groups_are_added() {
    let mut all = forecast(vec![due(1, 0, TARGET)], |_| None);
    all.add(forecast(
        vec![due(2, 0, TARGET), due(3, 60_000, Target([2; 16]))],
        |_| None,
    ));
    assert_eq!(all.minutes, [(0, 2), (1, 1)].into());
    let busiest: Vec<_> = all
        .busiest_targets()
        .iter()
        .map(|(target, found)| (*target, found.fires()))
        .collect();
    assert_eq!(busiest, [(TARGET, 2), (Target([2; 16]), 1)]);
}

#[test]
fn a_task_has_no_more_fires_than_runs() {
    let timetable = every(20_000);
    let minutes = |runs| {
        let mut task = Sampled {
            key: LOWEST,
            target: TARGET,
            timetable: timetable.clone(),
            last_ms: 0,
            runs,
        };
        std::iter::from_fn(move || task.next_minute(10 * MINUTE_MS)).map(|(_, fires)| fires)
    };
    assert_eq!(minutes(4).collect::<Vec<_>>(), [2.0, 2.0]);
    assert_eq!(minutes(u64::MAX).count(), 10);
}
