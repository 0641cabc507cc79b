//! Randomised test of overdue alerts. At every tick (a checkpoint on the test clock), if the receiver's records show
//! overdue work, then an alert must have reached the chat channel and the health report must not be `ok`. No overdue
//! alert may be sent otherwise.
//!
//! A seed generates a few incidents for the tasks of the manual's three guides (`overdue/script.rs`), and a simulated
//! operator (`overdue/operator.rs`) repairs them with the guides' commands. `overdue/work.rs` decides what is overdue,
//! and `overdue/law.rs` compares that with what xcron says.

mod law;
mod operator;
mod script;
mod work;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use xcron_cli::receiver::{Receive, serve};

use crate::campaign::judge::api::{Api, health, start_node, time};
use crate::campaign::judge::stage::advance;
use crate::campaign::judge::trial::{Effort, Transcript, each, judge};
use crate::harness::client::Client;
use crate::harness::{PATIENCE, POLL};
use law::{FAULTS, Records};
use operator::Operator;
use script::{START, Script, draw, ticks};

/// How long after a tick the operator acts.
const TURN: SignedDuration = SignedDuration::from_mins(2);
const WORTH_REACHING: &str = "Pause, PauseFor, Resume, PauseFlow, SkipNext, Move, Relabel, Cancel, Retry, Resolve, Redrive, Delete, \
    FollowAdvice, alert overdue, alert still_overdue, alert failed, exempt job, exempt pause, exempt parent, retry between attempts";

/// Set once a wait for an alert or request has timed out. The test will fail anyway, so later waits use a shorter
/// timeout.
static HAS_WAITED_IN_VAIN: AtomicBool = AtomicBool::new(false);

struct Receivers {
    node: SocketAddr,
    records: Vec<Arc<Mutex<Records>>>,
}

impl Receive for Receivers {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| "the body is cut")?.to_bytes();
        let (seat, what) = head.uri.path()[1..].split_once('/').ok_or("no such path")?;
        let records = &self.records[seat.parse::<usize>().map_err(|_| "no such script")?];
        let status = match what {
            "chat" => {
                records
                    .lock()
                    .hear(&serde_json::from_slice(&body).map_err(|_| "the body is no JSON")?);
                200
            }
            "last" => 500,
            _ => {
                // The test clock does not advance until this request has its response, so the node's current time is
                // the time of the attempt.
                let clock = Api::new(self.node, "default".to_owned()).get("/v1/clock").await;
                let now = time(&clock.expect("a test clock")["now"]).expect("a time");
                records.lock().receive(now, &head.headers)
            }
        };
        Ok(Response::builder()
            .status(status)
            .body(Full::default())
            .expect("a valid response"))
    }
}

/// Waits in real time until `has_arrived` holds for every operator's records. Returns `false` on a timeout. Meanwhile
/// the test clock advances second by second from `from` towards `to`, so that alerts held for a digest are sent.
async fn wait_for(
    clock: &mut Client,
    [from, to]: [Timestamp; 2],
    operators: &[Operator],
    has_arrived: impl Fn(&Records) -> bool,
) -> bool {
    let patience = if HAS_WAITED_IN_VAIN.load(Ordering::Relaxed) {
        Duration::from_secs(8)
    } else {
        PATIENCE
    };
    let listen = async || {
        while !operators
            .iter()
            .all(|one| one.api.is_unsure || has_arrived(&one.records.lock()))
        {
            tokio::time::sleep(POLL).await;
        }
    };
    for seconds in 1..=patience.as_secs() {
        if tokio::time::timeout(Duration::from_secs(1), listen()).await.is_ok() {
            return true;
        }
        advance(clock, (from + Duration::from_secs(seconds)).min(to)).await;
    }
    HAS_WAITED_IN_VAIN.store(true, Ordering::Relaxed);
    false
}

async fn play(scripts: &[Script]) -> Vec<Option<Transcript>> {
    let (_node, node) = start_node(START).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let (own, mut operators) = (listener.local_addr().expect("it listens"), Vec::new());
    for (seat, script) in scripts.iter().cloned().enumerate() {
        let api = Api::new(node, format!("n{seat}"));
        operators.push(Operator::set_up(script, api, format!("http://{own}/{seat}")).await);
    }
    let records = operators.iter().map(|one| one.records.clone()).collect();
    let server = tokio::spawn(serve(listener, Arc::new(Receivers { node, records })));
    let (clock, mut now) = (&mut Client::new(node), START);
    for (number, tick) in ticks().into_iter().enumerate() {
        advance(clock, tick).await;
        let report = health(node, "").await;
        for one in &operators {
            one.records.lock().check_health(tick, &one.api.own_part(&report));
        }
        wait_for(clock, [tick, tick + TURN], &operators, |records| {
            records.untold(tick).is_empty()
        })
        .await;
        each(&mut operators, async |one| one.records.lock().check_chat(tick)).await;
        now = tick + TURN;
        advance(clock, now).await;
        // Let the runs that one step starts end before taking the next step, so that a seed always gives the same
        // result.
        let steps = scripts.iter().map(|script| script.steps_at(number).len()).max();
        for index in 0..steps.unwrap_or(0) {
            each(&mut operators, async |one| one.act(number, index, now).await).await;
            // Wait for the expected requests explicitly, because advancing the clock does not wait for runs that were
            // queued in a paused flow.
            wait_for(clock, [now; 2], &operators, |records| records.unstarted(now).is_none()).await;
            advance(clock, now).await;
            each(&mut operators, async |one| one.records.lock().check_started(now)).await;
        }
        each(&mut operators, async |one| one.finish_jobs(now).await).await;
    }
    // Cause one final failure as an end marker. The node has a single Raft group, so alerts arrive in order: once this
    // failure's alert arrives, all earlier ones have too.
    each(&mut operators, Operator::cause_last_failure).await;
    let is_failing = HAS_WAITED_IN_VAIN.load(Ordering::Relaxed);
    let has_ended = wait_for(clock, [now, now + TURN], &operators, |records| {
        records.has_heard_last_failure
    })
    .await;
    assert!(has_ended || is_failing, "the last alerts have not arrived");
    server.abort();
    let transcript = |one: &Operator| one.records.lock().transcript().filter(|_| !one.api.is_unsure);
    operators.iter().map(transcript).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn overdue_work_is_reported_and_nothing_else_is() {
    // The listed seeds are regression cases. In 263, 811 and 1794, an overdue task waits for a task in its `needs` that
    // starts late. In 572 and 1298, a failed period is retried before it becomes overdue. In 760 and 1623, the operator
    // resolves a run whose next attempt is due but held by a paused flow.
    judge(
        draw,
        play,
        &FAULTS,
        WORTH_REACHING,
        &[263, 811, 1794, 572, 1298, 760, 1623],
        Effort::default(),
    )
    .await;
}
