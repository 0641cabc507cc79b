//! What is sent, and how responses are decoded.

use crate::tests::{Script, WRITTEN, ok, respond};
use crate::{Client, Error, endpoint_url};
use xcron_types::id::Namespace;
use xcron_types::tasks::Filter;

fn namespace(name: &str) -> Namespace {
    Namespace::parse(name).expect("valid")
}

#[test]
fn an_endpoint_may_omit_its_scheme() {
    for (text, url) in [
        ("127.0.0.1:8001", "http://127.0.0.1:8001"),
        ("http://a:1/", "http://a:1"),
        ("[::1]:8000", "http://[::1]:8000"),
    ] {
        assert_eq!(endpoint_url(text), url);
    }
}

#[test]
fn invalid_settings_are_refused_when_the_client_is_built() {
    let https = || Client::builder().endpoint("https://a");
    for (builder, message) in [
        (Client::builder(), "at least one endpoint"),
        (https().endpoint("ftp://a"), "ftp://a is not the URL"),
        (https().endpoint("a b"), "is not the URL"),
        (https().token("a\nb"), "the token contains"),
        (https().ca_file("missing.pem"), "missing.pem"),
        (https().ca_file("Cargo.toml"), "contains no PEM certificate"),
    ] {
        let error = builder.build().expect_err(message);
        assert!(
            matches!(&error, Error::Invalid(text) if text.contains(message)),
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn the_token_is_sent_but_never_shown() {
    let script = Script::new([ok(WRITTEN)]);
    let client = script.builder(&["a"]).token("s3cret").build().expect("valid");
    assert!(!format!("{client:?} {:?}", client.tasks().run("a")).contains("s3cret"));
    client.tasks().run("a").await.expect("done");
    assert_eq!(script.headers("authorization"), [Some("Bearer s3cret".to_owned())]);
}

#[tokio::test]
async fn the_namespace_goes_only_to_operations_that_have_one() {
    let script = Script::new([ok(""), ok(""), ok(""), ok("")]);
    let client = script.client().with_namespace(namespace("default"));
    client.tasks().get("t").raw().await.expect("done");
    client
        .tasks()
        .get("t")
        .namespace(&namespace("x"))
        .raw()
        .await
        .expect("done");
    client.list_tokens().raw().await.expect("done");
    client.cluster().raw().await.expect("done");
    let paths = ["tasks/t?namespace=default", "tasks/t?namespace=x", "tokens", "cluster"];
    assert_eq!(script.urls(), paths.map(|path| format!("http://a/v1/{path}")));
}

#[tokio::test]
async fn ids_and_parameters_are_escaped() {
    let script = Script::new([ok(""), ok("")]);
    let label = ["a=b&c", "d=e"].map(|label| label.parse().expect("valid")).into();
    let filter = Filter {
        label,
        ..Filter::default()
    };
    script.client().tasks().delete("ci#2/run?é").raw().await.expect("done");
    script
        .client()
        .tasks()
        .list()
        .query(&filter)
        .page_size(5)
        .raw()
        .await
        .expect("done");
    let paths = ["/ci%232%2Frun%3F%C3%A9", "?label=a%3Db%26c&label=d%3De&page_size=5"];
    assert_eq!(script.urls(), paths.map(|path| format!("http://a/v1/tasks{path}")));
}

#[tokio::test]
async fn an_empty_id_or_a_bad_header_is_refused_before_sending() {
    let client = Script::default().client();
    for result in [
        client.tasks().delete("").raw().await,
        client.tasks().run("").raw().await,
        client.tasks().run("a").idempotency_key("a\nb").raw().await,
    ] {
        assert!(matches!(result, Err(Error::Invalid(_))), "{result:?}");
    }
}

#[tokio::test]
async fn the_raw_body_keeps_fields_of_a_later_release() {
    let body = r#"{"id":"a", "revision":1, "new":1.50}"#;
    let response = Script::new([ok(body)])
        .client()
        .tasks()
        .run("a")
        .send()
        .await
        .expect("done");
    assert_eq!((response.value.revision, response.body), (1, body.into()));
}

#[tokio::test]
async fn a_response_of_another_service_is_shown_in_short() {
    let page = format!("<html>{}\n<p>", "x".repeat(5_000));
    for status in [200, 404] {
        let error = Script::new([respond(status, &[], &[&page])])
            .client()
            .tasks()
            .run("a")
            .await;
        let error = error.expect_err("not a node");
        assert!(error.is_foreign() && error.to_string().len() < 400, "{error}");
    }
}

#[tokio::test]
async fn a_node_that_is_not_ready_gives_its_reason() {
    let script = Script::new([respond(
        503,
        &[],
        &[r#"{"status":"not ready","reason":"no \u001b leader"}"#],
    )]);
    let error = script.client().ready().await.expect_err("not ready");
    assert!(
        error.to_string().starts_with("no ") && !error.to_string().contains('\u{1b}'),
        "{error}"
    );
    assert!(!error.is_foreign());
}

#[tokio::test]
async fn an_oversized_response_fails_without_a_retry() {
    let script = Script::new([respond(200, &[], &["12345", "678901"])]);
    let client = script
        .builder(&["a", "b"])
        .max_response_bytes(10)
        .build()
        .expect("valid");
    let error = client.cluster().raw().await.expect_err("too large");
    assert!(matches!(error, Error::NoResponse { .. }), "{error:?}");
}
