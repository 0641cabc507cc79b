//! The receivers and the chats of a world, which record what they see. The case with the number N has the host `cN.test`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::Value;

use crate::case::{Case, FIRST_DUE, Meanwhile, TaskKind, Trouble};
use crate::model::TIMEOUT;
use xcron_core::features::alerts::channel::{Channel, Sent};
use xcron_core::features::alerts::message::AlertMessage;
use xcron_core::reason::NoAnswer;
use xcron_core::retry::{TargetAnswer, Wish};
use xcron_outbound::channels::Messenger;
use xcron_outbound::deliver::{Attempt, Deliver, Delivered, Delivering, Exchanging, Extras, MaySend};
use xcron_sim::history::START_WALL_MS;

const RESPONSE_TIME: Duration = Duration::from_millis(20);

/// A request that has reached a receiver. Times are in seconds after the start of the world.
#[derive(Clone, Debug)]
pub struct Request {
    pub due: u64,
    pub time: u64,
    pub webhook_id: String,
    pub has_done_the_work: bool,
}

/// The observations of the receiver and the chat for one case.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    pub requests: Vec<Request>,
    /// When each message of the case's alert rule was written.
    pub messages: Vec<u64>,
}

#[derive(Clone, Debug)]
pub struct Outside {
    cases: Arc<[Case]>,
    pub seen: Arc<Mutex<Vec<Seen>>>,
    /// The report URLs of the accepted jobs, which the world completes.
    pub accepted_jobs: Arc<Mutex<Vec<String>>>,
}

impl Outside {
    pub fn new(cases: &[Case]) -> Self {
        Self {
            cases: cases.into(),
            seen: Arc::new(Mutex::new(vec![Seen::default(); cases.len()])),
            accepted_jobs: Arc::default(),
        }
    }

    async fn respond(self, attempt: Attempt, extras: Extras, may_send: MaySend) -> Delivered {
        let host = attempt.url.split(['/', '.']).nth(2).unwrap_or_default();
        let number = number_in(host).expect("the host of a case");
        let case = self.cases[number];
        let time = seconds(attempt.now_ms);

        let is_other_task = attempt.task_id.id().starts_with("other");
        let is_spared = is_other_task && case.meanwhile == Meanwhile::OthersSucceed;
        let trouble = (case.times.covers(time) && !is_spared).then_some(case.trouble);
        if trouble == Some(Trouble::NoConnection) {
            return no_response(NoAnswer::Refused, false);
        }
        if !extras.make_claim().await || !may_send() {
            return Delivered::Withdrawn;
        }

        if !is_other_task {
            self.seen.lock()[number].requests.push(Request {
                due: due_time(&case, &attempt),
                time,
                webhook_id: attempt.fire_id.to_string(),
                has_done_the_work: !matches!(trouble, Some(Trouble::Status(_) | Trouble::Hang)),
            });
        }

        let code = match (trouble, extras.report_to) {
            (Some(Trouble::Hang), _) => {
                tokio::time::sleep(Duration::from_secs(TIMEOUT)).await;
                return no_response(NoAnswer::Timeout, true);
            }
            (Some(Trouble::Status(code)), _) => code,
            (_, Some(report_to)) => {
                self.accepted_jobs.lock().push(report_to.url);
                202
            }
            (_, None) => 200,
        };
        tokio::time::sleep(RESPONSE_TIME).await;
        let answer = TargetAnswer::Status {
            code,
            retry_after_ms: None,
            wish: Wish::Nothing,
        };
        Delivered::Ended { answer, is_sent: true }
    }
}

impl Deliver for Outside {
    fn deliver(&self, attempt: Attempt, may_send: MaySend) -> Delivering {
        Box::pin(self.clone().respond(attempt, Extras::default(), may_send))
    }

    fn exchange(&self, attempt: Attempt, extras: Extras, may_send: MaySend) -> Exchanging {
        let responding = self.clone().respond(attempt, extras, may_send);
        Box::pin(async move { (responding.await, None) })
    }
}

impl Messenger for Outside {
    fn send(&self, _key: &str, _channel: &Channel, message: &AlertMessage) -> BoxFuture<'static, Sent> {
        if let Some(number) = number_in(&message.rule) {
            self.seen.lock()[number].messages.push(seconds(message.created_ms));
        }
        Box::pin(async { Ok("ok".to_owned()) })
    }
}

fn no_response(kind: NoAnswer, is_sent: bool) -> Delivered {
    let answer = TargetAnswer::None { kind };
    Delivered::Ended { answer, is_sent }
}

/// The number of the case with the name `cN`.
fn number_in(name: &str) -> Option<usize> {
    name.strip_prefix('c')?.parse().ok()
}

fn seconds(wall_ms: u64) -> u64 {
    (wall_ms - START_WALL_MS) / 1_000
}

/// The due time whose work the request asks for. A period names the end of its hour, because it may be run at any time.
fn due_time(case: &Case, attempt: &Attempt) -> u64 {
    if case.task != TaskKind::Period {
        return seconds(attempt.due_ms);
    }

    let body: Value = serde_json::from_slice(&attempt.body).expect("JSON");
    let end: u64 = body["end"]
        .as_str()
        .and_then(|end| end.parse().ok())
        .expect("Unix time");
    seconds(end * 1_000) + FIRST_DUE
}
