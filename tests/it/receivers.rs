//! The example receivers of doc/receivers/ take a callback of a cluster of three nodes once, refuse what comes from a replaced node,
//! claim and report a long job, take batches, and skip test calls.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use hyper::Method;
use serde_json::{Value, json};
use xcron::clock::{Clock, SystemClock};
use xcron::signature::SigningSecret;

use crate::harness::cluster::Cluster;
use crate::harness::command::ends;
use crate::harness::eventually;
use crate::harness::namespace::not_run;
use crate::harness::node::Place;

/// The compiler of a language, and the command that starts its receiver on a free port. `{}` is the folder of the examples.
const RECEIVERS: &[(&str, &str)] = &[("go", "go build -o receiver-go {}/receiver.go && exec ./receiver-go 0")];

/// A running receiver. It is killed when it is dropped.
struct Receiver {
    process: Child,
    lines: BufReader<ChildStdout>,
}

impl Receiver {
    fn start(command: &str, directory: &Path, secret: &str) -> Self {
        let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/doc/receivers");
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &command.replace("{}", examples)])
            .env("WEBHOOK_SECRET", secret)
            .current_dir(directory);
        let mut process = shell.stdout(Stdio::piped()).spawn().expect("sh runs");
        let lines = BufReader::new(process.stdout.take().expect("it is piped"));
        Self { process, lines }
    }

    /// What the next line has after `begin`.
    fn line(&mut self, begin: &str) -> String {
        let mut line = String::new();
        self.lines.read_line(&mut line).expect("text");
        let rest = line
            .strip_prefix(begin)
            .unwrap_or_else(|| panic!("{line:?} does not begin with {begin:?}"));
        rest.trim().to_owned()
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Starts the receiver of each language that is installed.
fn start_all(place: &Place, secret: &str) -> Vec<(&'static str, Receiver)> {
    let directory = place.path("receivers");
    std::fs::create_dir(&directory).expect("a new folder");
    // All start at the same time: compilers take a second or two.
    let mut running = Vec::new();
    for (tool, command) in RECEIVERS {
        let found = Command::new("sh")
            .args(["-c", &format!("command -v {tool}")])
            .output()
            .expect("sh runs");
        if found.status.success() {
            running.push((*tool, Receiver::start(command, &directory, secret)));
        } else {
            not_run("a receiver in doc/receivers/", &format!("needs {tool}"));
        }
    }
    running
}

#[tokio::test(flavor = "multi_thread")]
async fn receivers_take_a_callback_once() {
    let place = Place::new();
    let cluster = Cluster::start(3).await;
    let secret = Command::new(env!("CARGO_BIN_EXE_xcron"))
        .args(["secret", "billing", "--secret-file"])
        .arg(cluster.secret_file())
        .output()
        .expect("xcron runs");
    let secret = String::from_utf8(secret.stdout).expect("text").trim().to_owned();
    let signer = SigningSecret::parse(&secret).unwrap_or_else(|| panic!("{secret:?} is no secret"));
    for (tool, mut receiver) in start_all(&place, &secret) {
        let url = receiver.line("listening on ");
        let (fire, generation) = fired(&cluster, tool, &url).await;
        assert_eq!(receiver.line("working on "), format!("default/{tool} {{\"n\":1}}"));
        let post = |fire: &str, generation: u64| post(&url, tool, fire, generation, Some((&signer, 0)));
        let forged = |signed| self::post(&url, tool, "forged", generation, signed);
        assert_eq!(forged(None), "unsigned 401", "{tool}");
        let other = SigningSecret::new(b"another");
        assert_eq!(forged(Some((&other, 0))), "unsigned 401", "{tool}");
        assert_eq!(forged(Some((&signer, 3_600))), "unsigned 401", "{tool}: an old request");
        assert_eq!(post("dotted.id", generation), "unsigned 401", "{tool}");
        assert_eq!(post(&fire, generation), "repeated 200", "{tool}");
        assert_eq!(post("another", generation - 1), "outdated 409", "{tool}");
        assert_eq!(post("another", generation + 1), "done 200", "{tool}");
        assert_eq!(post("a third", generation), "outdated 409", "{tool}");
        assert_eq!(long_job(&cluster, tool, &url), "done\n", "{tool}");
    }
    cluster.terminate().await;
}

/// Runs a long job on the receiver, and returns its output.
fn long_job(cluster: &Cluster, tool: &str, url: &str) -> String {
    let task = format!("task --api {}", cluster.apis()[0]);
    let flags = format!("--after 1h --to {url} --body {{}} --sign-with billing --job-timeout 2m");
    ends(&format!("{task} create --id long-{tool} {flags}"), 0, "created");
    ends(&format!("{task} run long-{tool} --wait"), 0, "delivered: job_succeeded")
}

/// Has the cluster call the receiver. Returns the id and the generation of the callback.
async fn fired(cluster: &Cluster, id: &str, url: &str) -> (String, u64) {
    let task = json!({"id": id, "schedule": {"after": "100ms"}, "callback": {"url": url, "body": {"n": 1}, "sign_with": "billing"}});
    let mut client = cluster.client(0);
    client
        .request(Method::POST, "/v1/tasks", task.to_string())
        .await
        .expect("it answers");
    eventually("a delivered callback", async || {
        let page = cluster
            .client(1)
            .request(Method::GET, &format!("/v1/tasks/{id}/fires"), "")
            .await
            .expect("it answers");
        let page: Value = serde_json::from_slice(&page.body).expect("JSON");
        let fire = page["fires"].get(0)?;
        assert_eq!(
            (&fire["verdict"], &fire["attempts"]),
            (&json!("delivered"), &json!(1)),
            "{fire}"
        );
        Some((
            fire["fire_id"].as_str()?.to_owned(),
            fire["log"][0]["generation"].as_u64()?,
        ))
    })
    .await
}

/// Sends a callback as a node would, signed so many seconds ago. Returns text and status of the answer.
fn post(url: &str, task: &str, fire: &str, generation: u64, signed: Option<(&SigningSecret, u64)>) -> String {
    let mut headers = vec![
        format!("webhook-id: {fire}"),
        "xcron-namespace: default".to_owned(),
        format!("xcron-task-id: {task}"),
        format!("xcron-generation: {generation}"),
    ];
    if let Some((secret, age_secs)) = signed {
        let timestamp = (SystemClock::default().wall_ms() / 1_000 - age_secs).to_string();
        let signature = secret.sign(fire, &timestamp, b"{}");
        headers.push(format!("webhook-timestamp: {timestamp}"));
        headers.push(format!("webhook-signature: v1,b3RoZXI= {signature}"));
    }
    let mut curl = Command::new("curl");
    curl.args(["-s", "-w", " %{http_code}", "-d", "{}", url]);
    let output = curl
        .args(headers.iter().flat_map(|header| ["-H", header]))
        .output()
        .expect("curl runs");
    String::from_utf8(output.stdout).expect("text")
}

/// One test, since each start compiles two receivers.
#[test]
fn receivers_take_batches_test_calls_and_claims() {
    let place = Place::new();
    let signer = SigningSecret::new(b"the secret of the batches");
    for (tool, mut receiver) in start_all(&place, &signer.text()) {
        let url = receiver.line("listening on ");
        let sender = Sender {
            tool,
            url: &url,
            signer: &signer,
        };
        refuses_a_forged_batch(&sender);
        refuses_what_is_no_batch(&sender);
        finds_the_body_of_each_run(&sender, &mut receiver);
        drops_a_repeated_run(&sender, &mut receiver);
        lists_an_outdated_run_as_failed(&sender, &mut receiver);
        ignores_an_empty_connection(&sender);
        acknowledges_only_finished_work(&sender, &mut receiver);
        skips_a_test_call(&sender, &mut receiver);
        starts_a_job_only_after_its_claim(&sender, &mut receiver);
        // The last, since it leaves lines unread.
        takes_the_largest_batch(&sender);
    }
}

const ALL_TAKEN: &str = r#"{"failed":[]} 200"#;

fn refuses_a_forged_batch(sender: &Sender<'_>) {
    let forger = Sender {
        signer: &SigningSecret::new(b"another"),
        ..*sender
    };
    assert_eq!(
        forger.post(&[run("forged", "forged", 1, "0")]),
        "unsigned 401",
        "{}",
        sender.tool
    );
}

fn refuses_what_is_no_batch(sender: &Sender<'_>) {
    assert_eq!(
        sender.post(&["no JSON".to_owned()]),
        "not a batch of xcron 400",
        "{}",
        sender.tool
    );
}

fn finds_the_body_of_each_run(sender: &Sender<'_>, receiver: &mut Receiver) {
    let bodies = [
        r#""}],:\"{[\\""#,
        r#"[[1,2],{"id":"inner"}]"#,
        r#"{"generation":0}"#,
        "null",
    ];
    // Other members, in another order, with white space.
    let runs = bodies.iter().enumerate().map(|(at, body)| {
        format!(
            "{{ \"body\" :\n{body} ,\"new\":[{{}}],\"generation\": 1,\"task\":\"body:{at}\",\"id\":\"body-{at}\"}}\n"
        )
    });
    assert_eq!(sender.post(&runs.collect::<Vec<_>>()), ALL_TAKEN, "{}", sender.tool);
    // Python writes a blank after a comma or a colon.
    let mut lines = bodies.map(|_| receiver.line("working on ").replace(", ", ",").replace(": ", ":"));
    lines.sort();
    for (at, (line, body)) in lines.iter().zip(bodies).enumerate() {
        assert_eq!(*line, format!("default/body:{at} {body}"), "{}", sender.tool);
    }
}

fn drops_a_repeated_run(sender: &Sender<'_>, receiver: &mut Receiver) {
    let runs = [run("twice-1", "twice", 1, "1"), run("twice-2", "twice", 1, "2")];
    for count in 1..=2 {
        assert_eq!(sender.post(&runs[..count]), ALL_TAKEN, "{}", sender.tool);
        assert_eq!(
            receiver.line("working on "),
            format!("default/twice {count}"),
            "{}",
            sender.tool
        );
    }
}

fn lists_an_outdated_run_as_failed(sender: &Sender<'_>, receiver: &mut Receiver) {
    assert_eq!(
        sender.post(&[run("newer", "moved", 7, "1")]),
        ALL_TAKEN,
        "{}",
        sender.tool
    );
    assert_eq!(receiver.line("working on "), "default/moved 1", "{}", sender.tool);
    let runs = [run("older", "moved", 6, "2"), run("other", "stayed", 6, "3")];
    assert_eq!(sender.post(&runs), r#"{"failed":["older"]} 200"#, "{}", sender.tool);
    assert_eq!(receiver.line("working on "), "default/stayed 3", "{}", sender.tool);
}

fn acknowledges_only_finished_work(sender: &Sender<'_>, receiver: &mut Receiver) {
    // The work prints more than a pipe holds, so it ends only when its line is read.
    let runs = [run("slow", "slow", 1, &"1".repeat(2 << 20))];
    std::thread::scope(|scope| {
        let first = scope.spawn(|| sender.post(&runs));
        receiver.lines.fill_buf().expect("the work begins");
        let (repeat, was_early) = (sender.post(&runs), first.is_finished());
        receiver.line("working on default/slow");
        assert!(!was_early, "{}", sender.tool);
        assert_eq!(repeat, r#"{"failed":["slow"]} 200"#, "{}", sender.tool);
        assert_eq!(first.join().expect("it ends"), ALL_TAKEN, "{}", sender.tool);
    });
}

fn skips_a_test_call(sender: &Sender<'_>, receiver: &mut Receiver) {
    let (id, tool) = ("7e577e577e577e570000000000000000", sender.tool);
    assert_eq!(sender.post(&[run(id, "single", 9, "1")]), ALL_TAKEN, "{tool}");
    assert_eq!(sender.single(id, "2", &[]), "test call 200", "{tool}");
    let marked = sender.single("real", "3", &["xcron-test: true"]);
    assert_eq!(marked, "not a test id 409", "{tool}");
    assert_eq!(sender.single("real", "4", &[]), "done 200", "{tool}");
    assert_eq!(receiver.line("working on "), "default/single 4", "{tool}");
}

fn starts_a_job_only_after_its_claim(sender: &Sender<'_>, receiver: &mut Receiver) {
    let (node, tool) = (TcpListener::bind("127.0.0.1:0").expect("a free port"), sender.tool);
    let address = node.local_addr().expect("it is bound");
    let url = format!("xcron-report-url: http://{address}/v1/reports/job.x");
    let origins = format!("xcron-report-origins: http://{address}");
    let start = |id: &str| assert_eq!(sender.single(id, id, &[&url, &origins]), "accepted 202", "{tool}");

    start("loser");
    let unanswered = take_report(&node, 503, "{}");
    assert!(unanswered["claimant"].is_string(), "{tool}");
    assert_eq!(take_report(&node, 200, r#"{"cancel":true}"#), unanswered, "{tool}");

    start("on-an-old-node");
    let refused = take_report(&node, 400, r#"{"detail":"`claimant` is an unknown field"}"#);
    assert_ne!(refused["claimant"], unanswered["claimant"], "{tool}");
    let accept = || take_report(&node, 200, r#"{"cancel":false}"#);
    assert_eq!(accept(), json!({"status": "running"}), "{tool}");
    assert_eq!(receiver.line("working on "), "default/single on-an-old-node", "{tool}");
    while accept()["status"] == "running" {}
}

/// Answers the next report as a node would, and returns it.
fn take_report(node: &TcpListener, status: u16, body: &str) -> Value {
    let (mut stream, _) = node.accept().expect("a report comes");
    let mut request = Vec::new();
    // Only the end of a report has this byte.
    BufReader::new(&stream)
        .read_until(b'}', &mut request)
        .expect("it is sent");
    let head = format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}",
        body.len()
    );
    write!(stream, "{head}\r\n\r\n{body}").expect("it waits for the answer");
    let start = request.iter().position(|byte| *byte == b'{').expect("it has a body");
    serde_json::from_slice(&request[start..]).expect("JSON")
}

fn ignores_an_empty_connection(sender: &Sender<'_>) {
    let address = sender.url.trim_start_matches("http://").trim_end_matches('/');
    let mut empty = TcpStream::connect(address).expect("it listens");
    // It serves others meanwhile.
    refuses_a_forged_batch(sender);
    empty.shutdown(Shutdown::Write).expect("it is open");
    let mut answer = String::new();
    empty.read_to_string(&mut answer).expect("it closes");
    assert_eq!(answer, "", "{}", sender.tool);
}

fn takes_the_largest_batch(sender: &Sender<'_>) {
    let mut runs: Vec<_> = (0..1_000)
        .map(|at| run(&format!("{at:032x}"), "full", 1, "0"))
        .collect();
    // Blanks fill it to 4 MiB: large bodies would fill the pipe that the receiver prints to.
    let blanks = " ".repeat((4 << 20) - runs.join(",").len() - "[]".len());
    runs[0].push_str(&blanks);
    assert_eq!(sender.post(&runs), ALL_TAKEN, "{}", sender.tool);
}

/// An item of a batch.
fn run(id: &str, task: &str, generation: u64, body: &str) -> String {
    let due = "2027-01-01T08:00:00.000Z";
    format!(r#"{{"id":"{id}","task":"{task}","due":"{due}","attempt":1,"generation":{generation},"body":{body}}}"#)
}

/// Sends requests to one receiver as a node would.
struct Sender<'a> {
    tool: &'a str,
    url: &'a str,
    signer: &'a SigningSecret,
}

impl Sender<'_> {
    /// Sends a batch.
    fn post(&self, runs: &[String]) -> String {
        let size = format!("xcron-batch: {}", runs.len());
        self.send("batch", &format!("[{}]", runs.join(",")), &[&size])
    }

    /// Sends one run of the task `single`.
    fn single(&self, id: &str, body: &str, more: &[&str]) -> String {
        let mut headers = vec!["xcron-task-id: single", "xcron-generation: 1"];
        headers.extend_from_slice(more);
        self.send(id, body, &headers)
    }

    /// Returns text and status of the answer.
    fn send(&self, id: &str, body: &str, more: &[&str]) -> String {
        let timestamp = (SystemClock::default().wall_ms() / 1_000).to_string();
        let signature = self.signer.sign(id, &timestamp, body.as_bytes());
        let headers = [
            "xcron-namespace: default".to_owned(),
            format!("webhook-id: {id}"),
            format!("webhook-timestamp: {timestamp}"),
            format!("webhook-signature: {signature}"),
            // Or curl asks before it sends a large body.
            "expect:".to_owned(),
        ];
        let mut curl = Command::new("curl")
            .args(["-s", "-w", " %{http_code}", "--data-binary", "@-", self.url])
            .args(headers.iter().flat_map(|header| ["-H", header]))
            .args(more.iter().flat_map(|header| ["-H", *header]))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("curl runs");
        let written = curl.stdin.take().expect("it is piped").write_all(body.as_bytes());
        let output = curl.wait_with_output().expect("curl ends");
        written.expect("curl reads the body");
        // Go ends its texts with a line break.
        String::from_utf8(output.stdout).expect("text").replace('\n', "")
    }
}
