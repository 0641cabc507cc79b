//! `xcron dev` loses no task when a node is killed, and leaves no process behind. `xcron listen` prints callbacks.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use crate::harness::client::one_shot;
use crate::harness::command::{captured, ends, xcron};
use crate::harness::node::Place;
use crate::harness::wall_secs;

/// Much longer than any step needs.
const PATIENCE: Duration = Duration::from_mins(2);

/// A running `xcron dev` or `xcron listen`. It is killed when dropped, and its nodes end with it.
struct Running {
    process: Child,
    lines: Receiver<String>,
}

impl Running {
    fn start(arguments: &[&str]) -> Self {
        Self::spawn(Command::new(env!("CARGO_BIN_EXE_xcron")).args(arguments))
    }

    fn spawn(command: &mut Command) -> Self {
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(captured())
            .spawn()
            .expect("the program starts");
        let output = BufReader::new(process.stdout.take().expect("it is a pipe"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Self { process, lines }
    }

    fn type_line(&mut self, line: &str) {
        let stdin = self.process.stdin.as_mut().expect("it is a pipe");
        writeln!(stdin, "{line}").expect("it reads");
    }

    /// Waits for the next line that contains `text`.
    fn wait_for(&self, text: &str) -> String {
        loop {
            let line = self.lines.recv_timeout(PATIENCE);
            let line = line.unwrap_or_else(|error| panic!("no line with '{text}': {error}"));
            if line.contains(text) {
                return line;
            }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// The processes with `text` in their command line.
fn processes(text: &str) -> Vec<String> {
    if cfg!(target_os = "macos") {
        let listing = Command::new("ps").args(["-A", "-ww", "-o", "args="]).output();
        return String::from_utf8_lossy(&listing.expect("macOS has ps").stdout)
            .lines()
            .filter(|line| line.contains(text))
            .map(str::to_owned)
            .collect();
    }

    let entries = std::fs::read_dir("/proc").expect("Linux shows its processes");
    entries
        .filter_map(|entry| std::fs::read_to_string(entry.ok()?.path().join("cmdline")).ok())
        .filter(|line| line.contains(text))
        .collect()
}

fn curl(arguments: &[&str]) -> String {
    let output = Command::new("curl")
        .args(["-s", "--noproxy", "*", "-m", "120"])
        .args(arguments)
        .output();
    String::from_utf8(output.expect("curl runs").stdout).expect("UTF-8")
}

#[test]
fn a_killed_node_loses_no_task() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let name = directory.path().to_str().expect("it is plain text").to_owned();
    let mut dev = Running::start(&["dev", "--port", "0", "--dir", &name]);
    let line = dev.wait_for("Dashboard, with");
    let pages = line.rsplit(' ').next().expect("a last word").trim_end_matches('/');
    let press = |line, origin| curl(&[&format!("{pages}/dev"), "-d", line, "-H", &format!("origin: {origin}")]);
    assert!(press("kill 1", "http://a.example").starts_with("Only the dashboard"));
    assert!(curl(&[&format!("{pages}/cluster")]).contains("Kill node"));
    assert_eq!(processes(&name).iter().filter(|line| line.contains("serve")).count(), 3);
    dev.type_line("l 40");
    dev.wait_for("created 40 tasks");
    assert_eq!(press("kill 2", pages).matches("\"runs\":true").count(), 2);
    dev.wait_for("killed node 2; 2 of 3 running");
    dev.type_line("k 2");
    dev.wait_for("node 2 is not running; 'r 2' starts it");
    let log_of_one = directory.path().join("node-1.log");
    wait_for_line(&log_of_one, "node is down");
    dev.type_line("r 2");
    dev.wait_for("node 2 is back");
    wait_for_line(&log_of_one, "node is back");
    let summary = loop {
        dev.type_line("s");
        let summary = dev.wait_for("tasks created: ");
        if summary.contains(" 0 still to come") {
            break summary;
        }
        std::thread::sleep(Duration::from_secs(1));
    };
    assert!(
        summary.starts_with("40 tasks created: 40 ran, 0 still to come, 0 missing, 0 early"),
        "{summary}"
    );
    // A node that cannot become ready alone does not block the others.
    for node in 1..=3 {
        dev.type_line(&format!("k {node}"));
        dev.wait_for(&format!("killed node {node}"));
        assert_eq!(
            curl(&[&format!("{pages}/healthz")]).contains("No node is running"),
            node == 3
        );
    }
    dev.type_line("r 1");
    dev.wait_for("started node 1; it is not ready until 1 more is running");
    dev.type_line("q");
    assert!(dev.process.wait().expect("it ends").success());
    assert_eq!(processes(&name), Vec::<String>::new());
    let log = std::fs::read_to_string(log_of_one).expect("node 1 has a log");
    expect_short_log(&log);
}

/// Waits until a node's log has a line with `text`.
fn wait_for_line(log: &Path, text: &str) {
    const POLL: Duration = Duration::from_millis(100);
    let tries = PATIENCE.as_millis() / POLL.as_millis();
    let is_there = || std::fs::read_to_string(log).is_ok_and(|log| log.contains(text));
    let is_found = (0..tries).any(|_| {
        is_there() || {
            std::thread::sleep(POLL);
            false
        }
    });
    assert!(is_found, "no line with '{text}' in {}", log.display());
}

/// The log of a new cluster and of a killed node is short, and has the important events.
fn expect_short_log(log: &str) {
    assert!(log.lines().count() < 40, "{log}");
    for event in ["xcron starts version=", "node is down", "node is back"] {
        assert!(log.lines().any(|line| line.contains(event)), "{event}:\n{log}");
    }
    // Only decimal node ids would have so many digits in this log.
    let is_decimal_id = |word: &str| word.len() > 16 && word.bytes().all(|byte| byte.is_ascii_digit());
    let words = log.split(|character: char| !character.is_alphanumeric());
    assert_eq!(
        words.filter(|word| is_decimal_id(word)).collect::<Vec<_>>(),
        Vec::<&str>::new()
    );
}

#[test]
fn nodes_end_when_dev_is_killed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let name = directory.path().to_str().expect("it is plain text").to_owned();
    let mut dev = Running::start(&["dev", "--port", "0", "--nodes", "1", "--dir", &name]);
    dev.wait_for("Type a command");
    dev.process.kill().expect("it runs");
    dev.process.wait().expect("it has ended");
    for _ in 0..PATIENCE.as_secs() * 10 {
        if processes(&name).is_empty() {
            return;
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    panic!("left behind: {:?}", processes(&name));
}

/// Runs `scripts/demo.sh` on free ports, with a function in place of cargo, and then the README's first `curl` command.
#[test]
fn the_quick_start_delivers_a_callback() {
    const README_RECEIVER: &str = "http://127.0.0.1:8009/";
    assert!(include_str!("../../scripts/demo.sh").contains("--receiver-port 8009"));

    let place = Place::new();
    let target_folder = Path::new(env!("CARGO_BIN_EXE_xcron")).ancestors().nth(2);
    let script =
        "cargo() { true; }; export -f cargo; exec scripts/demo.sh --port 0 --receiver-port 0 --nodes 1 --dir $0";
    let demo = Running::spawn(
        Command::new("bash")
            .args(["-c", script])
            .arg(place.data())
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .env(
                "CARGO_TARGET_DIR",
                target_folder.expect("the program is in a profile's folder"),
            ),
    );
    let url_in = |line: String| {
        let url = line.split_whitespace().find(|word| word.starts_with("http://"));
        url.expect("the line has a URL").to_owned()
    };
    let api = url_in(demo.wait_for("starting node 1"));
    let receiver = url_in(demo.wait_for("prints every callback"));

    let mut readme = include_str!("../../README.md").lines();
    let command = readme.find_map(|line| line.strip_prefix("$ ")).expect("a command");
    let command = command
        .replace("http://127.0.0.1:8000", &api)
        .replace(README_RECEIVER, &receiver);
    let sent = Command::new("sh").args(["-c", &command]).output().expect("sh runs");
    assert!(sent.status.success(), "{command}");

    let callback = demo.wait_for("  first  ");
    assert!(callback.ends_with(r#"{"text":"hi"}"#), "{callback}");
}

#[test]
fn a_receiver_port_that_is_taken_is_refused() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = taken.local_addr().expect("the listener is bound").port();

    ends(
        &format!("dev --port 0 --receiver-port {port}"),
        1,
        &format!("on port {port}; choose another with --receiver-port"),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_says_whether_its_build_is_unoptimised() {
    let place = Place::new();
    let node = place.node().start().await;

    let log = node.terminate().await.stderr;
    assert_eq!(log.contains("unoptimised build"), cfg!(debug_assertions), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn bench_says_whether_its_build_is_unoptimised() {
    let place = Place::new();
    let node = place.node().set("groups", 4).start().await;

    let bench = format!("bench --json --no-probes --pending -n 1 --api {}", node.address());
    let (_, report, errors) = xcron(&bench, &[]);
    assert_eq!(errors.contains("unoptimised build"), cfg!(debug_assertions), "{errors}");
    serde_json::from_str::<serde_json::Value>(&report).expect("the report is still only JSON");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_prints_callbacks() {
    let listener = Running::start(&["listen", "127.0.0.1:0"]);
    let first = listener.wait_for("http://");
    let url = first.split_whitespace().find(|word| word.starts_with("http://"));
    let url = format!("{}/seen", url.expect("it names its address"));
    let place = Place::new();
    let node = place.node().start().await;
    let task = |due| one_shot("printed", due, &url, r#"{"n":1}"#);
    node.client().create_soon(wall_secs() + 1, task).await;
    let line = listener.wait_for("printed");
    assert!(line.ends_with(r#"POST /seen  printed  attempt 1  {"n":1}"#), "{line}");
}
