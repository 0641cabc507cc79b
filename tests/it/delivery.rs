//! Faults of a callback's connection: targets that accept late, close or reset kept connections, or do not listen yet, and a
//! node without free file descriptors. The targets are written on TCP directly, because the sink of the harness cannot
//! misbehave.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::harness::client::{Client, count, one_shot};
use crate::harness::command::xcron;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;
use crate::harness::{PATIENCE, eventually, namespace, wall_secs};

const OK: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

/// The first byte of a connection that begins with TLS.
const TLS_HANDSHAKE: u8 = 22;

/// The task ids of the requests that have arrived.
type Seen = Arc<Mutex<Vec<String>>>;

fn at_most_once(id: &str, due: u64, url: &str) -> String {
    let task = one_shot(id, due, url, "{}");
    task.replacen('{', r#"{"delivery":"at_most_once","#, 1)
}

/// Reads one request. `None` if the connection ended early, or is not HTTP.
async fn read_request(stream: &mut TcpStream) -> Option<String> {
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"\r\n\r\n{}") {
        let mut chunk = [0; 4_096];
        let read = stream.read(&mut chunk).await.ok().filter(|read| *read > 0)?;
        bytes.extend_from_slice(&chunk[..read]);
        if bytes[0] == TLS_HANDSHAKE {
            return None;
        }
    }
    let text = String::from_utf8(bytes).expect("a request of text");
    let id = text.lines().find_map(|line| line.strip_prefix("xcron-task-id: "));
    Some(id.expect("the header of the task").to_owned())
}

/// A listener with a full backlog. Clients cannot connect before [`Full::open`].
struct Full {
    listener: TcpListener,
    _fillers: Vec<TcpStream>,
}

impl Full {
    async fn new() -> Self {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a free port");
        let listener = socket.listen(0).expect("it listens");
        let address = listener.local_addr().expect("bound");
        let mut fillers = Vec::new();
        // Each connection fills one entry of the backlog. It is full when a connection is not accepted in time.
        while let Ok(connected) = timeout(Duration::from_millis(300), TcpStream::connect(address)).await {
            fillers.push(connected.expect("it is accepted or waits"));
            assert!(fillers.len() < 64, "a backlog of none takes so many");
        }
        Self {
            listener,
            _fillers: fillers,
        }
    }

    fn url(&self) -> String {
        format!("http://{}/late", self.listener.local_addr().expect("bound"))
    }

    /// Starts to accept, and answers every request with 200 after it has noted its task.
    fn open(self) -> Seen {
        let seen = Seen::default();
        let (listener, shared) = (self.listener, Arc::clone(&seen));
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let seen = Arc::clone(&shared);
                tokio::spawn(async move {
                    while let Some(request) = read_request(&mut stream).await {
                        seen.lock().push(request);
                        // The client may have closed the connection.
                        let _ = stream.write_all(OK).await;
                    }
                });
            }
        });
        seen
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delete_or_update_while_connecting_stops_the_request() {
    let place = Place::new();
    let node = place
        .node()
        .set("fire.timeout_ms", 90_000)
        .set("fire.connect_timeout_ms", 80_000)
        .start()
        .await;
    let mut client = node.client();
    let (full, elsewhere) = (Full::new().await, Full::new().await);
    let (url, other) = (full.url(), elsewhere.url());
    let due = wall_secs() + 1;
    for id in ["deleted", "replaced", "kept"] {
        client.create_soon(due, |due| one_shot(id, due, &url, "{}")).await;
    }
    client
        .create_soon(due, |due| at_most_once("deleted-once", due, &url))
        .await;
    eventually("all four to be connecting", async || {
        (client.count("xcron_fires_in_flight").await == 4).then_some(())
    })
    .await;
    client.delete("deleted").await.done();
    client.delete("deleted-once").await.done();
    let change = serde_json::json!({
        "schedule": {"at": "2099-01-01T00:00:00Z"}, "callback": {"url": other, "body": {}},
    });
    client.update("replaced", None, change.to_string()).await.done();
    // Only now the connections can succeed. The kernel has repeated the requests.
    let seen = full.open();
    // The number of connections says nothing: an attempt that is connecting takes one that another has left idle.
    eventually("an end of all four attempts", async || {
        (client.count("xcron_fires_in_flight").await == 0).then_some(())
    })
    .await;
    assert_eq!(*seen.lock(), ["kept"]);
    eventually("its delivery", async || {
        (client.run_count("kept").await == 1).then_some(())
    })
    .await;
}

/// Answers the first request of each connection, and resets the connection at the second one.
async fn target_that_resets_the_second() -> (String, Seen) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("bound"));
    let seen = Seen::default();
    let shared = Arc::clone(&seen);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let seen = Arc::clone(&shared);
            tokio::spawn(async move {
                let Some(first) = read_request(&mut stream).await else {
                    return;
                };
                seen.lock().push(first);
                if stream.write_all(OK).await.is_err() {
                    return;
                }
                if let Some(second) = read_request(&mut stream).await {
                    seen.lock().push(second);
                    stream.set_zero_linger().expect("a TCP socket");
                }
            });
        }
    });
    (url, seen)
}

#[tokio::test(flavor = "multi_thread")]
async fn at_most_once_fires_and_retries_use_new_connections() {
    let place = Place::new();
    let node = place.node().set("retry.first_delay_ms", 100).start().await;
    let mut client = node.client();
    let (url, seen) = target_that_resets_the_second().await;
    // Read for each task, because sixty creates can take longer than the lead on a busy machine.
    let due = || wall_secs() + 2;
    let ids = |prefix: &str| (0..30).map(|n| format!("{prefix}-{n}")).collect::<Vec<_>>();
    let (once, usual) = (ids("once"), ids("usual"));
    for (n, id) in (0_u64..).zip(&once) {
        client
            .create_soon(due() + n % 3, |due| at_most_once(id, due, &url))
            .await;
    }
    for (n, id) in (0_u64..).zip(&usual) {
        client
            .create_soon(due() + n % 3, |due| one_shot(id, due, &url, "{}"))
            .await;
    }
    for id in &once {
        assert_eq!(ended(&mut client, id).await["verdict"], "delivered", "{id}");
    }
    for id in &usual {
        let outcome = ended(&mut client, id).await;
        // The first attempt may use a kept connection and be reset. Its retry uses a new one.
        assert_eq!(outcome["verdict"], "delivered", "{id}");
        assert!(outcome["attempts"].as_u64() <= Some(2), "{id}: {outcome}");
    }
    let seen = seen.lock();
    for id in &once {
        assert_eq!(seen.iter().filter(|seen| *seen == id).count(), 1, "{id}");
    }
}

/// Waits for the outcome of a one-shot.
async fn ended(client: &mut Client, id: &str) -> Value {
    eventually(&format!("the outcome of {id}"), async || {
        let shown = client.show(id).await.done();
        shown["outcomes"].get(0).cloned()
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn at_most_once_connects_again_only_before_the_first_byte() {
    let place = Place::new();
    let node = place
        .node()
        .set("retry.first_delay_ms", 200)
        .set("retry.attempts_max", 1_000)
        .set("retry.delay_max_ms", 500)
        .start()
        .await;
    let mut client = node.client();
    // The port is bound, but not listening yet, so no other process can take it.
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a free port");
    let url = format!("http://{}/", socket.local_addr().expect("bound"));
    let due = wall_secs() + 1;
    for id in ["answered", "cut"] {
        client.create_soon(due, |due| at_most_once(id, due, &url)).await;
    }
    for id in ["answered", "cut"] {
        let waiting = eventually("a second try", async || {
            let shown = client.show(id).await.done();
            let waiting = shown["retrying"].get(0).cloned()?;
            (waiting["attempts"].as_u64() >= Some(2)).then_some(waiting)
        })
        .await;
        assert_eq!(
            (&waiting["reason"], &waiting["sent"]),
            (&Value::from("refused"), &Value::from(false)),
            "{waiting}"
        );
    }
    let listener = socket.listen(16).expect("it listens");
    let seen = Seen::default();
    let shared = Arc::clone(&seen);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let Some(id) = read_request(&mut stream).await else {
                continue;
            };
            shared.lock().push(id.clone());
            if id == "answered" {
                let _ = stream.write_all(OK).await;
            }
        }
    });
    let answered = ended(&mut client, "answered").await;
    assert_eq!(
        (&answered["verdict"], &answered["reason"]),
        (&Value::from("delivered"), &Value::from("http_200"))
    );
    let cut = ended(&mut client, "cut").await;
    assert_eq!(
        (&cut["verdict"], &cut["reason"], &cut["sent"]),
        (&Value::from("failed"), &Value::from("reset"), &Value::from(true)),
        "{cut}"
    );
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    let mut requests = seen.lock().clone();
    requests.sort();
    assert_eq!(requests, ["answered", "cut"], "one request for each task");
}

/// A target that behaves as the path of the request says.
async fn odd_target() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let Some(id) = read_request(&mut stream).await else {
                    return;
                };
                // Each connection takes one request only.
                let answer: &[u8] = match id.as_str() {
                    "http_503" => b"HTTP/1.1 503 Busy\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
                    "http_410" => b"HTTP/1.1 410 Gone\r\nconnection: close\r\ncontent-length: 0\r\n\r\n",
                    "bad_answer" => b"220 mail.example ESMTP\r\n",
                    "timeout" => return tokio::time::sleep(PATIENCE).await,
                    // These connections are reset.
                    _ => return,
                };
                let _ = stream.write_all(answer).await;
                // Wait until the client has read the whole answer.
                let _ = stream.read(&mut [0; 1]).await;
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn every_failed_fire_has_a_reason_in_api_metrics_and_log() {
    let place = Place::new();
    let node = place
        .node()
        .set("retry.attempts_max", 1)
        .set("fire.timeout_ms", 6_000)
        .set("fire.connect_timeout_ms", 5_000)
        .start()
        .await;
    let mut client = node.client();
    let target = odd_target().await;
    // Bound but not listening, so that no other test can take the port.
    let absent = TcpSocket::new_v4().expect("a socket");
    absent.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a free port");
    let nobody = absent.local_addr().expect("bound");
    let full = Full::new().await;
    let due = wall_secs() + 1;
    let cases = [
        ("http_503", format!("http://{target}/"), true),
        ("http_410", format!("http://{target}/"), true),
        ("bad_answer", format!("http://{target}/"), true),
        ("timeout", format!("http://{target}/"), true),
        ("reset", format!("http://{target}/"), true),
        ("refused", format!("http://{nobody}/"), false),
        ("tls", format!("https://{target}/"), false),
        ("connect_timeout", full.url(), false),
    ];
    for (id, url, _) in &cases {
        client.create_soon(due, |due| one_shot(id, due, url, "{}")).await;
    }
    for (id, _, is_sent) in &cases {
        let outcome = ended(&mut client, id).await;
        let result = (&outcome["verdict"], &outcome["reason"], &outcome["sent"]);
        let expected = (&Value::from("failed"), &Value::from(*id), &Value::from(*is_sent));
        assert_eq!(result, expected, "{id}: {outcome}");
    }
    let page = client.request(Method::GET, "/metrics", Bytes::new()).await;
    let page = page.expect("the node answers").text();
    for (id, ..) in &cases {
        let series = format!("xcron_attempt_failures_total{{reason=\"{id}\"}}");
        assert_eq!(count(&page, &series), Some(1), "{series} in\n{page}");
    }
    let log = eventually("a line for each of the four targets", async || {
        Some(node.stderr()).filter(|log| log.matches("run failed").count() >= 4)
    })
    .await;
    let lines = |target: SocketAddr| {
        let of_target = |line: &&str| line.contains("run failed") && line.contains(&target.to_string());
        log.lines().filter(of_target).count()
    };
    assert_eq!(lines(nobody), 1, "{log}");
    // There are five fires for http and one for https, so there is one line for each of the two targets.
    assert_eq!(lines(target), 2, "{log}");
}

/// Sets the soft limit of open files of the process. `None` raises it to the hard limit.
fn limit_files(node: &Node, soft: Option<usize>) {
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.id())).expect("the process is there");
    let line = limits.lines().find(|line| line.starts_with("Max open files"));
    let hard = line
        .and_then(|line| line.split_whitespace().nth(4))
        .expect("a hard limit");
    let soft = soft.map_or_else(|| hard.to_owned(), |soft| soft.to_string());
    let set = Command::new("prlimit")
        .args([&format!("--pid={}", node.id()), &format!("--nofile={soft}:{hard}")])
        .status()
        .expect("util-linux is there");
    assert!(set.success(), "the limit cannot be set");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_free_file_descriptors_no_attempt_is_counted() {
    let place = Place::new();
    // A connection opened in advance would need no further descriptor.
    let node = place.node().set("fire.preconnect_ms", 0).start().await;
    let mut client = node.client();
    let (url, seen) = target_that_resets_the_second().await;
    // Open the client's connection while the node can still accept it.
    assert_eq!(client.count("xcron_attempts_total").await, 0);
    // With any higher limit, the node could reuse the descriptor of a connection that it closes later.
    limit_files(&node, Some(0));
    let due = wall_secs() + 1;
    client.create_soon(due, |due| at_most_once("once", due, &url)).await;
    client.create_soon(due, |due| one_shot("usual", due, &url, "{}")).await;
    let lacking = r#"xcron_attempts_not_tried_total{lacks="files"}"#;
    eventually("both to be put off, more than once", async || {
        let page = client.request(Method::GET, "/metrics", Bytes::new()).await;
        let page = page.expect("the connection is open already").text();
        (count(&page, lacking)? >= 4).then_some(())
    })
    .await;
    assert_eq!(seen.lock().len(), 0);
    limit_files(&node, None);
    for id in ["once", "usual"] {
        let outcome = ended(&mut client, id).await;
        assert_eq!(
            (&outcome["verdict"], &outcome["attempts"]),
            (&Value::from("delivered"), &Value::from(1)),
            "{id}: {outcome}"
        );
    }
    node.logs("callback deferred").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_on_a_connection_that_was_being_closed_is_retried_at_once() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().set("fire.in_flight_per_target_max", 1).start().await;
    let client = &mut node.client();
    // A busy machine may let the connection expire between the two.
    let mut round = 0;
    eventually("a second attempt", async || { round += 1;
for path in ["ok", "close"] { let task = serde_json::json!({"schedule": {"after": "1ms"}, "callback": {"url": sink.url(&format!("/{path}/"))}, "retry": {"initial_delay": "10m"}});
crate::flows::call(client, hyper::Method::PUT, &format!("/v1/tasks/{path}{round}"), task).await; sink.wait_for(&format!("{path}{round}"), 1).await; }
sink.arrivals().iter().any(|arrival| arrival.attempt == 2).then_some(()) }).await;
    assert!(
        sink.arrivals().iter().all(|arrival| arrival.attempt <= 2),
        "a new connection is not stale"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_success_that_breaks_off_fails_in_doubt_and_is_not_retried() {
    let place = Place::new();
    let node = place.node().start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("bound"));
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            if read_request(&mut stream).await.is_some() {
                let _ = stream
                    .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf")
                    .await;
            }
        }
    });

    let mut client = node.client();
    client
        .create_soon(wall_secs() + 1, |due| one_shot("cut", due, &url, "{}"))
        .await;
    let outcome = ended(&mut client, "cut").await;
    let shown = ["verdict", "cause", "in_doubt", "attempts"].map(|field| outcome[field].to_string());
    assert_eq!(shown, [r#""failed""#, r#""response_broken""#, "true", "1"], "{outcome}");

    let (_, listed, _) = xcron(&format!("runs --failed --api {}", node.address()), &[]);
    assert!(listed.contains("in doubt"), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attempt_ends_long_before_its_timeout_if_the_receivers_machine_dies() {
    let test = "delivery::an_attempt_ends_long_before_its_timeout_if_the_receivers_machine_dies";
    if !namespace::is_inside(&["--map-root-user", "--net"], test, "needs unshare -rn, and ip") {
        return;
    }
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let task = |due| at_most_once("silent", due, &sink.url("/hang"));
    node.client().create_soon(wall_secs() + 1, task).await;
    sink.wait_for("silent", 1).await;

    let status = Command::new("ip").args(["link", "set", "lo", "down"]).status();
    assert!(status.is_ok_and(|status| status.success()));
    eventually("the attempt has ended", async || {
        node.stderr().contains("run failed").then_some(())
    })
    .await;
}

/// Creates an at-most-once timer whose request is far larger than the window of the returned listener, which reads nothing.
async fn fill_a_receivers_window(node: &Node) -> TcpListener {
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.set_recv_buffer_size(4_096).expect("a small window");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let listener = socket.listen(16).expect("it listens");

    let url = format!("http://{}/ok", listener.local_addr().expect("it listens"));
    let task = json!({
        "delivery": "at_most_once", "schedule": {"after": "1s"}, "callback": {"url": url, "body": "x".repeat(60_000)},
    });
    node.client().update("large", None, task.to_string()).await.done();
    // Linux would give up after 12 s.
    tokio::time::sleep(Duration::from_secs(18)).await;
    listener
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_receiver_that_is_too_busy_to_read_a_large_request_gets_its_whole_timeout() {
        let place = Place::new();
        let node = place.node().start().await;
        let _sink = Sink::accept_from(fill_a_receivers_window(&node).await);
        assert_eq!(ended(&mut node.client(), "large").await["verdict"], "delivered");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_machine_that_dies_with_a_full_window_is_noticed() {
        let test = "delivery::long::a_machine_that_dies_with_a_full_window_is_noticed";
        if !namespace::is_inside(&["--map-root-user", "--net"], test, "needs unshare -rn, and ip") {
            return;
        }
        let place = Place::new();
        let node = place.node().start().await;
        let _listener = fill_a_receivers_window(&node).await;
        assert!(!node.stderr().contains("run failed"));

        let status = Command::new("ip").args(["link", "set", "lo", "down"]).status();
        assert!(status.is_ok_and(|status| status.success()));
        node.logs("run failed").await;
    }
}
