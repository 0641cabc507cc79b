//! One node, and a user whose commands go to it.

use crate::commands::{TARGET, User};
use crate::harness::command::TeamTokens;
use crate::harness::eventually;
use crate::harness::node::{Node, Place};

pub(super) struct Fixture {
    pub(super) user: User,
    _node: Node,
    tokens: TeamTokens,
    pub(super) place: Place,
}

impl Fixture {
    pub(super) async fn start() -> Self {
        let place = Place::new();
        let node = place.node().set("groups", 2).start().await;
        let user = User {
            home: place.path("home"),
            variables: vec![("XCRON_API", node.address().to_string())],
        };
        Self {
            user,
            tokens: TeamTokens::new(&node.address().to_string()),
            _node: node,
            place,
        }
    }

    /// The output of a command that must succeed. `line` is split at spaces.
    #[track_caller]
    pub(super) fn ok(&self, line: &str) -> String {
        let (code, output, errors) = super::told(
            &self
                .user
                .program()
                .env("XCRON_TOKEN", self.tokens.weakest(line))
                .args(line.split_whitespace())
                .output()
                .expect("it is built"),
        );
        assert_eq!(code, 0, "{line}: {output} {errors}");
        output
    }

    /// Creates a task that is next due at 2200-01-01 00:00 UTC.
    #[track_caller]
    pub(super) fn create(&self, id: &str, flags: &str) {
        self.ok(&format!(
            "task create --id {id} --at 2200-01-01T00:00:00Z --to {TARGET} {flags}"
        ));
    }

    /// Creates a task that runs at New Year in Tokyo, which is 15:00 UTC.
    #[track_caller]
    pub(super) fn create_in_tokyo(&self, id: &str) {
        self.ok(&format!(
            "task create --id {id} --cron @yearly --tz Asia/Tokyo --retry none --to {TARGET}"
        ));
    }

    /// Runs a task whose target is unreachable, and waits until the failure is listed.
    pub(super) async fn fail(&self, id: &str) {
        self.ok(&format!("task run {id}"));
        eventually("a failed run", async || {
            self.ok("runs --failed").contains(id).then_some(())
        })
        .await;
    }

    /// The JSON of a task.
    #[track_caller]
    pub(super) fn json(&self, id: &str) -> String {
        self.ok(&format!("task show {id} -o json"))
    }
}
