//! A simulated year of a chain on one group in memory: the hourly `sum` needs the hourly `load`, and the daily `report`
//! needs `sum`. Runs fail, the cluster is down for days, and an operator pauses tasks and edits schedules and zones.

use std::collections::BTreeSet;

use serde_json::json;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::features::periods::tests::hours::{Cluster, Done, HOUR_MS, ms};
use crate::intent::Intent;
use xcron_schedule::LocalClock;

/// Each task needs the one before it.
const CHAIN: [&str; 3] = ["load", "sum", "report"];
const HOURLY_CRONS: [&str; 5] = ["0 * * * *", "10 * * * *", "*/20 * * * *", "5 */3 * * *", "30 2 * * *"];
const DAILY_CRONS: [&str; 3] = ["0 0 * * *", "30 2 * * *", "0 */6 * * *"];
const OTHER_ZONES: [&str; 4] = ["UTC", "Asia/Kolkata", "Asia/Kathmandu", "America/St_Johns"];

struct Year {
    cluster: Cluster,
    zone: &'static str,
    seed: u64,
    draws: u64,
}

impl Year {
    /// Runs the chain through 2027, and a few days more without mishaps. Zones are edited in June only.
    fn simulate(zone: &'static str, seed: u64) -> Cluster {
        let mut year = Self::with_chain(zone, seed);

        year.run_until("2027-06-01T00:00:00Z", &[]);
        year.run_until("2027-07-01T00:00:00Z", &OTHER_ZONES);
        for task in CHAIN {
            year.cluster.patch(task, &json!({"schedule": {"timezone": zone}}));
        }
        year.run_until("2028-01-01T00:00:00Z", &[]);

        year.repair();
        year.cluster
    }

    fn with_chain(zone: &'static str, seed: u64) -> Self {
        let mut cluster = Cluster::at("2026-12-30T00:00:01Z");
        cluster.create("load", "hour", zone, None);
        cluster.create("sum", "hour", zone, Some("load"));
        cluster.create("report", "day", zone, Some("sum"));
        Self {
            cluster,
            zone,
            seed,
            draws: 0,
        }
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.draws += 1;
        xxh3_64_with_seed(&self.draws.to_be_bytes(), self.seed) % limit
    }

    fn one_of(&mut self, choices: &[&'static str]) -> &'static str {
        let position = self.below(choices.len() as u64);
        choices[usize::try_from(position).expect("a small number")]
    }

    fn run_until(&mut self, end: &str, other_zones: &[&'static str]) {
        let end_ms = ms(end);
        while self.cluster.now_ms < end_ms {
            let is_outage = self.below(50) == 0;
            let longest_step_ms = if is_outage { 72 * HOUR_MS } else { 6 * HOUR_MS };
            self.cluster.now_ms += self.below(longest_step_ms);

            self.operate(other_zones);

            // Children come first half of the time, when their parents have not even opened the same hour.
            let mut order = CHAIN;
            if self.below(2) == 0 {
                order.reverse();
            }
            for task in order {
                let has_failure = self.below(30) == 0;
                self.cluster.work(task, has_failure);
            }
        }
    }

    /// Lets the operator act now and then.
    fn operate(&mut self, other_zones: &[&'static str]) {
        let task = self.one_of(&CHAIN);
        match self.below(60) {
            0..2 => {
                let cron = self.one_of(if task == "report" { &DAILY_CRONS } else { &HOURLY_CRONS });
                self.cluster.patch(task, &json!({"schedule": {"cron": cron}}));
            }
            2 => {
                let pause = Intent::Pause {
                    until_ms: None,
                    note: String::new(),
                };
                self.cluster.write(task, pause).expect("paused");
            }
            3..30 => self.resume_and_retry(task),
            30..50 if !other_zones.is_empty() => {
                let zone = if self.below(3) == 0 {
                    self.zone
                } else {
                    self.one_of(other_zones)
                };
                self.cluster.patch(task, &json!({"schedule": {"timezone": zone}}));
            }
            _ => {}
        }
    }

    fn resume_and_retry(&mut self, task: &str) {
        let state = self.cluster.view(task).state;
        if state.pause.is_some() {
            self.cluster.write(task, Intent::Resume).expect("resumed");
        }

        for _ in state.ledger.expect("a ledger").open() {
            self.cluster.write(task, Intent::Run).expect("retried");
        }
    }

    fn repair(&mut self) {
        for _ in 0..4 {
            self.cluster.now_ms += 24 * HOUR_MS;
            for task in CHAIN {
                self.resume_and_retry(task);
                self.cluster.work(task, false);
            }
        }
    }
}

/// The task's successful runs, in the order of their periods.
fn in_time_order<'c>(cluster: &'c Cluster, task: &str) -> Vec<&'c Done> {
    let mut runs: Vec<&Done> = cluster.done.iter().filter(|run| run.task == task).collect();
    runs.sort_by_key(|run| (run.start_ms, run.end_ms));
    runs
}

/// The runs among the sorted `parents` whose periods overlap that of `child`.
fn overlapping<'p, 'c>(parents: &'p [&'c Done], child: &Done) -> &'p [&'c Done] {
    let first = parents.partition_point(|parent| parent.end_ms <= child.start_ms);
    let end = parents.partition_point(|parent| parent.start_ms < child.end_ms);
    &parents[first..end]
}

fn assert_each_period_ran_once(runs: &[&Done]) {
    assert!(runs[0].start_ms <= ms("2026-12-31T00:00:00Z"), "{:?}", runs[0]);
    assert!(runs[runs.len() - 1].end_ms >= ms("2028-01-02T00:00:00Z"));
    for pair in runs.windows(2) {
        assert_eq!(pair[0].end_ms, pair[1].start_ms, "{pair:?}");
    }

    let labels: BTreeSet<&str> = runs.iter().map(|run| run.label.as_str()).collect();
    let ids: BTreeSet<&str> = runs.iter().map(|run| run.id.as_str()).collect();
    assert_eq!([labels.len(), ids.len()], [runs.len(); 2]);
}

fn assert_none_ran_early(parents: &[&Done], children: &[&Done]) {
    for child in children {
        assert!(child.end_ms <= child.at_ms, "{child:?} ran before its end");
        for parent in overlapping(parents, child) {
            assert!(parent.position < child.position, "{child:?} ran before {parent:?}");
        }
    }
}

/// Checks the year, and describes the days that do not have 24 hours, and the hours that do not have 60 minutes. Leaves
/// out those near the edits of zones.
fn unusual_days(zone: &'static str, seed: u64) -> Vec<String> {
    let cluster = Year::simulate(zone, seed);
    let [load, sum, report] = CHAIN.map(|task| in_time_order(&cluster, task));
    for runs in [&load, &sum, &report] {
        assert_each_period_ran_once(runs);
    }
    assert_none_ran_early(&load, &sum);
    assert_none_ran_early(&sum, &report);

    let clock = LocalClock::new(zone).expect("a zone");
    let with_other_zones = ms("2027-05-15T00:00:00Z")..ms("2027-07-15T00:00:00Z");
    let mut unusual = Vec::new();
    for day in report.iter().filter(|day| day.label.starts_with("2027")) {
        if with_other_zones.contains(&day.start_ms) {
            continue;
        }

        let hours = overlapping(&sum, day);
        if hours.len() != 24 {
            unusual.push(format!("{} has {} hours", day.label, hours.len()));
        }
        for hour in hours.iter().filter(|hour| hour.end_ms - hour.start_ms != HOUR_MS) {
            let start = clock.write(hour.start_ms, &[], None, Some("%F %R")).expect("a format");
            unusual.push(format!(
                "{start} has {} minutes",
                (hour.end_ms - hour.start_ms) / 60_000
            ));
        }
    }
    unusual
}

#[test]
fn a_year_in_berlin_runs_each_hour_once_and_after_its_parent() {
    assert_eq!(
        unusual_days("Europe/Berlin", 1),
        ["2027-03-28 has 23 hours", "2027-10-31 has 25 hours"]
    );
}

#[test]
fn a_year_on_lord_howe_runs_each_hour_once_and_after_its_parent() {
    assert_eq!(
        unusual_days("Australia/Lord_Howe", 2),
        ["2027-04-04 01:00 has 90 minutes", "2027-10-03 02:30 has 30 minutes"]
    );
}
