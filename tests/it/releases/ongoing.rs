//! Tests work that was under way when a release stopped: fixed delays, persistent retries, runs that a flow's
//! pause holds, and incidents. Also tests the output that it had kept. The receiver was down then, and works now.
//!
//! A stopped node has this work in its stored rows, and a continuous backup has it in log operations, so these two get
//! nearly every test. A killed cluster and a backup have the same two formats, and get fewer.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::fixture::{Fixture, answer, text_of};
use super::receiver::Receiver;
use super::usage::{assert_kept, by_name, command, start_empty, write};
use crate::harness::eventually;
use crate::harness::node::Node;

for_each_fixture! {
    stopped_node_of_4d078a7: from_stopped_node("4d078a7/ongoing-clean") {
        the_responses_are_the_same,
        each_fixed_delay_goes_on_after_what_it_waits_for,
        parked_runs_resume_by_themselves,
        a_bulk_retry_sends_a_waiting_run,
        held_runs_start_when_their_flow_is_resumed,
        an_open_failure_keeps_its_output_behind_newer_runs,
        only_the_operators_rule_covers_the_cluster,
        a_queued_notice_is_sent,
        only_the_settled_incident_is_reported,
        each_repaired_incident_gets_one_all_clear,
    }
    continuous_backup_of_4d078a7: from_continuous_backup("4d078a7/ongoing-kill9") {
        the_responses_are_the_same,
        each_fixed_delay_goes_on_after_what_it_waits_for,
        a_fixed_delay_repeats_the_run_that_was_in_flight,
        parked_runs_resume_by_themselves,
        held_runs_start_when_their_flow_is_resumed,
        an_open_failure_keeps_its_output_behind_newer_runs,
        only_the_operators_rule_covers_the_cluster,
        a_queued_notice_is_sent,
        only_the_settled_incident_is_reported,
    }
    killed_cluster_of_4d078a7: from_killed_cluster("4d078a7/ongoing-kill9") {
        the_responses_are_the_same,
        a_fixed_delay_repeats_the_run_that_was_in_flight,
        a_queued_notice_is_sent,
    }
    backup_of_4d078a7: from_backup("4d078a7/ongoing-clean") {
        the_responses_are_the_same,
        each_fixed_delay_goes_on_after_what_it_waits_for,
        parked_runs_resume_by_themselves,
        a_queued_notice_is_sent,
    }
    export_of_4d078a7: from_export("4d078a7/ongoing-clean") {
        the_export_is_the_same,
        an_imported_fixed_delay_goes_on,
    }
    stopped_node_of_b9174d4: from_stopped_node("b9174d4/ongoing-clean") {
        the_responses_are_the_same,
        each_fixed_delay_goes_on_after_what_it_waits_for,
        parked_runs_resume_by_themselves,
        a_bulk_retry_sends_a_waiting_run,
        held_runs_start_when_their_flow_is_resumed,
        an_open_failure_keeps_its_output_behind_newer_runs,
        only_the_operators_rule_covers_the_cluster,
        a_queued_notice_is_sent,
        only_the_settled_incident_is_reported,
        each_repaired_incident_gets_one_all_clear,
    }
    continuous_backup_of_b9174d4: from_continuous_backup("b9174d4/ongoing-kill9") {
        the_responses_are_the_same,
        each_fixed_delay_goes_on_after_what_it_waits_for,
        a_fixed_delay_repeats_the_run_that_was_in_flight,
        parked_runs_resume_by_themselves,
        held_runs_start_when_their_flow_is_resumed,
        an_open_failure_keeps_its_output_behind_newer_runs,
        only_the_operators_rule_covers_the_cluster,
        a_queued_notice_is_sent,
        only_the_settled_incident_is_reported,
    }
    killed_cluster_of_b9174d4: from_killed_cluster("b9174d4/ongoing-kill9") {
        the_responses_are_the_same,
        a_fixed_delay_repeats_the_run_that_was_in_flight,
        a_queued_notice_is_sent,
    }
    backup_of_b9174d4: from_backup("b9174d4/ongoing-clean") {
        the_responses_are_the_same,
        each_fixed_delay_goes_on_after_what_it_waits_for,
        parked_runs_resume_by_themselves,
        a_queued_notice_is_sent,
    }
    export_of_b9174d4: from_export("b9174d4/ongoing-clean") {
        the_export_is_the_same,
        an_imported_fixed_delay_goes_on,
    }
}

/// Nodes of this build with the release's data.
struct Upgraded {
    // First, so that the nodes stop before the fixture's directory is removed.
    nodes: Vec<Node>,
    receiver: Arc<Receiver>,
    fixture: Fixture,
}

impl Upgraded {
    async fn from_stopped_node(fixture: Fixture) -> Self {
        fixture.unpack("ongoing-clean");
        Self::start(fixture).await
    }

    async fn from_killed_cluster(fixture: Fixture) -> Self {
        fixture.unpack("ongoing-kill9");
        Self::start(fixture).await
    }

    async fn from_backup(fixture: Fixture) -> Self {
        fixture.restore("ongoing-backup");
        Self::start_restored(fixture).await
    }

    async fn from_continuous_backup(fixture: Fixture) -> Self {
        fixture.unpack("ongoing-follow");
        let [backup, data] = ["ongoing-follow", "n1"].map(|name| fixture.place.path(name).display().to_string());
        fixture.run(&format!("backup restore {backup} --data {data} --until latest"));
        Self::start_restored(fixture).await
    }

    async fn start_restored(mut fixture: Fixture) -> Self {
        let receiver = Receiver::start().await;
        let nodes = vec![fixture.start_restored().await];
        Self {
            nodes,
            receiver,
            fixture,
        }
    }

    async fn from_export(fixture: Fixture) -> Self {
        let receiver = Receiver::start().await;
        let nodes = vec![start_empty(&fixture).await];

        let file = fixture.file("ongoing-export.ndjson");
        command(&fixture, &nodes[0], &format!("import {}", file.display()));
        Self {
            nodes,
            receiver,
            fixture,
        }
    }

    async fn start(fixture: Fixture) -> Self {
        let receiver = Receiver::start().await;
        let nodes = fixture.start().await;
        Self {
            nodes,
            receiver,
            fixture,
        }
    }

    /// Stops the nodes, and starts them again with their clock this much further on.
    async fn restart_later(&mut self, secs: i64) {
        while let Some(node) = self.nodes.pop() {
            node.terminate().await;
        }
        self.fixture.advance_clock(secs);
        self.nodes = self.fixture.start().await;
    }

    async fn get(&self, path: &str) -> Value {
        answer(&mut self.nodes[0].client(), path).await[1].take()
    }

    async fn post(&self, path: &str, body: Value) {
        write(&self.nodes[0], Method::POST, path, body).await;
    }

    /// The id of the task's run that the release left unfinished.
    fn open_run(&self, task: &str) -> &str {
        text_of(&self.fixture.saved["ids"][task])
    }

    async fn redrive(&self, namespace: &str, task: &str) {
        let runs = json!({"fires": [{"task": task, "fire_id": self.open_run(task)}]});
        self.post(&format!("/v1/fires:redrive?namespace={namespace}"), runs)
            .await;
    }

    /// Starts a manual run, and waits for its callback.
    async fn run(&self, namespace: &str, task: &str) {
        let earlier_runs = self.receiver.runs_of(task).len();
        self.post(&format!("/v1/tasks/{task}/run?namespace={namespace}"), Value::Null)
            .await;
        self.receiver.wait_for(task, earlier_runs + 1).await;
    }

    /// Checks that the task's next run follows its first one, and is not due before its delay of two seconds.
    async fn keeps_its_delay(&self, task: &str) {
        let runs = self.receiver.wait_for(task, 2).await;
        let due_times = [&runs[0], &runs[1]].map(|run| run.header("xcron-due").parse::<jiff::Timestamp>());
        let [first, second] = due_times.map(|due| due.expect("an instant"));
        assert!(second.duration_since(first).as_secs() >= 2, "{task}: {first}, {second}");
    }

    /// Checks that none of the tasks has been called, although the nodes have been sending another task's runs.
    async fn holds_back(&self, tasks: &[&str]) {
        self.keeps_its_delay("delay-waiting").await;
        for task in tasks {
            assert!(self.receiver.runs_of(task).is_empty(), "{task} has started");
        }
    }

    /// For each webhook, the number of open incidents in each of its notices. For the other channels, the number of
    /// messages.
    fn notices(&self) -> Value {
        let mut summary = json!({});
        for name in ["billing", "orders", "stock", "settled", "unsent"] {
            let notices = self.receiver.notices(name);
            summary[name] = notices
                .iter()
                .map(|notice| notice["totals"]["open_incidents"].clone())
                .collect();
        }
        for name in ["billing-chat", "stock-events"] {
            summary[name] = self.receiver.notices(name).len().into();
        }
        summary
    }
}

async fn the_responses_are_the_same(mut cluster: Upgraded) {
    let saved = &mut cluster.fixture.saved;
    let Value::Object(definitions) = saved["definitions"].take() else {
        panic!("the fixture has no definitions");
    };
    let answers = saved["answers"].as_object_mut().expect("answers by path");

    // During a run, a fixed delay's next due time moves with the clock.
    for task in ["delay-running", "delay-retrying"] {
        let task = &mut answers[&format!("/v1/tasks/{task}?namespace=default")][1];
        task.as_object_mut().expect("a task").remove("next_due_at");
    }
    // Of an old open failure's attempt, only the output is stored. The other fields are placeholders.
    for (_, response) in answers.iter_mut().filter(|(path, _)| path.contains("open_failure=")) {
        let attempt = response[1]["fires"][0]["log"][0].as_object_mut().expect("an attempt");
        attempt.retain(|field, _| field == "report" || field == "response");
    }
    for (path, definition) in definitions {
        answers.entry(path).or_insert(definition);
    }

    // The task `verbose` has exceeded its namespace's quota, and lost the output of its oldest runs.
    let kept_output = saved["kept_output"].take();
    let history = cluster
        .get("/v1/tasks/verbose/fires?namespace=logs&page_size=100")
        .await;
    let runs = history["fires"].as_array().expect("a list");
    let has_output: Value = runs
        .iter()
        .map(|run| run.to_string().contains("batch of orders"))
        .collect();
    assert_eq!(has_output, kept_output[0]);
    eventually("the namespace is charged for the same output", async || {
        (cluster.get("/v1/namespaces/logs").await["output_bytes"] == kept_output[1]).then_some(())
    })
    .await;

    for node in &cluster.nodes {
        cluster.fixture.is_answered_by(node).await;
    }
}

async fn the_export_is_the_same(cluster: Upgraded) {
    let fixture = &cluster.fixture;
    let mut saved = by_name(&fs::read_to_string(fixture.file("ongoing-export.ndjson")).expect("a fixture"));
    let mut found = by_name(&command(fixture, &cluster.nodes[0], "export --all"));

    // An import moves these tasks' past due times to the present.
    for name in fixture.saved["moved_by_an_import"].as_array().expect("a list") {
        let (_, id) = text_of(name).split_once('/').expect("a namespace and an id");
        for export in [&mut saved, &mut found] {
            export.get_mut(&format!(r#"task null "{id}""#)).expect(id)[1].take();
        }
    }

    assert_kept("export", &json!(saved), &json!(found));
    assert_eq!(saved.len(), found.len());
}

async fn an_imported_fixed_delay_goes_on(mut cluster: Upgraded) {
    // An import spreads overdue runs over a minute.
    cluster.fixture.advance_clock(60);
    cluster.keeps_its_delay("delay-waiting").await;
}

async fn each_fixed_delay_goes_on_after_what_it_waits_for(cluster: Upgraded) {
    let tasks = ["delay-running", "delay-retrying", "delay-paused"];
    cluster.holds_back(&tasks).await;

    let report_path = text_of(&cluster.fixture.saved["report_path"]);
    cluster.post(report_path, json!({"status": "succeeded"})).await;
    cluster.redrive("default", "delay-retrying").await;
    cluster.post("/v1/tasks/delay-paused/resume", Value::Null).await;

    for task in tasks {
        cluster.keeps_its_delay(task).await;
    }
    let retried = cluster.receiver.runs_of("delay-retrying");
    assert_eq!(retried[0].run_id(), cluster.open_run("delay-retrying"));
}

async fn a_fixed_delay_repeats_the_run_that_was_in_flight(cluster: Upgraded) {
    cluster.keeps_its_delay("delay-in-flight").await;

    let runs = cluster.receiver.runs_of("delay-in-flight");
    assert_eq!(runs[0].run_id(), cluster.open_run("delay-in-flight"));
}

/// The backoff of these runs lasts a week, so only the stored index of parked runs can bring them back.
async fn parked_runs_resume_by_themselves(cluster: Upgraded) {
    let open_runs = cluster.fixture.saved["ids"].as_object().expect("ids by task");
    let is_parked =
        |task: &str| task.starts_with("order-") || (task.starts_with("waiting-") && task != "waiting-later");
    let parked: Vec<&String> = open_runs.keys().filter(|task| is_parked(task)).collect();
    assert_eq!(parked.len(), 10);

    for task in parked {
        let runs = cluster.receiver.wait_for(task, 1).await;
        assert_eq!(runs[0].run_id(), cluster.open_run(task), "{task}");
        assert_ne!(runs[0].header("xcron-attempt"), "1", "{task}");
    }

    // The response to this task's run had a `Retry-After` of one day.
    assert!(cluster.receiver.runs_of("waiting-later").is_empty());
}

async fn a_bulk_retry_sends_a_waiting_run(cluster: Upgraded) {
    cluster.post("/v1/fires:retry", json!({"label": "retry=by-hand"})).await;

    let runs = cluster.receiver.wait_for("waiting-later", 1).await;
    assert_eq!(runs[0].run_id(), cluster.open_run("waiting-later"));
}

/// Both tasks are in the flow of a timer's handler. One is held by its parent flow, and the other by its target's flow.
async fn held_runs_start_when_their_flow_is_resumed(cluster: Upgraded) {
    let tasks = ["held-by-parent", "held-by-target"];
    cluster.holds_back(&tasks).await;

    for resume_path in cluster.fixture.saved["paused_flows"].as_array().expect("a list") {
        cluster.post(text_of(resume_path), Value::Null).await;
    }
    for task in tasks {
        cluster.receiver.wait_for(task, 1).await;
    }
}

/// A task keeps the output of its newest 20 attempts, and of its open failures.
async fn an_open_failure_keeps_its_output_behind_newer_runs(cluster: Upgraded) {
    for _ in 0..21 {
        cluster.run("default", "cause-new").await;
    }

    let path = format!(
        "/v1/tasks/cause-new/fires?open_failure={}",
        cluster.open_run("cause-new")
    );
    let history = cluster.get(&path).await;
    assert_eq!(
        history["fires"][0]["log"][0]["response"]["body"],
        "ledger is locked 账本"
    );
}

/// The other rule is in the namespace `default`. It would cover the cluster if a team's token had not written it.
async fn only_the_operators_rule_covers_the_cluster(cluster: Upgraded) {
    let is_uncovered = async || {
        let report = cluster.get("/v1/health").await;
        let mut findings = report["findings"].as_array().expect("a list").iter();
        findings.any(|finding| finding["kind"] == "no_alert_rule" && finding["cause"] == "cluster")
    };
    assert!(!is_uncovered().await);

    write(
        &cluster.nodes[0],
        Method::DELETE,
        "/v1/alerts/cluster?namespace=ops",
        Value::Null,
    )
    .await;
    eventually("no rule covers the cluster", async || {
        is_uncovered().await.then_some(())
    })
    .await;
}

async fn a_queued_notice_is_sent(mut cluster: Upgraded) {
    let mut sent = eventually("the notice", async || {
        cluster.receiver.notices("unsent").into_iter().next()
    })
    .await;

    // The wording may change.
    let queued = &mut cluster.fixture.saved["unsent"];
    queued.as_object_mut().expect("a message").remove("text");

    // A link begins with the address of whichever node sends the message.
    for message in [&mut *queued, &mut sent] {
        if let Some(Value::String(link)) = message.pointer_mut("/events/0/link") {
            *link = link.split_once(":8000").expect("a node's address").1.to_owned();
        }
    }
    assert_kept("the notice", queued, &sent);
}

/// The incident in `settled` was waiting for its all-clear. The other channels know of their incidents already.
async fn only_the_settled_incident_is_reported(cluster: Upgraded) {
    eventually("the all-clear", async || cluster.receiver.notices("settled").pop()).await;
    // Leaves time for other notices of the same review to arrive.
    let runs = cluster.receiver.runs_of("delay-waiting").len();
    cluster.receiver.wait_for("delay-waiting", runs + 2).await;

    let silence = json!({"billing": [], "orders": [], "stock": [], "billing-chat": 0, "stock-events": 0});
    let notices = cluster.notices();
    assert_kept("notices", &silence, &notices);
    assert_eq!(notices["settled"], json!([0]));
}

async fn each_repaired_incident_gets_one_all_clear(mut cluster: Upgraded) {
    // A recurring task has recovered after two successes.
    for (namespace, task) in [("billing", "clearing"), ("unsent", "export")] {
        cluster.redrive(namespace, task).await;
        cluster.receiver.wait_for(task, 1).await;
        for _ in 0..2 {
            cluster.run(namespace, task).await;
        }
    }
    cluster
        .post("/v1/fires:retry?namespace=orders", json!({"all": true}))
        .await;
    let daily = json!({"schedule": cluster.fixture.saved["daily"]});
    write(
        &cluster.nodes[0],
        Method::PATCH,
        "/v1/tasks/count?namespace=stock",
        daily,
    )
    .await;

    for task in ["order-0", "order-1", "order-2"] {
        cluster.receiver.wait_for(task, 1).await;
    }

    // An all-clear comes five minutes after the review that has seen the repair, and no response shows that review. A node
    // reviews soon after its start, so two restarts usually suffice. The longer waits are for a busy machine.
    for patience_secs in [3, 3, 20, 40, 60] {
        cluster.restart_later(6 * 60).await;

        let has_message = |name| !cluster.receiver.notices(name).is_empty();
        let all_clears = eventually("every all-clear", async || {
            let channels = ["billing", "orders", "stock", "settled", "billing-chat"];
            (channels.into_iter().all(has_message) && cluster.receiver.notices("unsent").len() >= 2).then_some(())
        });
        if timeout(Duration::from_secs(patience_secs), all_clears).await.is_ok() {
            break;
        }
    }

    let wanted = json!({
        "billing": [0], "orders": [0], "stock": [0], "settled": [0], "unsent": [1, 0],
        "billing-chat": 1, "stock-events": 0,
    });
    assert_eq!(cluster.notices(), wanted);
}
