//! `/v1/tasks`: the fields of a task, their errors, and the form of the answers.

use super::*;
use xcron_core::intent::Condition;
use xcron_core::reason::{NoAnswer, Reason};
use xcron_core::task::testing::{cron, once, task, view};
use xcron_core::task::{
    Counts, Delivery, FireKey, Life, LiveFire, Outcome, Overlap, PauseState, Phase, Schedule, Trigger, Verdict,
};

mod action;
mod batch;
mod bulk;
mod conditions;

/// The seventh revision of a task, with counts, outcomes and live fires.
fn stored() -> TaskView {
    let mut stored = task("t-1", cron("@daily", "http://127.0.0.1:9/hook"));
    stored.definition.callback.body = br#"{"n": 1}"#.to_vec();
    stored.definition.delivery = Delivery::AtMostOnce;
    (stored.created_ms, stored.revision) = (NOW_MS, 7);
    let outcome = |trigger, verdict, reason, is_sent| Outcome {
        revision: 1,
        fire: FireKey {
            due_ms: NOW_MS,
            trigger,
            number: 0,
        },
        count: 2,
        attempts: 1,
        verdict,
        reason,
        is_sent,
        at_ms: NOW_MS + 1,
        edits: 0,
        has_reported_doubt: false,
    };
    let live = |after_ms, trigger, phase| LiveFire {
        fire: FireKey {
            due_ms: NOW_MS + after_ms,
            trigger,
            number: 0,
        },
        run: 3,
        attempts: 2,
        phase,
    };
    let retrying = Phase::Retrying {
        at_ms: NOW_MS + 5,
        reason: Reason::None(NoAnswer::Dns),
        is_sent: false,
    };
    let claimed = Phase::Claimed {
        generation: 4,
        at_ms: NOW_MS + 3,
    };
    let mut view = view(stored, NOW_MS + 1_000);
    view.state.counts = Counts {
        delivered: 1,
        failed: 2,
        skipped: 3,
        cancelled: 4,
    };
    view.state.live = vec![
        live(0, Trigger::Schedule, retrying),
        live(1, Trigger::Manual, Phase::Queued { at_ms: NOW_MS + 1 }),
        live(2, Trigger::Schedule, claimed),
    ];
    view.state.outcomes = vec![
        outcome(Trigger::Schedule, Verdict::Delivered, Reason::Http(200), true),
        outcome(Trigger::Manual, Verdict::Failed, Reason::Gone, true),
        outcome(Trigger::Schedule, Verdict::Skipped, Reason::Overlap, false),
    ];
    view.state.pause = Some(PauseState {
        at_ms: NOW_MS,
        until_ms: None,
        note: "why".to_owned(),
    });
    view
}

fn change() -> Value {
    json!({
        "schedule": {"cron": "0 1 * * *", "timezone": "Europe/Berlin"},
        "callback": {"url": "http://127.0.0.1:9/new", "body": {"n": 2}},
    })
}

/// A call on `/v1/tasks`, with this header if there is one.
async fn call(
    tasks: FakeTasks,
    method: Method,
    path: &str,
    header: Option<(&str, &str)>,
    body: impl ToString,
) -> Answer {
    let mut request = request(method, &format!("/v1/tasks{path}"));
    if let Some((name, value)) = header {
        request = request.header(name, value);
    }
    let request = request.body(Body::from(body.to_string())).expect("a request");
    send(&app_with(tasks).0, request).await
}

async fn put(tasks: FakeTasks, if_match: Option<&str>, body: impl ToString) -> Answer {
    let header = if_match.map(|tag| ("if-match", tag));
    call(tasks, Method::PUT, "/t-1", header, body).await
}

/// The intent of the only write.
fn intent(seen: &Seen) -> Intent {
    let written = seen.written.lock();
    assert_eq!(written.len(), 1);
    written[0].intent.clone()
}

fn told(answer: &Answer) -> (u16, Value) {
    (answer.status.as_u16(), answer.json()["code"].clone())
}

#[tokio::test]
async fn a_task_is_shown_with_counts_and_outcomes() {
    let (app, _readiness) = app_with(has(stored()));
    let answer = get(&app, "/v1/tasks/t-1").await;
    assert_eq!(answer.status, StatusCode::OK);
    assert_eq!(answer.headers["etag"], "\"7\"");
    assert!(
        answer.text.contains(r#""body":{"n": 1}"#),
        "byte for byte: {}",
        answer.text
    );
    let now = "2026-03-01T00:00:00.500Z";
    let expected = json!({
        "id": "t-1",
        "namespace": "default",
        "revision": 7,
        "status": "pending",
        "health": "paused",
        "consecutive_failures": 1,
        "schedule": {"cron": "@daily", "timezone": "UTC"},
        "callback": {"url": "http://127.0.0.1:9/hook", "body": {"n": 1}},
        "overlap": "allow",
        "delivery": "at_most_once",
        "created_at": now,
        "next_due_at": "2026-03-01T00:00:01.500Z",
        "counts": {"delivered": 1, "failed": 2, "skipped": 3, "cancelled": 4},
        "paused": {"at": now, "until": null, "note": "why"},
        "queued": [{"due_at": "2026-03-01T00:00:00.501Z", "trigger": "manual"}],
        "retrying": [{"due_at": now, "run": 3, "attempts": 2, "retry_at": "2026-03-01T00:00:00.505Z",
                      "reason": "dns", "sent": false}],
        "claimed": {"due_at": "2026-03-01T00:00:00.502Z", "run": 3, "attempts": 2},
        "outcomes": [
            {"fire_id": "6e7f0294649134a3f797ac9f7427bd2d", "revision": 1, "due_at": now, "trigger": "schedule", "dues": 2, "verdict": "delivered", "reason": "http_200", "attempts": 1,
             "http_status": 200, "sent": true, "at": "2026-03-01T00:00:00.501Z"},
            {"fire_id": "c9230a9b6f885695cbefc8c643b8228e", "revision": 1, "due_at": now, "trigger": "manual", "dues": 2, "verdict": "failed", "reason": "gone", "attempts": 1,
             "http_status": 410, "sent": true, "at": "2026-03-01T00:00:00.501Z"},
            {"fire_id": "6e7f0294649134a3f797ac9f7427bd2d", "revision": 1, "due_at": now, "trigger": "schedule", "dues": 2, "verdict": "skipped", "reason": "overlap", "attempts": 1,
             "http_status": null, "sent": false, "at": "2026-03-01T00:00:00.501Z"},
        ],
    });
    assert_eq!(answer.json(), expected);
}

#[tokio::test]
async fn a_stale_read_is_passed_on() {
    let tasks = has(stored());
    let seen = tasks.seen.clone();
    let (app, _readiness) = app_with(tasks);
    assert_eq!(
        get(&app, "/v1/tasks/t-1?consistency=stale").await.status,
        StatusCode::OK
    );
    assert_eq!(seen.asked.lock()[0].1, Consistency::Stale);
    let bad = get(&app, "/v1/tasks/t-1?consistency=maybe").await;
    assert_eq!(told(&bad), (400, json!("malformed")));
}

#[tokio::test]
async fn a_create_returns_the_location_of_the_task() {
    let body = |id: &str| {
        let mut body = change();
        body["id"] = json!(id);
        body
    };
    let tasks = FakeTasks::default();
    let seen = tasks.seen.clone();
    let answer = call(tasks, Method::POST, "", None, body("t-9")).await;
    assert_eq!(
        (answer.status, answer.json()),
        (StatusCode::CREATED, json!({"id": "t-9", "revision": 1}))
    );
    assert_eq!(
        (&answer.headers["location"], &answer.headers["etag"]),
        (
            &"/v1/tasks/t-9".parse().expect("a value"),
            &"\"1\"".parse().expect("a value")
        )
    );
    assert_eq!(seen.definition().callback.url, "http://127.0.0.1:9/new");
    assert_eq!(seen.answered(), [r#"{call="postTask",code="201"} 1"#]);
    let taken = call(has(stored()), Method::POST, "", None, body("t-1")).await;
    assert_eq!(told(&taken), (409, json!("id_taken")));
    let bad = call(FakeTasks::default(), Method::POST, "", None, body("a b")).await;
    assert_eq!(told(&bad), (400, json!("malformed")));
}

#[tokio::test]
async fn one_idempotency_key_creates_one_task() {
    let made = async |key: &str| {
        let tasks = FakeTasks::default();
        let seen = tasks.seen.clone();
        let answer = call(tasks, Method::POST, "", Some(("idempotency-key", key)), change()).await;
        assert_eq!(answer.status, StatusCode::CREATED, "{}", answer.text);
        let key = seen.written.lock()[0].key;
        (answer.json()["id"].clone(), key)
    };
    assert_eq!(made("order 4711").await, made("order 4711").await);
    assert_ne!(made("order 4711").await, made("order 4712").await);
    for key in ["", &"x".repeat(256)] {
        let answer = call(
            FakeTasks::default(),
            Method::POST,
            "",
            Some(("idempotency-key", key)),
            change(),
        );
        assert_eq!(told(&answer.await), (400, json!("malformed")));
    }
}

#[tokio::test]
async fn a_put_replaces_or_creates_a_task() {
    let tasks = has(stored());
    let seen = tasks.seen.clone();
    let answer = put(tasks, Some("\"7\""), change()).await;
    assert_eq!(answer.status, StatusCode::OK, "{}", answer.text);
    assert_eq!(answer.json(), json!({"id": "t-1", "revision": 8}));
    assert_eq!(answer.headers["etag"], "\"8\"");
    let mut expected = cron("0 1 * * *", "http://127.0.0.1:9/new");
    if let Schedule::Cron { timezone, .. } = &mut expected.schedule {
        "Europe/Berlin".clone_into(timezone);
    }
    expected.callback.body = br#"{"n":2}"#.to_vec();
    expected.overlap = Overlap::QueueOne;
    assert_eq!(intent(&seen), Intent::Put(expected, Condition::Revision(7)));
    assert_eq!(seen.answered(), [r#"{call="putTask",code="200"} 1"#]);
    let new = put(FakeTasks::default(), None, change()).await;
    assert_eq!(
        (new.status, new.json()["revision"].clone()),
        (StatusCode::CREATED, json!(1))
    );
}

#[tokio::test]
async fn an_instant_is_kept_to_the_millisecond() {
    let tasks = FakeTasks::default();
    let seen = tasks.seen.clone();
    let at = json!({
        "schedule": {"at": "2026-03-01T01:00:00.750+01:00"},
        "callback": {"url": "http://127.0.0.1:9/new"},
        "delivery": "at_most_once",
    });
    assert_eq!(put(tasks, Some("*"), at).await.status, StatusCode::CREATED);
    let definition = seen.definition();
    assert_eq!(definition.schedule, Schedule::Once { at_ms: NOW_MS + 250 });
    assert_eq!(
        (definition.delivery, &definition.callback.body[..]),
        (Delivery::AtMostOnce, &b"{}"[..])
    );
}

#[tokio::test]
async fn the_callback_timeout_is_a_duration() {
    let with = |timeout: Value| {
        let mut body = change();
        body["callback"]["timeout"] = timeout;
        body
    };
    for (timeout, ms) in [(json!("1m30s"), 90_000), (json!("250ms"), 250), (Value::Null, 0)] {
        let tasks = FakeTasks::default();
        let seen = tasks.seen.clone();
        assert_eq!(put(tasks, None, with(timeout)).await.status, StatusCode::CREATED);
        assert_eq!(seen.definition().callback.timeout_ms, ms);
    }
    for wrong in [json!(10), json!("0s"), json!("601s"), json!("soon")] {
        let answer = put(FakeTasks::default(), None, with(wrong)).await;
        assert_eq!(told(&answer), (400, json!("malformed")));
        assert!(answer.text.contains("`callback.timeout`"), "{}", answer.text);
    }
    let mut slow = stored();
    slow.task.definition.callback.timeout_ms = 30_000;
    let (app, _readiness) = app_with(has(slow));
    assert_eq!(
        get(&app, "/v1/tasks/t-1").await.json()["callback"]["timeout"],
        json!("30s")
    );
}

#[tokio::test]
async fn a_patch_changes_only_its_fields() {
    let patched = async |body: Value| {
        let tasks = has(stored());
        let seen = tasks.seen.clone();
        let answer = call(tasks, Method::PATCH, "/t-1", None, body).await;
        assert_eq!(answer.status, StatusCode::OK, "{}", answer.text);
        intent(&seen)
    };
    for patch in [
        json!({"callback": {"url": "http://h/"}}),
        json!({"callback": {"body": null}, "delivery": null}),
    ] {
        assert_eq!(
            patched(patch.clone()).await,
            Intent::Patch(patch.to_string(), Condition::None)
        );
    }
    for (body, code) in [
        (json!({"callback": {"url": null}}), (422, json!("bad_url"))),
        (json!({"schedule": null}), (400, json!("malformed"))),
        (json!({"colour": 1}), (400, json!("malformed"))),
    ] {
        let answer = call(has(stored()), Method::PATCH, "/t-1", None, &body).await;
        assert_eq!(told(&answer), code, "{body}");
    }
}

#[tokio::test]
async fn a_repeated_delete_succeeds() {
    let delete = async |tasks| call(tasks, Method::DELETE, "/t-1", None, "").await;
    let answer = delete(has(stored())).await;
    assert_eq!(
        (answer.status, answer.json()),
        (StatusCode::OK, json!({"deleted": true, "fired": "maybe"}))
    );
    let mut gone = stored();
    gone.state.life = Life::Deleted;
    let answer = delete(has(gone)).await;
    assert_eq!(
        (answer.status, answer.json()),
        (StatusCode::OK, json!({"deleted": true}))
    );
    assert_eq!(
        told(&delete(FakeTasks::default()).await),
        (404, json!("task_not_found"))
    );
}

/// Changes that are refused: the body, the status, the code, and what the text must name.
fn faults() -> Vec<(String, u16, &'static str, &'static str)> {
    let but = |pointer: &str, new: Value| {
        let mut value = change();
        let (parent, name) = pointer.rsplit_once('/').expect("a JSON pointer");
        value.pointer_mut(parent).expect("an object")[name] = new;
        value.to_string()
    };
    let at = |text: &str| but("/schedule", json!({ "at": text }));
    vec![
        ("[]".to_owned(), 400, "malformed", "object"),
        ("{".to_owned(), 400, "malformed", "JSON"),
        (but("/colour", json!("red")), 400, "malformed", "colour"),
        (but("/schedule", Value::Null), 400, "malformed", "`schedule`"),
        (but("/schedule", json!({})), 400, "malformed", "`schedule`"),
        (
            but("/schedule/at", json!("2027-01-01T00:00:00Z")),
            400,
            "malformed",
            "exactly one",
        ),
        (but("/schedule/second", json!(1)), 400, "malformed", "second"),
        (but("/schedule/cron", json!(5)), 400, "malformed", "`schedule.cron`"),
        (but("/schedule/cron", json!("")), 422, "bad_schedule", "`schedule.cron`"),
        (
            but("/schedule/cron", json!("61 * * * *")),
            422,
            "bad_schedule",
            "`schedule.cron`",
        ),
        (
            but("/schedule/cron", json!("0 0 30 2 *")),
            422,
            "bad_schedule",
            "`schedule.cron`",
        ),
        (
            but("/schedule/timezone", json!("Mars/Base")),
            422,
            "bad_schedule",
            "`schedule.timezone`",
        ),
        (at("tomorrow"), 422, "bad_schedule", "`schedule.at`"),
        (at("2026-02-28T23:59:59Z"), 422, "past", "`schedule.at`"),
        (
            but("/schedule", json!({"at": "2027-01-01T00:00:00Z", "timezone": "Mars"})),
            422,
            "bad_schedule",
            "`schedule.timezone`",
        ),
        (but("/callback", json!(1)), 400, "malformed", "`callback`"),
        (but("/callback/boddy", json!({})), 400, "malformed", "boddy"),
        (but("/callback/url", json!("")), 422, "bad_url", "`callback.url`"),
        (but("/callback/url", json!("ftp://x/")), 422, "bad_url", "url"),
        (
            but("/callback/body_text", json!("x")),
            400,
            "malformed",
            "`callback.body_text`",
        ),
        (
            but("/callback/body", json!({"x": "y".repeat(65_536)})),
            413,
            "too_large",
            "`callback.body`",
        ),
        (but("/delivery", json!("exactly_once")), 400, "malformed", "`delivery`"),
        (but("/delivery", json!(1)), 400, "malformed", "`delivery`"),
    ]
}

#[tokio::test]
async fn every_error_of_a_change_names_its_field() {
    for (body, status, code, about) in faults() {
        let tasks = has(stored());
        let seen = tasks.seen.clone();
        let answer = put(tasks, None, &body).await;
        assert_eq!(told(&answer), (status, json!(code)), "{body}: {}", answer.text);
        assert_eq!(answer.headers[CONTENT_TYPE], "application/problem+json");
        let detail = answer.json()["detail"].as_str().expect("a text").to_owned();
        assert!(detail.contains(about), "{body}: {detail}");
        assert!(seen.written.lock().is_empty(), "nothing is done: {body}");
    }
}

#[tokio::test]
async fn xcron_shows_delivery_only_for_at_most_once() {
    let (app, _readiness) = app_with(has(stored()));
    let data = get(&app, "/xcron/queryTask?task_id=t-1").await.json()["data"].clone();
    assert_eq!(
        (&data["delivery"], &data["skipped_count"]),
        (&json!("at_most_once"), &json!(3))
    );
    let mut plain = stored();
    plain.task.definition.delivery = Delivery::AtLeastOnce;
    let (app, _readiness) = app_with(has(plain));
    let data = get(&app, "/xcron/queryTask?task_id=t-1").await.json()["data"].clone();
    assert_eq!((data.get("delivery"), data.get("skipped_count")), (None, None));
}

#[tokio::test]
async fn a_create_sets_the_delivery() {
    for (given, delivery) in [
        (Value::Null, Delivery::AtLeastOnce),
        (json!("at_least_once"), Delivery::AtLeastOnce),
        (json!("at_most_once"), Delivery::AtMostOnce),
    ] {
        let tasks = FakeTasks::default();
        let seen = tasks.seen.clone();
        let body = good_but(&[("/delivery", given)]);
        assert_eq!(post(&app_with(tasks).0, "createTask", body).await.code(), 0);
        assert_eq!(seen.definition().delivery, delivery);
    }
    for wrong in [json!("never"), json!(1)] {
        let answer = create(good_but(&[("/delivery", wrong)])).await;
        assert_eq!(answer.code(), 1000);
        assert!(answer.message().contains("`delivery`"), "{}", answer.message());
    }
}
