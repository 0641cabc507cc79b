//! `/v1/events`: which events a client gets, and what a slow one is told.

use super::*;
use xcron_core::reason::Reason;
use xcron_core::task::{FireKey, Outcome, Trigger, Verdict};
use xcron_runtime::events::Event;
use xcron_types::id::{GroupId, Namespace};
use xcron_types::limits::EVENTS_KEPT;

fn fire(task: &str, team: &str) -> Event {
    let fire = FireKey {
        due_ms: NOW_MS,
        trigger: Trigger::Schedule,
        number: 0,
    };
    Event::Fire {
        task: TaskId::parse(task).expect("valid"),
        labels: vec![("team".to_owned(), team.to_owned())],
        outcome: Outcome {
            revision: 1,
            fire,
            count: 1,
            attempts: 1,
            verdict: Verdict::Delivered,
            reason: Reason::Http(200),
            is_sent: true,
            at_ms: NOW_MS,
            edits: 0,
            has_reported_doubt: false,
        },
    }
}

/// Listens with this query, and reads one part of the answer for each text.
async fn heard<const N: usize>(query: &str, events: impl IntoIterator<Item = Event>) -> [String; N] {
    heard_by(Caller::anybody(), query, events).await
}

async fn heard_by<const N: usize>(caller: Caller, query: &str, events: impl IntoIterator<Item = Event>) -> [String; N] {
    let tasks = FakeTasks::default();
    let told = tasks.seen.events.clone();
    let (mut app, _readiness) = app_with(tasks);
    let request = request(Method::GET, &format!("/v1/events{query}"));
    let request = request.extension(Identified(Ok(caller))).body(Body::empty());
    let answer = app.call(request.expect("a request")).await.expect("infallible");
    assert_eq!(answer.headers()[CONTENT_TYPE], "text/event-stream");
    events.into_iter().for_each(|event| told.tell(event));
    let mut body = answer.into_body();
    let mut parts = [const { String::new() }; N];
    for part in &mut parts {
        let frame = body.frame().await.expect("there is more").expect("no error");
        *part = String::from_utf8(frame.into_data().expect("data").to_vec()).expect("UTF-8");
    }
    parts
}

#[tokio::test]
async fn a_client_gets_the_events_that_it_wants() {
    let leader = || Event::Leader {
        group: GroupId(3),
        generation: Some(7),
    };
    let all = || [fire("a", "x"), leader(), fire("b", "y")];
    let [hello, first, second] = heard("", all()).await;
    assert_eq!(hello, ": listening\n\n");
    assert!(
        first.starts_with("event: fire\ndata: {\"task\":\"a\",\"namespace\":\"default\",\"labels\":{\"team\":\"x\"},"),
        "{first}"
    );
    assert!(
        first.contains(r#""verdict":"delivered","reason":"http_200""#) && first.ends_with("}\n\n"),
        "{first}"
    );
    assert_eq!(
        second,
        "event: leader\ndata: {\"generation\":7,\"group\":3,\"leads\":true}\n\n"
    );
    for query in ["?label=team=y", "?task=b"] {
        let [_, only] = heard(query, all()).await;
        assert!(only.contains(r#""task":"b""#), "{query}: {only}");
    }
}

#[tokio::test]
async fn a_slow_client_is_told_how_many_events_it_has_lost() {
    let many = (0..EVENTS_KEPT + 5).map(|_| fire("a", "x"));
    let [_, lost, next] = heard("", many).await;
    assert_eq!(lost, "event: lost\ndata: {\"count\":5}\n\n");
    assert!(next.starts_with("event: fire"), "{next}");
}

#[tokio::test]
async fn a_token_of_a_namespace_gets_no_events_of_the_cluster() {
    let team = Caller {
        namespace: Some(Namespace::default()),
        ..Caller::anybody()
    };
    let leader = Event::Leader {
        group: GroupId(3),
        generation: None,
    };
    let node = Event::Node { node: 7, change: "new" };
    for query in ["", "?type=leader&type=node&type=fire"] {
        let [_, first] = heard_by(team.clone(), query, [leader.clone(), node.clone(), fire("a", "x")]).await;
        assert!(first.starts_with("event: fire"), "{first}");
    }
}

#[tokio::test]
async fn the_fires_of_another_namespace_push_out_no_events() {
    let mut foreign = fire("b", "x");
    if let Event::Fire { task, .. } = &mut foreign {
        *task = task.clone().within(&Namespace::parse("other").expect("a name"));
    }
    let flood = std::iter::repeat_n(foreign, 10 * EVENTS_KEPT);
    let [_, first, second] = heard("", [fire("a", "x")].into_iter().chain(flood).chain([fire("c", "x")])).await;
    assert!(
        first.contains(r#""task":"a""#) && second.contains(r#""task":"c""#),
        "{first} {second}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_quiet_connection_is_kept_alive() {
    let [_, comment] = heard("", []).await;
    assert_eq!(comment, ": nothing new\n\n");
}

#[tokio::test(start_paused = true)]
async fn the_activity_comes_whole_once_and_without_fires() {
    let [_, first, second] = heard("?type=activity", [fire("a", "x")]).await;
    // One of the periods is the whole minute.
    assert_eq!([first, second].map(|text| text.matches("from_secs").count()), [121, 4]);
    let [_, first, second] = heard("?type=tick&type=node", [fire("a", "x")]).await;
    assert!(
        first.starts_with("event: tick") && second.starts_with("event: tick"),
        "{first} {second}"
    );
}

#[tokio::test]
async fn an_unknown_filter_is_refused() {
    let (app, _readiness) = app_with(FakeTasks::default());
    for query in ["?team=x", "?label=x", "?task=a%20b", "?type=x"] {
        let answer = get(&app, &format!("/v1/events{query}")).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{query}");
    }
}
