//! Pause, resume, run, touch, skip-next and backfill.

use super::*;
use xcron_core::intent::When;

#[tokio::test]
async fn a_task_is_paused_resumed_run_and_touched() {
    let until_ms = Some(NOW_MS - 500 + 3_600_000);
    let pause = |until_ms, note: &str| Intent::Pause {
        until_ms,
        note: note.to_owned(),
    };
    for (path, body, expected) in [
        ("/t-1/pause", "", pause(None, "")),
        (
            "/t-1/pause",
            r#"{"until": "2026-03-01T01:00:00Z", "note": "x"}"#,
            pause(until_ms, "x"),
        ),
        ("/t-1/resume", "", Intent::Resume),
        ("/t-1/run", "{}", Intent::Run),
        ("/t-1/skip-next", "", Intent::SkipNext),
        (
            "/t-1/touch",
            r#"{"after": "1h30m"}"#,
            Intent::Touch(When::After(5_400_000)),
        ),
        ("/t-1/touch", r#"{"after": "PT2S"}"#, Intent::Touch(When::After(2_000))),
        (
            "/t-1/touch",
            r#"{"at": "2026-03-01T00:00:01Z"}"#,
            Intent::Touch(When::At(NOW_MS + 500)),
        ),
    ] {
        let tasks = has(stored());
        let seen = tasks.seen.clone();
        let answer = call(tasks, Method::POST, path, None, body).await;
        let mut response = answer.json();
        // The stored task has a waiting run, of which only a manual run warns.
        let notes = response.as_object_mut().expect("an object").remove("notes");
        assert_eq!(notes.is_some(), expected == Intent::Run, "{path}");
        assert_eq!(response, json!({"id": "t-1", "revision": 7}), "{path} {body}");
        assert_eq!(intent(&seen), expected);
    }
    for (path, body, code) in [
        ("/t-1/pause", r#"{"until": "soon"}"#, (400, json!("malformed"))),
        (
            "/t-1/pause",
            r#"{"until": "2026-02-01T00:00:00Z"}"#,
            (422, json!("past")),
        ),
        ("/t-1/run", r#"{"at": 1}"#, (400, json!("malformed"))),
        ("/t-1/skip-next", r#"{"count": 2}"#, (400, json!("malformed"))),
        ("/t-1/backfill", "", (400, json!("malformed"))),
        (
            "/t-1/backfill",
            r#"{"from": "2026-02-01T00:00:00Z", "to": "2026-02-01T00:00:00Z"}"#,
            (400, json!("malformed")),
        ),
        ("/t-1/touch", "", (400, json!("malformed"))),
        ("/t-1/touch", r#"{"after": "-1s"}"#, (400, json!("malformed"))),
        (
            "/t-1/touch",
            r#"{"after": "1s", "at": "2027-01-01T00:00:00Z"}"#,
            (400, json!("malformed")),
        ),
        ("/t-1/touch", r#"{"at": "2026-02-01T00:00:00Z"}"#, (422, json!("past"))),
    ] {
        let answer = call(has(stored()), Method::POST, path, None, body).await;
        assert_eq!(told(&answer), code, "{path} {body}");
    }
    let mut over = view(task("t-1", once(0, "http://h/")), 0);
    (over.state.life, over.state.next_due_ms) = (Life::Finished, None);
    let answer = call(has(over), Method::POST, "/t-1/touch", None, r#"{"after": "1s"}"#).await;
    assert_eq!(told(&answer), (409, json!("finished")));
}

#[tokio::test]
async fn a_backfill_names_how_far_it_came() {
    let minutely = || has(view(task("t-1", cron("* * * * *", "http://h/")), NOW_MS + 60_000));
    let ask = async |tasks, to: &str| {
        let body = format!(r#"{{"from": "2026-02-28T00:00:00Z", "to": "{to}", "again": true}}"#);
        call(tasks, Method::POST, "/t-1/backfill", None, &body).await
    };
    let tasks = minutely();
    let seen = tasks.seen.clone();
    let answer = ask(tasks, "2026-02-28T00:03:00Z").await;
    assert_eq!(
        answer.json(),
        json!({"id": "t-1", "revision": 1, "fires": 3, "next_from": null})
    );
    let (from_ms, to_ms) = (NOW_MS - 500 - 86_400_000, NOW_MS - 500 - 86_400_000 + 120_001);
    assert_eq!(intent(&seen), Intent::Backfill { from_ms, to_ms });
    let answer = ask(minutely(), "2026-03-01T12:00:00Z").await;
    assert_eq!(
        (&answer.json()["fires"], &answer.json()["next_from"]),
        (&json!(100), &json!("2026-02-28T01:40:00.000Z"))
    );
    let one_shot = has(view(task("t-1", once(NOW_MS, "http://h/")), NOW_MS));
    assert_eq!(
        told(&ask(one_shot, "2026-03-01T00:00:00Z").await),
        (422, json!("bad_schedule"))
    );
}

/// A retry may reach a node of another release, which must derive the same key.
#[tokio::test]
async fn the_stored_idempotency_key_of_an_action_is_frozen() {
    for (action, body, key) in [
        ("pause", r#"{"note":"n"}"#, "1ae16f230c9fba83c5524e730ce89d13"),
        ("run", "{}", "b5cea2d98fe4084f0e3f534537c4488d"),
        ("touch", r#"{"after":"1h"}"#, "219b2d8699871f461d1a0d5d48a1cbaa"),
        ("skip-next", "{}", "ce7285f4d4d03995182a27539fb53dbb"),
    ] {
        let (tasks, path) = (has(stored()), format!("/t-1/{action}"));
        let seen = tasks.seen.clone();
        call(tasks, Method::POST, &path, Some(("idempotency-key", "k")), body).await;
        assert_eq!(format!("{:032x}", seen.written.lock()[0].key), key, "{action}");
    }
}
