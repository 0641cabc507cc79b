//! Creates 120 tasks with one request, and lists them across pages.
//!
//! Start `xcron`, then: `cargo run -p xcron-client --example paging`

#![allow(clippy::print_stdout, reason = "an example prints its result")]

use std::time::Duration;

use futures_util::TryStreamExt;
use xcron_client::types::v1::{BatchItem, Callback, Schedule, TaskSpec};
use xcron_client::{BoxError, Client};

pub async fn run(client: &Client, url: &str) -> Result<Vec<String>, BoxError> {
    let task = TaskSpec::new(Schedule::after(Duration::from_hours(24)), Callback::new(url));
    let items = (0..120).map(|number| BatchItem::Create(task.clone().with_id(format!("invoice-{number:03}"))));
    let mut results = client.tasks().batch_stream(items).await?;
    while let Some(result) = results.try_next().await? {
        if let Some(problem) = result.problem {
            return Err(format!("item {}: {}", result.index, problem.detail).into());
        }
    }

    // Fetch a single page. To get the next one, pass its `next_page_token` to `.page_token(token)`.
    let page = client.tasks().list().id_prefix("invoice-").page_size(10).await?;
    println!("{} tasks, then {:?}", page.tasks.len(), page.next_page_token);

    // Stream the tasks of all pages. Each page is fetched when it is needed.
    let tasks = client.tasks().list().id_prefix("invoice-").items();
    Ok(tasks.map_ok(|task| task.id).try_collect().await?)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let ids = run(&Client::new("127.0.0.1:8000")?, "http://127.0.0.1:9000/invoice").await?;
    println!("{} tasks in all", ids.len());
    Ok(())
}
