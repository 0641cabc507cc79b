//! `xcron task logs`, with the test in the role of the job. The dashboard's browser tests follow it through a failover.

use std::fs::{self, File};
use std::process::{Child, Command};
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use xcron_client::TestNode;

use crate::flows::call;
use crate::harness::command::{TeamTokens, ends, xcron};
use crate::harness::eventually;
use crate::harness::sink::Sink;
use crate::test_clock::{client_of, start};

/// A node whose task `t` has a running job.
struct Job {
    node: TestNode,
    sink: Sink,
}

impl Job {
    async fn start(flags: &str) -> Self {
        let job = Self {
            node: start(),
            sink: Sink::start().await,
        };
        let url = job.sink.url("/accept");
        job.run(&format!(
            "task create --id t --every 1d --job-timeout 2h --to {url} {flags}"
        ));
        job.run("task run t");
        job.wait_until_running().await;
        job
    }

    async fn wait_until_running(&self) {
        eventually("the job runs", async || {
            self.node.client().tasks().get("t").await.ok()?.running.pop()
        })
        .await;
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        ends(&format!("{line} --api {}", self.node.url()), 0, "")
    }

    /// A header of the latest callback.
    fn header(&self, name: &str) -> String {
        let arrival = self.sink.arrivals().pop().expect("a callback");
        arrival.headers[name].to_str().expect("text").to_owned()
    }

    async fn post(&self, suffix: &str, body: Value) {
        let url = self.header("xcron-report-url") + suffix;
        let path = &url[url.find("/v1/").expect("a path")..];
        call(&mut client_of(&self.node), Method::POST, path, body).await;
    }

    async fn print(&self, output: &str) {
        self.post(
            "/output",
            json!({"output": output, "lines": output.matches('\n').count()}),
        )
        .await;
    }

    async fn end(&self, status: &str, output: &str) {
        self.post("", json!({"status": status, "output": output})).await;
    }
}

/// A running `xcron task logs t --follow`.
struct Follower {
    process: Child,
    output: NamedTempFile,
    errors: NamedTempFile,
}

impl Follower {
    /// Starts to follow the job, and waits until `text` is printed.
    async fn after(job: &Job, text: &str) -> Self {
        Self::with_flags(job, &[], text).await
    }

    async fn with_flags(job: &Job, flags: &[&str], text: &str) -> Self {
        let output = NamedTempFile::new().expect("a file");
        let errors = NamedTempFile::new().expect("a file");
        let process = Command::new(env!("CARGO_BIN_EXE_xcron"))
            .args(["task", "logs", "t", "--follow", "--api", job.node.url()])
            .args(flags)
            .env_clear()
            .stdout(File::create(&output).expect("writable"))
            .stderr(File::create(&errors).expect("writable"))
            .spawn()
            .expect("it is built");

        let follower = Self {
            process,
            output,
            errors,
        };
        follower.wait_for(text).await;
        follower
    }

    fn printed(&self) -> String {
        fs::read_to_string(&self.output).expect("readable")
    }

    /// Waits for `text` on either stream.
    async fn wait_for(&self, text: &str) {
        eventually(text, async || {
            let errors = fs::read_to_string(&self.errors).expect("readable");
            (self.printed().contains(text) || errors.contains(text)).then_some(())
        })
        .await;
    }

    async fn finish(mut self) -> String {
        let status = eventually("the command ends", async || self.process.try_wait().expect("a child")).await;
        assert!(status.success());
        self.printed()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn live_output_cannot_control_the_terminal() {
    let job = Job::start("").await;
    job.print("\tat 账\u{202e}\nconnecting").await;

    assert_eq!(job.run("task logs t"), "    at 账\\u202e\nconnecting\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_token_is_refused_instead_of_seeing_a_silent_job() {
    let job = Job::start("").await;
    job.end("failed", "trace\n").await;

    let token = TeamTokens::new(job.node.url()).read;
    let (code, _, errors) = xcron("task logs t", &[("XCRON_API", job.node.url()), ("XCRON_TOKEN", &token)]);
    assert!(code == 6 && errors.contains("`write`"), "{code} {errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn following_continues_with_the_next_attempt() {
    let job = Job::start("--job-rerun --retry patient").await;
    job.print("start\n").await;
    let follower = Follower::after(&job, "start").await;

    job.end("failed", "start\nlocked\n").await;
    job.run(&format!("task retry t {}", job.header("webhook-id")));
    job.wait_until_running().await;
    job.end("succeeded", "start\ndone").await;

    assert_eq!(follower.finish().await, "start\nlocked\nstart\ndone\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn following_a_cancelled_job_ends_with_its_late_report() {
    let job = Job::start("").await;
    job.print("start\n").await;
    let follower = Follower::after(&job, "start").await;

    job.run("task cancel-run t");
    follower.wait_for("for the job to stop").await;
    job.end("failed", "start\nstopping\nstopped\n").await;

    assert_eq!(follower.finish().await, "start\nstopping\nstopped\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_job_shows_its_new_lines_in_the_command_and_the_dashboard() {
    let job = Job::start("").await;
    job.print("start\n").await;
    job.run("task cancel-run t");
    job.print("start\nrolling back\n").await;
    assert_eq!(job.run("task logs t"), "start\nrolling back\n");

    let path = format!("/tasks/t/runs/{}", job.header("webhook-id"));
    let page = client_of(&job.node)
        .with_cookies("")
        .request(Method::GET, &path, "")
        .await;
    assert!(page.expect("a page").text().contains("rolling back"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_its_claimant_writes_the_output_of_a_stopping_job() {
    let job = Job::start("").await;
    job.post("", json!({"status": "running", "claimant": "a"})).await;
    job.run("task cancel-run t");

    job.post("/output", json!({"output": "mine\n", "claimant": "a"})).await;
    job.post("/output", json!({"output": "other\n", "claimant": "b"})).await;
    assert_eq!(job.run("task logs t"), "mine\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_has_resumed_is_followed_to_its_end() {
    let job = Job::start("--job-heartbeat 1m").await;
    job.print("start\n").await;
    job.run("clock advance --by 5m --wait 0s");
    eventually("the heartbeat is lost", async || {
        job.node
            .client()
            .tasks()
            .get("t")
            .await
            .ok()?
            .running
            .is_empty()
            .then_some(())
    })
    .await;
    job.post("", json!({"status": "running"})).await;
    job.print("start\nback\n").await;

    let follower = Follower::after(&job, "back").await;
    job.end("succeeded", "start\nback\ndone\n").await;
    assert_eq!(follower.finish().await, "start\nback\ndone\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_failure_shows_its_output_after_it_has_left_the_history() {
    let job = Job::start("").await;
    job.end("failed", "the trace\n").await;
    let fire_id = job.header("webhook-id");

    job.run(&format!(
        "task update t --every 1m --capture always --to {}",
        job.sink.url("/remark")
    ));
    let short_history = json!({"history": {"max_fires": 20}});
    call(&mut client_of(&job.node), Method::PATCH, "/v1/tasks/t", short_history).await;
    job.node.advance(Duration::from_mins(200)).await.expect("it advances");
    assert!(!job.run("task history t --limit 1000 -o id").contains(&fire_id));
    assert_eq!(job.run("task logs t"), "nothing to do\n");

    assert_eq!(job.run(&format!("task logs t {fire_id}")), "the trace\n");
    assert!(job.run("runs --failed --responses").contains("the trace"));

    let mut browser = client_of(&job.node).with_cookies("");
    let page = browser
        .request(Method::GET, &format!("/tasks/t/runs/{fire_id}"), "")
        .await;
    assert!(page.expect("a page").text().contains("the trace"));
}

#[tokio::test(flavor = "multi_thread")]
async fn following_a_new_task_waits_for_its_first_run() {
    let job = Job {
        node: start(),
        sink: Sink::start().await,
    };
    let url = job.sink.url("/accept");
    job.run(&format!("task create --id t --every 1m --job-timeout 2h --to {url}"));

    let follower = Follower::after(&job, "waiting for the first run").await;
    job.run("clock advance --by 1m");
    follower.wait_for(": running").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn following_across_runs_continues_with_the_next_job() {
    let job = Job::start("").await;
    job.print("one\n").await;
    let follower = Follower::with_flags(&job, &["--across-runs"], "one").await;

    job.end("failed", "one\ntwo\n").await;
    job.run("task run t");
    job.wait_until_running().await;
    job.print("three\n").await;

    follower.wait_for("three").await;
    assert_eq!(follower.printed(), "one\ntwo\nthree\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn following_across_runs_prints_each_run_between_two_polls_once() {
    let job = Job {
        node: start(),
        sink: Sink::start().await,
    };
    let url = job.sink.url("/remark");
    job.run(&format!("task create --id t --every 1m --capture always --to {url}"));
    let follower = Follower::with_flags(&job, &["--across-runs", "-o", "json"], "waiting for the first run").await;

    job.node.advance(Duration::from_mins(12)).await.expect("it advances");
    follower.wait_for(&job.header("webhook-id")).await;
    job.node.advance(Duration::from_mins(1)).await.expect("it advances");
    let last = job.header("webhook-id");
    eventually("the last run", async || {
        follower.printed().contains(&last).then_some(())
    })
    .await;

    let fire_id = |line| serde_json::from_str::<Value>(line).expect("JSON")["fire_id"].clone();
    let printed = follower.printed();
    let history = job.run("task history t --limit 100 -o json");
    assert_eq!(
        printed.lines().map(fire_id).collect::<Vec<_>>(),
        history.lines().rev().map(fire_id).collect::<Vec<_>>()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_has_the_message_of_a_failed_job_and_points_to_its_output() {
    let job = Job::start("").await;
    job.post("", json!({"status": "failed", "message": "exit code 3"}))
        .await;

    let (_, _, errors) = xcron("task explain t", &[("XCRON_API", job.node.url())]);
    let pointer = format!("xcron task logs t {}", job.header("webhook-id"));
    assert!(errors.contains("exit code 3") && errors.contains(&pointer), "{errors}");
}
