//! The application of the conformance suite, on the Rust SDK.

use std::io::Write;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode};
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use xcron_client::types::signature::SigningSecret;
use xcron_client::{Claim, Client, ReceivedRun, Receiver, Reporter};

struct App {
    client: Client,
    receiver: Receiver,
    reporter: Reporter,
}

fn setting(name: &str) -> String {
    std::env::var(name).expect(name)
}

#[expect(clippy::disallowed_methods, reason = "signatures go by the real clock")]
fn now() -> SystemTime {
    SystemTime::now()
}

fn note(event: &str, name: &str) {
    let mut events = std::fs::File::options()
        .append(true)
        .open(setting("EVENTS"))
        .expect("it exists");
    events.write_all(format!("{event} {name}\n").as_bytes()).expect("room");
}

/// The work is a task of its own, which a dropped handler does not stop.
async fn work(run: ReceivedRun, claim: Option<Claim>) -> Result<String, &'static str> {
    let order: Value = serde_json::from_slice(&run.body).expect("JSON");
    let task = tokio::spawn(async move {
        let name = order["name"].as_str().expect("a name");
        note("began", name);
        tokio::time::sleep(Duration::from_millis(order["ms"].as_u64().unwrap_or(0))).await;
        while order["gate"]
            .as_str()
            .is_some_and(|gate| !std::path::Path::new(gate).exists())
        {
            if order["watch"] == true && claim.as_ref().is_some_and(Claim::is_cancelled) {
                return Ok(String::new());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_ne!(order["fail"], "raise");
        if order["fail"] == "respond" {
            return Err("unavailable");
        }
        note("done", name);
        Ok(String::new())
    });
    task.await.expect("the work does not panic")
}

async fn callback(State(app): State<Arc<App>>, headers: HeaderMap, body: Bytes) -> Response<String> {
    app.receiver
        .receive(&headers, body, now(), async |run| work(run, None).await.map(drop))
        .await
}

async fn job(State(app): State<Arc<App>>, headers: HeaderMap, body: Bytes) -> Response<String> {
    app.receiver
        .receive_job(&headers, body, now(), &app.reporter, |run, claim| {
            work(run, Some(claim))
        })
        .await
}

async fn create(State(app): State<Arc<App>>, body: Bytes) -> (StatusCode, String) {
    match app
        .client
        .tasks()
        .create(&serde_json::from_slice(&body).expect("a task"))
        .await
    {
        Ok(created) => (StatusCode::OK, created.id),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

#[tokio::main]
async fn main() -> Result<(), xcron_client::BoxError> {
    let api = setting("XCRON_API");
    let app = Arc::new(App {
        client: api
            .split(',')
            .fold(Client::builder(), xcron_client::Builder::endpoint)
            .build()?,
        receiver: Receiver::new(setting("WEBHOOK_SECRET").split(' ').filter_map(SigningSecret::parse))
            .with_batch_concurrency(1),
        reporter: Reporter::new(api.split(','))?,
    });
    let routes = Router::new()
        .route("/xcron/work", post(callback))
        .route("/xcron/job", post(job))
        .route("/create", post(create));
    let mut stop = signal(SignalKind::terminate())?;
    let listener = tokio::net::TcpListener::bind(format!("127.0.0.1:{}", setting("PORT"))).await?;
    tokio::spawn(axum::serve(listener, routes.with_state(Arc::clone(&app))).into_future());
    stop.recv().await;
    app.reporter.close(Duration::from_secs(3)).await;
    Ok(())
}
