//! The files of the machine, and name servers that answer, fail, are slow, or are silent. They listen on loopback.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};
use tokio::time::timeout;

use super::*;
use crate::deliver::names::tests::PausedClock;

const A: u8 = 1;
const CNAME: u8 = 5;
const AAAA: u8 = 28;

/// The questions, in order.
type Asked = Arc<Mutex<Vec<String>>>;

/// A name server on loopback; see [`answer`]. It answers a question for a `late` name only after the second one, and sends the
/// answer to the first sender.
async fn name_server() -> (u16, Asked) {
    let (socket, listener) = loop {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
        // Another process may use the same port number for TCP.
        if let Ok(listener) = TcpListener::bind(socket.local_addr().expect("bound")).await {
            break (socket, listener);
        }
    };
    let port = socket.local_addr().expect("bound").port();
    let asked = Asked::default();
    let shared = asked.clone();
    tokio::spawn(async move {
        let (mut question, mut late) = ([0; 512], HashMap::new());
        while let Ok((length, client)) = socket.recv_from(&mut question).await {
            let (name, answer) = answer(&question[..length], false);
            let kind = question[length - 3];
            let is_first = name.starts_with("late") && !late.contains_key(&kind);
            shared.lock().push(name);
            let Some(answer) = answer else { continue };
            if is_first {
                late.insert(kind, (answer, client));
                continue;
            }
            let (answer, client) = late.get(&kind).cloned().unwrap_or((answer, client));
            // The client may have closed its socket.
            let _ = socket.send_to(&answer, client).await;
        }
    });
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let length = client.read_u16().await.expect("a length");
            let mut question = vec![0; length.into()];
            client.read_exact(&mut question).await.expect("a question");
            let answer = answer(&question, true).1.expect("an answer");
            let length = u16::try_from(answer.len()).expect("short").to_be_bytes();
            client
                .write_all(&[&length[..], &answer].concat())
                .await
                .expect("it waits");
        }
    });
    (port, asked)
}

/// The answer of the server, selected by the first label of the name: which kinds of addresses exist, valid for 7 s. For `half`
/// names there is no answer about the other kind, for `dead` names none at all. `sick` names get an error, `long` ones fit only
/// into an answer over TCP, and others do not exist.
fn answer(question: &[u8], is_tcp: bool) -> (String, Option<Vec<u8>>) {
    let (mut at, mut labels) = (12, Vec::new());
    while question[at] != 0 {
        let length = usize::from(question[at]);
        labels.push(String::from_utf8_lossy(&question[at + 1..=at + length]).into_owned());
        at += length + 1;
    }
    let (end, kind) = (at + 5, question[at + 2]);
    let first = labels[0].as_str();
    let data: Option<(u8, Vec<u8>)> = match (first, kind) {
        ("long", _) if !is_tcp => None,
        ("v4" | "both" | "my_service" | "half4" | "late" | "long", A) => Some((A, vec![192, 0, 2, 4])),
        ("v6" | "both" | "half6", AAAA) => Some((AAAA, [&[0x20, 1, 0x0d, 0xb8][..], &[0; 11], &[6]].concat())),
        ("alias", _) => Some((CNAME, b"\x02v4\x07example\0".to_vec())),
        ("circle", _) => Some((CNAME, b"\x06circle\x07example\0".to_vec())),
        _ => None,
    };
    let code = match first {
        "dead" => return (labels.join("."), None),
        "half4" | "half6" if data.is_none() => return (labels.join("."), None),
        "sick" => 2,
        "none" => 3,
        _ => 0,
    };
    let count = u8::from(data.is_some());
    let cut = if first == "long" && !is_tcp { 2 } else { 0 };
    let mut answer = vec![
        question[0],
        question[1],
        0x81 | cut,
        0x80 | code,
        0,
        1,
        0,
        count,
        0,
        0,
        0,
        0,
    ];
    answer.extend_from_slice(&question[12..end]);
    if let Some((kind, data)) = data {
        let length = u8::try_from(data.len()).expect("short");
        answer.extend_from_slice(&[0xc0, 12, 0, kind, 0, 1, 0, 0, 0, 7, 0, length]);
        answer.extend_from_slice(&data);
    }
    (labels.join("."), Some(answer))
}

fn resolver(port: u16, hosts: &str) -> Resolver {
    let conf = b"nameserver 127.0.0.1\nsearch inside.test\n";
    of_files(hosts.as_bytes(), conf, port)
}

fn of_files(hosts: &[u8], conf: &[u8], port: u16) -> Resolver {
    Resolver::new(hosts, Conf::new(conf, &Environment::default(), None), port)
}

fn found(outcome: Result<Found, LookupError>) -> Vec<String> {
    let found = outcome.expect("an address");
    found.addresses.iter().map(ToString::to_string).collect()
}

#[tokio::test]
async fn addresses_come_with_their_time_to_live_and_ipv4_first() {
    let (server, asked) = name_server().await;
    let resolver = resolver(server, "");
    let both = resolver.lookup("both.example").await.expect("an address");
    assert_eq!(both.ttl, Duration::from_secs(7));
    assert_eq!(found(Ok(both)), ["192.0.2.4", "2001:db8::6"]);
    assert_eq!(found(resolver.lookup("v4.example").await), ["192.0.2.4"]);
    assert_eq!(found(resolver.lookup("v6.example.").await), ["2001:db8::6"]);
    let before = asked.lock().len();
    assert_eq!(found(resolver.lookup("v4.example").await), ["192.0.2.4"]);
    assert!(asked.lock().len() > before, "there is no cache here");
}

#[tokio::test]
async fn a_single_label_is_searched_for_and_may_have_underscores() {
    let (server, asked) = name_server().await;
    let resolver = resolver(server, "");
    assert_eq!(found(resolver.lookup("my_service").await), ["192.0.2.4"]);
    assert!(asked.lock().contains(&"my_service.inside.test".to_owned()));
}

#[tokio::test]
async fn a_name_in_the_hosts_file_is_not_looked_up() {
    let (server, asked) = name_server().await;
    let resolver = resolver(
        server,
        "192.0.2.9 printer dead.example\n2001:db8::9 six\n192.0.2.8 localhost\n",
    );
    assert_eq!(found(resolver.lookup("printer").await), ["192.0.2.9"]);
    assert_eq!(found(resolver.lookup("dead.example").await), ["192.0.2.9"]);
    assert_eq!(found(resolver.lookup("six").await), ["2001:db8::9"]);
    assert_eq!(found(resolver.lookup("localhost").await), ["192.0.2.8"]);
    assert_eq!(found(resolver.lookup("a.localhost").await), ["127.0.0.1", "::1"]);
    assert!(asked.lock().is_empty());
}

#[tokio::test]
async fn each_kind_of_failed_lookup_has_its_error() {
    let (server, _) = name_server().await;
    let way_to_it = resolver(server, "");
    assert_eq!(way_to_it.lookup("none.example").await, Err(LookupError::NoAddress));
    let sick = way_to_it.lookup("sick.example").await;
    assert!(matches!(&sick, Err(LookupError::Failed(_))), "{sick:?}");
    for name in ["a..b", &"a".repeat(64), &"a.".repeat(200)] {
        assert_eq!(way_to_it.lookup(name).await, Err(LookupError::NoAddress), "{name}");
    }
}

/// Longer than any lookup that ends. Only a failing test waits this long.
const FOR_EVER: Duration = Duration::from_mins(1);

#[tokio::test]
async fn one_kind_of_address_does_not_wait_for_the_other() {
    let (port, _) = name_server().await;
    let resolver = resolver(port, "");
    let half = timeout(FOR_EVER, resolver.lookup("half4.example"))
        .await
        .expect("it ends");
    assert_eq!(half.as_ref().expect("an address").ttl, Duration::from_secs(7));
    assert_eq!(found(half), ["192.0.2.4"]);
    let half = timeout(FOR_EVER, resolver.lookup("half6.example"))
        .await
        .expect("it ends");
    assert_eq!(
        half.as_ref().expect("an address").ttl,
        Duration::ZERO,
        "the answer for IPv4 may be lost"
    );
    assert_eq!(found(half), ["2001:db8::6"]);
}

#[tokio::test]
async fn a_late_answer_counts_after_the_question_was_repeated() {
    let (port, _) = name_server().await;
    let found_late = timeout(FOR_EVER, resolver(port, "").lookup("late.example")).await;
    assert_eq!(found(found_late.expect("it ends")), ["192.0.2.4"]);
}

#[tokio::test]
async fn aliases_and_truncated_answers_are_followed() {
    let (port, _) = name_server().await;
    let resolver = resolver(port, "");
    assert_eq!(found(resolver.lookup("long.example").await), ["192.0.2.4"]);
    assert_eq!(found(resolver.lookup("alias.example").await), ["192.0.2.4"]);
    let circle = timeout(FOR_EVER, resolver.lookup("circle.example")).await;
    assert_eq!(circle.expect("it ends"), Err(LookupError::NoAddress));
}

/// A name server beside that of [`name_server`]. It gives this code for every name, or no answer for `None`.
async fn other_server(address: &str, port: u16, code: Arc<Mutex<Option<u8>>>) {
    let socket = UdpSocket::bind((address, port)).await.expect("the port is free there");
    tokio::spawn(async move {
        let mut question = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut question).await {
            let Some(code) = *code.lock() else { continue };
            (question[2], question[3]) = (0x81, 0x80 | code);
            let _ = socket.send_to(&question[..length], client).await;
        }
    });
}

#[tokio::test]
async fn a_silent_or_failing_name_server_is_passed_over_until_it_answers_again() {
    let (port, _) = name_server().await;
    let first = Arc::new(Mutex::new(None));
    other_server("127.0.0.3", port, first.clone()).await;
    other_server("127.0.0.2", port, Arc::new(Mutex::new(Some(2)))).await;
    let conf = b"nameserver 127.0.0.3\nnameserver 127.0.0.2\nnameserver 127.0.0.1\n";
    let resolver = of_files(b"", conf, port);
    for _ in 0..2 {
        assert_eq!(found(resolver.lookup("v4.example").await), ["192.0.2.4"]);
    }
    // The first server does not know the name, so its answer can be told from that of the last.
    *first.lock() = Some(3);
    let decides = async { while resolver.lookup("v4.example").await != Err(LookupError::NoAddress) {} };
    timeout(FOR_EVER, decides)
        .await
        .expect("the first server decides again");
}

#[tokio::test]
async fn use_vc_asks_only_over_tcp_and_no_aaaa_only_for_ipv4() {
    let (port, over_udp) = name_server().await;
    let resolver = of_files(b"", b"options use-vc\n", port);
    assert_eq!(
        found(resolver.lookup("both.example").await),
        ["192.0.2.4", "2001:db8::6"]
    );
    assert_eq!(found(resolver.lookup("alias.example").await), ["192.0.2.4"]);
    assert_eq!(resolver.lookup("none.example").await, Err(LookupError::NoAddress));
    assert!(over_udp.lock().is_empty());
    let resolver = of_files(b"", b"options no-aaaa\n", port);
    assert_eq!(found(resolver.lookup("both.example").await), ["192.0.2.4"]);
}

#[test]
fn a_link_local_name_server_keeps_its_interface() {
    let conf = Conf::new(
        b"nameserver fe80::1%lo\nnameserver fe80::2%7\n",
        &Environment::default(),
        None,
    );
    let shown = |(address, interface): &(IpAddr, Option<String>)| {
        socket_address(*address, interface.as_deref(), PORT).to_string()
    };
    let servers: Vec<_> = conf.servers.iter().map(shown).collect();
    assert_eq!(servers, ["[fe80::1%1]:53", "[fe80::2%7]:53"]);
}

#[tokio::test(start_paused = true)]
async fn the_first_lookup_after_a_quiet_time_sees_a_changed_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let (hosts, resolv_conf) = (folder.path().join("hosts"), folder.path().join("none"));
    std::fs::write(&hosts, "192.0.2.1 billing\n").expect("writable");
    let sources = Sources {
        hosts: hosts.clone(),
        resolv_conf,
        environment: Environment::default(),
    };
    let system = SystemLookup::of(sources, PausedClock::new());
    let first = system.version();
    assert_eq!(found(system.lookup("billing").await), ["192.0.2.1"]);
    tokio::time::sleep(Duration::from_millis(NAME_FILES_CHECK_MS)).await;
    assert_eq!(system.version(), first);
    std::fs::write(&hosts, "192.0.2.22 billing\n").expect("writable");
    tokio::time::sleep(Duration::from_millis(NAME_FILES_CHECK_MS)).await;
    assert_ne!(system.version(), first);
    assert_eq!(found(system.lookup("billing").await), ["192.0.2.22"]);
}

#[tokio::test]
async fn an_invalid_word_in_the_files_affects_nothing_else() {
    let (port, _) = name_server().await;
    let hosts = b"192.0.2.1 printer # B\xfcro\n\xff\xfe\0 192.0.2.2 x\n192.0.2.3 b\xfcro desk\n192.0.2.5 last\r\n";
    for conf in [
        &b"nameserver 127.0.0.1\noptions timeout:0 attempts:0\n"[..],
        b"nameserver 127.0.0.1 # B\xfcro\nsearch inside.test a..b\n",
        b"nameserver none\nnonsense\n\xff\n",
        b"",
    ] {
        let resolver = of_files(hosts, conf, port);
        for (name, address) in [("printer", "192.0.2.1"), ("desk", "192.0.2.3"), ("last", "192.0.2.5")] {
            assert_eq!(found(resolver.lookup(name).await), [address]);
        }
        let asked = timeout(FOR_EVER, resolver.lookup("v4.example")).await.expect("it ends");
        assert_eq!(found(asked), ["192.0.2.4"], "{}", String::from_utf8_lossy(conf));
    }
}

#[tokio::test]
async fn a_missing_local_resource_has_its_own_error() {
    let code = rustix::io::Errno::MFILE.raw_os_error();
    assert_eq!(of_io(&io::Error::from_raw_os_error(code)), LookupError::Local(code));
    let refused = rustix::io::Errno::CONNREFUSED.raw_os_error();
    assert!(matches!(
        of_io(&io::Error::from_raw_os_error(refused)),
        LookupError::Failed(_)
    ));
}
