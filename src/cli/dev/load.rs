//! The demo's own tasks: created through all nodes in turn, due in the next seconds.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use serde_json::json;

use crate::dev::tally::DemoTally;
use xcron_client::Client;
use xcron_types::json::Timestamp;
use xcron_types::v1::{Callback, Schedule, TaskSpec};

/// The first of the tasks is due after so many seconds, the last after so many.
const DUE_SECS: (u64, u64) = (3, 20);
/// Creates that are on their way at the same time.
const IN_FLIGHT: usize = 8;

/// What is created.
pub struct Load {
    /// Tells the ids of one load from those of another.
    pub batch: u32,
    /// How many tasks.
    pub tasks: u32,
    /// The APIs of the nodes that run.
    pub apis: Vec<String>,
    /// Where the callbacks go.
    pub target: String,
    /// The second in which it begins.
    pub now_secs: u64,
}

impl Load {
    /// Creates all of them. Returns how many no node acknowledged, and why the last of them was not.
    pub async fn create(self, tally: Arc<Mutex<DemoTally>>) -> (usize, Option<String>) {
        // One client for each node, which fails over to the others.
        let client = |first| {
            let apis = self.apis.iter().cycle().skip(first).take(self.apis.len());
            Client::builder().endpoints(apis).build().expect("the URLs are valid")
        };
        let clients: Vec<Client> = (0..self.apis.len()).map(client).collect();
        let create = |number: u32| self.create_one(&clients[number as usize % clients.len()], number, &tally);
        let creates = (0..self.tasks).map(create);
        let results: Vec<anyhow::Result<()>> = stream::iter(creates).buffer_unordered(IN_FLIGHT).collect().await;
        let failures = results.into_iter().filter_map(Result::err);
        failures.fold((0, None), |(count, _), error| (count + 1, Some(format!("{error:#}"))))
    }

    async fn create_one(&self, client: &Client, number: u32, tally: &Mutex<DemoTally>) -> anyhow::Result<()> {
        let id = format!("demo-{}-{number}", self.batch);
        let (first, last) = DUE_SECS;
        let due_secs = self.now_secs + first + u64::from(number) * (last - first + 1) / u64::from(self.tasks);
        let callback = Callback::new(&self.target).with_body(json!({ "number": number }));
        let task = TaskSpec::new(Schedule::at(Timestamp::from_millis(due_secs * 1_000)), callback).with_id(&id);
        tally.lock().creating(&id, due_secs * 1_000);
        client.tasks().create(&task).await?;
        tally.lock().created(&id);
        Ok(())
    }
}
