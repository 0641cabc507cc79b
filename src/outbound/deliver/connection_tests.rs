//! The last check before an attempt is sent, the reuse of connections, and attempts that this node could not make.

use std::fs::File;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;

use super::ahead_tests::timeless;
use super::hostile_target::HostileTarget;
use super::tests::{attempt, deliver, delivered, patient, resolving, run_in_shell, secret, sent, status, unsent};
use super::*;
use xcron_core::reason::NoAnswer;
use xcron_runtime::clock::SystemClock;
use xcron_runtime::entropy::SystemEntropy;
use xcron_types::id::Namespace;
use xcron_types::limits::{KEPT_CONNECTION_IDLE_MS, KEPT_CONNECTION_MS_MAX};

/// Counts how often it is called, and returns the set answer.
#[derive(Default)]
struct Asked {
    count: AtomicUsize,
    is_over: AtomicBool,
}

impl Asked {
    fn may_send(self: &Arc<Self>) -> MaySend {
        let asked = Arc::clone(self);
        Box::new(move || {
            asked.count.fetch_add(1, Ordering::SeqCst);
            !asked.is_over.load(Ordering::SeqCst)
        })
    }
}

fn own(url: Arc<str>) -> Attempt {
    Attempt {
        timeout_ms: 0,
        needs_own_connection: true,
        ..attempt(url)
    }
}

#[tokio::test]
async fn the_last_check_comes_after_connecting_and_prevents_the_first_byte() {
    let target = HostileTarget::start().await;
    let deliver = timeless(&DeliverOptions::default());
    let asked = Arc::new(Asked::default());
    let url = || target.url("/status/200");
    for make in [attempt, own] {
        asked.is_over.store(false, Ordering::SeqCst);
        assert_eq!(
            deliver.deliver(make(url()), asked.may_send()).await,
            Delivered::Ended {
                answer: status(200),
                is_sent: true
            }
        );
        let (count, seen) = (asked.count.load(Ordering::SeqCst), target.seen().len());
        asked.is_over.store(true, Ordering::SeqCst);
        for _ in 0..2 {
            let withdrawn = deliver.deliver(make(url()), asked.may_send()).await;
            assert_eq!(withdrawn, Delivered::Withdrawn);
        }
        assert_eq!(
            asked.count.load(Ordering::SeqCst),
            count + 2,
            "one check for each attempt"
        );
        // If they had sent anything, the target would have received it before this request.
        asked.is_over.store(false, Ordering::SeqCst);
        deliver.deliver(make(url()), asked.may_send()).await;
        assert_eq!(target.seen().len(), seen + 1);
    }
    assert_eq!(
        target.connections(),
        1 + 4,
        "a refusal does not cost the kept connection"
    );
}

#[tokio::test]
async fn an_attempt_that_never_connects_has_no_last_check_and_sent_nothing() {
    // It accepts the connection, in the backlog, and sends nothing.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = silent.local_addr().expect("bound");
    let asked = Arc::new(Asked::default());
    let request = attempt(format!("https://{address}/").into());
    let ended = deliver(200, 30_000).deliver(request, asked.may_send()).await;
    let kind = NoAnswer::ConnectTimeout;
    assert_eq!(
        ended,
        Delivered::Ended {
            answer: TargetAnswer::None { kind },
            is_sent: false
        }
    );
    assert_eq!(asked.count.load(Ordering::SeqCst), 0);
}

/// Holds the address, and refuses connections to it.
fn refusing(ip: [u8; 4], port: u16) -> TcpSocket {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind((ip, port).into()).expect("a free port");
    socket
}

fn without_body(method: task::Method, url: Arc<str>) -> Attempt {
    Attempt {
        method,
        body: Bytes::new(),
        ..attempt(url)
    }
}

#[tokio::test]
async fn a_request_without_a_body_is_checked_and_counted_like_any_other() {
    let (target, deaf) = (HostileTarget::start().await, refusing([127, 0, 0, 1], 0));
    let nobody: Arc<str> = format!("http://{}/", deaf.local_addr().expect("bound")).into();
    let deliver = patient();
    for (method, length) in [(task::Method::Get, None), (task::Method::Post, Some("0"))] {
        let asked = Arc::new(Asked::default());
        let to = |url| deliver.deliver(without_body(method, url), asked.may_send());
        assert_eq!(to(nobody.clone()).await, unsent(NoAnswer::Refused));
        assert_eq!(asked.count.load(Ordering::SeqCst), 0);
        asked.is_over.store(true, Ordering::SeqCst);
        assert_eq!(to(target.url("/status/500")).await, Delivered::Withdrawn);
        asked.is_over.store(false, Ordering::SeqCst);
        to(target.url("/status/200")).await;
        assert_eq!(target.seen().last().expect("called").header("content-length"), length);
        assert_eq!(asked.count.load(Ordering::SeqCst), 2);
    }
    assert_eq!(target.seen().len(), 2);
}

#[tokio::test]
async fn neither_reuse_nor_the_number_of_addresses_changes_an_attempt() {
    let target = HostileTarget::start().await;
    let port = target.address().port();
    let _first = refusing([127, 0, 0, 2], port);
    let options = DeliverOptions::default();
    let (one, two) = (
        resolving(&options, "127.0.0.1"),
        resolving(&options, "127.0.0.2 127.0.0.1"),
    );
    let to = |path: &str| attempt(format!("http://a.example:{port}{path}?x=ä#y").into());

    let paths = "/204 /429 /continue /redirect /folded /bad-headers /200-headers /headers /not-http /half-head /half-body /huge /reset";
    for path in paths.split(' ') {
        let plain = delivered(&one, own(to(path).url)).await;
        assert_eq!(delivered(&two, own(to(path).url)).await, plain, "{path}");
        assert_eq!(delivered(&two, to(path)).await, plain, "{path}");
        let seen = target.seen().into_iter().rev().take(3).map(|mut seen| {
            seen.headers.retain(|(name, _)| name != "connection");
            seen.headers.sort();
            (seen.request_line, seen.headers, seen.body)
        });
        let seen: Vec<_> = seen.collect();
        assert_eq!([&seen[0], &seen[1]], [&seen[2]; 2], "{path}");
    }
}

#[tokio::test]
async fn of_several_addresses_only_the_allowed_ones_are_called() {
    let target = HostileTarget::start().await;
    let port = target.address().port();
    let _second = refusing([127, 0, 0, 2], port);
    let mut options = DeliverOptions::default();
    options.targets.deny = "127.0.0.1".parse().expect("an address");
    let deliver = resolving(&options, "127.0.0.1 127.0.0.2");
    let ended = delivered(&deliver, attempt(format!("http://a.example:{port}/204").into())).await;
    assert_eq!((ended, target.connections()), (unsent(NoAnswer::Refused), 0));
}

#[tokio::test]
async fn an_attempt_can_ask_for_a_new_connection() {
    let target = HostileTarget::start().await;
    let deliver = timeless(&DeliverOptions::default());
    for make in [own, attempt, own, attempt] {
        assert_eq!(sent(&deliver, make(target.url("/status/200"))).await, status(200));
    }
    assert_eq!(target.connections(), 3, "two new ones, and one that was kept");
    let seen = target.seen();
    let closing: Vec<_> = seen.iter().map(|seen| seen.header("connection")).collect();
    assert_eq!(closing, [Some("close"), None, Some("close"), None]);
}

#[tokio::test]
async fn a_connection_is_not_used_again_after_a_pause() {
    let target = HostileTarget::start().await;
    let deliver = patient();
    for _ in 0..2 {
        assert_eq!(sent(&deliver, attempt(target.url("/status/200"))).await, status(200));
        tokio::time::sleep(Duration::from_millis(KEPT_CONNECTION_IDLE_MS + 100)).await;
    }
    assert_eq!(target.connections(), 2);
}

/// A clock that the test sets.
#[derive(Debug, Default)]
pub(super) struct MovedClock(pub(super) AtomicU64);

impl Clock for MovedClock {
    fn wall_ms(&self) -> u64 {
        SystemClock::default().wall_ms()
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::SeqCst))
    }
}

#[tokio::test]
async fn a_busy_connection_is_replaced_too() {
    let target = HostileTarget::start().await;
    let clock = Arc::new(MovedClock::default());
    let entropy = Arc::new(SystemEntropy::default());
    let deliver = HttpDeliver::new(&DeliverOptions::default(), secret(), clock.clone(), entropy).expect("a client");
    for connections in 1..=3 {
        for _ in 0..3 {
            assert_eq!(sent(&deliver, attempt(target.url("/status/200"))).await, status(200));
            assert_eq!(target.connections(), connections);
        }
        clock.0.fetch_add(KEPT_CONNECTION_MS_MAX, Ordering::SeqCst);
    }
}

#[tokio::test]
async fn the_number_of_kept_connections_is_limited_over_all_targets() {
    let mut targets = Vec::new();
    for _ in 0..4 {
        targets.push(HostileTarget::start().await);
    }
    let options = DeliverOptions {
        idle_total: 2,
        ..DeliverOptions::default()
    };
    let deliver = timeless(&options);
    for _ in 0..2 {
        for target in &targets {
            assert_eq!(sent(&deliver, attempt(target.url("/status/200"))).await, status(200));
        }
    }
    let connections: Vec<usize> = targets.iter().map(HostileTarget::connections).collect();
    assert_eq!(connections, [1, 1, 2, 2]);
    let closes = |target: &HostileTarget| target.seen()[0].header("connection") == Some("close");
    assert!(
        !closes(&targets[0]) && closes(&targets[3]),
        "the target is informed too"
    );
}

#[tokio::test]
async fn without_a_free_file_there_is_no_attempt() {
    let marker = "XCRON_TEST_CHILD_FILES";
    if std::env::var_os(marker).is_some() {
        let target = HostileTarget::start().await;
        let deliver = patient();
        // The first attempt opens files that the runtime needs only once.
        assert_eq!(sent(&deliver, attempt(target.url("/status/200"))).await, status(200));
        let files: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
        for make in [own, own] {
            let failed = delivered(&deliver, make(target.url("/status/200"))).await;
            assert_eq!(failed, Delivered::NotTried(LocalLimit::Files));
        }
        drop(files);
        assert_eq!(sent(&deliver, own(target.url("/status/200"))).await, status(200));
        return;
    }
    let test = "deliver::connection_tests::without_a_free_file_there_is_no_attempt";
    run_in_shell("ulimit -n 64 && exec \"$@\"", test, marker, &[]);
}

#[tokio::test]
async fn a_target_that_accepts_a_request_early_still_gets_all_of_it() {
    accepted_early(attempt).await;
}

#[tokio::test]
async fn a_target_that_accepts_a_retry_early_still_gets_all_of_it() {
    accepted_early(own).await;
}

async fn accepted_early(attempt: fn(Arc<str>) -> Attempt) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("it is bound"));
    // More than the buffers of a socket hold.
    let body = bytes::Bytes::from(vec![0; 32 << 20]);
    let length = body.len();
    let target = tokio::spawn(async move {
        let (mut stream, mut request) = (listener.accept().await?.0, Vec::new());
        request.push(stream.read_u8().await?);
        stream
            .write_all(b"HTTP/1.1 202 \r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
            .await?;
        stream.read_to_end(&mut request).await?;
        std::io::Result::Ok(request.iter().rev().take_while(|byte| **byte == 0).count())
    });
    assert_eq!(
        sent(
            &patient(),
            Attempt {
                body,
                ..attempt(url.into())
            }
        )
        .await,
        status(202)
    );
    assert_eq!(target.await.expect("no panic").expect("the stream ends"), length);
}

#[tokio::test]
async fn a_reused_connection_that_ends_without_a_byte_is_stale_and_ends_reuse() {
    let (target, deliver) = (HostileTarget::start().await, timeless(&DeliverOptions::default()));
    for (path, was_stale, connections) in [
        ("/reset", false, 1),
        ("/204", false, 2),
        ("/half-head", false, 2),
        ("/204", false, 3),
        ("/reset", true, 3),
        ("/204", false, 4),
        ("/204", false, 5),
    ] {
        let (_, learned) = deliver
            .attempt(attempt(target.url(path)), super::Extras::default(), Box::new(|| true))
            .await;
        assert_eq!(
            (learned.was_stale, target.connections()),
            (was_stale, connections),
            "{path}"
        );
    }
}

#[tokio::test]
async fn a_server_that_accepts_connections_gets_the_whole_first_wave_before_its_first_response() {
    let (target, deliver) = (HostileTarget::start().await, patient());
    let all = futures_util::future::join_all((0..8).map(|_| delivered(&deliver, attempt(target.url("/hang")))));
    let arrived = async {
        while target.seen().len() < 8 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        _ = all => panic!("only {} have arrived", target.seen().len()),
        () = arrived => {}
    }
}

#[tokio::test]
async fn requests_wait_unsent_while_a_server_accepts_nothing() {
    let (busy, deliver) = (
        std::net::TcpListener::bind("127.0.0.1:0").expect("a free port"),
        deliver(1_000, 7_000),
    );
    let url: Arc<str> = format!("http://{}/", busy.local_addr().expect("bound")).into();
    let all = futures_util::future::join_all((0..40).map(|_| delivered(&deliver, attempt(url.clone())))).await;
    assert_eq!(all.iter().filter(|ended| **ended == Delivered::Withdrawn).count(), 36);
}

#[tokio::test]
async fn a_full_limit_holds_back_neither_another_namespace_nor_a_priority_request() {
    let (target, deliver) = (HostileTarget::start().await, patient());
    let send = |attempt, precedence| {
        deliver.attempt_paced(
            attempt,
            Extras::default(),
            Box::new(|| true),
            Pacing::new(precedence, 1),
        )
    };
    let to = |path| Attempt {
        timeout_ms: 30_000,
        ..attempt(target.url(path))
    };
    let hanging = futures_util::future::join_all((0..20).map(|_| send(to("/hang"), Precedence::Normal)));
    let others = async {
        while target.seen().len() < 8 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let mut foreign = to("/204");
        foreign.task_id = foreign
            .task_id
            .within(&Namespace::parse("other").expect("a valid name"));
        for (attempt, precedence) in [(foreign, Precedence::Normal), (to("/204"), Precedence::Priority)] {
            assert_ne!(send(attempt, precedence).await.0.0, Delivered::Withdrawn);
        }
    };
    tokio::select! {
        _ = hanging => panic!("the others have waited for the hanging requests"),
        () = others => assert_eq!(target.seen().len(), 8 + 2),
    }
}
