//! Test fixture for continuous backups: starts one node, and `xcron backup follow` as a child process that backs it up.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use hyper::Method;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStderr, Command};

use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::command::ends;
use crate::harness::node::{Node, Place};
use crate::harness::{PATIENCE, eventually};
use crate::recovery::backup::get;

pub(super) struct Follower {
    child: Child,
    lines: Lines<BufReader<ChildStderr>>,
}

impl Follower {
    pub(super) fn spawn(command: std::process::Command) -> Self {
        let mut child = Command::from(command)
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("the program is built");
        let lines = BufReader::new(child.stderr.take().expect("piped")).lines();
        Self { child, lines }
    }

    /// Waits until the `xcron backup follow` process logs a line that contains one of `parts`, and returns that line.
    pub(super) async fn says(&mut self, parts: &[&str]) -> String {
        let mut said = Vec::new();
        let search = async {
            while let Some(line) = self.lines.next_line().await.expect("text") {
                if parts.iter().any(|part| line.contains(part)) {
                    return Some(line);
                }
                said.push(line);
            }
            None
        };
        let found = tokio::time::timeout(PATIENCE, search).await.ok().flatten();
        found.unwrap_or_else(|| panic!("the follower did not say {parts:?}, but {said:?}"))
    }

    /// Waits until `xcron backup follow` has saved a new base (a full copy) to a local directory, and the first file of
    /// the change log after it. Returns the path of the series, the directory that holds both.
    pub(super) async fn saves_base(&mut self) -> PathBuf {
        let line = self.says(&["saved a base"]).await;
        let series = Path::new(line.split_once(" in ").expect("a path").1);
        eventually("the log begins", async || {
            series.join("log/00000001").exists().then_some(())
        })
        .await;
        series.to_owned()
    }

    pub(super) async fn kill(mut self) {
        self.child.kill().await.expect("a child");
    }
}

/// A cluster of one node.
pub(super) struct Site {
    pub node: Node,
    pub place: Place,
}

impl Site {
    pub(super) async fn start(place: Place) -> Self {
        Self {
            node: place.node().set("groups", 1).start().await,
            place,
        }
    }

    pub(super) async fn restore(backup: &str) -> Self {
        let place = Place::new();
        ends(
            &format!("backup restore {backup} --data {}", place.data().display()),
            0,
            "restored",
        );
        Self::start(place).await
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.place.path(name).display().to_string()
    }

    pub(super) fn api(&self) -> String {
        format!("--api {}", self.node.address())
    }

    pub(super) fn follow(&self, backup: &str) -> Follower {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_xcron"));
        command.args(format!("backup follow {backup} {}", self.api()).split(' '));
        Follower::spawn(command)
    }

    /// Creates the task `id`, and saves a new backup series (a full copy with its change log) that contains it. Returns
    /// the path of the series.
    pub(super) async fn save(&self, id: &str, backup: &str) -> PathBuf {
        order(self.node.client(), id).await;
        let mut follower = self.follow(&format!("{backup} --new-base"));
        let series = follower.saves_base().await;
        follower.kill().await;
        series
    }
}

pub(super) async fn order(mut client: Client, id: &str) {
    let task = json!({"schedule": {"after": "1d"}, "callback": {"url": "http://127.0.0.1:9/"}});
    call(&mut client, Method::PUT, &format!("/v1/tasks/{id}"), task).await;
}

/// Waits until the health report contains `part` or, if `is_shown` is false, until it does not.
pub(super) async fn health_shows(node: &Node, part: &str, is_shown: bool) {
    let mut client = node.client();
    eventually(part, async || {
        tokio::time::sleep(std::time::Duration::from_millis(250)).await;
        (get(&mut client, "/v1/health").await.to_string().contains(part) == is_shown).then_some(())
    })
    .await;
}
