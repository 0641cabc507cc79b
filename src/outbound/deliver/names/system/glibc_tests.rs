//! Compares this resolver with glibc's. The test runs itself again in new namespaces, where it has its own network, host name,
//! files in `/etc` and name servers.

use std::io::Write;
use std::net::UdpSocket;
use std::process::Command;

use hickory_proto::op::{Message, MessageType, ResponseCode};
use hickory_proto::rr::{RData, Record, RecordType};

use super::*;

const TEST: &str = "deliver::names::system::glibc_tests::every_name_leads_where_glibc_leads";
/// This variable is set in the process inside the namespaces.
const INSIDE: &str = "XCRON_TEST_NAMESPACE";
const UNSHARE: [&str; 4] = ["--map-root-user", "--mount", "--net", "--uts"];

/// The names that exist. The address of each ends with its position.
const ZONE: [&str; 13] = [
    "billing.prod.test.",
    "billing.dc1.test.",
    "billing.",
    "api.shop.",
    "api.shop.prod.test.",
    "api.shop.dc1.test.",
    "only.dc1.test.",
    "my_service.prod.test.",
    "tld.",
    "a.b.c.",
    "a.b.c.prod.test.",
    "printer.",
    "desk.prod.test.",
];
const HOSTS: &str = "198.51.100.1 Printer # desk\n  198.51.100.2\tother_name printer\n#198.51.100.3 billing\n\
    nonsense billing\n198.51.100.4 dotted.\n198.51.100.5 only.prod.test\n2001:db8::1 six\n";
const NAMES: [&str; 17] = [
    "billing",
    "billing.",
    "api.shop",
    "api.shop.",
    "only",
    "my_service",
    "tld",
    "a.b.c",
    "printer",
    "printer.",
    "desk",
    "other_name",
    "dotted",
    "dotted.",
    "six",
    "nowhere",
    "no.where",
];

/// Host name, the lines of `resolv.conf`, and a variable. Most use the default name server, 127.0.0.1.
const SETTINGS: &[(&str, &str, &str)] = &[
    ("node", "", ""),
    ("node.dc1.test", "", ""),
    ("node.dc1.test", "search prod.test", ""),
    ("node.dc1.test", "domain prod.test", ""),
    ("node.dc1.test", "search .", ""),
    ("node.dc1.test", "search ", ""),
    ("node", "domain dc1.test\nsearch prod.test", ""),
    ("node", "search prod.test\ndomain dc1.test", ""),
    ("node", "search prod.test\nsearch dc1.test\nsearch ", ""),
    ("node", "domain prod.test dc1.test", ""),
    ("node", "search\tprod.test.  dc1.test", ""),
    ("node", "search . prod.test", ""),
    ("node", "search .prod.test", ""),
    ("node", "search prod.test # dc1.test", ""),
    (
        "node",
        "search prod.test\n search dc1.test\n;search dc1.test\n#domain dc1.test",
        "",
    ),
    ("node", "search a b c d e f g dc1.test", ""),
    ("node", "search a..b prod.test", ""),
    ("node", "search prod.test,dc1.test", ""),
    ("node", "search failing.test prod.test", ""),
    ("node", "search refusing.test prod.test", ""),
    ("node", "search empty.test prod.test", ""),
    ("node", "search prod.test\noptions ndots:0", ""),
    ("node", "search prod.test\noptions ndots:2", ""),
    ("node", "search prod.test\noptions unknown ndots:1 ndots:99", ""),
    ("node", "search prod.test\noptions ndots:x", ""),
    ("node", "search prod.test\noptions no-tld-query", ""),
    ("node", "options no-tld-query", ""),
    ("node", "nameserver 127.0.0.2\nnameserver 127.0.0.1", ""),
    (
        "node",
        " nameserver 127.0.0.2\nnameserver none\nnameserver 127.0.0.1 # own",
        "",
    ),
    ("node", "nameserver 127.0.0.3\nnameserver 127.0.0.2", ""),
    (
        "node",
        "nameserver 127.0.0.3\nnameserver 127.0.0.4\nnameserver 127.0.0.5\nnameserver 127.0.0.1",
        "",
    ),
    ("node.dc1.test", "search dc1.test", "LOCALDOMAIN=prod.test"),
    ("node", "domain prod.test", "LOCALDOMAIN=none.test  dc1.test"),
    ("node.dc1.test", "search prod.test", "LOCALDOMAIN="),
    (
        "node",
        "search prod.test\noptions ndots:1",
        "RES_OPTIONS=rotate ndots:3",
    ),
];

/// The name server at 127.0.0.`number`. The first two know [`ZONE`], with different addresses; the others fail.
fn serve(number: u8) {
    let socket = UdpSocket::bind((Ipv4Addr::new(127, 0, 0, number), PORT)).expect("the port is free in a namespace");
    std::thread::spawn(move || {
        let mut packet = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut packet) {
            let mut message = Message::from_vec(&packet[..length]).expect("a question");
            let query = message.queries[0].clone();
            let name = query.name().to_ascii();
            let known = (0..).zip(ZONE).find(|(_, known)| *known == name);
            message.metadata.message_type = MessageType::Response;
            message.metadata.recursion_available = true;
            message.metadata.response_code = match known {
                _ if number > 2 || name.ends_with(".failing.test.") => ResponseCode::ServFail,
                _ if name.ends_with(".refusing.test.") => ResponseCode::Refused,
                None if !name.ends_with(".empty.test.") => ResponseCode::NXDomain,
                _ => ResponseCode::NoError,
            };
            if let (Some((position, _)), RecordType::A, ..=2) = (known, query.query_type(), number) {
                let address = RData::from(IpAddr::from([10, 0, number, position]));
                message.add_answer(Record::from_rdata(query.name().clone(), 1, address));
            }
            // The client may have closed its socket.
            let _ = socket.send_to(&message.to_vec().expect("it encodes"), client);
        }
    });
}

/// What the command prints, if it succeeds.
fn output(command: &mut Command) -> Option<String> {
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn run(program: &str, arguments: &[&str]) {
    assert!(
        output(Command::new(program).args(arguments)).is_some(),
        "{program} {arguments:?}"
    );
}

/// Whether the caller is inside the namespaces. If not, the test has run there, or is reported as not run.
fn is_inside() -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let probe = "ip link set lo up && hostname node && getconf GNU_LIBC_VERSION && getent --version";
    if output(Command::new("unshare").args(UNSHARE).args(["sh", "-c", probe])).is_none() {
        let _ = writeln!(
            io::stderr(),
            "NOT RUN: {TEST}: needs glibc, ip and unshare -rmnu (doc/design/contributing.md)"
        );
        return false;
    }
    let inner = Command::new("unshare")
        .args(UNSHARE)
        .arg(std::env::current_exe().expect("a test knows its program"))
        .args(["--exact", TEST])
        .env(INSIDE, "1")
        .output()
        .expect("it could be run a moment ago");
    let stdout = String::from_utf8_lossy(&inner.stdout);
    assert!(inner.status.success() && stdout.contains("1 passed"), "{stdout}");
    false
}

/// The addresses that `getaddrinfo` finds, sorted.
fn by_glibc(name: &str, variable: Option<(&str, &str)>) -> Vec<IpAddr> {
    let mut getent = Command::new("getent");
    getent
        .env_remove("LOCALDOMAIN")
        .env_remove("RES_OPTIONS")
        .envs(variable);
    let lines = output(getent.args(["ahosts", name])).unwrap_or_default();
    let streams = lines.lines().filter(|line| line.contains("STREAM"));
    let mut addresses: Vec<_> = streams
        .filter_map(|line| line.split(' ').next()?.parse().ok())
        .collect();
    addresses.sort();
    addresses
}

#[tokio::test]
async fn every_name_leads_where_glibc_leads() {
    if !is_inside() {
        return;
    }
    run("ip", &["link", "set", "lo", "up"]);
    let folder = tempfile::tempdir().expect("a folder");
    for (file, text) in [
        ("hosts", HOSTS),
        ("resolv.conf", ""),
        ("nsswitch.conf", "hosts: files dns\n"),
        ("host.conf", "multi on\n"),
    ] {
        std::fs::write(folder.path().join(file), text).expect("writable");
    }
    // The machine's own cache of names would answer for glibc.
    if std::fs::exists("/run/nscd").unwrap_or(false) {
        run("mount", &["-t", "tmpfs", "none", "/run/nscd"]);
    }
    let path = |file| folder.path().join(file).to_str().expect("text").to_owned();
    run("mount", &["--bind", &path(""), "/etc"]);
    (1..=5).for_each(serve);
    let (mut differences, mut reached) = (Vec::new(), std::collections::HashSet::new());
    for (host, lines, variable) in SETTINGS {
        run("hostname", &[host]);
        std::fs::write(path("resolv.conf"), format!("{lines}\n")).expect("writable");
        let variable = variable.split_once('=');
        let value = |wanted| {
            variable
                .filter(|(name, _)| *name == wanted)
                .map(|(_, value)| value.to_owned())
        };
        let environment = Environment {
            domains: value("LOCALDOMAIN"),
            options: value("RES_OPTIONS"),
        };
        for name in NAMES {
            let resolver = Sources::of_machine(environment.clone()).read().expect("readable");
            let mut own = resolver
                .lookup(name)
                .await
                .map_or(Vec::new(), |found| found.addresses.to_vec());
            own.sort();
            let glibc = by_glibc(name, variable);
            if own != glibc {
                differences.push(format!(
                    "{name} on {host} with {lines:?} {variable:?}: {own:?}, glibc {glibc:?}"
                ));
            }
            reached.extend(glibc);
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(reached.len() > ZONE.len(), "glibc has found only {reached:?}");
}
