//! One message to each kind of service. `services.py` plays the chat services, and runs real SMTP servers.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use hyper::Method;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::harness::client::Client;
use crate::harness::namespace::not_run;
use xcron_core::features::alerts::channel::{Channel, Sent};
use xcron_core::features::alerts::message::{AlertEvent, AlertMessage, EventDigest, EventKind};
use xcron_outbound::channels::{Messenger, NetworkMessenger};
use xcron_outbound::deliver::{DeliverOptions, HttpDeliver};
use xcron_outbound::target_rules::ProxyUrl;
use xcron_runtime::clock::SystemClock;
use xcron_runtime::entropy::SystemEntropy;
use xcron_runtime::secret::ClusterSecret;
use xcron_storage::header_keys::HeaderKeys;
use xcron_types::id::FireId;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/long/channels/services.py");
const CERTIFICATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/certificates");
const KEY: &str = "hush-the-key";
const SECRET: &str = "hush-the-secret";
const ROUTING_KEY: &str = "hush-the-routing-key-of-32-chars";
const ID: &str = "000102030405060708090a0b0c0d0e0f";
const CHATS: [&str; 6] = ["slack", "dingtalk", "feishu", "wecom", "teams", "discord"];

pub(super) struct Services {
    process: Child,
    ports: Value,
}

impl Services {
    pub(super) fn chats() -> Option<Self> {
        Self::start("json", None)
    }

    fn with_mail() -> Option<Self> {
        Self::start("aiosmtpd", Some(CERTIFICATES))
    }

    fn start(module: &str, certificates: Option<&str>) -> Option<Self> {
        // Debian's packages are only for its own Python.
        let Some(python) = ["/usr/bin/python3", "python3"].into_iter().find(|python| {
            let imported = Command::new(python).args(["-c", &format!("import {module}")]).output();
            imported.is_ok_and(|output| output.status.success())
        }) else {
            not_run("a test of channels", &format!("needs python3 with {module}"));
            return None;
        };
        let mut command = Command::new(python);
        command.arg(SCRIPT).args(certificates);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let (mut process, mut line) = (command.spawn().expect("it starts"), String::new());
        let output = process.stdout.take().expect("piped");
        BufReader::new(output).read_line(&mut line).expect("text");
        let ports = serde_json::from_str(&line).expect("services.py prints its ports");
        Some(Self { process, ports })
    }

    fn address(&self, server: &str) -> SocketAddr {
        format!("127.0.0.1:{}", self.ports[server]).parse().expect("a port")
    }

    /// The definition of a channel that the service accepts.
    pub(super) fn chat(&self, kind: &str) -> Value {
        let (rest, secret) = match kind {
            "dingtalk" => (format!("?access_token={KEY}"), Some(SECRET)),
            "wecom" => (format!("?key={KEY}"), None),
            "pagerduty" => (String::new(), Some(ROUTING_KEY)),
            _ => (format!("/{KEY}"), (kind == "feishu").then_some(SECRET)),
        };
        json!({"kind": kind, "url": format!("http://{}/{kind}{rest}", self.address("http")), "secret": secret})
    }

    fn mail(&self, server: &str, more: &Value) -> Value {
        let scheme = if server == "implicit" { "smtps" } else { "smtp" };
        let url = format!("{scheme}://{}", self.address(server));
        with(
            json!({"kind": "email", "url": url, "from": "xcron@a.test", "to": ["ann@a.test", "bob@a.test"]}),
            more,
        )
    }

    pub(super) async fn received(&self) -> Vec<Value> {
        let reply = Client::new(self.address("http"))
            .request(Method::GET, "/received", "")
            .await;
        serde_json::from_slice(&reply.expect("it responds").body).expect("JSON")
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        // Waiting closes its input, which ends it.
        drop(self.process.wait());
    }
}

fn with(mut object: Value, more: &Value) -> Value {
    for (name, value) in more.as_object().expect("an object") {
        object[name] = value.clone();
    }
    object
}

fn options() -> DeliverOptions {
    DeliverOptions {
        connect_timeout_ms: 30_000,
        timeout_ms: 30_000,
        extra_roots_pem: Some(std::fs::read(format!("{CERTIFICATES}/ca.pem")).expect("readable")),
        ..DeliverOptions::default()
    }
}

fn messenger(options: &DeliverOptions) -> NetworkMessenger {
    let secret = ClusterSecret::parse("a secret for these tests").expect("long enough");
    let (clock, entropy) = (Arc::new(SystemClock::default()), Arc::new(SystemEntropy::default()));
    NetworkMessenger {
        deliver: HttpDeliver::new(options, secret.clone(), clock.clone(), entropy).expect("valid"),
        header_keys: HeaderKeys::default(),
        secret,
        clock,
        dashboard: Some("https://xcron.test".to_owned()),
    }
}

fn channel(definition: &Value) -> Channel {
    let definition = serde_json::from_value(definition.clone()).expect("a definition");
    xcron_core::form::channel::read(definition, None).expect("valid")
}

/// Sends a digest that is too large for every chat, of outputs that try to be more than text.
async fn send(messenger: &NetworkMessenger, definition: &Value) -> Sent {
    let mut events = EventDigest::default();
    for number in 0..30 {
        events.merge(EventDigest::from(AlertEvent {
            kind: EventKind::Failed,
            at_ms: 0,
            task: format!("clearing-{number}"),
            timezone: None,
            target: format!("http://{}-{number}", "h".repeat(200)),
            run: None,
            count: 1,
            consecutive_failures: 1,
            elapsed_ms: None,
            excerpt: format!(
                "账本 is locked <!channel> @all\r\n.\r\nBcc: eve@a.test\r\n{}",
                "\u{1}\"".repeat(200)
            ),
            is_prominent: false,
            open_failures: 0,
        }));
    }
    let message = AlertMessage {
        id: FireId::parse(ID).expect("valid"),
        namespace: "default".to_owned(),
        rule: "all".to_owned(),
        created_ms: 0,
        events,
    };
    messenger.send("default/c", &channel(definition), &message).await
}

/// Asserts that the message is not sent, and why.
async fn refused(messenger: &NetworkMessenger, definition: &Value, is_permanent: bool, cause: &str) {
    let failure = send(messenger, definition).await.expect_err(cause);
    let is_right = failure.is_permanent == is_permanent && failure.cause.contains(cause);
    assert!(is_right && !failure.cause.contains("hush"), "{cause}: {failure:?}");
}

#[tokio::test]
async fn each_chat_accepts_the_format_signature_and_size_of_a_large_digest() {
    let Some(services) = Services::chats() else { return };
    let messenger = messenger(&options());
    for kind in CHATS {
        send(&messenger, &services.chat(kind)).await.expect(kind);
    }
    let received = services.received().await;
    assert_eq!(received.len(), CHATS.len());
    for message in &received {
        let text = message["text"].as_str().expect("text");
        assert!(
            text.starts_with("xcron: 30 failed") && text.contains("账本 is locked ‹!channel› ＠all"),
            "{text}"
        );
    }
    let slack = &received[0]["body"];
    assert_eq!(
        [&slack["mrkdwn"], &slack["unfurl_links"], &slack["unfurl_media"]],
        [false; 3]
    );
    assert_eq!(received[5]["body"]["allowed_mentions"], json!({"parse": []}));
}

#[tokio::test]
async fn a_wrong_key_or_signature_is_a_permanent_failure_even_inside_a_200() {
    let Some(services) = Services::chats() else { return };
    let messenger = messenger(&options());
    for (kind, secret, cause) in [
        ("slack", KEY, "HTTP 404: no_service"),
        ("dingtalk", SECRET, "sign not match"),
        ("feishu", SECRET, "19021"),
        ("wecom", KEY, "invalid webhook url ***"),
        ("discord", KEY, "Unknown Webhook"),
        ("pagerduty", "hush-the-routing", "Invalid routing key ***"),
    ] {
        let wrong = services.chat(kind).to_string().replace(secret, "hush-a-wrong-one");
        refused(&messenger, &wrong.parse().expect("JSON"), true, cause).await;
    }
}

#[tokio::test]
async fn a_chat_that_gets_too_many_messages_is_asked_again_later() {
    let Some(services) = Services::chats() else { return };
    let messenger = messenger(&options());
    for (kind, wait_secs) in CHATS.into_iter().zip([30, 600, 60, 60]) {
        let (definition, mut sent) = (services.chat(kind), 0);
        let failure = loop {
            match send(&messenger, &definition).await {
                Ok(_) => sent += 1,
                Err(failure) => break failure,
            }
            assert!(sent <= 20, "{kind}");
        };
        assert_eq!(
            (failure.is_permanent, failure.retry_after_ms),
            (false, Some(wait_secs * 1_000)),
            "{failure:?}"
        );
    }
}

#[tokio::test]
async fn a_redirect_is_not_followed() {
    let Some(services) = Services::chats() else { return };
    let moved = json!({"kind": "slack", "url": format!("http://{}/moved", services.address("http"))});
    refused(&messenger(&options()), &moved, false, "redirects are not followed").await;
    assert_eq!(services.received().await.len(), 0);
}

#[tokio::test]
async fn channels_obey_the_rules_for_targets() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    listener.set_nonblocking(true).expect("possible");
    let port = listener.local_addr().expect("bound").port();
    for (host, deny) in [
        ("127.0.0.1", "127.0.0.0/8".to_owned()),
        ("localhost", "localhost".to_owned()),
        ("127.0.0.1", format!(":{port}")),
    ] {
        let mut options = options();
        (options.targets.deny, options.timeout_ms, options.connect_timeout_ms) =
            (deny.parse().expect("valid"), 9_000, 9_000);
        for definition in [
            json!({"kind": "webhook", "url": format!("http://{host}:{port}/hush-a-path")}),
            json!({"kind": "email", "url": format!("smtp://{host}:{port}"), "from": "a@a.test", "to": ["b@a.test"]}),
        ] {
            refused(&messenger(&options), &definition, true, "fire.deny_targets").await;
        }
    }
    assert!(listener.accept().is_err(), "nothing has connected");
}

#[tokio::test]
async fn a_silent_server_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound");
    let messenger = messenger(&DeliverOptions {
        connect_timeout_ms: 3_000,
        timeout_ms: 3_000,
        ..options()
    });
    refused(
        &messenger,
        &json!({"kind": "slack", "url": format!("http://{address}/hush-a-path")}),
        false,
        "not confirmed: timed out",
    )
    .await;
    drop(listener.accept().await);
    let mail = json!({"kind": "email", "url": format!("smtp://{address}"), "from": "a@a.test", "to": ["b@a.test"]});
    let skip_minutes = async {
        let open = listener.accept().await;
        tokio::time::sleep(std::time::Duration::from_millis(3_100)).await;
        tokio::time::pause();
        open
    };
    drop(tokio::join!(
        refused(&messenger, &mail, false, "the greeting: no reply"),
        skip_minutes
    ));
}

#[tokio::test]
async fn mail_arrives_with_each_kind_of_encryption_and_login() {
    let Some(services) = Services::with_mail() else { return };
    let (messenger, login) = (messenger(&options()), json!({"username": "xcron", "password": SECRET}));
    for (server, more) in [
        ("plain", &json!({"starttls": false})),
        ("starttls", &login),
        ("implicit", &login),
    ] {
        let reply = send(&messenger, &services.mail(server, more)).await;
        assert_eq!(reply.as_deref(), Ok("250 Queued as 1"), "{server}");
        let mail = services.received().await.pop().expect("one more");
        assert_eq!(
            [&mail["encrypted"], &mail["logged_in"]],
            [server != "plain"; 2],
            "{server}"
        );
        assert_eq!(mail["to"], json!(["ann@a.test", "bob@a.test"]));
        let headers = &mail["headers"];
        assert_eq!(
            [&headers["subject"], &headers["message-id"]],
            ["xcron: 30 failed", &format!("<{ID}@a.test>")]
        );
        let text = mail["text"].as_str().expect("text").replace("\r\n", "\n");
        assert!(
            text.contains("| 账本 is locked <!channel> @all\n| .\n| Bcc: eve@a.test\n"),
            "{text}"
        );
        assert!(
            headers["bcc"].is_null() && text.trim_end().ends_with("namespace default"),
            "{mail}"
        );
    }
}

#[tokio::test]
async fn no_mail_is_sent_without_starttls_a_trusted_certificate_and_the_right_password() {
    let Some(services) = Services::with_mail() else { return };
    let (trusting, nothing) = (messenger(&options()), json!({}));
    refused(
        &trusting,
        &services.mail("plain", &nothing),
        true,
        "does not offer STARTTLS",
    )
    .await;
    let wrong = json!({"username": "xcron", "password": "hush-a-wrong-one"});
    refused(
        &trusting,
        &services.mail("starttls", &wrong),
        true,
        "the login: permanent error (535)",
    )
    .await;
    let doubting = messenger(&DeliverOptions {
        extra_roots_pem: None,
        ..options()
    });
    for server in ["starttls", "implicit"] {
        refused(&doubting, &services.mail(server, &nothing), false, "certificate").await;
    }
    assert_eq!(services.received().await.len(), 0);
}

#[tokio::test]
async fn a_closed_mailbox_keeps_the_mail_from_nobody_else() {
    let Some(services) = Services::with_mail() else { return };
    let (messenger, to) = (messenger(&options()), |to: &[&str]| {
        services.mail("starttls", &json!({"to": to}))
    });
    refused(&messenger, &to(&["gone@a.test", "gone2@a.test"]), true, "No such user").await;
    refused(&messenger, &to(&["gone@a.test", "full@a.test"]), false, "(452)").await;
    let reply = send(&messenger, &to(&["gone@a.test", "ann@a.test"]))
        .await
        .expect("sent");
    assert!(
        reply.starts_with("refused for gone@a.test: permanent error (550): No such user;"),
        "{reply}"
    );
    let recipients: Vec<_> = services
        .received()
        .await
        .iter()
        .map(|mail| mail["to"].clone())
        .collect();
    assert_eq!(recipients, [json!(["ann@a.test"])]);
}

#[tokio::test]
async fn mail_passes_a_proxy_that_sends_the_greeting_with_its_own_response() {
    let Some(services) = Services::with_mail() else { return };
    let Ok(proxy) = format!("http://{}", services.address("http")).parse::<ProxyUrl>();
    let messenger = messenger(&DeliverOptions {
        proxy: proxy.server().expect("valid"),
        ..options()
    });
    send(&messenger, &services.mail("starttls", &json!({})))
        .await
        .expect("sent");
    let received = services.received().await;
    assert_eq!([&received[0]["service"], &received[1]["service"]], ["proxy", "email"]);
}

#[tokio::test]
async fn a_full_mailbox_is_named_with_its_code_in_any_encoding() {
    let Some(services) = Services::with_mail() else { return };
    let channel = services.mail(
        "plain",
        &json!({"starttls": false, "to": ["full@a.test", "ann@a.test"]}),
    );
    let reply = send(&messenger(&options()), &channel).await.expect("sent");
    assert!(
        reply.starts_with("refused for full@a.test: transient error (452)"),
        "{reply}"
    );
    assert_eq!(services.received().await[0]["to"], json!(["ann@a.test"]));
}
