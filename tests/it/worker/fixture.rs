//! A worker as a process, and a stand-in for the nodes that records its reports.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Method, Request, Response};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use xcron_cli::receiver::{Receive, serve};
use xcron_types::signature::SigningSecret;

use crate::harness::client::Client;
use crate::harness::node::Place;
use crate::harness::{eventually, wall_secs};

/// A running worker. It is killed when it is dropped.
pub struct Worker {
    child: Child,
    log: PathBuf,
    pub address: SocketAddr,
}

impl Worker {
    /// Starts one for the file `jobs.toml`, with `place` as its home directory.
    pub fn start(place: &Place, secret: &str) -> Self {
        Self::start_with(place, "jobs.toml", &[("WEBHOOK_SECRET", secret)])
    }

    pub fn start_with(place: &Place, file: &str, variables: &[(&str, &str)]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_xcron"));
        command.args(["worker", "--config"]).arg(place.path(file));
        Self::spawn(place, command.envs(variables.iter().copied()))
    }

    /// Runs a command that starts a worker, and waits until the worker listens.
    pub fn spawn(place: &Place, command: &mut Command) -> Self {
        let log = place.path("worker.log");
        let mut child = command
            .env("HOME", place.path(""))
            .env_remove("STATE_DIRECTORY")
            .stdout(Stdio::piped())
            .stderr(fs::File::create(&log).expect("writable"))
            .spawn()
            .expect("the program is built");
        let mut line = String::new();
        let stdout = child.stdout.take().expect("it is piped");
        BufReader::new(stdout).read_line(&mut line).expect("text");
        let address = line.split('/').nth(2).and_then(|address| address.parse().ok());
        let address = address.unwrap_or_else(|| panic!("it does not listen: {:?}", fs::read_to_string(&log)));
        Self { child, log, address }
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("it is our child");
    }

    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub async fn probe(&self, path: &str) -> u16 {
        let reply = Client::new(self.address).request(Method::GET, path, "").await;
        reply.expect("it listens").status.as_u16()
    }

    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    pub async fn logs(&self, text: &str) {
        eventually(text, async || self.log().contains(text).then_some(())).await;
    }

    pub async fn exit_code(&mut self) -> Option<i32> {
        let ended = eventually("the worker's end", async || {
            self.child.try_wait().expect("it is our child")
        });
        ended.await.code()
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("the worker's log:\n{}", self.log());
        }
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Waits until a command has written a line to a file, and returns the file's text.
pub async fn written(place: &Place, name: &str) -> String {
    let read = async || {
        fs::read_to_string(place.path(name))
            .ok()
            .filter(|text| text.ends_with('\n'))
    };
    eventually(&format!("the file {name}"), read).await
}

/// An HTTP server that records paths and JSON bodies, and gives each request the current response.
pub struct Recorder {
    pub url: String,
    pub response: Mutex<(u16, &'static str)>,
    pub requests: Mutex<Vec<(String, Value)>>,
    /// The latest value of the header `xcron-job-heartbeat`.
    pub heartbeat: Mutex<Option<hyper::header::HeaderValue>>,
}

impl Recorder {
    pub async fn start(body: &'static str) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let recorder = Arc::new(Self {
            url: format!("http://{}", listener.local_addr().expect("it is bound")),
            response: Mutex::new((200, body)),
            requests: Mutex::default(),
            heartbeat: Mutex::default(),
        });
        tokio::spawn(serve(listener, recorder.clone()));
        recorder
    }
}

impl Receive for Recorder {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(|_| "the body is cut off")?.to_bytes();
        let (status, text) = *self.response.lock();
        let body = serde_json::from_slice(&body).expect("JSON");
        if let Some(declared) = head.headers.get("xcron-job-heartbeat") {
            *self.heartbeat.lock() = Some(declared.clone());
        }
        self.requests.lock().push((head.uri.path().to_owned(), body));
        Ok(Response::builder()
            .status(status)
            .body(Full::from(text))
            .expect("valid"))
    }
}

/// Runs the command that follows as process 1 of a new PID namespace.
pub const AS_PROCESS_1: &str = "unshare --map-root-user --pid --kill-child --mount-proc";
pub const CONTINUE: &str = r#"{"cancel":false}"#;
pub const CANCEL: &str = r#"{"cancel":true}"#;
pub const EXPIRED: &str = r#"{"type":"about:blank","title":"","status":403,"code":"report_url_expired","detail":"too late",
    "certainty":"not_done","retry":"never","errors":[]}"#;
const SECRET: &str = "whsec_c2VjcmV0";

/// A request for the job `a`, as a node would send it.
#[derive(Clone, Copy)]
pub struct Callback {
    /// Its `webhook-id`, as a number.
    pub run: u128,
    /// Gives it its timestamp and its report URL.
    pub attempt: u64,
    /// Replaces the report URL of the attempt.
    pub report: Option<&'static str>,
    pub secret: &'static str,
    pub task: &'static str,
    pub job: &'static str,
    pub timeout_secs: u64,
    /// Further members of the body, each after a comma.
    pub members: &'static str,
    /// Further lines of the head.
    pub headers: &'static str,
}

pub const FIRST: Callback = Callback {
    run: 1,
    attempt: 1,
    report: None,
    secret: SECRET,
    task: "clearing",
    job: "a",
    timeout_secs: 3_600,
    members: "",
    headers: "",
};
pub const SECOND: Callback = Callback { attempt: 2, ..FIRST };

impl Callback {
    fn path(self) -> String {
        let signed = self.report.map_or(self.attempt.to_string(), str::to_owned);
        format!("/v1/reports/{:032x}.{signed}", self.run)
    }
}

/// A worker with one job `a`, and the node that it reports to.
pub struct Setup {
    pub worker: Worker,
    pub node: Arc<Recorder>,
    /// The origin that requests name, and the worker's file does not.
    pub other: Arc<Recorder>,
    pub place: Place,
    started_secs: u64,
}

impl Setup {
    /// `settings` are lines at the top of the file. The job's shell has a function `await FILE`.
    pub async fn start(settings: &str, script: &str) -> Self {
        let (place, node) = (Place::new(), Recorder::start(CONTINUE).await);
        // Only a command that ignores SIGTERM is to be killed. Any other gets the time that it needs to end.
        let kill_after = if script.contains(super::STUBBORN) { "1s" } else { "1m" };
        let text = format!(
            "listen = '127.0.0.1:0'\norigins = ['{}']\n{settings}\njobs.a.kill_after = '{kill_after}'\njobs.a.shell = '''\n\
             await() {{ until [ -e \"$1\" ] || [ ! -e jobs.toml ]; do sleep 0.05; done; }}\necho $$ >> starts\n{script}'''\n",
            node.url
        );
        fs::write(place.path("jobs.toml"), text).expect("writable");
        Self {
            worker: Worker::start(&place, SECRET),
            node,
            other: Recorder::start(CONTINUE).await,
            place,
            started_secs: wall_secs(),
        }
    }

    /// Kills the worker with `kill -9`, and starts it again.
    pub async fn crash(&mut self) {
        self.worker.signal(Signal::KILL);
        self.worker.exit_code().await;
        self.worker = Worker::start(&self.place, SECRET);
    }

    /// Like [`Self::crash`], but starts the worker from a shell, with `prefix` before its command line.
    pub async fn restart_with(&mut self, prefix: &str) {
        self.worker.signal(Signal::KILL);
        self.worker.exit_code().await;

        let line = format!("{prefix} \"$0\" worker --config jobs.toml");
        let mut shell = Command::new("sh");
        shell.args(["-c", &line, env!("CARGO_BIN_EXE_xcron")]);
        shell.current_dir(self.place.path("")).env("WEBHOOK_SECRET", SECRET);
        self.worker = Worker::spawn(&self.place, &mut shell);
    }

    pub fn touch(&self, name: &str) {
        fs::write(self.place.path(name), "").expect("writable");
    }

    pub async fn starts(&self) -> usize {
        written(&self.place, "starts").await.lines().count()
    }

    /// The status and the body of the worker's response.
    pub async fn send(&self, callback: Callback) -> String {
        let (id, body) = (
            format!("{:032x}", callback.run),
            format!(r#"{{"job":"{}"{}}}"#, callback.job, callback.members),
        );
        let timestamp = (self.started_secs + callback.attempt).to_string();
        let secret = SigningSecret::parse(callback.secret).expect("valid");
        let (other, signature) = (&self.other.url, secret.sign(&id, &timestamp, body.as_bytes()));
        let request = format!(
            "POST / HTTP/1.1\r\nhost: worker\r\nwebhook-id: {id}\r\nwebhook-timestamp: {timestamp}\r\n\
             webhook-signature: {signature}\r\nxcron-task-id: {}\r\nxcron-report-url: {other}{}\r\n\
             xcron-report-origins: {other}\r\nxcron-job-timeout: {}\r\nxcron-job-heartbeat: 1\r\n\
             {}content-length: {}\r\n\r\n{body}",
            callback.task,
            callback.path(),
            callback.timeout_secs,
            callback.headers,
            body.len()
        );
        let mut stream = TcpStream::connect(self.worker.address).await.expect("it listens");
        stream.write_all(request.as_bytes()).await.expect("it reads");
        let mut response = String::new();
        stream.read_to_string(&mut response).await.expect("text");
        let (head, body) = response.split_once("\r\n\r\n").expect("HTTP");
        format!("{} {body}", &head[9..12])
    }

    /// Waits for a report to the callback's URL that `is_wanted`.
    pub async fn report(&self, callback: Callback, is_wanted: impl Fn(&Value) -> bool) -> Value {
        eventually("a report", async || {
            let requests = self.node.requests.lock();
            let mut own = requests.iter().filter(|(path, _)| *path == callback.path());
            own.find_map(|(_, report)| is_wanted(report).then(|| report.clone()))
        })
        .await
    }

    pub async fn result(&self, callback: Callback) -> Value {
        self.report(callback, |report| report["status"] != "running").await
    }

    /// Waits until the worker has no report left to send for the first run.
    pub async fn settled(&self) {
        let path = self.place.path(&format!("jobs.state/runs/{:032x}.json", FIRST.run));
        let is_settled = async || {
            fs::read_to_string(&path)
                .ok()?
                .contains(r#""reports":[]"#)
                .then_some(())
        };
        eventually("the end of the reports", is_settled).await;
    }
}

/// A report's message, without the location of the log.
pub fn message(report: &Value) -> &str {
    let parts = report["message"].as_str().and_then(|text| text.split_once("; log: "));
    parts.expect("it names the log").0
}

pub fn parse_pid(text: &str) -> Pid {
    text.trim().parse().ok().and_then(Pid::from_raw).expect("a process id")
}

/// Whether the process with this id can run no more: it is gone, a zombie, or has SIGKILL pending.
pub fn has_ended(pid: &str) -> bool {
    let status = fs::read_to_string(format!("/proc/{}/status", pid.trim())).unwrap_or_default();
    let pending = status
        .lines()
        .find_map(|line| u64::from_str_radix(line.strip_prefix("ShdPnd:\t")?, 16).ok());
    status.contains("State:\tZ") || pending.is_none_or(|signals| signals >> (Signal::KILL.as_raw() - 1) & 1 == 1)
}
