//! https to a real TLS target: the provider is installed, and only trusted certificates are accepted.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::thread::JoinHandle;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use super::proxy_tests::{ESTABLISHED, TestProxy};
use super::tests::{delivered, made, resolving, sent, status, unsent};
use super::*;
use xcron_core::reason::{Cause, NoAnswer};
use xcron_core::retry::Wish;
use xcron_runtime::trust::crypto_provider;

/// Signed the target's certificate.
const ROOT_PEM: &str = include_str!("../../../tests/certificates/ca.pem");
const TARGET_PEM: &str = include_str!("../../../tests/certificates/node.pem");
const EXPIRED_PEM: &str = include_str!("../../../tests/certificates/expired.pem");
/// Protects nothing: only tests trust its certificates.
const TARGET_KEY_PEM: &str = include_str!("../../../tests/certificates/node.key");

/// For clients.
const CLIENT_PEM: &str = include_str!("../../../tests/certificates/client.pem");
const CERTIFICATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/certificates");

/// They have signed themselves, and are marked as authorities.
const SELF_PEM: &str = include_str!("../../../tests/certificates/self.pem");
const SELF_EXPIRED_PEM: &str = include_str!("../../../tests/certificates/self-expired.pem");
const SELF_FUTURE_PEM: &str = include_str!("../../../tests/certificates/self-future.pem");

fn failed(cause: Cause) -> Delivered {
    unsent(NoAnswer::Caused(cause))
}

/// Accepts one connection, answers one request with 200, and returns the request; `None` if TLS failed.
fn target(certificate: &str) -> (SocketAddr, JoinHandle<Option<String>>) {
    target_for(certificate, WebPkiClientVerifier::no_client_auth())
}

/// [`target`] for the clients that `clients` accepts.
fn target_for(certificate: &str, clients: Arc<dyn ClientCertVerifier>) -> (SocketAddr, JoinHandle<Option<String>>) {
    let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).expect("a certificate")];
    let key = PrivateKeyDer::from_pem_slice(TARGET_KEY_PEM.as_bytes()).expect("a key");
    let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring has them")
        .with_client_cert_verifier(clients)
        .with_single_cert(chain, key)
        .expect("the key fits");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound");
    let serve = move || {
        let (stream, _) = listener.accept().ok()?;
        let connection = ServerConnection::new(Arc::new(config)).ok()?;
        let mut tls = StreamOwned::new(connection, stream);
        let mut request = Vec::new();
        while !request.ends_with(b"{}") {
            let mut chunk = [0; 4_096];
            let Ok(read @ 1..) = tls.read(&mut chunk) else {
                // Closing with unread bytes would reset the connection, and the client might miss the alert.
                tls.sock.shutdown(Shutdown::Write).ok()?;
                drop(tls.sock.read_to_end(&mut request));
                return None;
            };
            request.extend_from_slice(&chunk[..read]);
        }
        tls.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").ok()?;
        tls.flush().ok()?;
        String::from_utf8(request).ok()
    };
    (address, std::thread::spawn(serve))
}

/// The request that [`target`] has got. The client's connection needs the runtime to end.
async fn received(serving: JoinHandle<Option<String>>) -> Option<String> {
    let joined = tokio::task::spawn_blocking(|| serving.join()).await;
    joined.expect("it was joined").expect("no panic")
}

fn attempt(url: String) -> Attempt {
    let task_id = TaskId::parse("order-1").expect("an id");
    Attempt {
        method: xcron_core::task::Method::Post,
        headers: [("content-type".to_owned(), "application/json".to_owned())].into(),
        url: url.into(),
        body: Bytes::from_static(b"{}"),
        fire_id: FireId::new(task_id.key(), 1, 0, None),
        task_id,
        due_ms: 0,
        trigger: Trigger::Schedule,
        attempt: 1,
        run: 1,
        generation: 1,
        now_ms: 0,
        timeout_ms: 0,
        sign_with: xcron_core::signing::Signer::Target,
        needs_own_connection: false,
    }
}

fn trusting(extra_roots_pem: Option<&str>) -> HttpDeliver {
    made(&DeliverOptions {
        extra_roots_pem: extra_roots_pem.map(Into::into),
        ..DeliverOptions::default()
    })
    .expect("a client")
}

#[tokio::test]
async fn https_works_to_a_target_whose_certificate_is_trusted() {
    for host in ["localhost", "127.0.0.1"] {
        let (address, serving) = target(TARGET_PEM);
        let url = format!("https://{host}:{}/x", address.port());
        let answer = delivered(&trusting(Some(ROOT_PEM)), attempt(url)).await;
        let expected = Delivered::Ended {
            answer: TargetAnswer::Status {
                code: 200,
                retry_after_ms: None,
                wish: Wish::Nothing,
            },
            is_sent: true,
        };
        assert_eq!(answer, expected, "{host}");
        let request = received(serving).await.expect("a request");
        assert!(request.starts_with("POST /x HTTP/1.1\r\n"), "{request}");
    }
}

#[tokio::test]
async fn an_untrusted_certificate_is_refused() {
    let (address, serving) = target(TARGET_PEM);
    let url = format!("https://localhost:{}/x", address.port());
    let answer = delivered(&trusting(None), attempt(url)).await;
    assert_eq!(answer, failed(Cause::CertificateUntrusted));
    assert_eq!(received(serving).await, None, "nothing was sent");
}

#[tokio::test]
async fn a_certificate_for_another_name_is_refused() {
    let (address, serving) = target(TARGET_PEM);
    // A loopback address that is not in the certificate; the kernel still accepts connections to it.
    let url = format!("https://[::ffff:127.0.0.1]:{}/x", address.port());
    let answer = delivered(&trusting(Some(ROOT_PEM)), attempt(url)).await;
    assert_eq!(answer, failed(Cause::CertificateName));
    assert_eq!(received(serving).await, None, "nothing was sent");
}

#[tokio::test]
async fn an_expired_certificate_is_refused() {
    let (address, serving) = target(EXPIRED_PEM);
    let url = format!("https://localhost:{}/x", address.port());
    let answer = delivered(&trusting(Some(ROOT_PEM)), attempt(url)).await;
    assert_eq!(answer, failed(Cause::CertificateExpired));
    assert_eq!(received(serving).await, None, "nothing was sent");
}

#[tokio::test]
async fn a_self_signed_certificate_is_trusted_if_it_is_given_and_name_and_dates_are_right() {
    let from_windows = format!("\u{feff}{SELF_PEM}{ROOT_PEM}").replace('\n', "\r\n");
    for (shown, given, host, cause) in [
        (SELF_PEM, SELF_PEM, "localhost", None),
        (SELF_PEM, &from_windows, "localhost", None),
        (SELF_PEM, ROOT_PEM, "localhost", Some(Cause::CertificateUntrusted)),
        (
            SELF_PEM,
            SELF_FUTURE_PEM,
            "localhost",
            Some(Cause::CertificateUntrusted),
        ),
        (SELF_PEM, SELF_PEM, "127.0.0.1", Some(Cause::CertificateName)),
        (
            SELF_EXPIRED_PEM,
            SELF_EXPIRED_PEM,
            "localhost",
            Some(Cause::CertificateExpired),
        ),
        (
            SELF_FUTURE_PEM,
            SELF_FUTURE_PEM,
            "localhost",
            Some(Cause::CertificateNotYetValid),
        ),
    ] {
        let (address, serving) = target(shown);
        let url = format!("https://{host}:{}/x", address.port());
        let done = Delivered::Ended {
            answer: status(200),
            is_sent: true,
        };
        assert_eq!(
            delivered(&trusting(Some(given)), attempt(url)).await,
            cause.map_or(done, failed)
        );
        assert_eq!(received(serving).await.is_some(), cause.is_none());
    }
}

#[tokio::test]
async fn in_a_tunnel_the_certificate_must_have_the_name_and_not_the_address() {
    let proxy = TestProxy::start(ESTABLISHED).await;
    let options = DeliverOptions {
        extra_roots_pem: Some(ROOT_PEM.into()),
        ..proxy.options()
    };
    let deliver = resolving(&options, "127.0.0.1");
    let to = |host| attempt(format!("https://{host}:{}/x", target(TARGET_PEM).0.port()));
    assert_eq!(sent(&deliver, to("localhost")).await, status(200));
    assert_eq!(
        delivered(&deliver, to("a.example")).await,
        failed(Cause::CertificateName)
    );
    assert_eq!(proxy.heads().len(), 2);
}

#[tokio::test]
async fn a_target_without_tls_is_named_as_such() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("https://{}/", listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept()?;
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")?;
        stream.read_to_end(&mut Vec::new())
    });
    assert_eq!(delivered(&trusting(None), attempt(url)).await, failed(Cause::NotTls));
}

#[tokio::test]
async fn the_authority_of_a_target_is_trusted_beside_that_of_the_node() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    for shown in [TARGET_PEM, SELF_PEM] {
        let url = format!("https://localhost:{}", target(shown).0.port());
        let text = format!("[[target]]\nurl = '{url}'\nca_file = '{CERTIFICATES}/self.pem'");
        std::fs::write(file.path(), text).expect("writable");
        let deliver = made(&DeliverOptions {
            extra_roots_pem: Some(ROOT_PEM.into()),
            credentials_file: Some(file.path().to_owned()),
            ..DeliverOptions::default()
        });
        assert_eq!(
            sent(&deliver.expect("the file is right"), attempt(url)).await,
            status(200)
        );
    }
}

#[tokio::test]
async fn a_target_gets_the_client_certificate_that_the_file_of_credentials_has() {
    let mut clients = RootCertStore::empty();
    let known = CertificateDer::from_pem_slice(CLIENT_PEM.as_bytes()).expect("a certificate");
    clients.add(known).expect("a certificate");
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(clients), Arc::new(crypto_provider()));
    let verifier = verifier.build().expect("there is a root");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("credentials.toml");
    for (cert, is_accepted) in [("cert_file = 'client.pem'\nkey_file = 'node.key'", true), ("", false)] {
        let (address, serving) = target_for(TARGET_PEM, verifier.clone());
        let url = format!("https://localhost:{}", address.port());
        let text = format!("[[target]]\nurl = '{url}'\nca_file = 'ca.pem'\n{cert}\n");
        let text = ["ca.pem", "client.pem", "node.key"]
            .iter()
            .fold(text, |text, name| text.replace(name, &format!("{CERTIFICATES}/{name}")));
        std::fs::write(&file, text).expect("writable");
        let deliver = made(&DeliverOptions {
            credentials_file: Some(file.clone()),
            ..DeliverOptions::default()
        });
        let answer = delivered(&deliver.expect("the file is right"), attempt(format!("{url}/x"))).await;
        let kind = NoAnswer::Caused(Cause::ClientCertificate);
        let expected = if is_accepted {
            status(200)
        } else {
            TargetAnswer::None { kind }
        };
        assert!(
            matches!(answer, Delivered::Ended { answer, .. } if answer == expected),
            "{answer:?}"
        );
        assert_eq!(received(serving).await.is_some(), is_accepted);
    }
}
