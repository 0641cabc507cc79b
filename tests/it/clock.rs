//! A node process with a wrong wall clock. A preloaded library (`clock/shim.c`) moves the wall clock, and leaves the
//! monotonic clocks unchanged. The tests use the machine's clock, which is right.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, StatusCode};

use crate::harness::client::{Client, one_shot, periodic};
use crate::harness::node::{Launch, Place};
use crate::harness::sink::Sink;
use crate::harness::{eventually, namespace, shim, wall_secs};

const DAY_SECS: i64 = 86_400;

/// The wall clock of one process.
pub struct WrongClock {
    shim: PathBuf,
    file: PathBuf,
}

impl WrongClock {
    /// A clock that is right at first. `None` without Linux or a C compiler; the test reports that.
    pub fn new(place: &Place, test: &str) -> Option<Self> {
        let (directory, file) = (place.path("clock"), place.path("wrong-ms"));
        fs::create_dir(&directory).expect("a fresh directory");
        let Some(shim) = shim::build("clock/shim.c", &directory) else {
            namespace::not_run(&format!("clock::{test}"), "needs Linux and a C compiler (cc)");
            return None;
        };
        let clock = Self { shim, file };
        clock.set(0);
        Some(clock)
    }

    /// Sets the error of the clock in seconds.
    pub fn set(&self, wrong_secs: i64) {
        let bytes = (wrong_secs * 1_000).to_ne_bytes();
        // Written in place, because the process has mapped the file.
        let options = fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&self.file);
        std::io::Write::write_all(&mut options.expect("the file can be opened"), &bytes).expect("and written");
    }

    /// The variables that give a process this clock.
    pub fn variables(&self) -> [(&str, &str); 2] {
        [("LD_PRELOAD", &self.shim), ("CLOCK_FILE", &self.file)]
            .map(|(name, path)| (name, path.to_str().expect("UTF-8")))
    }

    pub fn before(&self, launch: Launch) -> Launch {
        launch.before(&format!(
            "export LD_PRELOAD={} CLOCK_FILE={}",
            self.shim.display(),
            self.file.display()
        ))
    }
}

async fn accept(client: &mut Client) -> StatusCode {
    let reply = client.request(Method::POST, "/v1/clock/accept", Bytes::new()).await;
    reply.expect("the node answers").status
}

pub async fn becomes_ready(client: &mut Client) {
    eventually("the node is ready", async || {
        let reply = client.request(Method::GET, "/readyz", Bytes::new()).await.ok()?;
        (reply.status == StatusCode::OK).then_some(())
    })
    .await;
}

/// Waits until `/readyz` reports a held clock.
async fn is_held(client: &mut Client) {
    eventually("the clock is held", async || {
        let reply = client.request(Method::GET, "/readyz", Bytes::new()).await.ok()?;
        (reply.status == StatusCode::SERVICE_UNAVAILABLE && reply.text().contains("clock jumped")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_jump_of_a_single_node_fires_nothing_early() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let test = "a_clock_jump_of_a_single_node_fires_nothing_early";
    let Some(clock) = WrongClock::new(&place, test) else {
        return;
    };
    let node = clock.before(place.node()).start().await;
    let mut client = node.client();
    becomes_ready(&mut client).await;
    let (soon, later) = (wall_secs() + 3, wall_secs() + 20 * DAY_SECS.unsigned_abs());
    client
        .create_soon(soon, |due| one_shot("soon", due, &sink.url("/ok"), "{}"))
        .await;
    client
        .create(one_shot("later", later, &sink.url("/ok"), "{}"))
        .await
        .done();
    clock.set(30 * DAY_SECS);
    is_held(&mut client).await;
    // A hold of two seconds would end in this time.
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(sink.of("later").len(), 0, "it is due in twenty days");
    // The API does not use the wrong clock either: this instant is not in the past.
    let meanwhile = one_shot("meanwhile", wall_secs() + 3_600, &sink.url("/ok"), "{}");
    client.create(meanwhile).await.done();
    client.delete("meanwhile").await.done();
    // The operator sets the clock back to the right time.
    clock.set(0);
    becomes_ready(&mut client).await;
    sink.wait_for("soon", 1).await;
    assert_eq!(sink.count(), 1);
    assert_eq!(accept(&mut client).await, StatusCode::CONFLICT, "no clock jump is held");
    // This time the operator accepts the new time.
    clock.set(30 * DAY_SECS);
    is_held(&mut client).await;
    assert_eq!(accept(&mut client).await, StatusCode::OK);
    sink.wait_for("later", 1).await;
    becomes_ready(&mut client).await;
    assert_eq!(sink.count(), 2, "once each");
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn due_times_from_a_wrong_clock_are_corrected() {
        let (place, sink) = (Place::new(), Sink::start().await);
        let test = "due_times_from_a_wrong_clock_are_corrected";
        let Some(clock) = WrongClock::new(&place, test) else {
            return;
        };
        clock.set(40 * DAY_SECS);
        let node = clock.before(place.node()).start().await;
        let (address, mut client) = (node.address(), node.client());
        becomes_ready(&mut client).await;
        for n in 0..200 {
            let task = periodic(&format!("daily{n}"), "0 3 * * *", &sink.url("/ok"), "{}");
            client.create(task).await.done();
        }
        assert!(next_due_days(&mut client, "daily0").await >= 39);
        assert!(node.terminate().await.status.success());
        // The clock was corrected while the node was down. For the node this is a jump back.
        clock.set(0);
        // A node prints its address only when it is ready, so this one gets a fixed address.
        let node = clock.before(place.node()).listen(address).spawn();
        let mut client = Client::new(address);
        is_held(&mut client).await;
        assert_eq!(accept(&mut client).await, StatusCode::OK);
        becomes_ready(&mut client).await;
        eventually("all dues to be corrected", async || {
            (client.count("xcron_dues_corrected_total").await == 200).then_some(())
        })
        .await;
        for n in [0, 77, 199] {
            let days = next_due_days(&mut client, &format!("daily{n}")).await;
            assert!((0..=1).contains(&days), "{days} days");
        }
        assert_eq!(sink.count(), 0);
        assert!(node.terminate().await.status.success());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_long_stop_only_the_latest_missed_run_is_sent() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let Some(clock) = WrongClock::new(&place, "after_a_long_stop_only_the_latest_missed_run_is_sent") else {
        return;
    };
    let node = clock.before(place.node()).start().await;
    let (address, mut client) = (node.address(), node.client());
    client
        .create(periodic(
            "prices",
            &format!("0 {} * * *", (wall_secs() / 3_600 + 7) % 24),
            &sink.url("/ok"),
            "{}",
        ))
        .await
        .done();
    client
        .create(one_shot("order", wall_secs() + 8 * 3_600, &sink.url("/ok"), "{}"))
        .await
        .done();
    assert!(node.terminate().await.status.success());
    clock.set(3 * DAY_SECS);
    let _node = clock.before(place.node()).listen(address).spawn();
    let mut client = Client::new(address);
    is_held(&mut client).await;
    // A request would have a timestamp that its receiver may reject.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(sink.count(), 0);

    assert_eq!(accept(&mut client).await, StatusCode::OK);
    sink.wait_for("order", 1).await;
    let due_secs = sink.wait_for("prices", 1).await[0].due_ms / 1_000;
    assert!(due_secs > wall_secs() + 2 * DAY_SECS.unsigned_abs());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_start_that_is_not_accepted_ends_no_pause() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let Some(clock) = WrongClock::new(&place, "a_late_start_that_is_not_accepted_ends_no_pause") else {
        return;
    };
    let node = clock.before(place.node()).start().await;
    let address = node.address();
    let run = |line: &str| crate::harness::command::ends(&format!("{line} --api {address}"), 0, "");
    run("flow pause shop --until 10d");
    run(&format!(
        "task create --id held --after 1s --flow shop --to {}",
        sink.url("/ok")
    ));
    assert!(node.terminate().await.status.success());

    clock.set(40 * DAY_SECS);
    let _node = clock.before(place.node()).listen(address).spawn();
    is_held(&mut Client::new(address)).await;
    tokio::time::sleep(Duration::from_secs(2)).await;

    clock.set(0);
    eventually("the corrected clock is trusted", async || {
        let (code, ..) = crate::harness::command::xcron(&format!("check --ready --api {address}"), &[]);
        (code == 0).then_some(())
    })
    .await;
    run(&format!("task create --id free --after 1s --to {}", sink.url("/ok")));
    sink.wait_for("free", 1).await;
    assert!(sink.of("held").is_empty());
}

/// Days until the next due time of a task, by the machine's clock.
async fn next_due_days(client: &mut Client, id: &str) -> i64 {
    let shown = client.show(id).await.done();
    let due: jiff::Timestamp = shown["next_due_at"]
        .as_str()
        .and_then(|text| text.parse().ok())
        .unwrap_or_else(|| panic!("an instant: {shown}"));
    let now = i64::try_from(wall_secs()).expect("this century");
    (due.as_second() - now) / DAY_SECS
}
