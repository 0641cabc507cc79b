//! Random tasks have the same due times after an export and an import, in each format.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};

use crate::harness::random;
use crate::harness::sink::Sink;
use crate::meaning::Node;

const TASKS: usize = 8;
const RUNS: usize = 100;

fn random_schedule(random: &mut StdRng) -> Value {
    let (day, hour) = (random.random_range(2..=31), random.random_range(0..24));
    let local_start = format!("2027-01-{day:02}T{hour:02}:30:00");
    let zone = [
        "Europe/Berlin",
        "America/New_York",
        "Australia/Lord_Howe",
        "Asia/Kolkata",
    ]
    .choose(random);
    let offset = ["Z", "+08:00", "+05:30"].choose(random).expect("some");
    let days = ["1d", "3d", "2w", "48h"].choose(random);
    let any_length = ["1d", "2w", "1mo"].choose(random);

    let mut schedule = match random.random_range(0..5) {
        0 => json!({"every": days}),
        1 => json!({"every": days, "timezone": zone}),
        2 => json!({"every": any_length, "timezone": zone, "start_at": local_start}),
        3 => json!({"every": any_length, "start_at": local_start + offset}),
        _ => json!({"cron": format!("~ {hour} * * MON,THU"), "timezone": zone}),
    };
    schedule["max_runs"] = RUNS.into();
    schedule
}

#[tokio::test(flavor = "multi_thread")]
async fn each_format_of_an_export_keeps_the_next_hundred_due_times() {
    let (mut random, node, sink) = (random(1), Node::start(), Sink::start().await);
    for number in 0..TASKS {
        let callback = json!({"url": sink.url("/ok/") + "?{{due}}"});
        let task = json!({"id": format!("t{number}"), "schedule": random_schedule(&mut random), "callback": callback});
        assert_eq!(node.post(&task).await.0, 201, "{task}");
    }

    let copies = [Node::start(), Node::start()];
    for node in copies.iter().chain([&node]) {
        node.must(&["clock", "advance", "--by", "17m"]);
    }
    let file = tempfile::NamedTempFile::with_suffix(".yaml").expect("a file");
    let path = file.path().to_string_lossy();
    let export = |flags: &[&str]| {
        let output = node.must(&[&["export"], flags].concat());
        let lines = output
            .lines()
            .filter(|line| !line.starts_with("note:") && !line.starts_with("exported"));
        lines.map(|line| line.to_owned() + "\n").collect::<String>()
    };
    copies[0].import(&export(&[]));
    std::fs::write(&file, export(&["--as", "yaml"])).expect("room");
    copies[1].must(&["apply", "--yes", "--owner", "shop", "-f", &path]);

    for node in copies.iter().chain([&node]) {
        node.must(&["clock", "advance", "--by", "3100d"]);
    }
    for number in 0..TASKS {
        let dues: Vec<String> = sink
            .of(&format!("t{number}"))
            .into_iter()
            .map(|arrival| arrival.query)
            .collect();
        let of_nodes: Vec<&[String]> = dues.chunks(RUNS).collect();
        assert_eq!(of_nodes, [&dues[2 * RUNS..]; 3], "t{number}");
    }
}
