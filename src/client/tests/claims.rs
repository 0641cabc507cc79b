//! Claims, stopping and test calls of long jobs.

use std::future::ready;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::HeaderMap;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::tests::{Script, Step, ok, reject, respond};
use crate::{Claim, JobHeaders, Receiver, Reporter};
use xcron_types::problem::Code;
use xcron_types::webhook::TEST_ID_PREFIX;

const WON: &str = r#"{"cancel":false,"fence":7}"#;
const CANCEL: &str = r#"{"cancel":true}"#;

fn headers(id: &str, attempt: u8) -> HeaderMap {
    let url = format!("http://a/v1/reports/{id}.{attempt}");
    let headers = [
        ("webhook-id", id),
        ("xcron-report-url", &url),
        ("xcron-task-id", "t"),
        ("xcron-due", "2027-01-01T00:00:00Z"),
        ("xcron-generation", "1"),
    ];
    HeaderMap::from_iter(headers.map(|(name, value)| (name.parse().expect("a name"), value.parse().expect("a value"))))
}

fn job(attempt: u8) -> JobHeaders {
    JobHeaders::parse(&headers("ab12", attempt)).expect("valid")
}

fn node(steps: impl IntoIterator<Item = Step>) -> (Script, Reporter) {
    let script = Script::new(steps);
    let reporter = Reporter::with_settings(&script.builder(&[]), ["a"]).expect("valid");
    (script, reporter)
}

/// This field of each report.
fn sent(script: &Script, field: &str) -> Vec<Value> {
    script.each(|request| serde_json::from_slice::<Value>(request.body()).expect("JSON")[field].take())
}

fn has_one_claimant(script: &Script) -> bool {
    let claimants = sent(script, "claimant");
    (claimants.iter()).all(|claimant| claimant.is_string() && *claimant == claimants[0])
}

/// Takes so long, and returns the fence.
async fn work(claim: Claim, seconds: u64) -> Result<String, String> {
    sleep(Duration::from_secs(seconds)).await;
    Ok(format!("{:?}", claim.fence()))
}

/// The status of the response to a job whose handler fails.
async fn receive(receiver: &Receiver, reporter: &Reporter, id: &str) -> u16 {
    let (headers, now) = (headers(id, 1), SystemTime::UNIX_EPOCH);
    let response = receiver.receive_job(&headers, Bytes::new(), now, reporter, |_, _| ready(Err("locked")));
    let status = response.await.status().as_u16();
    sleep(Duration::from_secs(20)).await;
    status
}

#[tokio::test(start_paused = true)]
async fn a_claim_without_a_response_is_repeated_and_the_work_gets_the_fence() {
    let (script, reporter) = node([Step::Interrupt, ok(WON), ok(WON)]);
    let result = reporter.run_claimed(&job(1), |claim| work(claim, 0)).await;
    assert!(result.expect("reported").is_some() && has_one_claimant(&script));
    assert_eq!(sent(&script, "output")[2], "Some(7)");
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_job_sends_heartbeats_until_its_last_claim_is_dropped() {
    let (script, reporter) = node([WON, CANCEL, CANCEL, CANCEL].map(ok));
    let detached = async |claim| tokio::spawn(work(claim, 25)).await.expect("no panic");
    assert_eq!(reporter.run_claimed(&job(1), detached).await.expect("stopped"), None);
    assert_eq!(sent(&script, "status"), ["running", "running", "running", "failed"]);
    assert!(
        sent(&script, "output")[3]
            .to_string()
            .contains(&format!("(pid {})", std::process::id()))
    );
}

#[tokio::test(start_paused = true)]
async fn a_rerun_moves_the_running_execution_to_its_url() {
    let (script, reporter) = node([WON; 3].map(ok));
    let run = async |attempt: u8| {
        sleep(Duration::from_secs(attempt.into())).await;
        let result = reporter.run_claimed(&job(attempt), |claim| work(claim, 5)).await;
        result.expect("reported").is_some()
    };
    assert_eq!(tokio::join!(run(1), run(2)), (true, false));
    assert!(has_one_claimant(&script) && script.urls()[2].ends_with("ab12.2"));
}

#[tokio::test(start_paused = true)]
async fn neither_a_lost_claim_nor_a_failure_is_remembered() {
    let (receiver, (script, reporter)) = (Receiver::unsigned(), node([CANCEL, WON, WON, WON, WON].map(ok)));
    for _ in 0..3 {
        assert_eq!(receive(&receiver, &reporter, "ab12").await, 202);
    }
    assert_eq!(
        sent(&script, "status"),
        ["running", "running", "failed", "running", "failed"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_job_is_not_accepted_without_a_response_to_its_claim() {
    for steps in [vec![reject(Code::BadReportUrl, &[])], vec![Step::Hang, ok(CANCEL)]] {
        assert_eq!(receive(&Receiver::unsigned(), &node(steps).1, "ab12").await, 503);
    }
}

#[tokio::test(start_paused = true)]
async fn a_test_call_is_never_claimed_and_reaches_only_a_handler_that_wants_it() {
    let (script, reporter) = node([]);
    for (receiver, status) in [
        (Receiver::unsigned(), 200),
        (Receiver::unsigned().with_test_calls(), 500),
    ] {
        assert_eq!(receive(&receiver, &reporter, TEST_ID_PREFIX).await, status);
    }
    let job = JobHeaders::parse(&headers(TEST_ID_PREFIX, 1)).expect("valid");
    assert_eq!(reporter.run(&job, ready(Err("ran"))).await.expect("skipped"), None);
    assert_eq!(script.hosts(), "");
}

const KEPT: &str = r#"{"kept":true}"#;

/// Runs a job that logs `text` and then works for so long.
async fn log_and_work(reporter: &Reporter, text: &str, seconds: u64) {
    let handle = async |claim: Claim| {
        claim.log(text);
        work(claim, seconds).await
    };
    reporter.run_claimed(&job(1), handle).await.expect("reported");
}

#[tokio::test(start_paused = true)]
async fn an_unchanged_log_is_repeated_apart_from_heartbeats_and_precedes_the_result() {
    let (script, reporter) = node([WON, KEPT, KEPT, WON, WON].map(ok));
    log_and_work(&reporter, "a\nb", 11).await;

    let outputs = json!([null, "a\nb\n", "a\nb\n", null, "a\nb\nSome(7)"]);
    assert_eq!(json!(sent(&script, "output")), outputs);
    assert!(script.urls()[1].ends_with("/v1/reports/ab12.1/output"));
    assert!(has_one_claimant(&script));
}

#[tokio::test(start_paused = true)]
async fn a_long_log_is_cut_at_a_line_and_keeps_its_line_count() {
    let (script, reporter) = node([WON, KEPT, WON].map(ok));
    log_and_work(&reporter, &"料金表\n".repeat(9_000), 1).await;

    assert_eq!(sent(&script, "lines")[1], 9_000);
    for output in &sent(&script, "output")[1..] {
        let output = output.as_str().expect("text");
        assert!(output.len() <= 16 << 10);
        assert!(output.starts_with("[earlier output omitted]\n料金表\n"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_refuses_the_log_still_gets_heartbeats_and_the_result() {
    let (script, reporter) = node([ok(WON), respond(404, &[], &[]), ok(WON), ok(WON)]);
    log_and_work(&reporter, "a", 15).await;

    assert_eq!(
        json!(sent(&script, "status")),
        json!(["running", null, "running", "succeeded"])
    );
}

#[tokio::test(start_paused = true)]
async fn only_the_log_moves_to_the_next_origin_when_its_request_hangs() {
    let script = Script::new([ok(WON), Step::Hang, Step::Hang, ok(WON)]);
    let reporter = Reporter::with_settings(&script.builder(&[]), ["a", "b"]).expect("valid");
    log_and_work(&reporter, "a", 4).await;

    assert_eq!(script.hosts(), "aaba");
}
