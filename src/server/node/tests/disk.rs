//! A store that fails in the background, and a disk that fills up and becomes free again.

use std::sync::atomic::AtomicU64;

use super::*;
use xcron_cluster::router::NotDone;
use xcron_outbound::deliver::{Exchanging, Extras};
use xcron_runtime::disk::{Disk, Room};
use xcron_storage::store::BACKLOG_FULL;
use xcron_storage::store::testing::Failing;
use xcron_types::task::Capture;

const GIB: u64 = 1 << 30;

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_fails_in_the_background_ends_an_idle_node() {
    let fixture = Fixture::new();
    let config = Config {
        data: fixture.directory.path().to_owned(),
        ..Config::default()
    };
    let mut world = open(&config).await.expect("opens");
    let kv = Failing::new(world.kv);
    world.kv = kv.clone();
    let node = Node::start(config, world).await.expect("starts");
    node.all_led().await;
    let ended = tokio::time::timeout(3 * super::super::disk_monitor::POLL_INTERVAL, node.failure.wait()).await;
    assert!(ended.is_err(), "the node ended without a fault: {ended:?}");
    kv.has_failed.store(true, Ordering::SeqCst);
    let fault = node.failure.wait().await;
    assert!(fault.contains("in the background"), "{fault}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_is_behind_takes_only_deletes_and_outcomes() {
    let fixture = Fixture::new();
    let config = Config {
        data: fixture.directory.path().to_owned(),
        ..Config::default()
    };
    let mut world = open(&config).await.expect("opens");
    let kv = Failing::new(world.kv);
    world.kv = kv.clone();
    world.deliver = Arc::new(ToTargets(fixture.targets.clone()));
    let node = Node::start(config, world).await.expect("starts");
    node.all_led().await;
    let router = &node.router;
    assert_eq!(router.pause_per_write(), Duration::ZERO);
    kv.backlog.store(BACKLOG_FULL - 1, Ordering::SeqCst);
    assert!(router.pause_per_write() > Duration::ZERO);
    create(router, "deleted", fixture.task("deleted", 1_000_000, "ok")).await;
    create(router, "due", fixture.task("due", 2_000, "ok")).await;
    kv.backlog.store(BACKLOG_FULL, Ordering::SeqCst);
    let refused = write(router, "new", Intent::Create(fixture.task("new", 1_000_000, "ok"))).await;
    assert!(
        matches!(
            refused,
            Err(Failed::NotDone(NotDone::TooMany {
                limit: "store_backlog",
                ..
            }))
        ),
        "{refused:?}"
    );
    assert!(read(router, "new").await.is_err());
    let deleted = write(router, "deleted", Intent::Delete(Condition::None)).await;
    deleted.expect("deletes are still accepted");
    assert_eq!(settled(router, "due").await.counts.delivered, 1);
}

/// A disk with the free space that the test sets.
#[derive(Debug)]
struct Small(AtomicU64);

impl Disk for Small {
    fn room(&self) -> std::io::Result<Room> {
        Ok(Room {
            free_bytes: self.0.load(Ordering::SeqCst),
            total_bytes: 100 * GIB,
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_disk_space_is_reserved_for_deletes_and_outcomes() {
    let fixture = Fixture::new();
    let config = Config {
        data: fixture.directory.path().to_owned(),
        ..Config::default()
    };
    let mut world = open(&config).await.expect("opens");
    let disk = Arc::new(Small(AtomicU64::new(50 * GIB)));
    world.disk = disk.clone();
    world.deliver = Arc::new(ToTargets(fixture.targets.clone()));
    let node = Node::start(config, world).await.expect("starts");
    node.all_led().await;
    let router = &node.router;
    let kept = fixture.task("kept", 1_000_000, "ok");
    create(router, "kept", kept.clone()).await;
    create(router, "deleted", fixture.task("deleted", 1_000_000, "ok")).await;
    create(router, "due", fixture.task("due", 3_000, "ok")).await;
    let full = || Failed::NotDone(NotDone::DiskReserve);
    let new = async |id: &str| write(router, id, Intent::Create(fixture.task(id, 1_000_000, "ok"))).await;
    disk.0.store(GIB / 4, Ordering::SeqCst);
    for number in 0.. {
        assert!(number < 5_000, "the create must be refused at some time");
        let id = format!("new-{number}");
        match new(&id).await {
            Ok(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            Err(failed) if failed == full() => break,
            Err(failed) => panic!("{failed:?}"),
        }
    }
    let change = Intent::Put(fixture.task("kept", 2_000_000, "ok"), Condition::None);
    assert_eq!(write(router, "kept", change).await, Err(full()));
    let again = write(router, "kept", Intent::Create(kept)).await;
    assert_eq!(again, Ok(1), "it is there already");
    let deleted = write(router, "deleted", Intent::Delete(Condition::None)).await;
    deleted.expect("deletes are still accepted");
    fixture.wait_for_attempts(1).await;
    settled(router, "due").await;
    disk.0.store(50 * GIB, Ordering::SeqCst);
    let accepted = async {
        loop {
            match new("again").await {
                Ok(_) => break,
                Err(failed) if failed == full() => tokio::time::sleep(Duration::from_millis(20)).await,
                Err(failed) => panic!("{failed:?}"),
            }
        }
    };
    in_time("creates are accepted again", Box::pin(accepted)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_disk_that_is_nearly_full_no_log_keeps_what_is_applied() {
    let fixture = Fixture::new();
    let config = Config {
        data: fixture.directory.path().to_owned(),
        ..Config::default()
    };
    let mut world = open(&config).await.expect("opens");
    let disk = Arc::new(Small(AtomicU64::new(50 * GIB)));
    world.disk = disk.clone();
    let node = Node::start(config, world).await.expect("starts");
    node.all_led().await;
    for number in 0..100 {
        let id = format!("t{number}");
        create(&node.router, &id, fixture.task(&id, 1_000_000, "ok")).await;
    }
    let entries = || node.groups.iter().map(|group| group.log_entries()).sum::<u64>();
    assert!(entries() > 100, "{}", entries());
    disk.0.store(GIB, Ordering::SeqCst);
    wait_until("the logs are purged", || entries() == 0).await;
    read(&node.router, "t99").await.expect("it is in the state");
}

/// Publishes what each attempt is asked to capture.
#[derive(Debug)]
struct Capturing(ToTargets, watch::Sender<Option<Capture>>);

impl Deliver for Capturing {
    fn deliver(&self, attempt: Attempt, may_send: MaySend) -> Delivering {
        self.0.deliver(attempt, may_send)
    }

    fn exchange(&self, attempt: Attempt, extras: Extras, may_send: MaySend) -> Exchanging {
        self.1.send_replace(Some(extras.reading.capture));
        self.0.exchange(attempt, extras, may_send)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_response_is_captured_while_only_the_reserve_is_left() {
    let fixture = Fixture::new();
    let config = Config {
        data: fixture.directory.path().to_owned(),
        ..Config::default()
    };
    let mut world = open(&config).await.expect("opens");
    let disk = Arc::new(Small(AtomicU64::new(50 * GIB)));
    let (sender, mut asked) = watch::channel(None);
    world.disk = disk.clone();
    world.deliver = Arc::new(Capturing(ToTargets(fixture.targets.clone()), sender));
    let node = Node::start(config, world).await.expect("starts");
    node.all_led().await;
    let mut task = fixture.task("often", 0, "ok");
    task.schedule = Schedule::Every {
        interval_ms: 1_000,
        anchor_ms: None,
    };
    create(&node.router, "often", task).await;
    for (free_bytes, capture) in [
        (50 * GIB, Capture::Failures),
        (GIB / 4, Capture::Never),
        (50 * GIB, Capture::Failures),
    ] {
        disk.0.store(free_bytes, Ordering::SeqCst);
        let seen = tokio::time::timeout(Duration::from_mins(1), asked.wait_for(|asked| *asked == Some(capture)));
        assert!(matches!(seen.await, Ok(Ok(_))), "{capture} with {free_bytes} bytes");
    }
}
