//! Long jobs on one node, through its API.

use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use super::*;
use crate::tests::{Answer, request, send};
use xcron_core::op::job::JobTicket;
use xcron_outbound::deliver::{Exchanging, Extras, ReportTo};
use xcron_runtime::events::Event;
use xcron_types::jobs::REPORTS_PATH;
use xcron_types::limits::{JOB_OUTPUT_BYTES_MAX, REPORTS_PER_SECOND_MAX};

/// Answers 202, and notes the task and the headers of each job.
#[derive(Clone, Debug, Default)]
struct Receiver(Arc<Mutex<Vec<(String, ReportTo)>>>);

impl Deliver for Receiver {
    fn is_ready(&self, _: &Arc<str>) -> Ready {
        Box::pin(std::future::ready(true))
    }

    fn deliver(&self, _: Attempt, may_send: MaySend) -> Delivering {
        let answer = TargetAnswer::Status {
            code: 202,
            retry_after_ms: None,
            wish: Wish::Nothing,
        };
        let ended = Delivered::Ended { answer, is_sent: true };
        Box::pin(std::future::ready(if may_send() {
            ended
        } else {
            Delivered::Withdrawn
        }))
    }

    fn exchange(&self, attempt: Attempt, extras: Extras, may_send: MaySend) -> Exchanging {
        let (jobs, task) = (self.0.clone(), attempt.task_id.id().to_owned());
        let delivering = self.deliver(attempt, may_send);
        Box::pin(async move {
            let delivered = delivering.await;
            let to = extras
                .report_to
                .filter(|_| matches!(delivered, Delivered::Ended { .. }));
            jobs.lock().extend(to.map(|to| (task, *to)));
            (delivered, None)
        })
    }
}

/// Its monotonic time stands still, so a rate limit is never refilled.
#[derive(Debug, Default)]
struct Frozen(SystemClock);

impl Clock for Frozen {
    fn wall_ms(&self) -> u64 {
        self.0.wall_ms()
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

struct Served {
    node: Node,
    app: crate::App,
    receiver: Receiver,
    _directory: tempfile::TempDir,
}

async fn until<T>(mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let found = async {
        loop {
            if let Some(found) = look().await {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(2), found)
        .await
        .expect("it happens")
}

fn job(completion: &Value) -> Value {
    json!({"schedule": {"after": "0s"}, "callback": {"url": "http://jobs.test/", "completion": completion}})
}

impl Served {
    async fn start() -> Self {
        Self::start_with(Config::default()).await
    }

    async fn start_with(config: Config) -> Self {
        let (directory, receiver) = (tempfile::tempdir().expect("a temporary directory"), Receiver::default());
        let config = Config {
            data: directory.path().to_owned(),
            groups: GroupCount::new(4).expect("a divisor"),
            ..config
        };
        let mut world = open(&config).await.expect("opens");
        world.deliver = Arc::new(receiver.clone());
        let mut node = Node::start(config, world).await.expect("starts");
        node.all_led().await;
        // A real node is not ready before that.
        until(async || xcron_cluster::router::DirectoryCalls::known(&*node.directory)).await;
        node.clock = Arc::new(Frozen::default());
        let secret = node.dispatcher.report_urls().secret.clone();
        let app = node.api(&Verdicts::new(Readiness::Ready), &Basics::of_this_machine(), secret);
        node.clock = Arc::new(SystemClock::default());
        Self {
            app: crate::open(crate::app(app)),
            node,
            receiver,
            _directory: directory,
        }
    }

    async fn call(&self, method: Method, path: &str, body: &Value) -> Answer {
        let request = request(method, path).body(body.to_string().into());
        send(&self.app, request.expect("a request")).await
    }

    async fn ok(&self, method: Method, path: &str, body: &Value) -> Value {
        let answer = self.call(method, path, body).await;
        assert!(answer.status.is_success(), "{path}: {}", answer.text);
        answer.json()
    }

    async fn task_with(&self, id: &str, pointer: &str) -> Value {
        let path = format!("/v1/tasks/{id}");
        until(async || self.ok(Method::GET, &path, &json!({})).await.pointer(pointer).cloned()).await
    }

    /// The task and the report path of the job with this number, from 0.
    async fn started(&self, number: usize) -> (String, String) {
        let (task, to) = until(async || self.receiver.0.lock().get(number).cloned()).await;
        (
            task,
            to.url[to.url.find(REPORTS_PATH).expect("a report URL")..].to_owned(),
        )
    }

    /// Creates the task `t`, and returns the report path of its running job.
    async fn run(&self, task: &Value) -> String {
        self.ok(Method::PUT, "/v1/tasks/t", task).await;
        self.task_with("t", "/running/0").await;
        self.started(0).await.1
    }

    fn has_metric(&self, line: &str) -> bool {
        self.node.metrics_text()().lines().any(|found| found == line)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_shows_its_progress_and_ends_with_its_output_and_an_event() {
    let served = Served::start().await;
    let path = served.run(&job(&json!({"timeout": "2h"}))).await;
    let heartbeat = json!({"status": "running", "progress": 0.4, "message": "batch 2"});
    assert_eq!(
        served.ok(Method::POST, &path, &heartbeat).await,
        json!({"cancel": false})
    );
    let running = served.task_with("t", "/running/0").await;
    assert_eq!(
        (&running["progress"], &running["message"]),
        (&json!(0.4), &json!("batch 2"))
    );
    assert!(served.has_metric("xcron_jobs_running 1"));

    let mut events = served.node.dispatcher.events().listen();
    served
        .ok(Method::POST, &path, &json!({"status": "failed", "output": "locked"}))
        .await;
    let history = served.ok(Method::GET, "/v1/tasks/t/fires", &json!({})).await;
    let fire = &history["fires"][0];
    assert_eq!(
        (&fire["reason"], &fire["fire_id"]),
        (&json!("job_failed"), &running["fire_id"])
    );
    assert_eq!(fire["log"][0]["report"]["output"], "locked");
    let told = std::iter::from_fn(|| events.try_recv().ok());
    assert_eq!(told.filter(|event| matches!(**event, Event::Fire { .. })).count(), 1);
    assert!(served.has_metric("xcron_jobs_running 0"));
    assert!(served.has_metric(r#"xcron_job_failures_total{reason="job_failed"} 1"#));
    stop(served.node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_202_accepts_a_job_whatever_success_lists() {
    let served = Served::start().await;
    let mut task = job(&json!({"timeout": "2h"}));
    task["callback"]["success"] = json!([200]);
    served.run(&task).await;
    assert_eq!(served.task_with("t", "/running/0/attempts").await, 1);
    stop(served.node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forged_foreign_or_expired_url_changes_nothing_and_is_counted() {
    let served = Served::start().await;
    let path = served.run(&job(&json!({"timeout": "2h"}))).await;
    let urls = served.node.dispatcher.report_urls().clone();
    let ticket = urls.open_restored(&path[REPORTS_PATH.len()..], || 0).expect("its own");
    let mut foreign = urls.clone();
    foreign.cluster ^= 1;
    for (token, code) in [
        (ticket.fire_id().to_string(), "bad_report_url"),
        (foreign.token_in("default", &ticket), "bad_report_url"),
        (
            urls.token_in("default", &JobTicket { expire_ms: 1, ..ticket }),
            "report_url_expired",
        ),
    ] {
        let path = format!("{REPORTS_PATH}{token}");
        let answer = served.call(Method::POST, &path, &json!({"status": "failed"})).await;
        assert_eq!(
            (answer.status, &answer.json()["code"]),
            (StatusCode::FORBIDDEN, &json!(code))
        );
    }
    assert_eq!(served.task_with("t", "/outcomes").await, json!([]));
    assert!(served.has_metric(r#"xcron_job_reports_total{result="forged"} 2"#));
    assert!(served.has_metric(r#"xcron_job_reports_total{result="expired"} 1"#));
    stop(served.node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_report_is_refused_with_its_field() {
    let served = Served::start().await;
    let path = served.run(&job(&json!({"timeout": "2h"}))).await;
    let long = "x".repeat(JOB_OUTPUT_BYTES_MAX + 1);
    for (report, status, field) in [
        (json!({}), 400, "status"),
        (json!({"status": "done"}), 400, "status"),
        (json!({"status": "running", "progress": 40}), 400, "progress"),
        (json!({"status": "failed", "message": long}), 413, "message"),
    ] {
        let answer = served.call(Method::POST, &path, &report).await;
        assert!(
            answer.status == status && answer.text.contains(field),
            "{}",
            answer.text
        );
    }
    let largest = json!({"status": "failed", "output": "\u{1}".repeat(JOB_OUTPUT_BYTES_MAX)});
    assert_eq!(served.ok(Method::POST, &path, &largest).await, json!({"cancel": false}));
    stop(served.node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_heartbeats_is_throttled_but_the_outcome_gets_through() {
    let served = Served::start().await;
    let (path, heartbeat) = (
        served.run(&job(&json!({"timeout": "2h"}))).await,
        json!({"status": "running"}),
    );
    for _ in 0..REPORTS_PER_SECOND_MAX {
        served.ok(Method::POST, &path, &heartbeat).await;
    }
    assert_eq!(served.call(Method::POST, &path, &heartbeat).await.status, 429);
    served.ok(Method::POST, &path, &json!({"status": "succeeded"})).await;
    stop(served.node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_is_stored_without_the_secrets_of_its_request() {
    let served = Served::start().await;
    let mut task = job(&json!({"timeout": "2h"}));
    task["callback"]["headers"] = json!({"authorization": "Bearer hunter22"});
    let path = served.run(&task).await;
    let report = json!({"status": "failed", "output": format!("KEY=hunter22 URL={path}")});
    served.ok(Method::POST, &path, &report).await;
    let history = served.ok(Method::GET, "/v1/tasks/t/fires", &json!({})).await;
    assert_eq!(
        history["fires"][0]["log"][0]["report"]["output"],
        "KEY=*** URL=/v1/reports/***"
    );
    stop(served.node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelling_a_run_is_idempotent_with_a_key_and_tells_the_job() {
    let served = Served::start().await;
    let (path, cancel) = (
        served.run(&job(&json!({"timeout": "2h"}))).await,
        "/v1/tasks/t/cancel-run",
    );
    let other = served
        .call(Method::POST, cancel, &json!({"fire_id": "0".repeat(32)}))
        .await;
    assert_eq!(other.json()["code"], "not_running");
    for (key, status) in [("a", 200), ("a", 200), ("b", 409)] {
        let request = request(Method::POST, cancel).header("idempotency-key", key);
        let answer = send(&served.app, request.body(String::new().into()).expect("a request")).await;
        assert_eq!(answer.status, status, "{}", answer.text);
    }
    assert_eq!(served.task_with("t", "/outcomes/0/verdict").await, "cancelled");
    assert_eq!(
        served.ok(Method::POST, &path, &json!({"status": "running"})).await,
        json!({"cancel": true})
    );
    stop(served.node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_times_out_while_its_flow_is_paused_and_its_task_waits_there() {
    let served = Served::start().await;
    let mut task = job(&json!({"timeout": "2h", "heartbeat": "2s"}));
    task["flow"] = json!("night");
    served.ok(Method::PUT, "/v1/tasks/t", &task).await;
    served.started(0).await;
    served.ok(Method::POST, "/v1/flows/night/pause", &json!({})).await;
    served.ok(Method::POST, "/v1/tasks/t/run", &json!({})).await;
    assert_eq!(served.task_with("t", "/outcomes/0/reason").await, "heartbeat_lost");
    stop(served.node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn running_jobs_fill_the_concurrency_of_their_flow_but_hold_no_slot() {
    let served = Served::start().await;
    served
        .ok(Method::PUT, "/v1/flows/night", &json!({"concurrency": 2}))
        .await;
    until(async || {
        served
            .has_metric(r#"xcron_flow_waiting{flow="default/night"} 0"#)
            .then_some(())
    })
    .await;
    let mut task = job(&json!({"timeout": "2h"}));
    task["flow"] = json!("night");
    for number in 0..6 {
        served.ok(Method::PUT, &format!("/v1/tasks/t{number}"), &task).await;
    }
    for ended in 0..4 {
        served.started(ended + 1).await;
        until(async || (served.node.dispatcher.load() == (4 - ended, 0)).then_some(())).await;
        // The flow asks for a place many times meanwhile.
        tokio::time::sleep(Duration::from_millis(300)).await;
        assert_eq!(served.receiver.0.lock().len(), ended + 2);
        let (_, path) = served.started(ended).await;
        served.ok(Method::POST, &path, &json!({"status": "succeeded"})).await;
    }
    stop(served.node).await;
}

fn remote(public_url: &str) -> Config {
    Config {
        listen: ([192, 0, 2, 1], 8_000).into(),
        allow_remote: true,
        public_url: public_url.parse().expect("origins"),
        ..Config::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn off_loopback_completion_needs_public_url_in_every_kind_of_write() {
    let served = Served::start_with(remote("")).await;
    let plain = json!({"schedule": {"after": "1h"}, "callback": {"url": "http://jobs.test/"}});
    served.ok(Method::PUT, "/v1/tasks/t", &plain).await;
    let task = job(&json!({"timeout": "2h"}));
    for (method, path) in [
        (Method::POST, "/v1/tasks"),
        (Method::POST, "/v1/tasks?dry_run=true"),
        (Method::PUT, "/v1/tasks/t"),
        (Method::PATCH, "/v1/tasks/t"),
    ] {
        let answer = served.call(method, path, &task).await;
        assert_eq!(
            (answer.status.as_u16(), &answer.json()["code"]),
            (422, &json!("no_public_url"))
        );
    }
    let batch = served.call(Method::POST, "/v1/tasks:batch", &json!([task])).await;
    assert!(batch.text.contains("no_public_url"), "{}", batch.text);
    served
        .ok(Method::PATCH, "/v1/tasks/t", &json!({"callback": {"completion": null}}))
        .await;
    stop(served.node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_origins_are_those_of_public_url() {
    let served = Served::start_with(remote("https://a.example,https://b.example")).await;
    let path = served.run(&job(&json!({"timeout": "2h"}))).await;
    let (_, to) = served.receiver.0.lock()[0].clone();
    assert_eq!(to.url, format!("https://a.example{path}"));
    assert_eq!(to.origins, "https://a.example,https://b.example");
    stop(served.node).await;
}
