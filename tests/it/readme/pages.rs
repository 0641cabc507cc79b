//! Runs the console blocks of the reference and operating pages, each page against a fresh node.
//!
//! The commands run in a terminal, because xcron formats tables and times differently for a pipe. Before a command
//! runs, the page's addresses are replaced with those of the test's own node and receiver.

use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use tokio::net::TcpListener;
use xcron_cli::receiver::{Receive, serve};
use xcron_client::TestNode;

use crate::harness::command::captured;
use crate::harness::eventually;
use crate::harness::namespace::not_run;
use crate::harness::node::Place;
use crate::readme::{ANYTHING, README_API, matches, transcript};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const PROGRAM: &str = env!("CARGO_BIN_EXE_xcron");
/// The receiver's address in the manual.
const RECEIVER: &str = "http://127.0.0.1:9000";
/// Prefixes of the commands that may write, and so are run only once. Any other command is repeated until its output
/// matches the page, because reads can lag behind writes.
const WRITES: [&str; 2] = ["curl", "xcron backup create"];

/// Pages with a console block that this module does not run, each with the reason.
const EXCEPTIONS: [(&str, &str); 13] = [
    ("doc/guides/alerts.md", "readme.rs runs it"),
    ("doc/guides/clearing.md", "readme.rs runs it"),
    ("doc/guides/migrate/README.md", "readme.rs runs it"),
    ("doc/guides/orders.md", "readme.rs runs it"),
    ("doc/guides/prices.md", "readme.rs runs it"),
    ("doc/guides/troubleshooting.md", "readme.rs runs it"),
    ("doc/reference/original-api.md", "src/server/tests/doc.rs runs it"),
    ("doc/reference/tasks.md", "src/server/tests/doc.rs runs it"),
    ("doc/zh/alerts.md", "readme.rs compares it with the English guide"),
    ("doc/zh/clearing.md", "readme.rs compares it with the English guide"),
    ("doc/zh/migrate.md", "readme.rs compares it with the English guide"),
    ("doc/zh/orders.md", "readme.rs compares it with the English guide"),
    ("doc/zh/prices.md", "readme.rs compares it with the English guide"),
];

#[test]
fn every_page_with_a_console_block_is_run() {
    let (pages, this_file) = (pages_with_console_blocks("doc"), include_str!("pages.rs"));
    for page in &pages {
        let is_run = this_file.contains(&format!("Example::new(\"{page}\""));
        let is_exception = EXCEPTIONS.iter().any(|(path, _)| *path == page.as_str());
        assert_ne!(
            is_run, is_exception,
            "{page} needs either a test or an entry in EXCEPTIONS"
        );
    }
    for (path, reason) in EXCEPTIONS {
        let has_block = pages.iter().any(|page| page == path);
        assert!(has_block, "{path} no longer needs its exception ({reason})");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn apply() {
    let node = node_on_1_march();
    let mut example = Example::new("doc/guides/git.md", node.url()).await;
    example.replace("https://shop.example", RECEIVER);
    example.save_yaml();
    example.ignore(&["3e5982e03782a514d9d306fed22121d8"]);
    example.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backup() {
    let node = node_on_1_march();
    let mut example = Example::new("doc/operate/backup-options.md", node.url()).await;
    example.replace("/backups/monday", "monday");
    for id in ["order-0", "order-1"] {
        example.prepare(&format!("xcron task create --id {id} --after 30m --to {RECEIVER}/"));
    }
    example.ignore(&[
        "f549232bc2779ae9e2bfcbc160196ffb",
        "2026-12-31T10:44:56.910Z",
        "db42c962854d50eca7f0bf7b6525911b",
    ]);
    example.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn calendars() {
    let node = node_on_1_march();
    let example = Example::new("doc/reference/calendar-files.md", node.url()).await;
    example.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn chinese_readme() {
    let node = node_on_1_march();
    let mut example = Example::new("doc/zh/README.md", node.url()).await;
    example.replace("http://127.0.0.1:8009", RECEIVER);
    example.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn monitoring() {
    let node = node_on_1_march();
    let mut example = Example::new("doc/operate/monitoring.md", node.url()).await;
    example.prepare(&format!(
        "xcron task create --id invoice --cron @daily --retry none --to {RECEIVER}/fail"
    ));
    example.prepare("xcron clock advance --by 1d");
    example.replace("late_p99=5ms", "late_p99=...ms");
    // The check fails beside failed work.
    example.replace("$ xcron check", "$ ! xcron check");
    example.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn needs() {
    let node = node_on_1_march();
    let mut example = Example::new("doc/reference/periods.md", node.url()).await;
    example.keep_section("## Dependencies\n");
    example.prepare(example.first_block("sh"));
    example.prepare("xcron clock advance --to 2027-04-01T01:30:00Z");
    example.check().await;
}

/// Uses `xcron serve` instead of a test-clock node, because the page's output shows the default number of Raft groups.
#[tokio::test(flavor = "multi_thread")]
async fn operations() {
    let place = Place::new();
    let node = place.node().start().await;
    let api = format!("http://{}", node.address());
    let mut example = Example::new("doc/operate/cluster.md", &api).await;
    example.replace("127.0.0.1:18733", &node.address().to_string());
    example.replace("0.8.0", env!("CARGO_PKG_VERSION"));
    example.ignore(&["9b72398b797da846630cd64ca4b556b5", "3a6cff06a47741ac", "tzdata 2026f"]);
    example.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn periods() {
    let node = node_on_1_march();
    let mut example = Example::new("doc/reference/periods.md", node.url()).await;
    example.keep_section("# Periods\n");
    example.save_yaml();
    example.prepare("xcron apply -f xcron.yaml --yes");
    example.prepare("xcron clock advance --by 5d");
    example.check().await;
}

/// `src/server/tests/doc.rs` sends the `curl` request of the same page.
#[tokio::test(flavor = "multi_thread")]
async fn placeholders() {
    let node = node_on_1_march();
    let mut example = Example::new("doc/reference/schedules.md", node.url()).await;
    example.keep_section("## Placeholders\n");
    example.prepare("xcron clock advance --by 1d");
    example.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn responses() {
    let node = node_on_1_march();
    let mut example = Example::new("doc/reference/delivery.md", node.url()).await;
    example.prepare(&format!(
        "xcron task create --id clearing --cron '0 1 * * *' --period day --retry quick --to {RECEIVER}/clear"
    ));
    example.prepare("xcron clock advance --by 3d");
    example.replace("\"took_ms\":6", "\"took_ms\":...");
    example.check().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn teams() {
    let node = node_on_1_march();
    let example = Example::new("doc/operate/teams.md", node.url()).await;
    example.prepare(example.first_block("sh"));
    example.check().await;
}

/// Starts a node whose test clock stands just before the dates that the manual's examples use.
fn node_on_1_march() -> TestNode {
    let mut xcron = Command::new(PROGRAM);
    xcron.stderr(captured());
    let inherited = std::env::vars_os().map(|(name, _)| name);
    for name in inherited.filter(|name| name.to_string_lossy().starts_with("XCRON_")) {
        xcron.env_remove(name);
    }
    let now = "2027-03-01T12:00:00Z".parse().expect("an instant");
    TestNode::start_with(xcron, now).expect("the node starts")
}

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(ROOT).join(path)).expect("the page exists")
}

/// Searches `folder` and its subfolders. All paths are relative to the repository's root.
fn pages_with_console_blocks(folder: &str) -> Vec<String> {
    let mut pages = Vec::new();
    for entry in std::fs::read_dir(Path::new(ROOT).join(folder)).expect("the folder exists") {
        let entry = entry.expect("the folder can be listed");
        let path = format!("{folder}/{}", entry.file_name().to_string_lossy());
        let is_page = entry.path().extension().is_some_and(|extension| extension == "md");
        if entry.path().is_dir() {
            pages.extend(pages_with_console_blocks(&path));
        } else if is_page && read(&path).contains("```console") {
            pages.push(path);
        }
    }
    pages
}

/// The text of a page, with the working directory and the URLs that its commands use.
struct Example {
    page: String,
    place: Place,
    api: String,
    receiver: String,
}

impl Example {
    /// Reads the page, joins its continued lines, and starts a receiver that lasts until the test ends.
    async fn new(path: &str, api: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let receiver = format!("http://{}", listener.local_addr().expect("it listens"));
        tokio::spawn(serve(listener, Arc::new(Shop)));
        Self {
            page: read(path).replace("\\\n", ""),
            place: Place::new(),
            api: api.to_owned(),
            receiver,
        }
    }

    /// Keeps only the text from `heading` to the next section, for a page whose examples need different states.
    fn keep_section(&mut self, heading: &str) {
        let start = self.page.find(heading).expect("the page has this section");
        self.page.replace_range(..start, "");

        if let Some(end) = self.page.find("\n## ") {
            self.page.truncate(end);
        }
    }

    fn replace(&mut self, old: &str, new: &str) {
        assert!(self.page.contains(old), "the page no longer contains {old}");
        self.page = self.page.replace(old, new);
    }

    /// Accepts any output in place of these values, such as random ids, so that the page can show real ones.
    fn ignore(&mut self, values: &[&str]) {
        for value in values {
            self.replace(value, ANYTHING);
        }
    }

    fn first_block(&self, language: &str) -> &str {
        let fence = format!("```{language}\n");
        let (_, rest) = self.page.split_once(fence.as_str()).expect("the page has such a block");
        rest.split_once("```").expect("the block ends").0
    }

    /// Saves the page's first YAML block as `xcron.yaml`.
    fn save_yaml(&self) {
        let yaml = self.with_test_urls(self.first_block("yaml"));
        std::fs::write(self.place.path("xcron.yaml"), yaml).expect("the file can be written");
    }

    /// Replaces the manual's API and receiver addresses with those of this test. Panics on any other URL, so that an
    /// edited page cannot call a real host.
    fn with_test_urls(&self, text: &str) -> String {
        let known = text.matches(README_API).count() + text.matches(RECEIVER).count();
        assert_eq!(text.matches("://").count(), known, "an unknown URL in: {text}");
        text.replace(README_API, &self.api).replace(RECEIVER, &self.receiver)
    }

    /// A command that sees none of the developer's settings, profiles or proxies.
    fn command(&self, program: &str) -> Command {
        let folder = Path::new(PROGRAM).parent().expect("a directory");
        let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new(program);
        command.current_dir(self.place.path(".")).stdin(Stdio::null());
        command.env_clear().env("PATH", path).env("HOME", self.place.path("."));
        command
            .env("XCRON_API", &self.api)
            .env("TZ", "UTC")
            .env("COLUMNS", "120");
        // The file in doc/guides/git.md refers to this variable.
        command.env("CLEARING_TOKEN", "secret");
        command
    }

    /// Runs shell commands that create the state which the page assumes.
    fn prepare(&self, lines: &str) {
        let lines = self.with_test_urls(lines);
        let output = self.command("sh").arg("-ec").arg(&lines).output().expect("sh runs");
        assert!(output.status.success(), "{lines}\n{output:?}");
    }

    /// Runs a command in a terminal, and returns whether it succeeded and what it showed.
    fn run_in_terminal(&self, line: &str) -> (bool, String) {
        let output = self
            .command("script")
            .args(["-qec", line, "/dev/null"])
            .output()
            .expect("script runs");
        let screen = String::from_utf8_lossy(&output.stdout).trim_end().replace("\r\n", "\n");
        (output.status.success(), screen)
    }

    /// Runs the page's console blocks, and compares their output with the page.
    async fn check(&self) {
        let version = Command::new("script").arg("--version").output();
        if !version.is_ok_and(|version| String::from_utf8_lossy(&version.stdout).contains("util-linux")) {
            not_run("a test in a terminal", "needs `script` of util-linux");
            return;
        }
        let steps = transcript(&self.page);
        assert!(!steps.is_empty(), "the page has a transcript");
        for (line, wanted) in steps {
            let (line, wanted) = (self.with_test_urls(&line), self.with_test_urls(&wanted));
            let is_read = !WRITES.iter().any(|write| line.starts_with(write));
            let mut previous = String::new();
            eventually(&format!("{line} to print\n{wanted}"), async || {
                let (has_succeeded, screen) = self.run_in_terminal(&line);
                let is_right = has_succeeded && matches(&wanted, &screen);
                if screen != previous {
                    println!("$ {line}\n{screen}");
                    previous = screen;
                }
                assert!(is_right || is_read, "{line} should succeed and print\n{wanted}");
                is_right.then_some(())
            })
            .await;
        }
    }
}

/// The receiver of the examples. Callbacks fail for the period 2 March 2027 and for the path `/fail`.
struct Shop;

impl Receive for Shop {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        body.collect().await.map_err(|_| "the body is incomplete")?;
        let is_2_march = head
            .headers
            .get("xcron-period")
            .is_some_and(|label| label == "2027-03-02");
        let (status, text) = if is_2_march || head.uri.path() == "/fail" {
            (500_u16, "database is locked")
        } else {
            (200, "ok")
        };
        let response = Response::builder().status(status).body(Full::new(Bytes::from(text)));
        Ok(response.expect("a valid response"))
    }
}
