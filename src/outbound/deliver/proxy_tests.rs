//! Callbacks through a proxy that the test plays: what it is asked, what its refusals mean, and the last check.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;

use super::hostile_target::HostileTarget;
use super::tests::{attempt, delivered, resolving, sent, status, unsent};
use super::tunnel::Proxy;
use super::*;
use crate::target_rules::ProxyUrl;
use xcron_core::reason::{Cause, NoAnswer};
use xcron_types::limits::PROXY_ANSWER_BYTES_MAX;

pub(super) const ESTABLISHED: &str = "HTTP/1.1 200 Connection established\r\n\r\n";

pub(super) struct TestProxy {
    address: SocketAddr,
    answer: String,
    heads: Mutex<Vec<String>>,
    /// One permit for each CONNECT that has arrived, one for each that may be answered, and one for each tunnel that has ended.
    asked: Semaphore,
    may_answer: Semaphore,
    ended: Semaphore,
    /// Bytes that have passed to targets, in tunnels that have ended.
    passed: AtomicUsize,
}

impl TestProxy {
    pub(super) async fn start(answer: &str) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let proxy = Arc::new(Self {
            address: listener.local_addr().expect("bound"),
            answer: answer.to_owned(),
            heads: Mutex::default(),
            asked: Semaphore::new(0),
            may_answer: Semaphore::new(1_000),
            ended: Semaphore::new(0),
            passed: AtomicUsize::new(0),
        });
        let serving = proxy.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serving.clone().serve(stream));
            }
        });
        proxy
    }

    /// It never answers for 127.0.0.2.
    async fn serve(self: Arc<Self>, mut client: TcpStream) -> std::io::Result<()> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(client.read_u8().await?.into());
        }
        self.heads.lock().push(head.clone());
        self.asked.add_permits(1);
        self.may_answer.acquire().await.expect("open").forget();
        let to: SocketAddr = head
            .split(' ')
            .nth(1)
            .and_then(|to| to.parse().ok())
            .expect("an address");
        if to.ip().to_string() == "127.0.0.2" {
            return std::future::pending().await;
        }
        client.write_all(self.answer.as_bytes()).await?;
        if !self.answer.starts_with("HTTP/1.1 200") {
            return Ok(());
        }
        let (mut from_target, mut to_target) = TcpStream::connect(to).await?.into_split();
        let (mut from_client, mut to_client) = client.into_split();
        tokio::spawn(async move { copy(&mut from_target, &mut to_client).await });
        let passed = copy(&mut from_client, &mut to_target).await?;
        self.passed.fetch_add(passed.try_into().expect("few"), Ordering::SeqCst);
        self.ended.add_permits(1);
        Ok(())
    }

    pub(super) fn options(&self) -> DeliverOptions {
        through(&format!("http://ann:s3cret@{}", self.address))
    }

    pub(super) fn heads(&self) -> Vec<String> {
        self.heads.lock().clone()
    }
}

fn through(url: &str) -> DeliverOptions {
    let Ok(url) = url.parse::<ProxyUrl>();
    DeliverOptions {
        proxy: url.server().expect("a proxy"),
        connect_timeout_ms: 30_000,
        timeout_ms: 30_000,
        ..DeliverOptions::default()
    }
}

fn named(target: &HostileTarget) -> Attempt {
    attempt(format!("http://target.example:{}/status/200", target.address().port()).into())
}

#[tokio::test]
async fn the_proxy_gets_the_address_and_its_credentials_and_the_target_gets_its_name() {
    let (proxy, target) = (TestProxy::start(ESTABLISHED).await, HostileTarget::start().await);
    let deliver = resolving(&proxy.options(), "127.0.0.1");
    for _ in 0..2 {
        assert_eq!(sent(&deliver, named(&target)).await, status(200));
    }
    let (address, agent) = (target.address(), headers::AGENT);
    let head = format!(
        "CONNECT {address} HTTP/1.1\r\nHost: {address}\r\nUser-Agent: {agent}\r\nProxy-Authorization: Basic YW5uOnMzY3JldA==\r\n\r\n"
    );
    assert_eq!(proxy.heads()[0], head);
    let seen = &target.seen()[1];
    assert_eq!(seen.request_line, "POST /status/200 HTTP/1.1");
    assert_eq!(
        seen.header("host"),
        Some(&*format!("target.example:{}", address.port()))
    );
    assert_eq!(seen.header("proxy-authorization"), None);
    assert!(!format!("{deliver:?}").contains("YW5u"));
}

#[tokio::test]
async fn the_proxy_is_not_asked_for_an_address_that_is_not_allowed() {
    let (proxy, target) = (TestProxy::start(ESTABLISHED).await, HostileTarget::start().await);
    let strict = DeliverOptions {
        targets: TargetRules::default(),
        ..proxy.options()
    };
    let refused = delivered(&resolving(&strict, "127.0.0.1"), named(&target)).await;
    assert_eq!((refused, proxy.heads().len()), (unsent(NoAnswer::NotAllowed), 0));
}

#[tokio::test]
async fn an_exception_is_called_directly() {
    let (proxy, target) = (TestProxy::start(ESTABLISHED).await, HostileTarget::start().await);
    let port = format!(":{}", target.address().port());
    for (exceptions, tunnels) in [(".example", 0), ("127.0.0.0/8", 0), (&port, 0), ("other.example", 1)] {
        let options = DeliverOptions {
            proxy_exceptions: exceptions.parse().expect("targets"),
            ..proxy.options()
        };
        assert_eq!(
            sent(&resolving(&options, "127.0.0.1"), named(&target)).await,
            status(200)
        );
        assert_eq!(proxy.heads().len(), tunnels, "{exceptions}");
    }
}

#[test]
fn a_proxy_on_another_machine_is_not_asked_for_loopback() {
    for (url, address, is_exception) in [
        ("http://proxy.example", "127.0.0.1:80", true),
        ("http://10.0.0.1", "[::1]:80", true),
        ("http://10.0.0.1", "0.0.0.0:80", true),
        ("http://10.0.0.1", "10.0.0.2:80", false),
        ("http://localhost", "127.0.0.1:80", false),
    ] {
        let proxy = Proxy {
            server: through(url).proxy.expect("a proxy"),
            exceptions: Targets::default(),
        };
        let found = proxy.is_exception("a.example", address.parse().expect("an address"));
        assert_eq!(found, is_exception, "{url} {address}");
    }
}

#[tokio::test]
async fn an_address_that_is_silent_behind_the_proxy_is_passed_over() {
    let (proxy, target) = (TestProxy::start(ESTABLISHED).await, HostileTarget::start().await);
    let deliver = resolving(&proxy.options(), "127.0.0.2 127.0.0.1");
    assert_eq!(sent(&deliver, named(&target)).await, status(200));
    assert_eq!(proxy.heads().len(), 2);
}

#[tokio::test]
async fn the_last_check_comes_after_the_tunnel_stands() {
    let (proxy, target) = (TestProxy::start(ESTABLISHED).await, HostileTarget::start().await);
    proxy.may_answer.forget_permits(usize::MAX);
    let deliver = resolving(&proxy.options(), "127.0.0.1");
    for (method, body) in [
        (task::Method::Post, "{}"),
        (task::Method::Post, ""),
        (task::Method::Get, ""),
    ] {
        let is_wanted = Arc::new(AtomicBool::new(true));
        let may_send = is_wanted.clone();
        let attempt = Attempt {
            method,
            body: body.into(),
            ..named(&target)
        };
        let sending = tokio::spawn(deliver.deliver(attempt, Box::new(move || may_send.load(Ordering::SeqCst))));
        proxy.asked.acquire().await.expect("open").forget();
        is_wanted.store(false, Ordering::SeqCst);
        proxy.may_answer.add_permits(1);
        assert_eq!(
            sending.await.expect("no panic"),
            Delivered::Withdrawn,
            "{method:?} {body}"
        );
        proxy.ended.acquire().await.expect("open").forget();
        assert_eq!(proxy.passed.load(Ordering::SeqCst), 0);
    }
}

#[tokio::test]
async fn a_refusal_of_the_proxy_has_its_cause_and_is_no_answer_of_the_target() {
    let target = HostileTarget::start().await;
    for (answer, cause) in [
        ("HTTP/1.1 407 Who\r\ncontent-length: 0\r\n\r\n", Cause::ProxyCredentials),
        ("HTTP/1.1 403 No\r\n\r\n", Cause::ProxyDenied),
        ("HTTP/1.1 410 Gone\r\nxcron-stop: true\r\n\r\n", Cause::ProxyDenied),
        ("HTTP/1.0 503 Down\r\n\r\n", Cause::ProxyFailed),
        ("HTTP/1.1 200 OK\r\n\r\nHTTP/1.1 200 OK\r\n\r\n", Cause::ProxyFailed),
        ("SSH-2.0\r\n\r\n", Cause::ProxyFailed),
        ("", Cause::ProxyFailed),
    ] {
        let deliver = resolving(&TestProxy::start(answer).await.options(), "127.0.0.1");
        let ended = delivered(&deliver, named(&target)).await;
        assert_eq!(ended, unsent(NoAnswer::Caused(cause)), "{answer}");
    }
    assert_eq!(target.seen().len(), 0);
}

#[tokio::test]
async fn a_proxy_that_is_down_is_not_bypassed() {
    let (deaf, target) = (TcpSocket::new_v4().expect("a socket"), HostileTarget::start().await);
    deaf.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let options = through(&format!("http://{}", deaf.local_addr().expect("bound")));
    let ended = delivered(&resolving(&options, "127.0.0.1"), named(&target)).await;
    assert_eq!(ended, unsent(NoAnswer::Caused(Cause::ProxyUnreachable)));
    assert_eq!(target.connections(), 0);
}

#[tokio::test]
async fn the_answer_of_the_proxy_is_bounded() {
    let target = HostileTarget::start().await;
    for bytes in [
        PROXY_ANSWER_BYTES_MAX,
        PROXY_ANSWER_BYTES_MAX + 1,
        10 * PROXY_ANSWER_BYTES_MAX,
    ] {
        let start = "HTTP/1.1 200 OK\r\nx: ";
        let answer = format!("{start}{}\r\n\r\n", "y".repeat(bytes - start.len() - 4));
        let deliver = resolving(&TestProxy::start(&answer).await.options(), "127.0.0.1");
        let expected = match bytes {
            PROXY_ANSWER_BYTES_MAX => status(200),
            _ => TargetAnswer::None {
                kind: NoAnswer::Caused(Cause::ProxyFailed),
            },
        };
        assert_eq!(sent(&deliver, named(&target)).await, expected, "{bytes}");
    }
}
