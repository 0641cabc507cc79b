//! The first phase: creates the tasks, and records the answers.
//!
//! Owns the requests; `creates.rs` has their bodies. Answers go to the ledger (per task) and to a tally (sums).

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hdrhistogram::Histogram;
use http_body_util::Full;
use hyper::{Method, Request, Uri, header};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::args::{Node, Settings};
use crate::client::{HttpError, Slot, Turns};
use crate::creates::{self, CreateBodies};
use crate::envelope::Envelope;
use crate::interrupt::Interrupt;
use crate::ledger::{CreateAnswer, TaskLedger};
use crate::progress::ProgressLine;
use crate::units::{RefusedCalls, micros, new_histogram};
use crate::wall::wall_us;
use xcron_runtime::clock::Clock;

/// The only error code after which the task may still be stored.
const CODE_MAY_BE_STORED: i64 = 1004;
/// Most ids that are kept for the queries.
const IDS_MAX: u32 = 100_000;

/// Sums over all creates.
#[derive(Debug)]
pub struct CreateTally {
    /// Answered with code 0.
    pub acked: u64,
    /// Answered with another code.
    pub refused: BTreeMap<i64, RefusedCalls>,
    /// Sent, but without a readable answer.
    pub unknown: u64,
    /// Why the first of them has none.
    pub unknown_example: Option<String>,
    /// Why a connection gave up, if one did.
    pub gave_up: Option<String>,
    /// Latency of all answered creates, in microseconds.
    pub latency_us: Histogram<u64>,
    /// From the start to the last answer.
    pub took: Duration,
    /// The last due time of an acknowledged create, in Unix seconds.
    pub last_due_s: u64,
    /// Ids of created tasks, evenly taken from the whole run.
    pub ids: Vec<String>,
}

struct Load {
    settings: Settings,
    creates: CreateBodies,
    ledger: Arc<TaskLedger>,
    clock: Arc<dyn Clock>,
    start: Duration,
    start_us: u64,
    turns: Turns,
    tally: RefCell<CreateTally>,
}

/// Creates the tasks of `settings`. The callback URL of a task is `callback_base` and its number. Returns when all requests
/// are answered or given up, or at the interrupt. Must run in a `LocalSet`.
pub async fn run(
    settings: &Settings,
    callback_base: String,
    ledger: &Arc<TaskLedger>,
    clock: &Arc<dyn Clock>,
    interrupt: &Interrupt,
) -> CreateTally {
    let load = Rc::new(Load {
        settings: settings.clone(),
        creates: CreateBodies {
            url: callback_base,
            callback_body: body_of(settings.body_bytes),
            callback_batch: settings.callback_batch,
            delivery: if settings.is_at_most_once {
                r#""delivery":"at_most_once","#
            } else {
                ""
            },
        },
        ledger: Arc::clone(ledger),
        clock: Arc::clone(clock),
        start: clock.monotonic(),
        start_us: wall_us(),
        turns: Turns::new(settings.tasks, interrupt.clone()),
        tally: RefCell::new(CreateTally::new()),
    });
    let nodes: Rc<[Node]> = settings.nodes.clone().into();
    let mut slots = JoinSet::new();
    for number in 0..usize::from(settings.concurrency) {
        let (load, slot) = (Rc::clone(&load), Slot::new(Rc::clone(&nodes), number));
        slots.spawn_local(async move { load.work(slot).await });
    }
    let mut progress = ProgressLine::new("creates", u64::from(settings.tasks), clock);
    loop {
        tokio::select! {
            joined = slots.join_next() => if joined.is_none() { break },
            () = sleep(ProgressLine::TICK) => {
                let tally = load.tally.borrow();
                progress.show(tally.settled(), &tally.trouble());
            }
            () = interrupt.wait() => break,
        }
    }
    progress.finish(load.tally.borrow().settled());
    // The result of a create that is in flight at the interrupt stays unknown.
    slots.shutdown().await;
    load.tally.replace(CreateTally::new())
}

impl Load {
    /// Sends requests on one connection until none is left.
    async fn work(&self, mut slot: Slot) {
        while let Some(turns) = self.turns.take_up_to(self.settings.batch) {
            let started = self.planned_start(turns.start).await;
            let mut last_due_s = 0;
            let answer = slot.call(|node| {
                let now_us = wall_us();
                let dues = turns.clone().map(|index| {
                    let (dues, step_ms) = (self.settings.dues, if self.settings.is_exact { 1 } else { 1_000 });
                    let due_ms = dues.due_ms(step_ms, self.start_us, now_us, index, self.settings.tasks);
                    self.ledger.sent(index, due_ms);
                    last_due_s = due_ms.div_ceil(1_000);
                    (index, due_ms)
                });
                let (path, json) = if self.settings.batch > 1 {
                    ("/v1/tasks:batch", self.creates.batch(dues))
                } else if self.settings.is_exact {
                    (
                        "/v1/tasks",
                        dues.fold(Vec::new(), |_, (index, due_ms)| self.creates.exact(index, due_ms)),
                    )
                } else {
                    (
                        "/xcron/createTask",
                        dues.fold(Vec::new(), |_, (index, due_ms)| {
                            self.creates.single(index, due_ms / 1_000)
                        }),
                    )
                };
                request(node, Method::POST, Uri::from_static(path), json)
            });
            match answer.await {
                Ok(answer) if self.settings.batch > 1 || self.settings.is_exact => {
                    self.answered_all(&turns, last_due_s, started, &answer);
                }
                Ok(answer) => self.answered(turns.start, last_due_s, started, &answer),
                Err(HttpError::Lost(error)) => {
                    let mut tally = self.tally.borrow_mut();
                    turns.for_each(|_| tally.unknown(|| error.clone()));
                }
                Err(error @ HttpError::NotSent(_)) => {
                    self.tally.borrow_mut().gave_up = Some(error.to_string());
                    return;
                }
            }
        }
    }

    /// Waits for the planned time of the create, and returns the start of its latency. If all connections were busy at the
    /// planned time, that time is the start, so that the wait for a slow node counts.
    async fn planned_start(&self, index: u32) -> Duration {
        let now = self.clock.monotonic();
        let Some(rate) = self.settings.rate else {
            return now;
        };
        let planned = self.start + Duration::from_secs_f64(f64::from(index) / rate);
        if planned <= now {
            return planned;
        }
        sleep(planned.saturating_sub(now)).await;
        self.clock.monotonic()
    }

    /// Counts the results of a batch. Each has the latency of its request.
    fn answered_all(&self, turns: &Range<u32>, last_due_s: u64, started: Duration, answer: &[u8]) {
        let now = self.clock.monotonic();
        let mut tally = self.tally.borrow_mut();
        let results = match self.settings.batch {
            1 => creates::result(answer).map(|result| vec![result]),
            _ => creates::results(answer, turns.len()),
        };
        let results = match results {
            Ok(results) => results,
            Err(error) => return turns.clone().for_each(|_| tally.unknown(|| error.clone())),
        };
        let latency_us = micros(now.saturating_sub(started));
        tally
            .latency_us
            .saturating_record_n(latency_us, u64::from(turns.end - turns.start));
        tally.took = now.saturating_sub(self.start);
        for (index, result) in turns.clone().zip(results) {
            self.ledger.answered(index, creates::outcome(&result));
            match result.problem {
                None => {
                    tally.acked += 1;
                    self.keep(&mut tally, index, result.id.map(Into::into));
                }
                Some(problem) => RefusedCalls::count(&mut tally.refused, i64::from(result.status), &problem.detail),
            }
        }
        tally.last_due_s = tally.last_due_s.max(last_due_s);
    }

    /// Keeps some of the ids for the queries.
    fn keep(&self, tally: &mut CreateTally, index: u32, id: Option<Cow<'_, str>>) {
        if self.settings.queries > 0 && index.is_multiple_of(self.settings.tasks.div_ceil(IDS_MAX)) {
            tally.ids.extend(id.map(Into::into));
        }
    }

    fn answered(&self, index: u32, due_s: u64, started: Duration, answer: &[u8]) {
        let now = self.clock.monotonic();
        let mut tally = self.tally.borrow_mut();
        let envelope = match Envelope::parse(answer) {
            Ok(envelope) => envelope,
            Err(error) => return tally.unknown(|| error),
        };
        tally.latency_us.saturating_record(micros(now.saturating_sub(started)));
        tally.took = now.saturating_sub(self.start);
        if envelope.code != 0 {
            let may_be_stored = envelope.code == CODE_MAY_BE_STORED;
            self.ledger.answered(
                index,
                if may_be_stored {
                    CreateAnswer::Unknown
                } else {
                    CreateAnswer::Refused
                },
            );
            let message = envelope.message.unwrap_or_default();
            return RefusedCalls::count(&mut tally.refused, envelope.code, &message);
        }
        self.ledger.answered(index, CreateAnswer::Acked);
        tally.acked += 1;
        tally.last_due_s = tally.last_due_s.max(due_s);
        self.keep(&mut tally, index, envelope.data.and_then(|data| data.task_id));
    }
}

/// A request with a JSON body.
pub fn request(node: &Node, method: Method, path: Uri, json: Vec<u8>) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::new(Bytes::from(json)));
    *request.method_mut() = method;
    *request.uri_mut() = path;
    request.headers_mut().insert(header::HOST, node.host.clone());
    let content_type = header::HeaderValue::from_static("application/json");
    request.headers_mut().insert(header::CONTENT_TYPE, content_type);
    request
}

impl CreateTally {
    fn new() -> Self {
        Self {
            acked: 0,
            refused: BTreeMap::new(),
            unknown: 0,
            unknown_example: None,
            gave_up: None,
            latency_us: new_histogram(),
            took: Duration::ZERO,
            last_due_s: 0,
            ids: Vec::new(),
        }
    }

    fn unknown(&mut self, why: impl FnOnce() -> String) {
        self.unknown += 1;
        self.unknown_example.get_or_insert_with(why);
    }

    pub fn answered(&self) -> u64 {
        self.acked + self.refused.values().map(|refusal| refusal.count).sum::<u64>()
    }

    fn settled(&self) -> u64 {
        self.answered() + self.unknown
    }

    fn trouble(&self) -> String {
        match self.settled() - self.acked {
            0 => String::new(),
            others => format!("{others} refused or unknown"),
        }
    }
}

/// A JSON object of `bytes` bytes. `{}` if `bytes` is too small for a member.
pub fn body_of(bytes: usize) -> String {
    const FRAME: usize = r#"{"pad":""}"#.len();
    match bytes.checked_sub(FRAME) {
        Some(pad) => format!(r#"{{"pad":"{}"}}"#, "x".repeat(pad)),
        None => "{}".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_are_objects_of_the_size_asked_for() {
        for bytes in [10, 11, 64, 5_000] {
            let body = body_of(bytes);
            assert_eq!(body.len(), bytes);
            assert!(
                serde_json::from_str::<BTreeMap<String, String>>(&body).is_ok(),
                "{body}"
            );
        }
        assert_eq!(body_of(9), "{}");
    }
}
