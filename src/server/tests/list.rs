//! `GET /v1/tasks`: filters, both orders, page tokens, and errors.

use super::*;
use xcron_cluster::router::Missing;
use xcron_core::secondary_index::{IndexTerm, id_text, label};
use xcron_core::task::testing::{once, task, view};
use xcron_core::task::{Life, PauseState};
use xcron_types::id::GroupId;

/// The answer of the fake tasks: the tasks of all groups in order of their next due times. The last group never answers.
pub(super) fn next_dues(pages: &[Vec<TaskView>], (from, before_ms): (DueCursor, u64), limit: usize) -> Upcoming {
    let place = |view: &TaskView| {
        let at_ms = view.state.next_due_ms?;
        Some(DueCursor {
            at_ms,
            key: view.task.id.key(),
        })
    };
    let mut tasks = pages.concat();
    tasks.retain(|view| place(view).is_some_and(|at| at >= from && at.at_ms < before_ms));
    tasks.sort_by_key(place);
    let next = tasks.get(limit).and_then(place);
    tasks.truncate(limit);
    let missing = Missing {
        group: GroupId(u16::try_from(pages.len()).expect("few")),
        reason: "no leader".to_owned(),
    };
    Upcoming {
        tasks,
        next,
        missing: vec![missing],
    }
}

/// The tasks of a group whose ids begin with this text, in the order of the ids.
pub(super) fn with_ids(pages: &[Vec<TaskView>], start: &str, from: &Cursor) -> Page {
    let text = |view: &TaskView| id_text(view.task.id.other_namespace(), view.task.id.id());
    let mut tasks = pages.get(usize::from(from.group.0)).cloned().unwrap_or_default();
    tasks.retain(|view| text(view).starts_with(start) && text(view).as_bytes() >= &from.row[..]);
    tasks.sort_by_key(text);
    let next = from.next_group();
    Page {
        tasks,
        next: Some(next).filter(|next| usize::from(next.group.0) < pages.len()),
    }
}

/// Two groups of tasks: `a`, `b`, `c` in the first and `d`, `e` in the second. Each is due one second after the one before.
/// `b` is paused, `c` has a failed fire, `d` is finished.
fn tasks() -> FakeTasks {
    let due = |id: &str, after: u64| {
        let at_ms = NOW_MS + after * 1_000;
        let mut task = task(id, once(at_ms, "http://h/"));
        // The last id was created first.
        task.created_ms = u64::from(b'z' - id.as_bytes()[0]);
        view(task, at_ms)
    };
    let (mut paused, mut finished) = (due("b", 4), due("d", 2));
    paused.state.pause = Some(PauseState {
        at_ms: NOW_MS,
        until_ms: None,
        note: String::new(),
    });
    (finished.state.life, finished.state.next_due_ms) = (Life::Finished, None);
    finished.task.definition.labels = [("team", "a"), ("tier", "1")]
        .map(|(n, v)| (n.to_owned(), v.to_owned()))
        .into();
    finished.state.definition_summary.labels = [("team", "a"), ("tier", "1")].map(|(n, v)| label(n, v)).into();
    let mut failed = due("c", 3);
    for fire in fires::fires(u64::MAX, 1).fires {
        failed.state.failures.open(fire.outcome);
    }
    FakeTasks {
        pages: vec![vec![due("a", 5), paused], vec![failed, finished, due("e", 1)]],
        ..FakeTasks::default()
    }
}

/// The ids of all pages of a list, one word for each page.
async fn walk(query: &str) -> String {
    let (app, _readiness) = app_with(tasks());
    let (mut path, mut pages) = (format!("/v1/tasks{query}"), Vec::new());
    for _ in 0..9 {
        let answer = get(&app, &path).await;
        assert_eq!(answer.status, StatusCode::OK, "{path}: {}", answer.text);
        let page: Value = serde_json::from_str(&answer.text).expect("JSON");
        let ids = page["tasks"].as_array().expect("a list").iter();
        pages.push(ids.map(|task| task["id"].as_str().expect("an id")).collect::<String>());
        let link = answer.headers.get("link").map(|link| link.to_str().expect("text"));
        let Some(token) = page["next_page_token"].as_str() else {
            assert_eq!(link, None);
            return pages.join(" ");
        };
        let link = link.expect("it names the next page");
        let next = link
            .strip_prefix('<')
            .and_then(|link| link.strip_suffix(">; rel=\"next\""));
        next.expect("a link").clone_into(&mut path);
        assert!(path.contains(token), "{path}");
    }
    panic!("{query} never ends: {pages:?}");
}

#[tokio::test]
async fn each_task_is_on_one_page() {
    for (query, pages) in [
        ("", "abcde"),
        ("?page_size=2", "ab cd e"),
        ("?page_size=1&status=pending", "a b c e"),
        ("?status=paused", "b"),
        ("?status=paused&id_prefix=b&page_size=1", "b"),
        ("?status=paused&id_prefix=a", ""),
        ("?status=finished&page_size=1", "d"),
        ("?id_prefix=c", "c"),
        ("?id_prefix=&page_size=3", "abc de"),
        ("?id_prefix=%26&page_size=1", ""),
        ("?label=team=a", "d"),
        ("?label=tier=1&label=team=a", "d"),
        ("?label=team=b", ""),
        ("?target=http://h:80", "abcde"),
        ("?target=https://h", ""),
        ("?failed=true", "c"),
        ("?failed=true&target=http://h&page_size=1", "c"),
        ("?kind=periodic", ""),
        ("?kind=one_shot&page_size=4", "abcd e"),
        ("?order=due", "ecba"),
        ("?order=due&page_size=3", "ecb a"),
        ("?order=created&page_size=2", "ed cb a"),
        ("?order=created&status=finished", "d"),
        (
            "?due_after=2026-03-01T00:00:03.500Z&due_before=2026-03-01T00:00:05.500Z",
            "cb",
        ),
    ] {
        assert_eq!(walk(query).await, pages, "{query}");
    }
}

#[tokio::test]
async fn the_filter_with_the_fewest_tasks_is_read_from_its_index() {
    for (query, index) in [
        ("", None),
        ("?status=pending", None),
        ("?id_prefix=a&kind=periodic", Some(FoundBy::Ids("/a".to_owned()))),
        ("?id_prefix=a&label=team=a", Some(FoundBy::Ids("/a".to_owned()))),
        (
            "?id_prefix=a&status=paused",
            Some(FoundBy::IndexTerm(IndexTerm::Paused)),
        ),
        (
            "?label=team=a&status=paused",
            Some(FoundBy::IndexTerm(IndexTerm::Paused)),
        ),
        ("?health=scheduled", None),
        (
            "?health=running&id_prefix=a",
            Some(FoundBy::IndexTerm(IndexTerm::Running)),
        ),
        (
            "?health=retrying&label=team=a",
            Some(FoundBy::IndexTerm(IndexTerm::Retrying)),
        ),
        ("?health=paused", Some(FoundBy::IndexTerm(IndexTerm::Paused))),
        ("?health=failed", Some(FoundBy::IndexTerm(IndexTerm::Failed))),
        (
            "?health=failing",
            Some(FoundBy::IndexTerm(IndexTerm::Label(
                xcron_core::secondary_index::periodic(),
            ))),
        ),
        (
            "?status=paused&failed=true",
            Some(FoundBy::IndexTerm(IndexTerm::Failed)),
        ),
        (
            "?kind=periodic&label=team=a",
            Some(FoundBy::IndexTerm(IndexTerm::Label(label("team", "a")))),
        ),
    ] {
        let tasks = tasks();
        let seen = tasks.seen.clone();
        let (app, _readiness) = app_with(tasks);
        assert_eq!(get(&app, &format!("/v1/tasks{query}")).await.status, StatusCode::OK);
        assert_eq!(seen.found_by.lock().first().cloned(), index, "{query}");
    }
}

#[tokio::test]
async fn a_list_names_the_groups_that_are_missing() {
    let (app, _readiness) = app_with(tasks());
    let answer = get(&app, "/v1/tasks?order=due&page_size=1").await;
    let page: Value = serde_json::from_str(&answer.text).expect("JSON");
    assert_eq!(page["incomplete"], json!([{"group": 2, "reason": "no leader"}]));
    assert_eq!(
        page["tasks"][0]["callback"]["url"], "http://h/",
        "each task is there as a whole"
    );
    let (app, _readiness) = app_with(unavailable());
    let answer = get(&app, "/v1/tasks").await;
    assert_eq!(answer.status, StatusCode::OK);
    assert!(
        answer
            .text
            .contains(r#""incomplete":[{"group":0,"reason":"no leader"}"#),
        "{}",
        answer.text
    );
}

#[tokio::test]
async fn invalid_list_parameters_are_refused_by_name() {
    let (app, _readiness) = app_with(tasks());
    let first = get(&app, "/v1/tasks?page_size=1").await;
    let page: Value = serde_json::from_str(&first.text).expect("JSON");
    let token = page["next_page_token"].as_str().expect("there are more");
    for (query, part) in [
        ("limit=3", "unknown parameter \"limit\""),
        ("status=done", "invalid `status` \"done\""),
        ("order=size", "invalid `order` \"size\""),
        ("page_size=0", "from 1 to 1000"),
        ("page_size=1&page_size=2", "given only once"),
        ("label=team", "invalid `label` \"team\""),
        ("kind=cron", "invalid `kind` \"cron\""),
        ("failed=yes", "invalid `failed` \"yes\""),
        ("failed=false", "`failed` must be true"),
        ("target=http://h/path", "invalid `target` \"http://h/path\""),
        ("target=example.com", "invalid `target` \"example.com\""),
        ("page_size=1001", "from 1 to 1000"),
        ("due_after=now", "invalid `due_after` \"now\""),
        ("order=id&due_after=2026-03-01T00:00:00Z", "require `order=due`"),
        ("order=due&status=paused", "have no next run"),
        ("page_token=x", "invalid `page_token`"),
        (&format!("page_token={token}&status=pending"), "invalid `page_token`"),
    ] {
        let answer = get(&app, &format!("/v1/tasks?{query}")).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{query}: {}", answer.text);
        assert!(answer.text.contains(&part.replace('"', "\\\"")), "{}", answer.text);
    }
    let same = get(&app, &format!("/v1/tasks?page_size=2&page_token={token}")).await;
    assert_eq!(same.status, StatusCode::OK, "the size of a page may change");
}
