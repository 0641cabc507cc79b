//! `GET /v1/runs` and `GET /v1/stats`: what they make of the groups' responses, and their errors.

use super::*;
use xcron_cluster::router::Missing;
use xcron_cluster::router::runs::{FoundRuns, ListedRun, Period, RunCalls, RunCounts, RunList, RunSelection, RunStage};
use xcron_core::features::runs::RunSummary;
use xcron_core::reason::Reason;
use xcron_core::task::{FireKey, Outcome, Verdict};
use xcron_types::id::GroupId;

/// One failed run on each page, a list that was cut an hour ago, and a group that is missing.
pub(super) struct FakeRuns;

fn missing() -> Vec<Missing> {
    let (group, reason) = (GroupId(2), "no leader".to_owned());
    vec![Missing { group, reason }]
}

impl RunCalls for FakeRuns {
    fn list_runs<'r>(&'r self, _: &'r RunSelection, from: Vec<u8>, _: usize) -> BoxFuture<'r, CallResult<RunList>> {
        let run = ListedRun {
            position: from.clone(),
            summary: RunSummary {
                task: TaskId::parse("a").expect("valid"),
                started_ms: Some(NOW_MS - 700),
                target: xcron_core::target::Target::default(),
                origin: Some("http://h".to_owned()),
                labels: Vec::new(),
                excerpt: "ledger is locked".to_owned(),
            },
            stage: RunStage::Finished(Outcome {
                fire: FireKey::scheduled(NOW_MS - 1_500),
                revision: 1,
                count: 1,
                attempts: 2,
                verdict: Verdict::Failed,
                reason: Reason::Http(500),
                is_sent: true,
                at_ms: NOW_MS - 500,
                edits: 0,
                has_reported_doubt: false,
            }),
        };
        let found = FoundRuns {
            runs: vec![run],
            next: from.is_empty().then(|| vec![0, 255, b' ']),
            truncated_ms: NOW_MS - 3_600_500,
        };
        let missing = missing();
        Box::pin(std::future::ready(Ok(RunList {
            found,
            missing,
            ..RunList::default()
        })))
    }

    fn count_runs<'r>(&'r self, period: &'r Period) -> BoxFuture<'r, CallResult<RunCounts>> {
        let (last_ms, missing) = (NOW_MS - NOW_MS % period.step_ms, missing());
        let buckets = [(last_ms - period.step_ms, [1, 2, 3, 4]), (last_ms, [5, 0, 0, 0])].into();
        Box::pin(std::future::ready(Ok(RunCounts {
            buckets,
            missing,
            ..RunCounts::default()
        })))
    }
}

#[tokio::test]
async fn a_page_has_its_runs_and_says_what_it_lacks() {
    let (app, _readiness) = app_with(FakeTasks::default());
    let page = get(&app, "/v1/runs").await.json();
    let fire_id = FireKey::scheduled(NOW_MS - 1_500).id(TaskId::parse("a").expect("valid").key(), 1);
    let run = json!({
        "task": "a", "namespace": "default", "status": "finished", "verdict": "failed", "reason": "http_500",
        "fire_id": fire_id.to_string(), "trigger": "schedule", "dues": 1, "attempts": 2, "due_at": "2026-02-28T23:59:59.000Z",
        "started_at": "2026-02-28T23:59:59.800Z", "ended_at": "2026-03-01T00:00:00.000Z", "duration_ms": 200, "target": "http://h",
        "excerpt": "ledger is locked",
    });
    assert_eq!(page["runs"], json!([run]));
    assert_eq!(page["truncated_before"], "2026-02-28T23:00:00.000Z");
    assert_eq!(page["incomplete"], json!([{"group": 2, "reason": "no leader"}]));
    let recent = get(&app, "/v1/runs?since=2026-02-28T23:00:00Z").await.json();
    assert_eq!(recent.get("truncated_before"), None);
}

#[tokio::test]
async fn a_token_continues_only_its_own_list() {
    let (app, _readiness) = app_with(FakeTasks::default());
    let first = get(&app, "/v1/runs?verdict=failed").await.json();
    let token = first["next_page_token"].as_str().expect("a token");
    let last = get(&app, &format!("/v1/runs?verdict=failed&page_token={token}")).await;
    assert_eq!(
        (last.status, &last.json()["next_page_token"]),
        (StatusCode::OK, &Value::Null)
    );
    for other in ["verdict=skipped", "verdict=failed&namespace=shop"] {
        let answer = get(&app, &format!("/v1/runs?{other}&page_token={token}")).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{other}");
    }
}

#[tokio::test]
async fn a_bad_filter_is_refused_with_its_name() {
    let (app, _readiness) = app_with(FakeTasks::default());
    for (path, cause) in [
        ("runs?status=done", r#"must be "running", "retrying" or "finished""#),
        ("runs?status=running&verdict=failed", "`status=finished`"),
        ("runs?verdict=good", "verdict"),
        ("runs?task=a/b", "`task`"),
        ("runs?target=http://h/path", "`target`"),
        ("runs?since=2026-01-02T00:00:00Z&until=2026-01-01T00:00:00Z", "`since`"),
        ("stats?step=1s", "`step`"),
        ("tasks?health=good", r#"invalid `health`: must be "scheduled""#),
    ] {
        let answer = get(&app, &format!("/v1/{path}")).await;
        let detail = answer.json()["detail"].as_str().map_or_default(str::to_owned);
        assert!(
            answer.status == StatusCode::BAD_REQUEST && detail.contains(cause),
            "{path}: {detail}"
        );
    }
}

#[tokio::test]
async fn stats_have_every_bucket_and_the_total() {
    let (app, _readiness) = app_with(FakeTasks::default());
    let stats = get(&app, "/v1/stats?since=2026-02-28T23:52:10Z&step=5m").await.json();
    let bucket = |at: &str, [delivered, failed, skipped, cancelled]: [u64; 4]| json!({"at": at, "delivered": delivered, "failed": failed, "skipped": skipped, "cancelled": cancelled});
    let expected = json!({
        "since": "2026-02-28T23:52:00.000Z", "until": "2026-03-01T00:01:00.000Z", "step": "5m",
        "total": {"delivered": 6, "failed": 2, "skipped": 3, "cancelled": 4},
        "buckets": [
            bucket("2026-02-28T23:52:00.000Z", [0; 4]),
            bucket("2026-02-28T23:55:00.000Z", [1, 2, 3, 4]),
            bucket("2026-03-01T00:00:00.000Z", [5, 0, 0, 0]),
        ],
        "incomplete": [{"group": 2, "reason": "no leader"}],
    });
    assert_eq!(stats, expected);
}
