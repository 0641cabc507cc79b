//! `GET /v1/fires` and `POST /v1/fires:redrive`: filters, pages, single fires, and errors.

use super::*;
use xcron_cluster::router::FailedFire;
use xcron_core::reason::Reason;
use xcron_core::task::testing::{once, task, view};
use xcron_core::task::{FireKey, Outcome, Verdict};

/// The answer of the fake tasks: the failed fires of all groups in the order in which they have ended.
pub(super) fn failures(pages: &[Vec<TaskView>], (from, before_ms): (DueCursor, u64), limit: usize) -> Failures {
    let of = |view: &TaskView| {
        let fire = |outcome: &Outcome| FailedFire {
            range_ms: None,
            task: view.task.id.clone(),
            outcome: *outcome,
            labels: view.state.definition_summary.labels.clone(),
            target: view.state.target,
            origin: xcron_core::origin::origin_text(&view.task.definition.callback.url),
            is_redriven: false,
            retry_rules: xcron_core::features::repeats::BulkRetryRules::of(&view.task.definition),
        };
        view.state
            .open_failures()
            .iter()
            .map(|failure| fire(&failure.outcome))
            .collect::<Vec<_>>()
    };
    let place = |fire: &FailedFire| DueCursor {
        at_ms: fire.outcome.at_ms,
        key: fire.task.key(),
    };
    let mut fires: Vec<_> = pages.concat().iter().flat_map(of).collect();
    fires.retain(|fire| place(fire) >= from && fire.outcome.at_ms < before_ms);
    fires.sort_by_key(place);
    let next = fires.get(limit).map(place);
    fires.truncate(limit);
    Failures {
        fires,
        next,
        missing: Vec::new(),
    }
}

/// A task with a label and a failed fire.
fn failed(id: &str, at_ms: u64) -> TaskView {
    let mut labelled = task(id, once(NOW_MS - 60_000, &format!("http://{id}/")));
    labelled.definition.labels = vec![("team".to_owned(), id.to_owned())];
    let mut failed = view(labelled, NOW_MS + 60_000);
    failed.state.failures.open(Outcome {
        fire: FireKey::scheduled(NOW_MS - 60_000),
        revision: 1,
        count: 1,
        attempts: 6,
        verdict: Verdict::Failed,
        reason: Reason::Http(503),
        is_sent: true,
        at_ms,
        edits: 0,
        has_reported_doubt: false,
    });
    failed
}

/// `a` has failed first, then `b`. Writes are decided for `a`.
fn tasks() -> FakeTasks {
    let (a, b) = (failed("a", NOW_MS - 2_000), failed("b", NOW_MS - 1_000));
    FakeTasks {
        view: Some(a.clone()),
        pages: vec![vec![b], vec![a]],
        ..FakeTasks::default()
    }
}

fn id(of: &str) -> String {
    let key = TaskId::parse(of).expect("valid").key();
    FireKey::scheduled(NOW_MS - 60_000).id(key, 1).to_string()
}

async fn redrive(app: &Router, body: &Value) -> Answer {
    let request = request(Method::POST, "/v1/fires:redrive").body(body.to_string().into());
    send(app, request.expect("a request")).await
}

#[tokio::test]
async fn failed_fires_are_listed_the_oldest_first() {
    let (app, _readiness) = app_with(tasks());
    let answer = get(&app, "/v1/fires?verdict=failed&page_size=1").await;
    let page = answer.json();
    assert_eq!(
        (
            &page["fires"][0]["task"],
            &page["fires"][0]["reason"],
            &page["fires"][0]["fire_id"]
        ),
        (&json!("a"), &json!("http_503"), &json!(id("a")))
    );
    let token = page["next_page_token"].as_str().expect("there are more").to_owned();
    for (query, found) in [
        (format!("page_size=1&page_token={token}"), "b"),
        ("since=2026-02-28T23:59:59Z".to_owned(), "b"),
        ("label=team=a".to_owned(), "a"),
        ("target=http://b".to_owned(), "b"),
        ("label=team=a&target=http://b".to_owned(), ""),
        (String::new(), "ab"),
    ] {
        let answer = get(&app, &format!("/v1/fires?{query}")).await;
        let fires = answer.json()["fires"].as_array().expect("a list").clone();
        let tasks: String = fires.iter().filter_map(|fire| fire["task"].as_str()).collect();
        assert_eq!(tasks, found, "{query}: {}", answer.text);
    }
    for (query, part) in [
        ("verdict=delivered", "invalid `verdict`"),
        ("limit=1", "unknown parameter"),
        (&format!("page_token={token}&target=http://b"), "invalid `page_token`"),
    ] {
        let answer = get(&app, &format!("/v1/fires?{query}")).await;
        assert!(
            answer.status == 400 && answer.text.contains(part),
            "{query}: {}",
            answer.text
        );
    }
}

#[tokio::test]
async fn named_fires_are_sent_again_and_others_are_refused() {
    let tasks = tasks();
    let seen = tasks.seen.clone();
    let (app, _readiness) = app_with(tasks);
    let fires = json!([{"task": "a", "fire_id": id("a")}, {"task": "a", "fire_id": id("b")}]);
    let answer = redrive(&app, &json!({ "fires": fires })).await.json();
    assert_eq!((&answer["redriven"], &answer["fires"][0]), (&json!(1), &fires[0]));
    assert_eq!(
        (&answer["refused"][0]["fire_id"], &answer["refused"][0]["code"]),
        (&json!(id("b")), &json!("not_failed"))
    );
    assert!(matches!(
        seen.written.lock()[..],
        [Write {
            intent: Intent::Redrive(_),
            ..
        }]
    ));
}

#[tokio::test]
async fn a_filter_sends_its_fires_again_page_by_page() {
    let tasks = tasks();
    let seen = tasks.seen.clone();
    let (app, _readiness) = app_with(tasks);
    let mut body = json!({"since": "2026-02-28T00:00:00Z", "limit": 1, "dry_run": true});
    let dry = redrive(&app, &body).await.json();
    assert_eq!((&dry["redriven"], &dry["fires"][0]["task"]), (&json!(0), &json!("a")));
    assert!(seen.written.lock().is_empty());
    body["dry_run"] = json!(false);
    let first = redrive(&app, &body).await.json();
    assert_eq!((&first["redriven"], &first["refused"]), (&json!(1), &json!([])));
    body["page_token"] = first["next_page_token"].clone();
    let last = redrive(&app, &body).await.json();
    assert_eq!(
        (&last["refused"][0]["task"], &last["next_page_token"]),
        (&json!("b"), &Value::Null)
    );
    for (body, part) in [
        (json!({}), "`fires` or `since` is required"),
        (json!({"fires": []}), "must have 1 to 1000"),
        (json!({"fires": [{"task": "a"}]}), "`fires[0].fire_id` is required"),
        (json!({"fires": [{"task": "a", "fire_id": "7"}]}), "invalid `fire_id`"),
        (json!({"fires": [], "label": "team=a"}), "cannot be combined"),
        (
            json!({"since": "2026-02-28T00:00:00Z", "dry_run": 1}),
            "`dry_run` must be",
        ),
        (
            json!({"since": "2026-02-28T00:00:00Z", "page_token": "x"}),
            "invalid `page_token`",
        ),
    ] {
        let answer = redrive(&app, &body).await;
        assert!(
            answer.status == 400 && answer.text.contains(part),
            "{body}: {}",
            answer.text
        );
    }
}
