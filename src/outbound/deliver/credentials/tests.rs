//! Which requests get which credentials, and what is refused.

use std::fs;

use super::*;
use crate::deliver::hostile_target::HostileTarget;
use crate::deliver::tests::{attempt, made, patient, sent, status};
use crate::deliver::{DeliverBuildError, DeliverOptions, HttpDeliver};
use xcron_types::id::TaskId;

struct File(tempfile::TempDir);

impl File {
    fn new(text: &str) -> Self {
        let file = Self(tempfile::tempdir().expect("a temporary directory"));
        file.write(text);
        file
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("credentials.toml")
    }

    fn write(&self, text: &str) {
        fs::write(self.path(), text).expect("writable");
    }

    fn deliver(&self) -> Result<HttpDeliver, DeliverBuildError> {
        made(&DeliverOptions {
            credentials_file: Some(self.path()),
            ..DeliverOptions::default()
        })
    }
}

/// The header `authorization` of a callback to this target for a task of this namespace.
async fn seen(deliver: &HttpDeliver, target: &HostileTarget, namespace: &str, own: Option<&str>) -> Option<String> {
    let mut attempt = attempt(target.url("/status/200"));
    let namespace = Namespace::parse(namespace).expect("a name");
    attempt.task_id = TaskId::parse("order-1").expect("an id").within(&namespace);
    attempt.headers = own
        .map(|own| ("authorization".to_owned(), own.to_owned()))
        .into_iter()
        .collect();
    assert_eq!(sent(deliver, attempt).await, status(200));
    let seen = target.seen();
    let last = seen.last().expect("it was called");
    last.header("authorization").map(ToOwned::to_owned)
}

#[tokio::test]
async fn only_the_named_target_and_namespaces_get_the_headers() {
    let (target, other) = (HostileTarget::start().await, HostileTarget::start().await);
    let entry = |token: &str, more: &str| {
        let url = target.url("/");
        format!("[[target]]\nurl = '{url}'\nheaders = {{ Authorization = '{token}' }}\n{more}\n")
    };
    let file = File::new(&(entry("for billing", "namespaces = ['billing']") + &entry("for all", "")));
    let deliver = file.deliver().expect("the file is right");
    for (target, namespace, own, expected) in [
        (&target, "billing", None, Some("for billing")),
        (&target, "shop", None, Some("for all")),
        (&target, "shop", Some("its own"), Some("its own")),
        (&other, "billing", None, None),
    ] {
        let seen = seen(&deliver, target, namespace, own).await;
        assert_eq!(seen.as_deref(), expected, "{namespace}");
    }
    assert_eq!(seen(&patient(), &target, "billing", None).await, None);

    file.write(&entry("new", ""));
    deliver.renew_credentials().expect("the file is right");
    assert_eq!(seen(&deliver, &target, "billing", None).await.as_deref(), Some("new"));
    file.write(&entry("newer", "cert_file = 'missing.pem'"));
    let refused = deliver.renew_credentials().expect_err("a file is missing").to_string();
    assert!(refused.contains("missing.pem"), "{refused}");
    assert_eq!(seen(&deliver, &target, "billing", None).await.as_deref(), Some("new"));
}

#[test]
fn a_wrong_table_for_oauth_is_refused_and_no_secret_is_shown() {
    let right = "[[target]]\nurl = 'https://a'\n[target.oauth2]\ntoken_url = 'https://b'\nclient_id = 'c'\nclient_secret = '31337'";
    File::new(right).deliver().expect("the file is right");
    for (part, wrong, expected) in [
        ("https://b", "http://b", "must be an https URL"),
        ("https://b", "https://c:31337@b", "without user and password"),
        ("'31337'", "31337", "line 6: invalid value, expected a string"),
        ("client_id = 'c'", "", "missing field `client_id`"),
        ("'c'", "'c'\nauth = '31337'", "expected `basic` or `body`"),
        ("'c'", "'c'\nparameters = { scope = 'x' }", "must not contain `scope`"),
        ("//a'", "//a'\nheaders = { Authorization = '31337' }", "not both"),
    ] {
        let refused = File::new(&right.replace(part, wrong))
            .deliver()
            .expect_err(wrong)
            .to_string();
        assert!(refused.contains(expected) && !refused.contains("31337"), "{refused}");
    }
}

#[test]
fn a_wrong_file_is_refused_and_no_credential_is_shown() {
    for (text, expected) in [
        ("\nurl = 's3cret'", "line 2"),
        (
            "[[target]]\nurl = 'https://a'\ntoken = 's3cret'",
            "line 3: unknown field",
        ),
        ("[[target]]\nurl = 'https://a/b'", "must be only scheme, host and port"),
        ("[[target]]\nurl = 'https://a'\nnamespaces = ['A b']", "namespace name"),
        (
            "[[target]]\nurl = 'https://a'\nheaders = { host = 's3cret' }",
            "it is set by xcron",
        ),
        (
            "[[target]]\nurl = 'https://a'\nheaders = { x = \"s3cret\\n\" }",
            "that HTTP does not allow",
        ),
        (
            "[[target]]\nurl = 'http://a'\nca_file = 'credentials.toml'",
            "certificates require https",
        ),
        (
            "[[target]]\nurl = 'https://a'\nca_file = 'credentials.toml'",
            "must contain PEM certificates",
        ),
        (
            "[[target]]\nurl = 'https://a'\ncert_file = 'credentials.toml'",
            "needs both",
        ),
    ] {
        let refused = File::new(text).deliver().expect_err(text).to_string();
        assert!(refused.contains(expected), "{text}: {refused}");
        assert!(
            refused.contains("credentials.toml") && !refused.contains("s3cret"),
            "{refused}"
        );
    }
}

#[test]
fn a_header_may_have_text_beyond_ascii() {
    let headers = header_map(&[("x-shop".to_owned(), "商店".to_owned())].into()).expect("valid");
    assert_eq!(headers["x-shop"].as_bytes(), "商店".as_bytes());
}
