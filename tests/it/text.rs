//! Users' text stays text, and exact: in what commands print, in exports, and in the commands that pages offer to copy.

use std::path::Path;
use std::process::Command;

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::limits::{BODY_BYTES_MAX, CONTENT_TYPE_BYTES_MAX};
use xcron_types::text::{is_control, shell_word};

use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::command::{ends, xcron};
use crate::harness::namespace::not_run;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

const TEXT: &str = "x\u{1b}]0;title\u{7}\u{7f}\u{9b}2J\u{202e}\r\n'$(true)!\\n%s\ty";
const BODY: &str = "{\"k\":\t\"\u{7f}\u{9b}\u{202e}\\u202e'\\\\\",\r\n\"n\":1.0}";

/// A task with this JSON body. It names `TEXT` wherever that is allowed.
fn task(body: &str) -> String {
    let callback = json!({"url": "http://127.0.0.1:9/\u{202e}", "body": 0, "headers": {"x-a": "\u{9b}\tb"}});
    let task = json!({"name": TEXT, "labels": {"\u{202e}": "\u{2066}"}, "schedule": {"cron": "0 0 1 1 *"}, "callback": callback});
    task.to_string().replace("\"body\":0", &format!("\"body\":{body}"))
}

async fn put(client: &mut Client, id: &str, task: String) {
    let reply = client.request(Method::PUT, &format!("/v1/tasks/{id}"), task).await;
    let reply = reply.expect("it answers");
    assert_eq!(reply.status, 201, "{}", reply.text());
}

/// The bytes of a task's definition, as the node shows them.
async fn definition(client: &mut Client, id: &str) -> String {
    let reply = client.request(Method::GET, &format!("/v1/tasks/{id}"), "").await;
    let text = reply.expect("it answers").text();
    let (_, rest) = text.split_once("\"status\"").expect(&text);
    rest.split_once("\"created_at\"").expect(&text).0.to_owned()
}

/// Runs a line in a shell that finds the program, and returns its output.
fn run(shell: &str, line: &str) -> Vec<u8> {
    let folder = Path::new(env!("CARGO_BIN_EXE_xcron")).parent().expect("a folder");
    let path = format!("{}:{}", folder.display(), std::env::var("PATH").expect("set"));
    let output = Command::new(shell)
        .args(["-c", line])
        .env_clear()
        .env("PATH", path)
        .output();
    let output = output.expect("a shell");
    assert!(output.status.success(), "{line}: {output:?}");
    output.stdout
}

#[track_caller]
fn assert_plain(text: &str) {
    assert!(!text.contains(|c| is_control(c) && c != '\n'), "{text:?}");
}

#[test]
fn a_shell_expands_a_word_to_its_text() {
    let all: String = ('\u{1}'..'\u{100}').chain(['\u{202e}', '7']).collect();
    for (shell, text) in [("sh", TEXT), ("sh", &all), ("bash", &all), ("bash", "-a\n\n")] {
        let word = shell_word(text);
        assert!(!word.contains(is_control), "{word:?}");
        assert_eq!(run(shell, &format!("printf %s {word}")), text.as_bytes());
    }
}

#[tokio::test]
async fn headers_beyond_ascii_reach_the_receiver() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let content_type = "text/csv; name=\"对账\"";
    let callback = json!({
        "url": sink.url("/"),
        "headers": {"x-shop": "商店"},
        "body_text": "a,b",
        "content_type": content_type,
    });
    let task = json!({"schedule": {"after": "1s"}, "callback": callback});

    put(&mut node.client(), "a", task.to_string()).await;

    let arrivals = sink.wait_for("a", 1).await;
    for (name, text) in [("x-shop", "商店"), ("content-type", content_type)] {
        assert_eq!(arrivals[0].headers[name].as_bytes(), text.as_bytes(), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_prints_a_control_character() {
    let place = Place::new();
    let node = place.node().start().await;
    let (mut client, api) = (node.client(), node.address().to_string());
    put(&mut client, "t", task(BODY)).await;
    for path in ["/v1/tasks/t/pause", "/v1/flows/f/pause"] {
        call(&mut client, Method::POST, path, json!({ "note": TEXT })).await;
    }
    let printed = |line: &str| {
        let (_, output, errors) = xcron(line, &[("XCRON_API", &api)]);
        let text = output + &errors;
        assert_plain(&text);
        assert!(!text.contains("\n'$(true)"), "{line}: {text}");
        assert!(text.contains(r"\u202e") || text.contains(r"\0256"), "{line}: {text}");
        text
    };
    for line in ["task list", "task show t", "task explain t", "flow list"] {
        for form in ["wide", "yaml", "json"] {
            printed(&format!("{line} -o {form}"));
        }
    }
    for line in [
        "export --all",
        "task pause t --curl --note \u{202e}",
        "task list -o \u{202e}",
        "task list --namespace \u{202e}",
    ] {
        printed(line);
    }
    let json = printed("task show t -o json");
    assert_eq!(json.lines().count(), 1);
    assert_eq!(serde_json::from_str::<Value>(&json).expect("JSON")["name"], TEXT);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_on_the_page_of_a_task_make_the_same_task() {
    let place = Place::new();
    let node = place.node().start().await;
    let mut client = node.client();
    put(&mut client, "original", task(BODY)).await;
    let page = client.request(Method::GET, "/tasks/original", "").await;
    let page = page.expect("it answers").text();
    let entities = [
        ("&#34;", "\""),
        ("&#39;", "'"),
        ("&#60;", "<"),
        ("&#62;", ">"),
        ("&#38;", "&"),
    ];
    let commands = page.split("<div class=\"command\"><code>").skip(1);
    let commands: Vec<_> = commands.filter_map(|rest| rest.split("</code>").next()).collect();
    assert_eq!(commands.len(), 2, "{page}");
    for (html, id) in commands.into_iter().zip(["by-curl", "by-xcron"]) {
        assert!(!html.contains(is_control), "{html:?}");
        if id == "by-curl" && Command::new("curl").arg("--version").output().is_err() {
            not_run("a page's command with curl", "needs curl");
            continue;
        }
        // The page has its address from the header `Host`, in which this client names no port.
        let own = format!("http://{}", node.address());
        let line = html
            .replace("original", id)
            .replace("PUT http://127.0.0.1/", &format!("PUT {own}/"))
            .replace("--api=http://127.0.0.1", &format!("--api={own}"));
        assert!(
            line.contains(&format!("PUT {own}/")) || line.ends_with(&format!("--api={own}")),
            "{line}"
        );
        run(
            "sh",
            &entities.iter().fold(line, |line, (entity, c)| line.replace(entity, c)),
        );
        let original = definition(&mut client, "original").await;
        assert_eq!(definition(&mut client, id).await, original);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_restores_control_characters_marks_and_what_exceeds_a_limit() {
    let places = [Place::new(), Place::new()];
    let (old, new) = (places[0].node().start().await, places[1].node().start().await);
    let (mut from, mut to) = (old.client(), new.client());
    put(&mut from, "body", task(BODY)).await;
    let callback = json!({"url": "http://127.0.0.1:9/", "body_text": "\u{7f}".repeat(BODY_BYTES_MAX)});
    let large = json!({"schedule": {"cron": "0 0 1 1 *"}, "callback": callback});
    put(&mut from, "large", large.to_string()).await;
    let create = "task create --id marked --cron @yearly --to http://127.0.0.1:9/ --secret-header x-pin:hush";
    ends(&format!("{create} --api {}", old.address()), 0, "created");
    let update = "task update marked --secret-header x-b:1 --header x-pin:hush-again";
    ends(&format!("{update} --api {}", old.address()), 0, "updated");
    let export = ends(&format!("export --api {}", old.address()), 0, "hush");
    assert_plain(&export);

    // As the first release has exported a task with a long content type; one of them is paused.
    let long = "x".repeat(10 * CONTENT_TYPE_BYTES_MAX);
    let marked = export.lines().find(|line| line.contains("hush")).expect("its line");
    let mut line: Value = serde_json::from_str(marked).expect("JSON");
    // The copies do not begin another export.
    line["first"] = json!(false);
    line["task"]["callback"]["content_type"] = json!(long);
    line["task"]["id"] = json!("long");
    let mut paused = line.clone();
    (paused["task"]["id"], paused["state"]["paused"]) = (json!("paused"), json!({"note": "n"}));
    let file = places[0].path("export");
    std::fs::write(&file, format!("{export}{line}\n{paused}\n")).expect("writable");
    ends(
        &format!("import {} --api {}", file.display(), new.address()),
        0,
        "tasks: 5 imported",
    );
    for id in ["body", "large", "marked"] {
        assert_eq!(definition(&mut to, id).await, definition(&mut from, id).await);
    }
    for id in ["long", "paused"] {
        let shown = definition(&mut to, id).await;
        assert!(shown.contains(&long) && shown.contains(r#""x-pin":"***""#), "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_page_shows_a_secret_to_a_token_that_only_reads() {
    let place = Place::new();
    let node = place.node().start().await;
    let mut client = node.client();
    let told = json!({"url": "http://127.0.0.1:9/?sig=hush"});
    let callback = json!({"url": "http://127.0.0.1:9/?token=hush", "on_result": told});
    let task = json!({"schedule": {"cron": "@yearly"}, "callback": callback});
    put(&mut client, "t", task.to_string()).await;
    let made = call(
        &mut client,
        Method::POST,
        "/v1/tokens",
        json!({"name": "r", "scope": "read"}),
    )
    .await;
    let mut reader = node
        .client()
        .with_cookies("")
        .with_token(made["token"].as_str().expect("a token"));
    for path in ["/", "/tasks/t", "/tasks/t/edit"] {
        let page = crate::harness::eventually(path, async || {
            let page = reader.request(Method::GET, path, "").await.ok()?.text();
            page.contains("token=").then_some(page)
        });
        let page = page.await;
        assert!(page.contains("token=***") && !page.contains("hush"), "{path}: {page}");
    }
}
