//! What the audit log says of each kind of write.

use futures_util::FutureExt;
use serde_json::{Value, json};

use super::*;
use crate::auth::audit::listed::Search;
use xcron_cluster::router::Failed;
use xcron_core::task::testing::{once, task, view};
use xcron_types::audit::AuditFilter;
use xcron_types::limits::AUDIT_CHANGES_KEPT;

const TASK: &str = r#"{"id":"new","schedule":{"after":"1h"},"callback":{"url":"http://h/"}}"#;
const FAR_MS: u64 = 4_000_000_000_000;

fn listed(audit: &Audit) -> Value {
    let mut search = Search {
        filter: AuditFilter::default(),
        before: None,
        limit: usize::MAX,
    };
    let mut entries = Vec::new();
    loop {
        let page = audit.search(1, &search).now_or_never().expect("no file is read");
        search.before = page.entries.last().map(|(position, _)| *position);
        entries.extend(page.entries.into_iter().map(|(_, entry)| entry));
        if !page.has_more {
            return json!({"entries": entries, "omitted": page.omitted});
        }
    }
}

/// The entries in their order, each as `namespace action task-or-filter result status`.
fn lines(audit: &Audit) -> Vec<String> {
    let line = |entry: &Value| {
        let texts = ["namespace", "action", "task", "filter", "result"].map(|field| entry[field].as_str());
        let texts: Vec<_> = texts.into_iter().flatten().collect();
        format!("{} {}", texts.join(" "), entry["status"])
    };
    let listed = listed(audit);
    let entries = listed["entries"].as_array().expect("a list");
    entries.iter().rev().map(line).collect()
}

/// With the task `old` in the namespace `default`.
fn with_task() -> FakeTasks {
    let old = view(task("old", once(FAR_MS, "http://h/")), 0);
    FakeTasks {
        pages: vec![vec![old.clone()]],
        view: Some(old),
        ..FakeTasks::default()
    }
}

async fn recorded(tasks: FakeTasks, token: &str, line: &str, body: &str) -> Vec<String> {
    let (server, audit) = start_for_teams(LIMITS, tasks, 0).await;
    server.exchange(last(line, &bearer(token), body).as_bytes()).await;
    lines(&audit)
}

#[tokio::test]
async fn a_single_write_is_named_with_its_real_result_on_every_route() {
    let (old, none) = (r#"{"task_id":"old"}"#, r#"{"task_id":"none"}"#);
    for (token, line, body, wanted) in [
        ("a", "POST /v1/tasks", TASK, "a create new done 201"),
        ("a", "POST /v1/tasks?dry_run=true", TASK, "a create dry_run 200"),
        ("a", "PUT /v1/tasks/n%65w", "{", "a put new malformed 400"),
        ("op", "POST /v1/tasks?n%61mespace=%62", TASK, "b create new done 201"),
        ("op", "POST /v1/tasks/old/pause", "", "default pause old done 200"),
        (
            "op",
            "DELETE /v1/tasks/none",
            "",
            "default delete none task_not_found 404",
        ),
        ("op", "POST /xcron/deleteTask", old, "default delete old done 200"),
        ("a", "POST /xcron/deleteTask", none, "a delete none task_not_found 200"),
        ("a", "POST /xcron/createTask", "{", "a create malformed 200"),
        ("a", "DELETE /v1/tasks/t?namespace=b", "", "b delete t not_allowed 403"),
        ("op", "POST /tasks/old", "do=pause", "default pause old done 200"),
        ("op", "PUT /v1/namespaces/b", "{}", "b putNamespace done 200"),
    ] {
        assert_eq!(recorded(with_task(), token, line, body).await, [wanted], "{line}");
    }
}

#[tokio::test]
async fn a_write_without_a_result_is_unknown() {
    let tasks = FakeTasks {
        failed: Some(Failed::Unknown),
        ..FakeTasks::default()
    };
    let lines = recorded(tasks, "a", "POST /xcron/deleteTask", r#"{"task_id":"t"}"#).await;
    assert_eq!(lines, ["a delete t unknown 200"]);
}

#[tokio::test]
async fn a_write_whose_request_is_dropped_is_recorded() {
    let broken = || FakeTasks {
        broken: true,
        ..FakeTasks::default()
    };
    for (line, body) in [("POST /v1/tasks", TASK), ("POST /v1/tasks:batch", &format!("[{TASK}]"))] {
        let lines = recorded(broken(), "a", line, body).await;
        assert_eq!(lines.last().expect("an entry"), "a create new unknown 499", "{line}");
    }
}

#[tokio::test]
async fn each_item_of_a_batch_has_an_entry() {
    let items = format!(r#"[{TASK},{{"delete":"old"}},{{"delete":"none"}},7]"#);
    let wanted = [
        "default batch begun 200",
        "default create new done 201",
        "default delete old done 200",
        "default delete none task_not_found 404",
        "default batch malformed 400",
    ];
    assert_eq!(
        recorded(with_task(), "op", "POST /v1/tasks:batch", &items).await,
        wanted
    );
}

#[tokio::test]
async fn a_bulk_call_is_recorded_with_its_filter_and_its_end() {
    let (server, audit) = start_for_teams(LIMITS, with_task(), 0).await;
    let send = async |more: (&str, Value)| {
        let order = json!({"filter": {"id_prefix": "o"}, "action": "delete", more.0: more.1});
        let request = last("POST /v1/tasks:bulk", &bearer("op"), &order.to_string());
        let answer = server.exchange(request.as_bytes()).await;
        serde_json::from_str::<Value>(answer.split_once("\r\n\r\n").expect("HTTP").1).expect("JSON")
    };
    let preview = send(("dry_run", true.into())).await;
    let begun = send(("confirm", preview["confirm"].clone())).await;
    let ended = async {
        while lines(&audit).len() < 3 {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, ended).await.expect("it ends");
    let wanted = ["dry_run 200", "begun 202", "done 202"].map(|end| format!("default delete id_prefix=o {end}"));
    assert_eq!(lines(&audit), wanted);
    let end = &listed(&audit)["entries"][0];
    assert_eq!((&end["operation"], &end["tasks_done"]), (&begun["id"], &json!(1)));
}

#[tokio::test]
async fn a_flood_pushes_out_only_its_own_entries() {
    let (server, audit) = start_for_teams(LIMITS, FakeTasks::default(), 0).await;
    let deletes = async |token: &str, count: usize| {
        let items = format!("[{}]", vec![r#"{"delete":"t"}"#; count].join(","));
        let request = last("POST /v1/tasks:batch", &bearer(token), &items);
        server.exchange(request.as_bytes()).await;
        let listed = listed(&audit);
        let entries = listed["entries"].as_array().expect("a list");
        let of_b = entries.iter().filter(|entry| entry["namespace"] == "b").count();
        (entries.len(), of_b, listed["omitted"].as_u64())
    };
    // The batch itself has an entry too.
    assert_eq!(deletes("b", 9).await, (10, 10, Some(0)));
    let full = deletes("a", AUDIT_CHANGES_KEPT - 11).await;
    assert_eq!(full, (AUDIT_CHANGES_KEPT, 10, Some(0)));
    assert_eq!(deletes("a", 0).await, (AUDIT_CHANGES_KEPT, 10, Some(1)));
    let flooded = deletes("a", AUDIT_CHANGES_KEPT).await;
    assert_eq!(flooded, (AUDIT_CHANGES_KEPT, 10, Some(10_002)));
}
