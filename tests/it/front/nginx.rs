//! Runs a node behind the real nginx, both configured as doc/operate/cluster.md says.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use super::operator_token;
use crate::harness::cluster::free_address;
use crate::harness::command::{captured, xcron};
use crate::harness::namespace::not_run;
use crate::harness::node::{Launch, Node, Place};
use crate::harness::{PATIENCE, eventually};

const MANUAL: &str = include_str!("../../../doc/operate/cluster.md");
pub(super) const CERTIFICATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/certificates");
/// The address from which the tests call. nginx calls the node from 127.0.0.1.
const CLIENT: &str = "127.0.0.2";

/// A process that ends with the test.
pub(super) struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

struct Site {
    url: String,
    token: String,
    _nginx: Running,
    _node: Node,
    place: Place,
}

/// The first block of this language in the section about proxies.
fn block(language: &str) -> &'static str {
    let (_, section) = MANUAL.split_once("## Behind a reverse proxy").expect("the section");
    let (_, rest) = section.split_once(&format!("```{language}\n")).expect("a block");
    rest.split_once("```").expect("its end").0
}

/// The path of nginx. `None` without nginx or curl.
pub(super) fn find_nginx(test: &str) -> Option<&'static str> {
    let is_there = |program: &&str| Command::new(program).arg("-V").output().is_ok();
    let nginx = ["nginx", "/usr/sbin/nginx"].into_iter().find(is_there);
    let nginx = nginx.filter(|_| is_there(&"curl"));
    if nginx.is_none() {
        not_run(test, "nginx and curl");
    }
    nginx
}

/// Adds the manual's flags for a node behind a proxy.
pub(super) fn behind_proxy(launch: Launch) -> Launch {
    let words = block("sh").split_whitespace();
    let flags = words.skip_while(|word| *word != "--require-token");
    flags.fold(launch, Launch::argument)
}

/// The manual's `server` block, for an nginx at `address` in front of `upstream`.
pub(super) fn server_block(address: SocketAddr, upstream: &str) -> String {
    block("nginx")
        .replace("listen 443", &format!("listen {address}"))
        .replace("127.0.0.1:8000", upstream)
        .replace("/etc/nginx/xcron", &format!("{CERTIFICATES}/node"))
}

/// Starts nginx with these lines in its `http` block, and waits until it listens at `address`.
pub(super) async fn start_nginx(nginx: &str, place: &Place, http: &str, address: SocketAddr) -> Running {
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary.map(|kind| format!("{kind}_temp_path {kind};")).concat();
    let head = "daemon off; master_process off; pid nginx.pid; error_log stderr; events {}";
    let whole = format!("{head} http {{ access_log off; {temporary} {http} }}");
    fs::write(place.path("nginx.conf"), whole).expect("writable");

    let directory = place.path("").display().to_string();
    let arguments = ["-e", "stderr", "-p", &directory, "-c", "nginx.conf"];
    let child = Command::new(nginx).args(arguments).stderr(captured()).spawn();
    let mut nginx = Running(child.expect("it starts"));
    eventually("nginx listens", async || {
        assert_eq!(nginx.0.try_wait().expect("it is our child"), None, "nginx has ended");
        std::net::TcpStream::connect(address).ok()
    })
    .await;
    nginx
}

impl Site {
    /// `None` without nginx or curl. The lines of the configuration that contain `without` are left out.
    async fn start(test: &str, without: &str) -> Option<Self> {
        let nginx = find_nginx(test)?;
        let place = Place::new();
        let launch = place.node().set("groups", 1).argument("--audit-writes");
        let node = behind_proxy(launch).start().await;

        let address = free_address();
        let server = server_block(address, &node.address().to_string());
        let lines: Vec<_> = server.lines().filter(|line| !line.contains(without)).collect();
        Some(Self {
            url: format!("https://{address}"),
            token: operator_token(&place),
            _nginx: start_nginx(nginx, &place, &lines.join("\n"), address).await,
            _node: node,
            place,
        })
    }

    fn curl(&self, path: &str, arguments: &[&str]) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["-q", "-sSN", "--noproxy", "*", "--interface", CLIENT])
            .args(["--cacert", &format!("{CERTIFICATES}/ca.pem")])
            .args(["--oauth2-bearer", &self.token, "-m", &PATIENCE.as_secs().to_string()])
            .args(arguments)
            .arg(format!("{}{path}", self.url));
        curl
    }

    fn ask(&self, path: &str, arguments: &[&str]) -> String {
        let output = self.curl(path, arguments).output().expect("it runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    /// Writes 3 MB of lines, each made from a task. Returns the path of the file.
    fn large_file(&self, line: fn(Value) -> Value) -> String {
        let callback = json!({"url": "https://receiver.example/", "body": "x".repeat(30_000)});
        let task = |id: u32| json!({"id": id.to_string(), "schedule": {"every": "1000d"}, "callback": callback});
        let lines: Vec<_> = (0..100).map(|id| line(task(id)).to_string()).collect();
        fs::write(self.place.path("lines"), lines.join("\n")).expect("writable");
        self.place.path("lines").display().to_string()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_configuration_of_the_manual_serves_forms_events_and_batches() {
    let Some(site) = Site::start("the nginx of the manual", "\0").await else {
        return;
    };
    let origin = format!("Origin: {}", site.url);
    let login = site.ask("/login", &["-i", "-H", &origin, "-d", &format!("token={}", site.token)]);
    assert!(login.contains(" 303 ") && login.contains("; Secure"), "{login}");

    site.ask("/v1/tasks/t", &["-X", "DELETE", "-H", "X-Forwarded-For: 192.0.2.7"]);
    let audit: Value = serde_json::from_str(&site.ask("/v1/audit", &[])).expect("JSON");
    assert_eq!(audit["entries"][0]["from"], CLIENT, "{audit}");

    // The first line is all that comes for a long time, and it fills no buffer.
    let events = site.curl("/v1/events?type=node", &[]).stdout(Stdio::piped()).spawn();
    let mut events = Running(events.expect("it runs"));
    let first = BufReader::new(events.0.stdout.take().expect("piped")).lines().next();
    assert_eq!(first.and_then(Result::ok).as_deref(), Some(": listening"));

    let (file, lines) = (site.large_file(|task| task), "Content-Type: application/x-ndjson");
    let results = site.ask("/v1/tasks:batch", &["-H", lines, "--data-binary", &format!("@{file}")]);
    assert_eq!(results.matches(r#""status":201"#).count(), 100, "{results}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_passes_the_default_limit_of_a_body() {
    let Some(site) = Site::start("an import through nginx", "client_max_body_size").await else {
        return;
    };
    let file = site.large_file(|task| json!({"v": 1, "task": task, "state": {"life": "pending"}}));
    let ca = format!("{CERTIFICATES}/ca.pem");
    let variables = [("XCRON_TOKEN", site.token.as_str()), ("XCRON_CA_FILE", &ca)];
    let (code, output, errors) = xcron(&format!("import {file} --api {}", site.url), &variables);
    assert_eq!(code, 0, "{output} {errors}");
    assert!(site.ask("/v1/tasks/99", &[]).contains("receiver.example"));
}
