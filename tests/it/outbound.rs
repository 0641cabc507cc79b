//! Callbacks of a real node on their way out: through tinyproxy, and to a receiver with a self-signed certificate.

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use hyper::Method;
use serde_json::{Value, json};
use tokio::net::TcpStream;

use crate::harness::cluster::free_address;
use crate::harness::command::xcron;
use crate::harness::eventually;
use crate::harness::namespace::not_run;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;

const CERTIFICATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/certificates");

/// A node that has a self-signed certificate, as a receiver. Returns its URL too.
async fn self_signed(place: &Place) -> (Node, String) {
    let launch = place
        .node()
        .set_text("tls_cert_file", &format!("{CERTIFICATES}/self.pem"));
    let node = launch
        .set_text("tls_key_file", &format!("{CERTIFICATES}/node.key"))
        .start()
        .await;
    let url = format!("https://localhost:{}", node.address().port());
    (node, url)
}

/// The answer of the node to a GET of this path.
async fn get(node: &Node, path: &str) -> Value {
    let reply = node.client().request(Method::GET, path, "").await.expect("it answers");
    serde_json::from_slice(&reply.body).expect("JSON")
}

/// The fire of a new task that calls this URL once.
async fn fired(node: &Node, id: &str, url: &str) -> Value {
    let task =
        json!({"id": id, "schedule": {"after": "1ms"}, "retry": "none", "callback": {"url": url, "method": "GET"}});
    let made = node.client().request(Method::POST, "/v1/tasks", task.to_string()).await;
    let made = made.expect("it answers");
    assert!(made.status.is_success(), "{}", made.text());
    let path = format!("/v1/tasks/{id}/fires");
    eventually(id, async || get(node, &path).await["fires"].get(0).cloned()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_of_tls_names_its_cause_in_the_attempt_the_explanation_and_the_log() {
    let (far, place) = (Place::new(), Place::new());
    let (_receiver, url) = self_signed(&far).await;
    let node = place.node().start().await;
    let fire = fired(&node, "a", &format!("{url}/healthz?key=hush")).await;
    for told in [&fire, &fire["log"][0]] {
        let told = json!([told["reason"], told["cause"], told["sent"], told["http_status"]]);
        assert_eq!(told, json!(["tls", "certificate_untrusted", false, null]));
    }
    let explained = get(&node, "/v1/tasks/a/explain").await.to_string();
    assert!(explained.contains("tls (certificate_untrusted)"), "{explained}");
    let log = node.logs("UnknownIssuer").await;
    assert!(!log.contains("hush"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_trusts_a_self_signed_certificate_that_it_is_given() {
    let place = Place::new();
    let (_node, url) = self_signed(&place).await;
    let code = |url: &str, file: &str| xcron(&format!("task list --api {url} --ca-file {CERTIFICATES}/{file}"), &[]).0;
    assert_eq!(code(&url, "self.pem"), 0);
    assert_eq!(code(&url, "ca.pem"), 5);
    assert_eq!(code(&url.replace("localhost", "127.0.0.1"), "self.pem"), 5);
}

struct Tinyproxy(Child);

impl Tinyproxy {
    /// `None` if it is not installed.
    async fn start(place: &Place, address: SocketAddr) -> Option<Self> {
        let (file, log) = (place.path("tinyproxy.conf"), place.path("tinyproxy.log"));
        let (ip, port, log) = (address.ip(), address.port(), log.display());
        let text = format!("Listen {ip}\nPort {port}\nBasicAuth ann s3cret\nLogLevel Connect\nLogFile \"{log}\"\n");
        std::fs::write(&file, text).expect("writable");
        let mut command = Command::new("tinyproxy");
        let proxy = Self(
            command
                .args(["-d", "-c"])
                .arg(file)
                .stdout(Stdio::null())
                .spawn()
                .ok()?,
        );
        eventually("tinyproxy listens", async || TcpStream::connect(address).await.ok()).await;
        Some(proxy)
    }
}

impl Drop for Tinyproxy {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn callbacks_go_through_tinyproxy() {
    let (far, place, other, address) = (Place::new(), Place::new(), Place::new(), free_address());
    let Some(_proxy) = Tinyproxy::start(&far, address).await else {
        return not_run("callbacks_go_through_tinyproxy", "tinyproxy is not installed");
    };
    let (sink, (receiver, url)) = (Sink::start().await, self_signed(&far).await);
    let launch = place
        .node()
        .set_text("fire.proxy", &format!("http://ann:s3cret@{address}"));
    let node = launch
        .set_text("fire.ca_file", &format!("{CERTIFICATES}/self.pem"))
        .start()
        .await;
    for (id, url) in [("http", sink.url("/ok/")), ("https", format!("{url}/healthz"))] {
        let fire = fired(&node, id, &url).await;
        assert_eq!(fire["verdict"], "delivered", "{fire}");
    }
    let asked = std::fs::read_to_string(far.path("tinyproxy.log")).expect("it has a log");
    let by_address = format!("CONNECT {} HTTP/1.1", receiver.address());
    assert!(asked.contains(&by_address) && !asked.contains("localhost:"), "{asked}");

    let launch = other
        .node()
        .set_text("fire.proxy", &format!("http://ann:hush@{address}"));
    let stranger = launch.set_text("log.filter", "debug").start().await;
    let fire = fired(&stranger, "refused", &sink.url("/ok/")).await;
    let told = json!([fire["reason"], fire["cause"], fire["sent"]]);
    assert_eq!(told, json!(["connect", "proxy_credentials", false]));
    let log = stranger.logs("proxy_credentials").await;
    // The last is the password in Base64.
    assert!(!log.contains("hush") && !log.contains("YW5uOmh1c2g"), "{log}");
    assert_eq!(sink.count(), 1);
}
