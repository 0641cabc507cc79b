//! More concurrent creates than a group's proposer can hold: some are refused with a time to try again, and no accepted one is
//! lost. And creates that give way to fires.

use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::{BodyExt, Full};
use tower_service::Service;

use super::*;
use xcron_core::history::has_current_rules;
use xcron_storage::wal::{Ended, RunWriter, Writer, WriterStep};
use xcron_types::limits::PROPOSALS_PER_GROUP_MAX;

const CREATES: usize = PROPOSALS_PER_GROUP_MAX + 500;

fn request(number: usize) -> hyper::Request<Full<Bytes>> {
    let body = format!(
        r#"{{"type":2,"format":"4000000000","task_id":"t{number}","callback":{{"url":"http://127.0.0.1:9/"}}}}"#
    );
    let request = hyper::Request::post("/xcron/createTask");
    request.body(Full::new(Bytes::from(body))).expect("a request")
}

fn api_of(node: &Node) -> crate::ApiState {
    crate::ApiState {
        health: node.router.clone(),
        continuity: node.router.clone(),
        risk_monitor: Arc::default(),
        audit: crate::Audit::default(),
        batches: Arc::default(),
        pace: node.dispatcher.pace().clone(),
        busy_threads: Arc::default(),
        searches: node.dispatcher.searches().clone(),
        requests_per_second: 0,
        flow_requests_max: 0,
        tasks: node.router.clone(),
        alerts: node.router.clone(),
        calendars: node.router.clone(),
        test_clock: None,
        directory: node.directory.clone(),
        channels: node.channels.clone(),
        cluster: Arc::new(node.cluster.clone()),
        operations: Arc::default(),
        forecast: Arc::default(),
        jobs: node.jobs(),
        test_calls: node.test_calls.clone(),
        runs: node.router.clone(),
        signing_secrets: Arc::new(|_, _| None),
        clock: node.clock.clone(),
        entropy: node.entropy.clone(),
        secret: ClusterSecret::generate(node.entropy.as_ref()).1,
        node_readiness: watch::channel(Readiness::Ready).1,
        readiness: watch::channel(Readiness::Ready).1,
        metrics_text: node.metrics_text(),
        metrics: node.metrics.api.clone(),
        events: node.dispatcher.events().clone(),
    }
}

/// Runs the log's writer on the test's own thread.
#[derive(Debug)]
struct SameThread;

impl RunWriter for SameThread {
    fn start(&self, mut writer: Writer, ended: Ended) -> std::io::Result<()> {
        tokio::spawn(async move {
            while writer.step(Some(Duration::ZERO)) != WriterStep::Ended {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            ended(writer.finish());
        });
        Ok(())
    }
}

/// With one thread, every create has asked for a place before the first is written.
#[tokio::test]
async fn above_its_limit_a_group_refuses_with_1009_and_retry_after() {
    let fixture = Fixture::new();
    let config = Config {
        data: fixture.directory.path().to_owned(),
        groups: GroupCount::new(1).expect("a divisor"),
        ..Config::default()
    };
    let mut world = open(&config).await.expect("opens");
    world.log.runner = Arc::new(SameThread);
    let node = Node::start(config, world).await.expect("starts");
    node.all_led().await;
    // The entry that begins the current rules would take one of the proposer's places.
    for group in node.groups.with_tasks().collect::<Vec<_>>() {
        wait_until("the rules have begun", || {
            has_current_rules(group.store().as_ref()) == Ok(true)
        })
        .await;
    }

    let app = crate::open(crate::app(api_of(&node)));
    let create = async |number| {
        let answer = app.clone().call(request(number)).await.expect("infallible");
        let retry_after = answer.headers().get("retry-after").cloned();
        let body = answer.into_body().collect().await.expect("a body").to_bytes();
        let json: serde_json::Value = serde_json::from_slice(&body).expect("JSON");
        (json, retry_after)
    };
    let answers = tokio::task::unconstrained(join_all((0..CREATES).map(create))).await;
    let code = |(json, _): &(serde_json::Value, _)| json["code"].as_u64().expect("an envelope");
    let taken = answers.iter().filter(|answer| code(answer) == 0).count();
    assert!(taken >= PROPOSALS_PER_GROUP_MAX, "{taken} taken");
    let (last, refused) = answers
        .iter()
        .enumerate()
        .find(|(_, answer)| code(answer) != 0)
        .expect("at least one was refused");
    assert_eq!(code(refused), 1009, "{refused:?}");
    assert_eq!(refused.1.as_ref().expect("Retry-After"), "1");
    let message = refused.0["message"].as_str().expect("a message");
    assert!(message.contains("proposals_per_group"), "{message}");
    assert!(answers.iter().all(|answer| [0, 1009].contains(&code(answer))));
    let refused = CREATES - taken;
    assert_eq!(
        node.groups.iter().map(|group| group.pending()).sum::<u64>(),
        taken as u64,
        "{refused} refused"
    );
    assert_eq!(code(&create(last).await), 0, "there is room again");
    stop(node).await;
}

#[tokio::test]
async fn after_a_late_timer_creates_and_batches_give_way_and_deletes_do_not() {
    let fixture = Fixture::new();
    let (node, router) = fixture.start().await;
    let (pace, began) = (node.dispatcher.pace().clone(), node.clock.monotonic());
    // Asked for the time before the timer, the pace has not relaxed since.
    let is_slowed = || (0..2).any(|_| !pace.wait_in("default", 1_000, began).is_zero());
    for round in (0..100).take_while(|_| !is_slowed()) {
        create(&router, &format!("due{round}"), fixture.task("due", 200, "ok")).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        // The only thread of the runtime is not free at the due time.
        std::thread::sleep(Duration::from_millis(300));
        fixture.wait_for_attempts(round + 1).await;
    }
    assert!(is_slowed());
    // From here on it does not relax at all.
    let later = began + Duration::from_hours(1);
    pace.note_lag(Duration::MAX, later);
    let (app, waited) = (crate::open(crate::app(api_of(&node))), &node.metrics.api.give_way);
    let task = r#"{"schedule":{"after":"1d"},"callback":{"url":"http://127.0.0.1:9/"}}"#;
    for (method, path, body, waits) in [
        ("POST", "/v1/tasks", task.to_owned(), true),
        ("POST", "/v1/tasks:batch", format!("[{task}]"), true),
        ("DELETE", "/v1/tasks/due0", String::new(), false),
    ] {
        pace.wait_in("default", 1, later);
        let (before, request) = (waited.get(), hyper::Request::builder().method(method).uri(path));
        let request = request.body(Full::new(Bytes::from(body))).expect("a request");
        let answer = app.clone().call(request).await.expect("infallible");
        assert!(answer.status().is_success(), "{path}: {answer:?}");
        answer.into_body().collect().await.expect("a body");
        assert_eq!(waited.get() > before, waits, "{path}");
    }
    stop(node).await;
}
