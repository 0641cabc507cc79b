//! The Rust SDK while nodes are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::join_all;
use xcron_client::types::tasks::Filter;
use xcron_client::types::v1::{Callback, Schedule, TaskSpec};
use xcron_client::{Client, Error};

use crate::harness::cluster::Cluster;
use crate::harness::eventually;
use crate::harness::sink::Sink;

const WRITERS: usize = 4;

/// What the SDK has said of a create, and of the one manual run that follows it.
struct Written {
    name: String,
    id: Result<String, Error>,
    run: Option<Result<(), Error>>,
}

/// The node chooses the ids, so a create that is repeated without its key makes a second task of the same name.
async fn write(client: &Client, url: &str, writer: usize, is_over: &AtomicBool) -> Vec<Written> {
    let mut written = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        let name = format!("{writer}-{}", written.len());
        let mut task = TaskSpec::new(Schedule::manual(), Callback::new(url));
        task.name = Some(name.clone());
        let id = client.tasks().create(&task).await.map(|created| created.id);
        let run = match &id {
            Ok(id) => Some(client.tasks().run(id).await.map(drop)),
            Err(_) => None,
        };
        written.push(Written { name, id, run });
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    written
}

/// How often a call may have taken effect.
fn allowed<T>(result: &Result<T, Error>) -> std::ops::RangeInclusive<usize> {
    match result {
        Ok(_) => 1..=1,
        Err(Error::Unknown { .. }) => 0..=1,
        Err(_) => 0..=0,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn through_kills_each_acknowledged_write_takes_effect_once() {
    let (mut cluster, sink) = (Cluster::start(3).await, Sink::start().await);
    let apis: Vec<_> = cluster.apis().iter().map(ToString::to_string).collect();
    let client = Client::builder().endpoints(&apis).build().expect("addresses");
    let (url, is_over) = (sink.url("/ok"), AtomicBool::new(false));
    let kills = async {
        for node in 0..3 {
            sink.wait_for_count(sink.count() + 20).await;
            cluster.kill(node);
            sink.wait_for_count(sink.count() + 20).await;
            cluster.heal().await;
        }
        is_over.store(true, Ordering::Relaxed);
    };
    let writers = join_all((0..WRITERS).map(|writer| write(&client, &url, writer, &is_over)));
    let (written, ()) = tokio::join!(writers, kills);
    cluster.at_rest().await;

    let tasks: Vec<_> = (client
        .tasks()
        .list()
        .query(&Filter::default())
        .items()
        .try_collect()
        .await)
        .expect("listed");
    let mut copies = BTreeMap::<_, usize>::new();
    for task in tasks {
        *copies.entry(task.definition.name.unwrap_or_default()).or_default() += 1;
    }
    for Written { name, id, run } in written.iter().flatten() {
        let found = copies.get(name).copied().unwrap_or(0);
        assert!(allowed(id).contains(&found), "{found} tasks for {name}: {id:?}");
        let (Ok(id), Some(run)) = (id, run) else { continue };
        if run.is_ok() {
            eventually("the run", async || sink.of(id).first().map(drop)).await;
        }
        let runs: BTreeSet<_> = sink.of(id).into_iter().map(|arrival| arrival.fire).collect();
        assert!(allowed(run).contains(&runs.len()), "{runs:?} for {name}: {run:?}");
    }
    cluster.terminate().await;
}
