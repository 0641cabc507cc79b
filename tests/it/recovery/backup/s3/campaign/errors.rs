//! Makes each call to the S3 store fail in turn, and checks that no backup command then reports success with a wrong or
//! an empty backup.

use crate::harness::node::Place;
use crate::harness::setting;
use crate::recovery::backup::follower::{Follower, Site, order};
use crate::recovery::backup::s3::{Bucket, Fault, Stage};

impl Stage {
    /// Repeats `run`, each time from the same bucket contents: first with its first S3 call failing, then its second,
    /// until it finishes before reaching the failing call. Calls `check` after each repeat.
    ///
    /// The calls fail with 400 or 403, which the S3 client does not retry. The client reports a 400 in the same way as
    /// a 503 that has outlasted all retries, so 400 covers that case too.
    async fn fail_each_call(&self, run: impl AsyncFn(), check: impl Fn()) {
        let objects = self.bucket.lock().objects.clone();
        let statuses = usize::try_from(setting("XCRON_TEST_STORE_STATUSES", 1)).expect("a small number");
        for status in [400, 403].into_iter().take(statuses) {
            for number in 1.. {
                *self.bucket.lock() = Bucket {
                    objects: objects.clone(),
                    fault: Fault::FailsCall(number, status),
                    calls: 0,
                };
                run().await;
                let calls = self.bucket.lock().calls;
                self.bucket.lock().fault = Fault::None;
                check();
                if calls < number {
                    assert!(calls > 1, "the command has hardly used the store");
                    break;
                }
            }
        }
    }

    /// The output of a command, if it reports success.
    fn success(&self, line: &str) -> Option<String> {
        let output = tokio::task::block_in_place(|| self.command(line).output()).expect("the program is built");
        output
            .status
            .success()
            .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs `xcron backup follow` until it has saved a base (a full copy) or met an error, and returns that line of its
    /// log.
    async fn follow(&self, api: &str) -> String {
        let mut follower = Follower::spawn(self.command(&format!("follow s3://b/x --new-base {api}")));
        let said = follower.says(&["saved a base", "retrying", "xcron:"]).await;
        follower.kill().await;
        said
    }

    fn api(&self) -> String {
        format!("--api {}", self.node.address())
    }

    /// Starts a node and an S3 store with two backup series (each a full copy with its change log). The older series
    /// has no tasks, and the newer one has one.
    async fn with_series() -> Self {
        let stage = Self::start().await;
        stage.follow(&stage.api()).await;
        order(stage.node.client(), "first").await;
        stage.follow(&stage.api()).await;
        stage
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_has_the_latest_history_or_fails() {
    let (stage, place) = (Stage::with_series().await, Place::new());
    let restore = format!("restore s3://b/x --data {}", place.data().display());
    stage.ends(&restore, &[], 0, " 1 tasks");
    let restored = Site::start(place).await;
    order(restored.node.client(), "second").await;
    stage.follow(&restored.api()).await;
    stage.ends("verify s3://b/x", &[], 0, " 2 tasks");
    let run = async || {
        // Use `verify` in place of `restore`: it reads the store in exactly the same way, and writes less to the disk.
        let said = stage.success("verify s3://b/x");
        assert!(said.as_ref().is_none_or(|said| said.contains(" 2 tasks")), "{said:?}");
    };
    stage.fail_each_call(run, || ()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_cluster_writes_nothing_to_the_location_of_another() {
    let (stage, empty) = tokio::join!(Stage::start(), Site::start(Place::new()));
    stage.follow(&stage.api()).await;
    let manifests = || {
        stage
            .bucket
            .lock()
            .objects
            .keys()
            .filter(|key| key.contains(".json"))
            .count()
    };
    let before = manifests();
    let check = || assert_eq!(manifests(), before);
    stage
        .fail_each_call(async || drop(stage.follow(&empty.api()).await), check)
        .await;
    let create = format!("create s3://b/x {}", empty.api());
    stage
        .fail_each_call(async || assert_eq!(stage.success(&create), None), check)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_base_that_the_follower_reports_can_be_restored() {
    let stage = Stage::start().await;
    order(stage.node.client(), "first").await;
    let is_saved = std::cell::Cell::new(false);
    let run = async || is_saved.set(stage.follow(&stage.api()).await.contains("saved a base"));
    let check = || match stage.success("verify s3://b/x") {
        Some(said) => assert!(said.contains(" 1 tasks"), "{said}"),
        None => assert!(!is_saved.get()),
    };
    stage.fail_each_call(run, check).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rotation_leaves_the_old_backup_or_a_whole_new_one() {
    let stage = Stage::start().await;
    stage.ends("create s3://b/x --keep 1", &[], 0, "saved");
    order(stage.node.client(), "first").await;
    let is_saved = std::cell::Cell::new(false);
    let run = async || is_saved.set(stage.success("create s3://b/x --keep 1").is_some());
    let check = || {
        let objects = stage.bucket.lock().objects.clone();
        let newest = objects
            .keys()
            .rev()
            .find_map(|key| key.strip_suffix("/manifest.json"))
            .expect("a backup is left");
        let wanted = if is_saved.get() { "verified 1 tasks" } else { "verified" };
        stage.ends(&format!("verify s3://b/{newest}"), &[], 0, wanted);
    };
    stage.fail_each_call(run, check).await;
}
