//! Disk faults. When a disk is full or a sync fails, the node stops to acknowledge, reports the reason, and ends. After the
//! repair, every acknowledged task is there. When a disk is nearly full, the node refuses new tasks and does everything else.
//!
//! The full disk is a small tmpfs in a mount namespace. If the test cannot create one, it reports that it did not run. strace
//! makes syncs fail. Without strace, only the fault tests of the log (`src/wal/tests.rs`) cover this.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hyper::Method;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::harness::client::{CallResult, Client, one_shot};
use crate::harness::node::{Ended, Launch, Node, Place};
use crate::harness::sink::Sink;
use crate::harness::{eventually, namespace, wall_secs};

const FAR_SECS: u64 = 4_000_000_000;
const CONNECTIONS: u64 = 4;
/// Creates that a connection still tries after the first failed one.
const TRIES_AFTER: u64 = 5;

/// A tmpfs of a fixed size. It is unmounted when dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: PathBuf, megabytes: u64) -> Self {
        std::fs::create_dir(&path).expect("the directory can be made");
        mount(&format!("size={megabytes}m"), &path);
        Self(path)
    }

    fn resize(&self, megabytes: u64) {
        mount(&format!("remount,size={megabytes}m"), &self.0);
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A lazy unmount, because the node of a failed test may still run.
        let unmounted = Command::new("umount").arg("--lazy").arg(&self.0).status();
        if !unmounted.is_ok_and(|status| status.success()) {
            println!("{} is still mounted", self.0.display());
        }
    }
}

/// The source is also needed for a remount. Otherwise mount repeats the old options, and may not be allowed to set one of
/// them.
fn mount(options: &str, path: &Path) {
    let arguments = ["-t", "tmpfs", "-o", options, "xcron-test"];
    let output = Command::new("mount").args(arguments).arg(path).output();
    let output = output.expect("the program mount is there");
    assert!(
        output.status.success(),
        "a small tmpfs cannot be mounted, though in a namespace of its own. mount says: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Whether the test may mount: it runs in a namespace that has no effect outside.
fn may_mount(test: &str) -> bool {
    let test = format!("recovery::disk::{test}");
    let needs = "needs user and mount namespaces (unshare -rm)";
    namespace::is_inside(&["--map-root-user", "--mount"], &test, needs)
}

/// What the clients have observed.
#[derive(Default)]
struct Seen {
    /// Acknowledged tasks: body by id.
    acked: Mutex<BTreeMap<String, String>>,
    /// A call has failed.
    has_failed: AtomicBool,
    next: AtomicU64,
    /// Successful answers to calls that were sent after the first failure.
    after_failure: Mutex<Vec<String>>,
}

/// Creates tasks with bodies of this size until the node fails, and for a while after that.
async fn create_until_it_fails(node: &Node, body_bytes: usize) -> Arc<Seen> {
    let seen = Arc::new(Seen::default());
    let clients = (0..CONNECTIONS).map(|number| {
        let random = StdRng::seed_from_u64(number);
        tokio::spawn(create_on(node.client(), Arc::clone(&seen), random, body_bytes))
    });
    for client in clients.collect::<Vec<_>>() {
        client.await.expect("no client panics");
    }
    seen
}

async fn create_on(mut client: Client, seen: Arc<Seen>, mut random: StdRng, body_bytes: usize) {
    let mut tries = 0;
    while tries < TRIES_AFTER {
        let has_failed = seen.has_failed.load(Ordering::SeqCst);
        let id = format!("disk-{}", seen.next.fetch_add(1, Ordering::SeqCst));
        // Random text, so that it cannot be compressed.
        let text: String = (0..body_bytes).map(|_| random.random_range('#'..='Z')).collect();
        let body = format!(r#"{{"text":"{text}"}}"#);
        let result = client
            .create(one_shot(&id, FAR_SECS, "http://127.0.0.1:9/", &body))
            .await;
        match result {
            CallResult::Done(_) => {
                seen.acked.lock().insert(id.clone(), body);
                if has_failed {
                    seen.after_failure.lock().push(id);
                }
            }
            CallResult::Unknown(_) => {
                seen.has_failed.store(true, Ordering::SeqCst);
                tries += 1;
            }
            CallResult::Refused(code, why) => {
                panic!("{id}: a disk fault must not be reported as a refusal: {code} {why}")
            }
        }
    }
}

/// The node must end by itself with the reason. After its failure it must not be ready, and must acknowledge nothing.
async fn expect_failed(mut node: Node, seen: &Seen, reasons: &[&str]) -> Ended {
    let mut client = node.client();
    // From now on the node is not ready, or has ended.
    let ready = client.request(Method::GET, "/readyz", "").await;
    if let Ok(reply) = ready {
        assert_eq!(
            reply.status,
            503,
            "a node that cannot write is not ready: {}",
            reply.text()
        );
    }
    let ended = node.ended().await;
    assert!(ended.status.code().is_some_and(|code| code != 0), "{ended}");
    assert!(!ended.stderr.contains("panicked"), "{ended}");
    assert!(
        reasons.iter().any(|reason| ended.stderr.contains(reason)),
        "{reasons:?} is not in {ended}"
    );
    assert_eq!(
        *seen.after_failure.lock(),
        Vec::<String>::new(),
        "acknowledged after the failure"
    );
    assert!(
        !seen.acked.lock().is_empty(),
        "nothing was acknowledged before the failure: the test proves nothing"
    );
    ended
}

/// A node on the same data must have every acknowledged task, byte for byte, and accept new ones.
async fn expect_all_there(launch: &Launch, seen: &Seen) {
    let node = launch.start().await;
    let mut client = node.client();
    let acked = seen.acked.lock().clone();
    for (id, body) in &acked {
        let path = format!("/xcron/queryTask?task_id={id}");
        let reply = client.request(Method::GET, &path, "").await.expect("the node answers");
        assert!(reply.text().contains(body.as_str()), "{id}: {}", reply.text());
    }
    let fresh = one_shot("fresh", FAR_SECS, "http://127.0.0.1:9/", "{}");
    client.create(fresh).await.done();
    let ended = node.terminate().await;
    assert_eq!(ended.status.code(), Some(0), "{ended}");
}

/// Fills the disk of a node, and then enlarges it. With a ballast file, another process fills the disk, faster than the node
/// can refuse new tasks.
async fn fill_disk(launch: &Launch, disk: &SmallDisk, ballast: Option<&Path>, reasons: &[&str]) {
    let node = launch.start().await;
    if let Some(ballast) = ballast {
        let first = one_shot("before", FAR_SECS, "http://127.0.0.1:9/", "{}");
        node.client().create(first).await.done();
        leave_free(ballast, 0);
    }
    let seen = create_until_it_fails(&node, 60_000).await;
    if let Some(ballast) = ballast {
        seen.acked.lock().insert("before".into(), "{}".into());
        // The node refuses new tasks now. Deletes are still accepted, and need space.
        let mut client = node.client();
        for number in 0.. {
            let fresh = format!("gone-{number}");
            if !matches!(client.delete(&fresh).await, CallResult::Refused(..)) {
                break;
            }
        }
        std::fs::remove_file(ballast).expect("it is there");
    }
    let ended = expect_failed(node, &seen, reasons).await;
    println!("{} acknowledged; {ended}", seen.acked.lock().len());
    disk.resize(400);
    expect_all_there(launch, &seen).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_full_of_tables_stops_the_node_without_loss() {
    if !may_mount("a_disk_full_of_tables_stops_the_node_without_loss") {
        return;
    }
    let place = Place::new();
    let disk = SmallDisk::mount(place.path("disk"), 400);
    let launch = Launch::new(&disk.0.join("data"), &place.path("node.log"));
    let ballast = disk.0.join("ballast");
    fill_disk(
        &launch,
        &disk,
        Some(&ballast),
        &["No space left", "an earlier write failed"],
    )
    .await;
}

/// Fills the disk of `file` until only `free_bytes` are left.
fn leave_free(file: &Path, free_bytes: u64) {
    let mut ballast = std::fs::File::create(file).expect("the file can be made");
    loop {
        let found = rustix::fs::statvfs(file).expect("a file system");
        let free = found.f_bavail * found.f_frsize;
        if free <= free_bytes {
            return;
        }
        let part = usize::try_from((free - free_bytes).min(1 << 20)).expect("small");
        if let Err(error) = ballast.write_all(&vec![1; part]) {
            assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
            return;
        }
    }
}

/// The free space that the node reports.
async fn free_bytes(client: &mut Client) -> u64 {
    let page = client
        .request(Method::GET, "/metrics", "")
        .await
        .expect("it answers")
        .text();
    let free = page
        .lines()
        .find_map(|line| line.strip_prefix("xcron_disk_free_bytes "));
    free.and_then(|free| free.parse().ok()).expect("a gauge")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nearly_full_disk_refuses_only_new_tasks() {
    if !may_mount("a_nearly_full_disk_refuses_only_new_tasks") {
        return;
    }
    let place = Place::new();
    let disk = SmallDisk::mount(place.path("disk"), 400);
    let node = Launch::new(&disk.0.join("data"), &place.path("node.log")).start().await;
    let (mut client, sink) = (node.client(), Sink::start().await);
    for id in ["kept", "deleted"] {
        client
            .create(one_shot(id, FAR_SECS, "http://127.0.0.1:9/", "{}"))
            .await
            .done();
    }
    client
        .create_soon(wall_secs() + 6, |due| one_shot("due", due, &sink.url("/due"), "{}"))
        .await;
    // The reserve of a disk of this size is 96 MiB.
    let ballast = disk.0.join("ballast");
    leave_free(&ballast, 60 << 20);
    // A new id each time, because a repeated create succeeds even without space.
    let mut number = 0;
    eventually("new tasks are refused", async || {
        number += 1;
        let new = one_shot(&format!("new-{number}"), FAR_SECS, "http://127.0.0.1:9/", "{}");
        match node.client().create(new).await {
            CallResult::Unknown(why) => {
                assert!(why.contains("was not stored") && why.contains("nearly full"), "{why}");
                Some(())
            }
            CallResult::Done(_) => None,
            result @ CallResult::Refused(..) => panic!("{result:?}"),
        }
    })
    .await;
    client.delete("deleted").await.done();
    sink.wait_for("due", 1).await;
    eventually("its outcome is recorded", async || {
        let reply = node
            .client()
            .request(Method::GET, "/v1/tasks/due", "")
            .await
            .expect("it answers");
        reply.text().contains("delivered").then_some(())
    })
    .await;
    assert!((1..=80 << 20).contains(&free_bytes(&mut client).await));
    std::fs::remove_file(&ballast).expect("it is there");
    eventually("new tasks are accepted again", async || {
        let mut client = node.client();
        let created = client
            .create(one_shot("again", FAR_SECS, "http://127.0.0.1:9/", "{}"))
            .await;
        matches!(created, CallResult::Done(_)).then_some(())
    })
    .await;
    let kept = client
        .request(Method::GET, "/v1/tasks/kept", "")
        .await
        .expect("it answers");
    assert_eq!(kept.status, 200, "{}", kept.text());
    let ended = node.terminate().await;
    assert_eq!(ended.status.code(), Some(0), "{ended}");
}

#[tokio::test(flavor = "multi_thread")]
async fn new_tasks_do_not_take_the_space_of_the_next_merge() {
    if !may_mount("new_tasks_do_not_take_the_space_of_the_next_merge") {
        return;
    }
    let place = Place::new();
    let disk = SmallDisk::mount(place.path("disk"), 400);
    let launch = Launch::new(&disk.0.join("data"), &place.path("node.log"));
    let node = launch.set("store.cache_bytes", 4 << 20).start().await;
    // The tables are compressed.
    let text: String = StdRng::seed_from_u64(1)
        .sample_iter(rand::distr::Alphanumeric)
        .take(60_000)
        .map(char::from)
        .collect();
    let (mut client, body) = (node.client(), format!(r#"{{"text":"{text}"}}"#));
    // 12 MB of tables, which a merge writes again.
    for number in 0..200 {
        let task = one_shot(&format!("large-{number}"), FAR_SECS, "http://127.0.0.1:9/", &body);
        // On a busy machine, these small memtables fill faster than they are flushed, and the node asks to retry.
        eventually("the store has room", async || match client.create(task.clone()).await {
            CallResult::Refused(1009, _) => None,
            result => Some(result.done()),
        })
        .await;
    }
    // 4 MiB more than the reserve of an empty store.
    leave_free(&disk.0.join("ballast"), 100 << 20);
    let task = r#"{"schedule":{"after":"1d"},"callback":{"url":"http://127.0.0.1:9/"}}"#;
    eventually("new tasks are refused", async || {
        let reply = client.request(Method::POST, "/v1/tasks", task).await;
        (reply.expect("it answers").status == 507).then_some(())
    })
    .await;
    assert!(free_bytes(&mut client).await > 96 << 20);
    let ended = node.terminate().await;
    assert_eq!(ended.status.code(), Some(0), "{ended}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_full_of_log_stops_the_node_without_loss() {
    if !may_mount("a_disk_full_of_log_stops_the_node_without_loss") {
        return;
    }
    let place = Place::new();
    place.node().start().await.kill();
    // Only the log moves to a disk without space for a third segment.
    let (log, old) = (place.data().join("log"), place.path("old-log"));
    std::fs::rename(&log, &old).expect("one file system");
    let disk = SmallDisk::mount(log, 80);
    for file in std::fs::read_dir(&old).expect("it is there") {
        let file = file.expect("it can be read");
        let content = std::fs::read(file.path()).expect("it can be read");
        // The zeros are the reserved space of the segment, so they are copied too.
        std::fs::write(disk.0.join(file.file_name()), content).expect("there is room for two");
    }
    fill_disk(&place.node(), &disk, None, &["segment-0000000003"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_is_full_at_start_is_refused_with_the_reason() {
    if !may_mount("a_disk_that_is_full_at_start_is_refused_with_the_reason") {
        return;
    }
    let place = Place::new();
    let disk = SmallDisk::mount(place.path("disk"), 200);
    let launch = Launch::new(&disk.0.join("data"), &place.path("node.log"));
    let ended = launch.try_start().await.expect_err("the disk is too small");
    assert!(
        ended.status.code() == Some(1) && ended.stderr.contains("has 200 MiB, but a node needs at least 256 MiB"),
        "{ended}"
    );
    disk.resize(400);
    let ballast = disk.0.join("ballast");
    leave_free(&ballast, 8 << 20);
    let ended = launch.try_start().await.expect_err("there is no room");
    assert!(ended.status.code().is_some_and(|code| code != 0), "{ended}");
    assert!(
        ended.stderr.contains("No space left") && ended.stderr.contains("segment-"),
        "{ended}"
    );
    assert!(!ended.stderr.contains("panicked"), "{ended}");
    std::fs::remove_file(ballast).expect("it is there");
    let node = launch.start().await;
    node.kill();
    drop(disk);
}

/// A running strace that makes the syncs of a node fail. It ends with the node, or when dropped.
struct FailingSyncs(Child);

impl FailingSyncs {
    /// Attaches to the node. Those calls of `sync` fail that strace's `when` selects, counted for each thread. `None` without
    /// strace; the test reports that.
    async fn attach(node: &Node, trace: &Path, sync: &str, when: &str) -> Option<Self> {
        let strace = Command::new("strace")
            .args(["-f", "-qq", "-e", &format!("trace={sync}"), "-e"])
            .arg(format!("inject={sync}:error=EIO:when={when}"))
            .arg("-o")
            .arg(trace)
            .args(["-p", &node.id().to_string()])
            .spawn();
        let mut strace = strace.ok().map(Self);
        // It ends at once if it may not trace a process that is not its child: the default for most users but root.
        let is_attached = eventually("the tracer has every thread", async || {
            match strace
                .as_mut()
                .map(|strace| strace.0.try_wait().expect("it is our child"))
            {
                Some(None) => node.has_every_thread_traced().then_some(true),
                _ => Some(false),
            }
        })
        .await;
        if !is_attached {
            namespace::not_run(
                "a failed sync of a real node",
                "needs strace, and the right to attach it",
            );
        }
        strace.filter(|_| is_attached)
    }
}

impl Drop for FailingSyncs {
    fn drop(&mut self) {
        // It has probably ended with the node.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn fail_sync(sync: &str, when: &str, body_bytes: usize, reasons: &[&str]) {
    let place = Place::new();
    let node = place.node().start().await;
    let trace = place.path("strace.log");
    let Some(_tracer) = FailingSyncs::attach(&node, &trace, sync, when).await else {
        return;
    };
    let seen = create_until_it_fails(&node, body_bytes).await;
    let ended = expect_failed(node, &seen, reasons).await;
    println!("{sync} {when}: {} acknowledged; {ended}", seen.acked.lock().len());
    expect_all_there(&place.node(), &seen).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_failed_sync_stops_the_node_without_loss() {
    // A second sync would succeed, because the kernel has dropped the failed pages. So the node must not try again.
    fail_sync("fdatasync", "20", 100, &["sync segment-", "sync watermark"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_sync_failures_stop_the_node_without_loss() {
    fail_sync("fdatasync", "60+", 100, &["sync segment-", "sync watermark"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_sync_of_a_file_stops_the_node_without_loss() {
    // fsync is used for complete files: tables and the checkpoint of the store, and new segments of the log.
    fail_sync("fsync", "1+", 60_000, &["state", "segment-"]).await;
}
