//! `/v1/export`: its lines, the link to the next part, and its parameters.

use super::*;
use xcron_core::task::testing::{once, task, view};
use xcron_core::task::{Life, TaskState};
use xcron_types::id::GroupId;

fn large(id: &str, life: Life) -> TaskView {
    let mut large = task(id, once(NOW_MS + 1_000, "http://h/"));
    large.definition.callback.body = format!(r#"{{"text":"{}"}}"#, "x".repeat(600 << 10)).into_bytes();
    let view = view(large, NOW_MS + 1_000);
    TaskView {
        state: TaskState { life, ..view.state },
        ..view
    }
}

fn ids(answer: &Answer) -> Vec<String> {
    let line = |line: &str| serde_json::from_str::<Value>(line).expect("a line of JSON");
    let id = |line: Value| line["task"]["id"].as_str().expect("an id").to_owned();
    answer.text.lines().map(line).map(id).collect()
}

#[tokio::test]
async fn every_task_is_exported_and_the_last_page_has_no_link() {
    let group = |tasks: &[(&str, Life)]| tasks.iter().map(|(id, life)| large(id, *life)).collect();
    let pages = vec![
        group(&[("a", Life::Pending)]),
        group(&[]),
        group(&[("b", Life::Finished), ("c", Life::Pending)]),
        group(&[("d", Life::Deleted), ("e", Life::Pending)]),
    ];
    let (app, _readiness) = app_with(FakeTasks {
        pages,
        ..FakeTasks::default()
    });
    for (finished, expected) in [
        ("", ["a", "c", "e"].join(" ")),
        ("?finished=true", ["a", "b", "c", "e"].join(" ")),
    ] {
        let (mut path, mut found, mut answers) = (format!("/v1/export{finished}"), Vec::new(), 0);
        loop {
            let answer = get(&app, &path).await;
            assert_eq!((answer.status, answers < 9), (StatusCode::OK, true), "{}", answer.text);
            assert_eq!(answer.headers[CONTENT_TYPE], "application/x-ndjson");
            (answers, found) = (answers + 1, [found, ids(&answer)].concat());
            let Some(link) = answer.headers.get("link") else { break };
            let link = link.to_str().expect("text");
            let inner = link
                .strip_prefix('<')
                .and_then(|link| link.strip_suffix(">; rel=\"next\""));
            inner.expect("a link").clone_into(&mut path);
        }
        assert_eq!(found.join(" "), expected);
        assert_eq!(answers, 2, "an answer has about a megabyte");
    }
}

#[tokio::test]
async fn unknown_parameters_are_refused_by_name() {
    let (app, _readiness) = app_with(FakeTasks::default());
    for (query, part) in [
        ("cursor=x", "invalid `cursor` \"x\""),
        ("finished=1", "invalid `finished` \"1\""),
        ("limit=3", "unknown parameter \"limit\""),
    ] {
        let answer = get(&app, &format!("/v1/export?{query}")).await;
        assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{query}");
        assert!(answer.text.contains(&part.replace('"', "\\\"")), "{}", answer.text);
    }
    let (app, _readiness) = app_with(unavailable());
    let answer = get(&app, "/v1/export").await;
    assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(answer.text.contains("no leader"), "{}", answer.text);
}

/// The answer of the fake tasks: the tasks of one group after the cursor, and the next group.
pub(super) fn page(pages: &[Vec<TaskView>], from: &Cursor) -> Page {
    let following = from.group.0 + 1;
    let tasks = pages.get(usize::from(from.group.0)).cloned().unwrap_or_default();
    let last = tasks
        .iter()
        .position(|view| Cursor::behind(from.group, view.task.id.key()) == *from);
    Page {
        tasks: tasks.into_iter().skip(last.map_or(0, |last| last + 1)).collect(),
        next: (usize::from(following) < pages.len()).then_some(Cursor {
            group: GroupId(following),
            row: Vec::new(),
        }),
    }
}
