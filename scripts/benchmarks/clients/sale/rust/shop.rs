//! A shop that changes prices through xcron's SDK or through apalis. ../../../cases/call_to_handler.py explains the
//! arguments.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use apalis::prelude::*;
use apalis_redis::{Config, RedisStorage};
use axum::body::Bytes;
use axum::http::{HeaderMap, Response};
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use xcron_client::types::json::Timestamp;
use xcron_client::types::signature::SigningSecret;
use xcron_client::types::v1::{Callback, Schedule, TaskSpec};
use xcron_client::{BoxError, Client, Receiver, verify_callback};

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}

/// Counts handled prices, and wakes the main task at the last.
struct Prices {
    left: AtomicUsize,
    done: Notify,
    handler_time: Duration,
}

impl Prices {
    async fn change(&self) -> Result<(), std::io::Error> {
        if !self.handler_time.is_zero() {
            tokio::time::sleep(self.handler_time).await;
        }
        if self.left.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.done.notify_one();
        }
        Ok(())
    }
}

#[derive(Clone)]
enum Producer {
    Apalis(RedisStorage<Value>),
    Bare(reqwest::Client, String),
    Sdk(Client, Box<Callback>),
}

impl Producer {
    async fn create(&mut self, number: usize, due_secs: u64) -> Result<(), BoxError> {
        let id = format!("price-{number}");
        let body = json!({"sku": id, "cents": 999});
        let due = Timestamp::from_millis(due_secs * 1_000);

        match self {
            Self::Apalis(storage) => {
                let task = TaskBuilder::new(body).run_at_timestamp(due_secs).idempotency_key(id);
                storage.push_task(task.build()).await?;
            }
            Self::Bare(client, url) => {
                let task = json!({"id": id, "schedule": {"at": due}, "callback": {"url": "http://127.0.0.1:9/", "body": body}});
                client
                    .post(&*url)
                    .body(task.to_string())
                    .send()
                    .await?
                    .error_for_status()?
                    .bytes()
                    .await?;
            }
            Self::Sdk(client, callback) => {
                let task = TaskSpec::new(Schedule::at(due), callback.clone().with_body(body)).with_id(id);
                client.tasks().create(&task).await?;
            }
        }
        Ok(())
    }

    /// Returns the creates per second.
    async fn create_all(
        &self,
        numbers: std::ops::Range<usize>,
        callers: usize,
        due_secs: u64,
    ) -> Result<f64, BoxError> {
        let began = Instant::now();
        let next = Arc::new(AtomicUsize::new(numbers.start));
        let mut running = JoinSet::new();
        for _ in 0..callers {
            let (mut producer, next) = (self.clone(), next.clone());
            running.spawn(async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= numbers.end {
                        return Ok::<(), BoxError>(());
                    }
                    producer.create(number, due_secs).await?;
                }
            });
        }

        running.join_all().await.into_iter().collect::<Result<(), _>>()?;
        Ok(numbers.len() as f64 / began.elapsed().as_secs_f64())
    }
}

async fn serve(is_bare: bool, prices: Arc<Prices>) -> Result<(), BoxError> {
    let secret = SigningSecret::parse(&variable("WEBHOOK_SECRET")).ok_or("invalid WEBHOOK_SECRET")?;
    let receiver = Arc::new(Receiver::new([secret.clone()]));
    let handle = async move |headers: HeaderMap, body: Bytes| {
        if !is_bare {
            return receiver
                .receive(&headers, body, SystemTime::now(), async |_| prices.change().await)
                .await;
        }
        verify_callback(&secret, &headers, &body, SystemTime::now()).expect("a valid signature");
        serde_json::from_slice::<Value>(&body).expect("JSON");
        prices.change().await.expect("it cannot fail");
        Response::new(String::new())
    };

    let listener = tokio::net::TcpListener::bind(format!("127.0.0.1:{}", variable("SHOP_PORT"))).await?;
    let routes = axum::Router::new().route("/price", axum::routing::post(handle));
    tokio::spawn(axum::serve(listener, routes).into_future());
    Ok(())
}

async fn connect(peer: &str, job: &str, prices: Arc<Prices>) -> Result<Producer, BoxError> {
    if peer == "apalis" {
        let connection = apalis_redis::connect(format!("redis://127.0.0.1:{}", variable("REDIS_PORT"))).await?;
        let config = Config::default()
            .batch_size(1_000)
            .emit_events(false)
            .persist_results(false);
        let storage = RedisStorage::new(connection).with_config(config);
        if job == "sale" {
            let backend = storage.clone().poll_with_interval(Duration::from_millis(10));
            let change = async |_: Value, prices: Data<Arc<Prices>>| prices.change().await;
            let worker = WorkerBuilder::new("prices").backend(backend).data(prices).build(change);
            tokio::spawn(worker.run());
        }
        return Ok(Producer::Apalis(storage));
    }

    if job != "creates" {
        serve(peer == "bare", prices).await?;
    } else if peer == "bare" {
        #[expect(deprecated, reason = "the SDK builds only this provider")]
        drop(rustls::crypto::ring::default_provider().install_default());
        let client = reqwest::Client::builder().no_proxy().build()?;
        return Ok(Producer::Bare(client, variable("XCRON_API") + "/v1/tasks"));
    }

    let mut callback = Callback::new(format!("http://127.0.0.1:{}/price", variable("SHOP_PORT")));
    if peer == "xcron-batch" {
        callback.batch = Some(Default::default());
    }
    Ok(Producer::Sdk(Client::new(&variable("XCRON_API"))?, Box::new(callback)))
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [peer, job, count, callers] = &arguments[..] else {
        return Err("usage: shop PEER JOB COUNT CALLERS".into());
    };
    let (count, callers): (usize, usize) = (count.parse()?, callers.parse()?);
    let prices = Arc::new(Prices {
        left: AtomicUsize::new(count),
        done: Notify::new(),
        handler_time: Duration::from_millis(variable("HANDLER_MS").parse().unwrap_or(0)),
    });
    let producer = connect(peer, job, prices.clone()).await?;
    let now_secs = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();

    match job.as_str() {
        "creates" => {
            producer
                .create_all(count..count + count / 4, callers, now_secs + 3_600)
                .await?;
            println!("{}", producer.create_all(0..count, callers, now_secs + 3_600).await?);
        }
        "sale" => {
            let due_secs = now_secs + 1 + variable("LEAD_S").parse::<u64>()?;
            let due = UNIX_EPOCH + Duration::from_secs(due_secs);
            producer.create_all(0..count, callers, due_secs).await?;
            if SystemTime::now() + Duration::from_secs(1) > due {
                return Err("the creates took too long".into());
            }
            prices.done.notified().await;
            println!("{}", count as f64 / due.elapsed()?.as_secs_f64());
        }
        _ => std::future::pending().await,
    }
    Ok(())
}
