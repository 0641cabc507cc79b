//! Random edits and rollbacks move the only run of a day, a week or a month, also across zones. The law knows only what
//! the receiver saw: each date, week or month has exactly one run, and no run exceeds the task's `max_runs`.

use hyper::Method;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};
use xcron_schedule::Day;
use xcron_types::instant::read_date;

use crate::edits::Shop;
use crate::harness::random;

const TASKS: usize = 12;
const STEPS: usize = 25;
const ZONES: [&str; 6] = [
    "UTC",
    "Asia/Tokyo",
    "Europe/Berlin",
    "America/Los_Angeles",
    "Pacific/Kiritimati",
    "Pacific/Pago_Pago",
];

#[derive(Clone, Copy, Debug)]
enum Unit {
    Day,
    Week,
    Month,
}

impl Unit {
    fn minutes(self) -> u64 {
        let days = match self {
            Self::Day => 1,
            Self::Week => 7,
            Self::Month => 30,
        };
        days * 24 * 60
    }

    fn random_schedule(self, random: &mut StdRng) -> Value {
        let days = match self {
            Self::Day => "* * *".to_owned(),
            Self::Week => format!("* * {}", random.random_range(0..7)),
            Self::Month => format!("{} * *", ["1", "2", "15", "28", "L"].choose(random).expect("some")),
        };
        let cron = format!("{} {} {days}", random.random_range(0..60), random.random_range(0..24));
        json!({"cron": cron, "timezone": ZONES.choose(random)})
    }

    /// The number of the day, week or month of a date such as `2027-01-31`.
    fn number_of(self, date: &str) -> i64 {
        let date = read_date(date).expect("a date");
        match self {
            Self::Day => Day::of(date).0,
            // 1 January 1970 was a Thursday.
            Self::Week => (Day::of(date).0 + 3) / 7,
            Self::Month => i64::from(date.year()) * 12 + i64::from(date.month()),
        }
    }
}

/// Every third task has a limit, which its edits change too. It may therefore end, and leave dates without a run.
fn has_limit(number: usize) -> bool {
    number.is_multiple_of(3)
}

async fn edit(shop: &Shop, number: usize, unit: Unit, random: &mut StdRng) -> String {
    let path = format!("tasks/t{number}");
    let (method, path, body) = if random.random_ratio(1, 3) {
        let revision = shop.get(&path).await["revision"].as_u64().expect("a revision");
        let body = json!({"revision": random.random_range(1..=revision)});
        (Method::POST, path + "/rollback", body)
    } else {
        let mut schedule = unit.random_schedule(random);
        if has_limit(number) {
            schedule["max_runs"] = json!([Some(3), Some(6), None].choose(random));
        }
        (Method::PATCH, path, json!({"schedule": schedule}))
    };

    let refusal = shop.refusal(method, &path, body.clone()).await;
    assert!(refusal.is_none() || has_limit(number), "{body}: {refusal:?}");
    format!("{} {body}", shop.get("clock").await["now"])
}

async fn play(unit: Unit, seed: u64) {
    let (shop, mut random) = (Shop::open().await, random(seed));
    let mut histories = Vec::new();
    for number in 0..TASKS {
        let schedule = unit.random_schedule(&mut random);
        histories.push(vec![schedule.to_string()]);
        let callback = json!({"url": shop.sink.url("/ok/") + "?{{due:%F}}"});
        shop.put(
            &format!("t{number}"),
            json!({"schedule": schedule, "callback": callback, "retention": "365d"}),
        )
        .await;
    }
    let runs_of = |number: usize| shop.sink.of(&format!("t{number}"));

    for _ in 0..STEPS {
        let mut runs_max = Vec::new();
        for (number, history) in histories.iter_mut().enumerate() {
            if random.random_ratio(2, 3) {
                history.push(edit(&shop, number, unit, &mut random).await);
            }
            let limit = shop.get(&format!("tasks/t{number}")).await["schedule"]["max_runs"].as_u64();
            runs_max.push(limit.unwrap_or(u64::MAX));
        }

        shop.advance(random.random_range(1..unit.minutes() * 2 / 3)).await;
        for (number, runs_max) in runs_max.into_iter().enumerate() {
            assert!(runs_of(number).len() as u64 <= runs_max, "{:#?}", histories[number]);
        }
    }

    for (number, history) in histories.iter().enumerate() {
        let dates: Vec<String> = runs_of(number).into_iter().map(|arrival| arrival.query).collect();
        assert!(dates.len() >= 3, "{dates:?} after {history:#?}");
        for [earlier, later] in dates.array_windows() {
            let distance = unit.number_of(later) - unit.number_of(earlier);
            let is_right = distance == 1 || (distance > 1 && has_limit(number));
            assert!(is_right, "{earlier} and {later} among {dates:?} after {history:#?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_date_has_one_run() {
    play(Unit::Day, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_week_has_one_run() {
    play(Unit::Week, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_month_has_one_run() {
    play(Unit::Month, 3).await;
}
