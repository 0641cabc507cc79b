//! A node on the test clock that can be killed and restarted. Like a new leader, it then knows only what was stored.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use jiff::Timestamp;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::harness::cluster::free_address;
use crate::harness::namespace::not_run;
use crate::harness::{eventually, shim};
use crate::judge::api::{health, program};

const STATUS_CACHED_FOR: Duration = Duration::from_secs(1);

pub struct Node {
    pub address: SocketAddr,
    process: Option<Child>,
    shim: Option<PathBuf>,
    folder: TempDir,
}

impl Node {
    pub async fn start(now: Timestamp) -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(folder.path().join("data")).expect("room");
        let mut node = Self {
            address: free_address(),
            process: None,
            shim: shim::build("judge/chats/keep_data.c", folder.path()),
            folder,
        };
        node.spawn(now).await;
        node
    }

    pub async fn kill_and_restart(&mut self, now: Timestamp) {
        if self.shim.is_none() {
            not_run("a restart on the test clock", "needs Linux and a C compiler");
            return;
        }
        self.process.take().expect("it runs").kill().await.expect("it ends");
        self.spawn(now).await;
    }

    async fn spawn(&mut self, now: Timestamp) {
        let mut command = Command::from(program());
        command.args(["dev", "--until-stdin-ends", "--clock", &now.to_string()]);
        command.args(["--port", &self.address.port().to_string()]);
        command.env("TMPDIR", self.folder.path());
        if let Some(shim) = &self.shim {
            command
                .env("LD_PRELOAD", shim)
                .env("KEPT_DATA", self.folder.path().join("data"));
        }
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());

        self.process = Some(command.kill_on_drop(true).spawn().expect("it starts"));

        let address = self.address;
        let has_leader = async || (health(address, "").await["status"] != "critical").then_some(());
        eventually("a leader in the health report", has_leader).await;
        // Teams see a cached status. One without a leader must expire before minutes pass on the test clock.
        tokio::time::sleep(STATUS_CACHED_FOR).await;
    }
}
