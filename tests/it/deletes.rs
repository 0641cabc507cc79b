//! Deletes, revivals and restarts on one node, through the SDK, the original API and the command line.

use std::process::Command;

use serde_json::{Value, json};
use xcron_client::Client;
use xcron_types::json::Duration;
use xcron_types::tasks::Fired;
use xcron_types::v1::{BatchItem, TaskSpec};

use crate::harness::cluster::free_address;
use crate::harness::eventually;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;

mod reused;

mod long {
    mod undo;
}

struct Fixture {
    node: Node,
    sdk: Client,
    sink: Sink,
    _place: Place,
}

impl Fixture {
    async fn start() -> Self {
        let place = Place::new();
        let node = place.node().set("groups", 1).start().await;
        Self {
            sdk: Client::new(&format!("http://{}", node.address())).expect("a valid URL"),
            node,
            sink: Sink::start().await,
            _place: place,
        }
    }

    fn task(&self, after: &str, path: &str) -> TaskSpec {
        definition(&json!({"schedule": {"after": after}, "callback": {"url": self.sink.url(path), "timeout": "60s"}}))
    }

    async fn delete(&self, id: &str) -> Option<Fired> {
        self.sdk.tasks().delete(id).await.expect("deleted").fired
    }

    /// The exit code, standard output and standard error of `xcron task`.
    fn command(&self, line: &str) -> (Option<i32>, String, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_xcron"));
        let command = command.env_clear().arg("task").args(line.split(' '));
        let output = command.arg(format!("--api=http://{}", self.node.address())).output();
        let output = output.expect("the program is built");
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
        (output.status.code(), text(output.stdout), text(output.stderr))
    }
}

fn definition(json: &Value) -> TaskSpec {
    serde_json::from_str(&json.to_string()).expect("a definition")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delete_tells_a_response_from_a_request_in_flight_and_from_a_refused_connection() {
    let fixture = Fixture::start().await;
    let closed = json!({"schedule": {"after": "1ms"}, "callback": {"url": format!("http://{}/", free_address())}});
    for (id, task) in [
        ("failing", fixture.task("1ms", "/fail")),
        ("hanging", fixture.task("1ms", "/hang")),
        ("refused", definition(&closed)),
    ] {
        fixture.sdk.tasks().put(id, &task).await.expect("created");
    }
    fixture.sink.wait_for("hanging", 1).await;
    for id in ["failing", "refused"] {
        let retrying = async || fixture.sdk.tasks().get(id).await.ok()?.retrying.pop();
        eventually("a recorded attempt", retrying).await;
    }
    assert_eq!(fixture.delete("failing").await, Some(Fired::Yes));
    assert_eq!(fixture.delete("hanging").await, Some(Fired::Maybe));
    assert_eq!(
        fixture.node.client().delete("refused").await.done(),
        json!({"fired": "no"})
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_deletes_do_not_keep_a_task_from_running() {
    let fixture = Fixture::start().await;
    let task = fixture.task("300ms", "/ok");
    fixture.sdk.tasks().put("t", &task).await.expect("created");
    eventually("the callback", async || {
        let refused = fixture.sdk.tasks().delete("t").if_match(9).await;
        assert!(refused.is_err_and(|error| error.to_string().contains("revision 1")));
        fixture.sink.of("t").pop()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revived_task_runs_under_a_new_id_and_survives_a_late_delete() {
    let fixture = Fixture::start().await;
    let (sdk, task) = (&fixture.sdk, fixture.task("1ms", "/ok"));
    let batch = [BatchItem::delete("t")];
    let delete_twice = async || {
        let single = sdk
            .tasks()
            .delete("t")
            .idempotency_key("single")
            .await
            .expect("deleted");
        let batch = sdk
            .tasks()
            .batch(&batch)
            .idempotency_key("batch")
            .await
            .expect("deleted");
        assert_eq!(
            (single.fired, batch.results[0].fired),
            (Some(Fired::Yes), Some(Fired::Yes))
        );
    };
    sdk.tasks().put("t", &task).await.expect("created");
    eventually("the outcome", async || sdk.tasks().get("t").await.ok()?.outcomes.pop()).await;
    delete_twice().await;
    let dry_run = sdk.tasks().put("t", &task).restart().dry_run().await.map(drop);
    for refused in [sdk.tasks().put("t", &task).await.map(drop), dry_run] {
        let message = refused.expect_err("reserved").to_string();
        assert!(
            message.contains("reserved until 2") && message.contains("revive=true"),
            "{message}"
        );
    }
    sdk.tasks().put("t", &task).revive().dry_run().await.expect("valid");
    assert!(sdk.tasks().get("t").await.is_err(), "a dry run revives nothing");
    let revived = sdk.tasks().put("t", &task).revive().send().await.expect("revived");
    assert_eq!((revived.status.as_u16(), revived.value.revision), (201, 2));
    delete_twice().await;
    assert_eq!(sdk.tasks().get("t").await.expect("it is there").revision, 2);
    let arrivals = fixture.sink.wait_for("t", 2).await;
    assert_ne!(arrivals[0].fire, arrivals[1].fire);
}

#[tokio::test(flavor = "multi_thread")]
async fn max_wait_lets_a_task_run_that_is_restarted_without_a_break() {
    let fixture = Fixture::start().await;
    let task = fixture.task("1h", "/ok");
    let restart = || fixture.sdk.tasks().put("t", &task).restart();
    let arrivals = eventually("three runs", async || {
        restart().max_wait(Duration::from_millis(400)).await.expect("restarted");
        Some(fixture.sink.of("t")).filter(|arrivals| arrivals.len() >= 3)
    })
    .await;
    assert!(arrivals.is_sorted_by(|earlier, later| earlier.due_ms < later.due_ms));
    let alone = fixture
        .sdk
        .tasks()
        .put("t", &task)
        .max_wait(Duration::from_secs(1))
        .await;
    assert!(alone.is_err_and(|error| error.to_string().contains("`max_wait` requires `restart=true`")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revived_task_counts_for_the_quota() {
    let fixture = Fixture::start().await;
    let (sdk, task) = (&fixture.sdk, fixture.task("1h", "/ok"));
    let mut client = fixture.node.client();
    let set = client
        .request(hyper::Method::PUT, "/v1/namespaces/default", r#"{"pending":1}"#)
        .await;
    assert!(set.as_ref().is_ok_and(|reply| reply.status.is_success()), "{set:?}");
    let create = async |id| eventually("room", async || sdk.tasks().put(id, &task).await.ok()).await;
    create("old").await;
    fixture.delete("old").await;
    create("new").await;
    eventually("the refusal", async || {
        let refused = sdk.tasks().put("old", &task).revive().await.err();
        fixture.delete("old").await;
        refused.filter(|error| error.to_string().contains("quota"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_revives_restarts_and_says_who_won() {
    let fixture = Fixture::start().await;
    let create = |flags: &str| fixture.command(&format!("create --id t --to http://127.0.0.1:9/ {flags}"));
    assert_eq!(create("--after 1h --restart").1, "created t\n");
    assert_eq!(create("--after 1h --restart --max-wait 2h").1, "restarted t\n");
    assert_eq!(create("--after 2h --revive").0, Some(4), "another task has the id");
    let (_, printed, said) = fixture.command("delete t");
    assert_eq!(printed, "deleted t\n");
    assert!(said.contains("t: its callback was not sent"), "{said}");
    assert!(create("--after 1h").2.contains("revive"));
    assert_eq!(create("--after 2h --revive").1, "created t\n");
    assert_eq!(create("--cron @daily --restart").0, Some(2));
}
