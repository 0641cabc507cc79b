//! A node on the test clock that can be killed, and restarted or restored. Like a new leader, it then knows only what was
//! stored.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use jiff::Timestamp;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::campaign::judge::api::{health, program};
use crate::campaign::judge::stage::advance;
use crate::harness::client::Client;
use crate::harness::cluster::free_address;
use crate::harness::namespace::not_run;
use crate::harness::{eventually, shim};

const STATUS_CACHED_FOR: Duration = Duration::from_secs(1);

pub struct Node {
    pub address: SocketAddr,
    process: Option<Child>,
    shim: Option<PathBuf>,
    /// Gives commands the time of the test clock.
    clock_shim: Option<PathBuf>,
    folder: TempDir,
}

impl Node {
    pub async fn start(now: Timestamp) -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        std::fs::create_dir(folder.path().join("data")).expect("room");
        std::fs::create_dir(folder.path().join("clock")).expect("room");
        let mut node = Self {
            address: free_address(),
            process: None,
            shim: shim::build("campaign/judge/chats/keep_data.c", folder.path()),
            clock_shim: shim::build("clock/shim.c", &folder.path().join("clock")),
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

    /// Takes a backup, replaces the node by one that is restored from it, and resumes the runs.
    pub async fn restore(&mut self, now: Timestamp) {
        if self.shim.is_none() {
            not_run("a restore on the test clock", "needs Linux and a C compiler");
            return;
        }
        self.command(&["backup", "create", "saved"], now)
            .await
            .expect("a backup");
        self.process.take().expect("it runs").kill().await.expect("it ends");

        std::fs::remove_dir_all(self.folder.path().join("data")).expect("it is unused");
        let restore = ["backup", "restore", "saved", "--data", "data"];
        self.command(&restore, now).await.expect("a restore");
        self.spawn(now).await;

        // An advance reviews the incidents, here while the runs are on hold.
        advance(&mut Client::new(self.address), now).await;
        let resumed = self.command(&["cluster", "resume-runs"], now).await;
        resumed.expect("the runs resume");
    }

    /// Runs a command whose clock shows `now`. Returns all that it has printed, as the error if it has failed.
    pub async fn command(&self, words: &[&str], now: Timestamp) -> Result<String, String> {
        let mut command = Command::from(program());
        command.args(words).current_dir(self.folder.path()).stdin(Stdio::null());
        command.env("XCRON_API", self.address.to_string());
        if let Some(shim) = &self.clock_shim {
            let file = self.folder.path().join("clock/offset-ms");
            let offset_ms = now.as_millisecond() - Timestamp::now().as_millisecond();
            std::fs::write(&file, offset_ms.to_ne_bytes()).expect("room");
            command.env("LD_PRELOAD", shim).env("CLOCK_FILE", file);
        }

        let output = command.kill_on_drop(true).output().await.expect("it starts");
        let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() {
            Ok(printed)
        } else {
            Err(printed)
        }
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
