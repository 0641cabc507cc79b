//! Starts an xcron node whose clock moves only when a test advances it, for the tests of programs that use xcron.

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use futures_util::TryStreamExt;

use crate::client::Client;
use crate::error::Result;
use xcron_types::clock::{AdvanceEvent, AdvanceRequest, ClockAttempt};
use xcron_types::json::{Duration, Timestamp};

/// A process of `xcron dev --clock`. Dropping it stops the node and removes its data.
#[derive(Debug)]
pub struct TestNode {
    process: Child,
    program: OsString,
    url: String,
    client: Client,
}

impl TestNode {
    /// Starts the program in `XCRON_BIN`, or else `xcron`, with its clock at `now`. Blocks until the node is ready.
    pub fn start(now: Timestamp) -> io::Result<Self> {
        Self::start_with(
            Command::new(std::env::var_os("XCRON_BIN").unwrap_or("xcron".into())),
            now,
        )
    }

    /// Like [`Self::start`], but starts the node with the given command.
    pub fn start_with(mut xcron: Command, now: Timestamp) -> io::Result<Self> {
        xcron.args(["dev", "--port", "0", "--until-stdin-ends", "--clock", &now.to_string()]);
        let mut process = xcron.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;

        let Some(url) = read_url(&mut process)? else {
            return Err(io::Error::other(format!("xcron did not start: {}", process.wait()?)));
        };
        let client = Client::builder().endpoint(&url).build().map_err(io::Error::other)?;

        Ok(Self {
            process,
            program: xcron.get_program().to_owned(),
            url,
            client,
        })
    }

    /// The node's base URL, such as `http://127.0.0.1:40123`.
    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Runs `xcron apply` on a file of tasks. Each `${NAME}` in the file comes from `variables`, or else from the
    /// environment.
    pub fn apply(&self, file: impl AsRef<Path>, variables: &[(&str, &str)]) -> io::Result<()> {
        let mut xcron = Command::new(&self.program);
        // The developer's token and namespace may belong to a production cluster, so do not pass them on.
        xcron
            .env_remove("XCRON_TOKEN")
            .env_remove("XCRON_NAMESPACE")
            .envs(variables.iter().copied());
        let output = xcron
            .args(["apply", "--yes", "--api", &self.url, "--file"])
            .arg(file.as_ref())
            .output()?;

        if output.status.success() {
            return Ok(());
        }
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr)))
    }

    /// Advances the test clock, and returns the callback attempts that the node made meanwhile.
    pub async fn advance(&self, by: impl Into<Duration>) -> Result<Vec<ClockAttempt>> {
        self.advance_with(&AdvanceRequest {
            by: Some(by.into()),
            ..AdvanceRequest::default()
        })
        .await
    }

    /// Like [`Self::advance`], but takes the full request, for example to advance to a given time.
    pub async fn advance_with(&self, advance: &AdvanceRequest) -> Result<Vec<ClockAttempt>> {
        let attempts = self
            .client
            .advance_clock(advance)
            .await?
            .try_filter_map(async |event| match event {
                AdvanceEvent::Attempt(attempt) => Ok(Some(attempt)),
                AdvanceEvent::Done { .. } => Ok(None),
            });
        attempts.try_collect().await
    }
}

/// Finds the node's URL in the first line that it prints. Returns `None` if the node has exited without one.
fn read_url(node: &mut Child) -> io::Result<Option<String>> {
    let mut greeting = String::new();
    if let Some(output) = &mut node.stdout {
        BufReader::new(output).read_line(&mut greeting)?;
    }

    let url = greeting.split_whitespace().find(|word| word.starts_with("http://"));
    Ok(url.map(str::to_owned))
}

impl Drop for TestNode {
    fn drop(&mut self) {
        // `wait` closes the node's standard input first, which makes the node exit.
        drop(self.process.wait());
    }
}
