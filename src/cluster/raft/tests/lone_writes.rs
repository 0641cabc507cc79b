//! Which thread applies a write that is alone in the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::raft::testing::{Disk, GROUP, create, eventually, has};
use xcron_runtime::blocking::{Blocking, Job, Threads};

const WRITES: usize = 40;

/// The applier's thread, with a count of how often it was woken.
#[derive(Debug)]
struct CountedThread {
    thread: Threads,
    wake_ups: AtomicUsize,
    allows_caller: bool,
}

impl Blocking for CountedThread {
    fn offload(&self, job: Job) {
        self.wake_ups.fetch_add(1, Ordering::SeqCst);
        self.thread.offload(job);
    }

    fn allows_caller_to_run(&self) -> bool {
        self.allows_caller
    }
}

async fn wake_ups_for_lone_writes(allows_caller: bool) -> usize {
    let applier = Arc::new(CountedThread {
        thread: Threads::named("apply", 1).expect("a thread"),
        wake_ups: AtomicUsize::new(0),
        allows_caller,
    });
    let mut disk = Disk::default();
    disk.applying = applier.clone();
    let groups = disk.start(&Arc::default(), 1, true).await;
    let group = groups.get(GROUP).expect("it has founded the group");
    eventually("it leads", || group.authority()).await;

    for number in 0..WRITES {
        let id = format!("order-{number}");
        assert!(create(&group, &id).await && has(&group, &id));
    }
    applier.wake_ups.load(Ordering::SeqCst)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_write_is_applied_without_waking_the_applier() {
    // A heartbeat's turn may see a write first, and then leaves it to the applier.
    assert!(wake_ups_for_lone_writes(true).await < WRITES / 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_write_reaches_the_applier_if_the_caller_may_not_apply_it() {
    assert!(wake_ups_for_lone_writes(false).await > 0);
}
