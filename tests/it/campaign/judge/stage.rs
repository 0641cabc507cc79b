//! Plays scripts in lockstep on one node, and serves their receivers and chats. Nothing here depends on real time.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Method, Request, Response};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use xcron_cli::receiver::{Receive, serve};

use crate::campaign::judge::api::{Api, items, start_node, text, time_of};
use crate::campaign::judge::operator::UNMARKED;
use crate::campaign::judge::play::{Play, Report};
use crate::campaign::judge::receiver::Callback;
use crate::campaign::judge::script::{LAST_TICK, Script};
use crate::harness::client::Client;
use crate::harness::eventually;

/// How long after a tick the operator acts and the jobs report: within the ten minutes for which a stopping job holds its task.
const TURN: SignedDuration = SignedDuration::from_mins(5);
const TEST_CALL_PREFIX: &str = "7e577e577e577e57";
/// The status and the reason with which only a namespace's last task fails.
const LAST_FAILURE: (u16, &str) = (418, "http_418");

struct Seat {
    play: tokio::sync::Mutex<Play>,
    /// The `counts` of each message, by its id.
    chat: parking_lot::Mutex<BTreeMap<String, Vec<Value>>>,
}

impl Seat {
    fn counts(&self) -> Vec<Value> {
        self.chat.lock().values().flatten().cloned().collect()
    }
}

struct Stage(Vec<Seat>);

/// Returns the reports of the scripts whose writes all had a clear response.
pub async fn play(scripts: &[Script]) -> Vec<Report> {
    let (_node, address) = start_node(time_of(0)).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let own = listener.local_addr().expect("it listens");
    let seats = scripts.iter().enumerate().map(|(number, script)| Seat {
        play: Play::new(
            script,
            Api::new(address, format!("n{number}")),
            format!("http://{own}/{number}"),
        )
        .into(),
        chat: parking_lot::Mutex::default(),
    });
    let stage = Arc::new(Stage(seats.collect()));
    let server = tokio::spawn(serve(listener, Arc::clone(&stage)));
    let mut clock = Client::new(address);
    stage.run(&mut clock).await;
    let reports = stage.judge(&mut clock).await;
    server.abort();
    reports
}

/// Returns when all that is due by then has been sent and recorded.
pub async fn advance(clock: &mut Client, to: Timestamp) {
    let body = json!({"to": to.to_string(), "wait": "0s"}).to_string();
    let mut reply = clock.request(Method::POST, "/v1/clock/advance", body.clone()).await;
    // After a slow tick the node has closed the idle connection. An advance to a fixed time is safe to repeat.
    if reply.is_err() {
        reply = clock.request(Method::POST, "/v1/clock/advance", body).await;
    }
    let lines = reply.expect("the node runs").text();
    assert!(lines.contains(r#""event":"done""#), "{lines}");
}

impl Stage {
    async fn each<T>(&self, step: impl AsyncFn(&mut Play) -> T) -> Vec<T> {
        join_all(self.0.iter().map(async |seat| step(&mut *seat.play.lock().await).await)).await
    }

    async fn run(&self, clock: &mut Client) {
        for seat in &self.0 {
            seat.play.lock().await.set_up().await;
        }
        for tick in 0..=LAST_TICK {
            let turn = time_of(tick) + TURN;
            self.each(async |play| play.begin(tick)).await;
            advance(clock, time_of(tick)).await;
            self.each(async |play| play.now = turn).await;
            advance(clock, turn).await;
            self.each(Play::operate).await;
            advance(clock, turn).await;
            self.each(Play::work).await;
            advance(clock, turn).await;
        }
    }

    async fn judge(&self, clock: &mut Client) -> Vec<Report> {
        let listings = self.each(Play::read_listing).await;
        // The node has one group, so its events keep their order: a chat that has heard of a last failure will hear of no earlier one.
        self.each(async |play| {
            let callback = json!({"url": format!("{}/last", play.url), "timeout": "10m"});
            let retry = json!({"max_attempts": 3, "initial_delay": "1s", "factor": 1, "jitter": "0%"});
            let task = json!({"schedule": {"after": "1s"}, "callback": callback, "retry": retry});
            play.api.put("/v1/tasks/last", &task).await;
        })
        .await;
        let mut now = time_of(LAST_TICK) + TURN;
        eventually("the last alert of each namespace", async || {
            now += SignedDuration::from_secs(1);
            advance(clock, now).await;
            let has_heard = |seat: &Seat| seat.counts().iter().any(|count| count["reason"] == LAST_FAILURE.1);
            self.0.iter().all(has_heard).then_some(())
        })
        .await;
        let mut reports = Vec::new();
        for (seat, listing) in self.0.iter().zip(listings) {
            let mut play = seat.play.lock().await;
            if !play.api.is_unsure {
                play.judge(&listing, &seat.counts());
                reports.push(play.report.clone());
            }
        }
        reports
    }
}

impl Receive for Stage {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| "the body is cut")?.to_bytes();
        let body: Value = serde_json::from_slice(&body).map_err(|_| "the body is no JSON")?;
        let (number, what) = head.uri.path()[1..].split_once('/').ok_or("no such path")?;
        let seat = number
            .parse()
            .ok()
            .and_then(|number: usize| self.0.get(number))
            .ok_or("no such script")?;
        let status = match what {
            "chat" => {
                seat.chat
                    .lock()
                    .insert(text(&body["id"]).to_owned(), items(&body["counts"]).to_vec());
                200
            }
            "last" => LAST_FAILURE.0,
            _ => match Callback::read(&head.headers, &body) {
                callback if callback.id.starts_with(TEST_CALL_PREFIX) => 200,
                _ if head.headers.contains_key("xcron-test") => UNMARKED,
                callback => Box::pin(seat.play.lock().await.receive(&callback)).await,
            },
        };
        Ok(Response::builder()
            .status(status)
            .body(Full::default())
            .expect("a valid response"))
    }
}
