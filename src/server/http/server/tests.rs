//! The server on loopback, with raw bytes from a client.

use std::fmt::Write;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::*;
use crate::tests::{FakeTasks, Seen, app_with, good};
use crate::{AccessRules, AuditSink, AuditSinks};
use xcron_cluster::peer::BoxFuture;
use xcron_cluster::router::{CallResult, DirectoryCalls};
use xcron_core::access::{Scope, Token, TokenDigest};
use xcron_core::directory::{Directory, Edit};
use xcron_runtime::clock::SystemClock;
use xcron_runtime::entropy::SystemEntropy;
use xcron_runtime::networks::Networks;
use xcron_types::limits::REQUEST_BYTES_MAX;

mod audit;
mod hostile;
mod proxied;
mod shares;

const LIMITS: ServeLimits = ServeLimits {
    connections_max: 4,
    header_timeout: Duration::from_secs(20),
    keep_alive: Duration::from_secs(20),
    request_timeout: Duration::from_secs(20),
};
/// Ends a test that hangs.
const PATIENCE: Duration = Duration::from_secs(30);

struct Server {
    address: SocketAddr,
    seen: Arc<Seen>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

async fn start(limits: ServeLimits, tasks: FakeTasks) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let seen = tasks.seen.clone();
    let (app, _) = app_with(tasks);
    let (stop, stopped) = oneshot::channel::<()>();
    let shutdown = async move { drop(stopped.await) };
    let task = tokio::spawn(serve(listener, parts(app, limits, &seen), shutdown));
    Server {
        address,
        seen,
        stop,
        task,
    }
}

/// Tokens of the scope `admin`: `xcron_a` and `xcron_b` for the namespaces `a` and `b`.
struct Teams(Arc<Directory>);

impl DirectoryCalls for Teams {
    fn edit(&self, _: Edit) -> BoxFuture<'_, CallResult<()>> {
        unreachable!("the server only reads")
    }

    fn known(&self) -> Option<Arc<Directory>> {
        Some(self.0.clone())
    }

    fn is_confirmed(&self) -> bool {
        true
    }
}

/// A server that needs tokens: those of [`Teams`], and `xcron_op` of the operator. It takes 127.0.0.1 for a proxy, and records writes.
async fn start_for_teams(limits: ServeLimits, tasks: FakeTasks, per_second: u32) -> (Server, Audit) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let (address, seen) = (listener.local_addr().expect("an address"), tasks.seen.clone());
    let rules = AccessRules {
        is_open: false,
        requests_per_second: per_second.try_into().ok(),
        compat_without_token: "127.0.0.1,192.0.2.0/24".parse().expect("networks"),
        trusted_proxies: "127.0.0.1".parse().expect("an address"),
    };
    let is_operator = |digest| digest == TokenDigest::of("xcron_op");
    let access = Access::new(rules, Arc::new(is_operator), Arc::new(StoppedClock));
    let token = |name: &str| Token {
        digest: TokenDigest::of(&format!("xcron_{name}")),
        scope: Scope::Admin,
        namespace: Some(name.to_owned()),
        created_ms: 1,
        expire_ms: None,
    };
    access.follow(Arc::new(Teams(Arc::new(Directory {
        revision: 1,
        tokens: ["a", "b"].map(|name| (name.to_owned(), token(name))).into(),
        ..Directory::default()
    }))));
    let parts = ServerParts {
        access,
        ..parts(app_with(tasks).0, limits, &seen)
    };
    let nowhere = || -> AuditSink { Box::new(|_| ()) };
    let sinks = AuditSinks {
        done: nowhere(),
        refused: nowhere(),
        forwarded: nowhere(),
        is_idle: Box::new(|| true),
    };
    let (audit, (stop, stopped)) = (parts.audit.clone(), oneshot::channel::<()>());
    audit.write_to(sinks, true);
    let task = tokio::spawn(serve(listener, parts, async move { drop(stopped.await) }));
    let server = Server {
        address,
        seen,
        stop,
        task,
    };
    (server, audit)
}

#[derive(Debug)]
struct StoppedClock;

impl Clock for StoppedClock {
    fn wall_ms(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

/// The last request of a connection. `line` is a method and a path, and each of `headers` ends with a line break.
fn last(line: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!("{line} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n{body}")
}

fn bearer(name: &str) -> String {
    format!("authorization: Bearer xcron_{name}\r\n")
}

fn status(answer: &str) -> &str {
    answer.split(' ').nth(1).unwrap_or("no answer")
}

/// A server that takes any name.
fn parts(app: Router, limits: ServeLimits, seen: &Seen) -> ServerParts {
    ServerParts {
        app,
        whole: Arc::default(),
        guard: Guard {
            is_loopback: false,
            hosts: Arc::default(),
        },
        access: Access::new(
            AccessRules {
                is_open: true,
                requests_per_second: None,
                compat_without_token: Networks::default(),
                trusted_proxies: Networks::default(),
            },
            Arc::new(|_| false),
            Arc::new(SystemClock::default()),
        ),
        certificate: None,
        bodies: Bodies::new(Arc::new(SystemClock::default())),
        limits,
        metrics: seen.metrics.clone(),
        audit: Audit::default(),
        clock: Arc::new(SystemClock::default()),
        entropy: Arc::new(SystemEntropy::default()),
    }
}

impl Server {
    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.expect("a connection")
    }

    /// Sends `bytes` on a new connection, and reads until the server closes it.
    async fn exchange(&self, bytes: &[u8]) -> String {
        let mut stream = self.connect().await;
        stream.write_all(bytes).await.expect("sent");
        read_to_end(&mut stream).await
    }
}

async fn read_to_end(stream: &mut TcpStream) -> String {
    let mut answer = Vec::new();
    let read = timeout(PATIENCE, stream.read_to_end(&mut answer)).await;
    read.expect("the server closes in time").expect("an orderly end");
    String::from_utf8(answer).expect("UTF-8")
}

/// Reads until `marker` has arrived.
async fn read_until(stream: &mut TcpStream, marker: &str) -> String {
    let mut answer = Vec::new();
    let read = async {
        while !String::from_utf8_lossy(&answer).contains(marker) {
            assert_ne!(
                stream.read_buf(&mut answer).await.expect("readable"),
                0,
                "closed before {marker}"
            );
        }
    };
    timeout(PATIENCE, read).await.expect("an answer in time");
    String::from_utf8(answer).expect("UTF-8")
}

fn post(extra: &str, body: &str) -> String {
    let length = body.len();
    format!("POST /xcron/createTask HTTP/1.1\r\nhost: x\r\n{extra}content-length: {length}\r\n\r\n{body}")
}

const GET: &str = "GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n";
const GET_LAST: &str = "GET /readyz HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";

#[tokio::test]
async fn pipelined_requests_are_answered_in_order_on_one_connection() {
    let server = start(LIMITS, FakeTasks::default()).await;
    let requests = post("", &good().to_string()) + GET + &post("", "x") + GET_LAST;
    let answer = server.exchange(requests.as_bytes()).await;
    let at = |text: &str| {
        answer
            .find(text)
            .unwrap_or_else(|| panic!("{text} is missing in {answer}"))
    };
    let order = [
        at(r#""code":0,"data":{"task_id":"#),
        at(r#""status":"ok""#),
        at(r#""code":1000"#),
        at(r#""status":"not ready""#),
    ];
    assert!(order.is_sorted(), "{answer}");
    assert_eq!(answer.matches("HTTP/1.1 ").count(), 4);
    assert!(server.seen.metrics.connections.held() >= 1);
}

#[tokio::test]
async fn a_slow_header_closes_the_connection() {
    let limits = ServeLimits {
        header_timeout: Duration::from_millis(100),
        ..LIMITS
    };
    let server = start(limits, FakeTasks::default()).await;
    let answer = server.exchange(b"GET /healthz HTTP/1.1\r\nhost: x\r\nx-slow: ").await;
    assert!(!answer.contains("HTTP/1.1 200"), "{answer}");
    let answer = server.exchange(b"").await;
    assert_eq!(answer, "", "a connection that sends nothing is closed too");
}

#[tokio::test]
async fn a_slow_body_is_refused() {
    let limits = ServeLimits {
        request_timeout: Duration::from_millis(100),
        ..LIMITS
    };
    let server = start(limits, FakeTasks::default()).await;
    let request = "POST /xcron/createTask HTTP/1.1\r\nhost: x\r\ncontent-length: 100\r\n\r\n{";
    let answer = server.exchange(request.as_bytes()).await;
    assert!(
        answer.contains(r#""code":1000"#) && answer.contains("100 ms"),
        "{answer}"
    );
    let request = "PUT /v1/tasks/t HTTP/1.1\r\nhost: x\r\ncontent-length: 100\r\n\r\n{";
    let answer = server.exchange(request.as_bytes()).await;
    assert!(
        answer.starts_with("HTTP/1.1 408") && answer.contains(r#""code":"request_timeout""#),
        "{answer}"
    );
}

#[tokio::test]
async fn a_slow_write_has_an_unknown_result() {
    let limits = ServeLimits {
        request_timeout: Duration::from_millis(100),
        ..LIMITS
    };
    let server = start(
        limits,
        FakeTasks {
            silent: true,
            ..FakeTasks::default()
        },
    )
    .await;
    let mut stream = server.connect().await;
    stream
        .write_all(post("", &good().to_string()).as_bytes())
        .await
        .expect("sent");
    let answer = read_until(&mut stream, "}").await;
    assert!(
        answer.contains(r#""code":1004"#) && answer.contains("may or may not"),
        "{answer}"
    );
    stream
        .write_all(GET.as_bytes())
        .await
        .expect("the connection stays open");
    read_until(&mut stream, r#""status":"ok""#).await;
}

#[tokio::test]
async fn oversize_bodies_are_refused_and_the_answer_arrives() {
    let server = start(LIMITS, FakeTasks::default()).await;
    let length = post("connection: close\r\n", &"x".repeat(REQUEST_BYTES_MAX + 1));
    let mut chunked =
        b"POST /xcron/createTask HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\nconnection: close\r\n\r\n"
            .to_vec();
    for _ in 0..=REQUEST_BYTES_MAX / 4_096 {
        chunked.extend_from_slice(b"1000\r\n");
        chunked.extend_from_slice(&[b'x'; 4_096]);
        chunked.extend_from_slice(b"\r\n");
    }
    chunked.extend_from_slice(b"0\r\n\r\n");
    for request in [length.as_bytes(), &chunked] {
        let answer = server.exchange(request).await;
        assert!(
            answer.starts_with("HTTP/1.1 200") && answer.contains(r#""code":1007"#),
            "{answer}"
        );
    }
    // A client that waits for `100 Continue` gets the answer before it sends the body.
    let head =
        "POST /xcron/createTask HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\ncontent-length: 999999999\r\n\r\n";
    let answer = server.exchange(head.as_bytes()).await;
    assert!(
        answer.starts_with("HTTP/1.1 200") && answer.contains(r#""code":1007"#),
        "{answer}"
    );
}

#[tokio::test]
async fn a_chunked_body_is_joined() {
    let server = start(LIMITS, FakeTasks::default()).await;
    let mut request =
        "POST /xcron/createTask HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\nconnection: close\r\n\r\n"
            .to_owned();
    for piece in good().to_string().as_bytes().chunks(7) {
        let text = std::str::from_utf8(piece).expect("ASCII");
        write!(request, "{:x}\r\n{text}\r\n", piece.len()).expect("a String takes all");
    }
    let answer = server.exchange((request + "0\r\n\r\n").as_bytes()).await;
    assert!(answer.contains(r#""code":0,"data":{"task_id":"#), "{answer}");
    assert_eq!(server.seen.definition().callback.body, br#"{"n":1}"#);
}

/// Sends one item of a batch, as a chunk.
async fn send_item(stream: &mut TcpStream, id: usize) {
    let item = format!("{{\"delete\":\"{id}\"}}\n");
    let chunk = format!("{:x}\r\n{item}\r\n", item.len());
    stream.write_all(chunk.as_bytes()).await.expect("sent");
}

#[tokio::test]
async fn a_batch_of_lines_is_answered_while_it_is_sent() {
    let limits = ServeLimits {
        connections_max: 1,
        header_timeout: Duration::from_millis(100),
        keep_alive: Duration::from_millis(100),
        ..LIMITS
    };
    let server = start(limits, FakeTasks::default()).await;
    let head = "POST /v1/tasks:batch HTTP/1.1\r\nhost: x\r\ncontent-type: application/x-ndjson\r\n\
                transfer-encoding: chunked\r\n\r\n";

    // Blocking calls keep the server from running, so the head is there before its timeout starts.
    let mut stream = std::net::TcpStream::connect(server.address).expect("a connection");
    std::io::Write::write_all(&mut stream, head.as_bytes()).expect("sent");
    stream.set_nonblocking(true).expect("a socket");
    let mut stream = TcpStream::from_std(stream).expect("a runtime");

    // The connection is neither idle nor closed for another one between two items.
    let _other = server.connect().await;
    for id in 0..3 {
        sleep(limits.keep_alive * 2).await;
        send_item(&mut stream, id).await;
        read_until(&mut stream, &format!(r#""index":{id},"status":404"#)).await;
    }
    server.stop.send(()).expect("the server runs");
    let rest = read_to_end(&mut stream).await;
    assert!(rest.contains(r#""index":3,"status":503"#), "{rest}");
    timeout(PATIENCE, server.task)
        .await
        .expect("the server ends")
        .expect("no panic");
}

#[tokio::test]
async fn a_panic_closes_only_its_own_connection() {
    let server = start(
        LIMITS,
        FakeTasks {
            broken: true,
            ..FakeTasks::default()
        },
    )
    .await;
    let mut other = server.connect().await;
    other.write_all(GET.as_bytes()).await.expect("sent");
    read_until(&mut other, r#""status":"ok""#).await;
    assert_eq!(server.exchange(post("", &good().to_string()).as_bytes()).await, "");
    other
        .write_all(GET.as_bytes())
        .await
        .expect("the other connection is still open");
    read_until(&mut other, r#""status":"ok""#).await;
    // If connections that panicked were still counted, they would use up the limit here.
    for _ in 0..LIMITS.connections_max {
        assert_eq!(server.exchange(post("", &good().to_string()).as_bytes()).await, "");
    }
}

#[tokio::test]
async fn at_the_limit_the_longest_idle_connection_is_closed() {
    let limits = ServeLimits {
        connections_max: 2,
        ..LIMITS
    };
    let server = start(limits, FakeTasks::default()).await;
    let [mut first, mut second] = [server.connect().await, server.connect().await];
    for stream in [&mut first, &mut second] {
        stream.write_all(GET.as_bytes()).await.expect("sent");
        read_until(stream, r#""status":"ok""#).await;
    }
    first.write_all(GET.as_bytes()).await.expect("sent");
    read_until(&mut first, r#""status":"ok""#).await;
    assert!(server.exchange(GET_LAST.as_bytes()).await.contains("not ready"));
    assert_eq!(
        read_to_end(&mut second).await,
        "",
        "its last request was before that of the first"
    );
    first.write_all(GET.as_bytes()).await.expect("still open");
    read_until(&mut first, r#""status":"ok""#).await;
}

#[tokio::test]
async fn a_client_that_stops_in_the_middle_of_a_body_makes_room_for_others() {
    let limits = ServeLimits {
        connections_max: 1,
        ..LIMITS
    };
    let server = start(limits, FakeTasks::default()).await;
    let mut stalled = server.connect().await;
    let request = post("", &good().to_string());
    let half = &request[..request.len() - 5];
    // A socket that is closed with unread bytes is reset. The first response shows that the server has read them.
    stalled
        .write_all(format!("{GET}{half}").as_bytes())
        .await
        .expect("sent");
    read_until(&mut stalled, "}").await;
    assert!(server.exchange(GET_LAST.as_bytes()).await.contains("not ready"));
    assert_eq!(read_to_end(&mut stalled).await, "", "it was closed");
}

#[tokio::test]
async fn connections_over_the_limit_wait_while_none_is_idle() {
    let limits = ServeLimits {
        connections_max: 1,
        ..LIMITS
    };
    let server = start(limits, FakeTasks::default()).await;
    let mut first = server.connect().await;
    let request = post("", &good().to_string());
    let (head, rest) = request.split_at(request.len() - 5);
    first.write_all(format!("{GET}{head}").as_bytes()).await.expect("sent");
    read_until(&mut first, r#""status":"ok""#).await;
    // Time for the server to read the second request.
    sleep(Duration::from_millis(50)).await;
    let mut second = server.connect().await;
    second
        .write_all(GET_LAST.as_bytes())
        .await
        .expect("sent to the backlog");
    let mut byte = [0];
    let early = timeout(Duration::from_millis(50), second.read(&mut byte)).await;
    assert!(early.is_err(), "the second is answered only when the first is idle");
    let connections = &server.seen.metrics.connections;
    assert_eq!((connections.held(), connections.get()), (1, 1));
    first.write_all(rest.as_bytes()).await.expect("sent");
    read_until(&mut first, r#""code":0,"data":{"task_id":"#).await;
    assert!(read_to_end(&mut second).await.contains(r#""status":"not ready""#));
}

#[tokio::test]
async fn a_shutdown_closes_idle_connections_and_lets_requests_end() {
    let server = start(LIMITS, FakeTasks::default()).await;
    let mut idle = server.connect().await;
    idle.write_all(GET.as_bytes()).await.expect("sent");
    read_until(&mut idle, r#""status":"ok""#).await;
    let mut busy = server.connect().await;
    let request = post("", &good().to_string());
    let (head, rest) = request.split_at(request.len() - 5);
    busy.write_all(format!("{GET}{head}").as_bytes()).await.expect("sent");
    read_until(&mut busy, r#""status":"ok""#).await;
    server.stop.send(()).expect("the server runs");
    assert_eq!(read_to_end(&mut idle).await, "");
    busy.write_all(rest.as_bytes()).await.expect("sent");
    assert!(read_to_end(&mut busy).await.contains(r#""code":0,"data":{"task_id":"#));
    timeout(PATIENCE, server.task)
        .await
        .expect("the server ends")
        .expect("no panic");
    assert!(TcpStream::connect(server.address).await.is_err(), "the port is closed");
    let connections = &server.seen.metrics.connections;
    assert_eq!((connections.held(), connections.get()), (2, 0));
}

#[tokio::test]
async fn a_shutdown_is_bounded_in_time() {
    let limits = ServeLimits {
        request_timeout: Duration::from_millis(100),
        ..LIMITS
    };
    let server = start(limits, FakeTasks::default()).await;
    let mut stuck = server.connect().await;
    stuck
        .write_all(format!("{GET}GET /healthz HTTP/1.1\r\nx-slow: ").as_bytes())
        .await
        .expect("sent");
    read_until(&mut stuck, r#""status":"ok""#).await;
    server.stop.send(()).expect("the server runs");
    timeout(PATIENCE, server.task)
        .await
        .expect("the server ends")
        .expect("no panic");
    let connections = &server.seen.metrics.connections;
    assert_eq!((connections.held(), connections.get()), (1, 0));
}

#[tokio::test]
async fn a_cancelled_connection_is_not_reported_as_a_panic() {
    let cancelled = tokio::spawn(std::future::pending::<()>());
    cancelled.abort();
    assert!(panic_of(cancelled.await).is_none());
    assert!(panic_of(tokio::spawn(async { panic!("in a handler") }).await).is_some());
}
