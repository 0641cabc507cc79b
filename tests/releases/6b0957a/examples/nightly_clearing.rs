//! A nightly job at 01:00 in Shanghai, with one manual run to try it.
//!
//! Start `xcron` and `xcron listen`, then: `cargo run -p xcron-client --example nightly_clearing`

#![allow(clippy::print_stdout, reason = "an example prints its result")]

use futures_util::TryStreamExt;
use xcron_client::types::events::{Event, EventsQuery};
use xcron_client::types::task::Outcome;
use xcron_client::types::v1::{Callback, Schedule, TaskSpec};
use xcron_client::{BoxError, Client};

pub async fn run(client: &Client, url: &str) -> Result<Outcome, BoxError> {
    let schedule = Schedule::cron("0 1 * * *").with_timezone("Asia/Shanghai");
    let clearing = TaskSpec::new(schedule, Callback::new(url));

    // A dry run validates the definition, and explains it.
    let explanation = client.tasks().put("clearing", &clearing).dry_run().await?;
    println!("{}", explanation.text.join("\n"));

    // `put` creates the task or replaces it, so it is safe to call on every deployment.
    client.tasks().put("clearing", &clearing).await?;

    // Subscribe to the task's events before starting the run, so that its outcome cannot be missed.
    let query = EventsQuery {
        task: Some("clearing".to_owned()),
        ..EventsQuery::default()
    };
    let mut events = client.events(&query).await?;
    client.tasks().run("clearing").await?;
    while let Some(event) = events.try_next().await? {
        if let Event::Fire(run) = event {
            return Ok(run.outcome);
        }
    }
    Err("the node has stopped".into())
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let outcome = run(&Client::new("127.0.0.1:8000")?, "http://127.0.0.1:9000/clear").await?;
    println!("the manual run was {}", outcome.verdict);
    Ok(())
}
