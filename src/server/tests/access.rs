//! The answers to callers without a token, or with one that does not allow the call.

use super::*;
use crate::auth::access::Unidentified;
use xcron_types::id::Namespace;

async fn as_caller(caller: Result<Caller, Unidentified>, method: Method, path: &str) -> Answer {
    let (app, _readiness) = app_with(FakeTasks::default());
    let mut request = request(method, path).body(Body::empty()).expect("a request");
    request.extensions_mut().insert(Identified(caller));
    send(&app, request).await
}

fn caller(scope: Scope, namespace: Option<&str>) -> Caller {
    Caller {
        name: "deploy".into(),
        scope,
        namespace: namespace.map(|name| Namespace::parse(name).expect("a name")),
        ..Caller::anybody()
    }
}

/// Whoever adds a call here decides that everybody may make it.
#[test]
fn these_calls_alone_need_no_token() {
    let calls = crate::routes().endpoints.into_iter().map(|endpoint| endpoint.operation);
    let public: Vec<_> = calls
        .filter(|call| call.scope.is_none())
        .map(|call| call.path)
        .collect();
    let wanted = [
        // Its URL is signed.
        "/v1/reports/{token}",
        "/v1/reports/{token}/output",
        "/v1/limits",
        "/v1/whoami",
        "/healthz",
        "/readyz",
        "/openapi.json",
        "/docs",
        "/docs/{name}",
        "/problems",
        "/problems/{code}",
    ];
    assert_eq!(public, wanted);
}

#[tokio::test]
async fn every_other_call_refuses_a_caller_without_a_token() {
    for call in crate::routes()
        .endpoints
        .into_iter()
        .map(|endpoint| endpoint.operation)
        .filter(|call| call.scope.is_some())
    {
        let method: Method = call.method.parse().expect("a method");
        let answer = as_caller(Err(Unidentified::NoToken), method, call.path).await;
        assert_eq!(answer.status, StatusCode::UNAUTHORIZED, "{}", call.path);
        assert_eq!(answer.headers["www-authenticate"], "Bearer");
        let code = &answer.json()["code"];
        assert!(code == "unauthorised" || code == 1011, "{}: {code}", call.path);
    }
}

#[tokio::test]
async fn a_token_allows_its_scope_and_its_namespace() {
    for (caller, method, path, status) in [
        (caller(Scope::Read, None), Method::GET, "/v1/tasks", 200),
        (caller(Scope::Read, None), Method::POST, "/v1/tasks", 403),
        (caller(Scope::Read, None), Method::POST, "/xcron/deleteTask", 403),
        (caller(Scope::Write, None), Method::DELETE, "/v1/tasks/x", 404),
        (caller(Scope::Write, None), Method::PUT, "/v1/cluster/replicas", 403),
        (caller(Scope::Operate, None), Method::POST, "/v1/clock/accept", 200),
        (caller(Scope::Operate, None), Method::GET, "/v1/tokens", 403),
        (caller(Scope::Admin, None), Method::GET, "/v1/tokens", 200),
        (caller(Scope::Admin, Some("billing")), Method::GET, "/v1/tokens", 200),
        (caller(Scope::Admin, Some("billing")), Method::GET, "/v1/export", 200),
        (caller(Scope::Admin, Some("billing")), Method::GET, "/v1/backup", 403),
        (caller(Scope::Operate, None), Method::GET, "/v1/backup", 403),
        (
            caller(Scope::Read, Some("billing")),
            Method::GET,
            "/v1/tasks?namespace=default",
            403,
        ),
        (
            caller(Scope::Read, Some("billing")),
            Method::GET,
            "/v1/tasks?namespace=billing",
            200,
        ),
    ] {
        let answer = as_caller(Ok(caller.clone()), method.clone(), path).await;
        assert_eq!(
            answer.status.as_u16(),
            status,
            "{caller:?} {method} {path}: {}",
            answer.text
        );
    }
}

#[tokio::test]
async fn a_caller_can_see_what_it_may_do() {
    let answer = as_caller(Ok(caller(Scope::Write, Some("billing"))), Method::GET, "/v1/whoami").await;
    assert_eq!(
        answer.text,
        r#"{"name":"deploy","scope":"write","namespace":"billing","cluster":"000000000000000000000000000000c0"}"#
    );
    let answer = as_caller(Err(Unidentified::Unknown), Method::GET, "/v1/whoami").await;
    assert_eq!(answer.status, StatusCode::UNAUTHORIZED);
    let answer = as_caller(Err(Unidentified::Unconfirmed), Method::GET, "/v1/tasks").await;
    assert_eq!(answer.status, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn tokens_are_made_listed_and_revoked() {
    let (app, _readiness) = app_with(FakeTasks::default());
    let make = async |body: &'static str| {
        send(
            &app,
            request(Method::POST, "/v1/tokens")
                .body(body.into())
                .expect("a request"),
        )
        .await
    };
    let made = make(r#"{"name":"ci","scope":"write","namespace":"billing","expires_in":"1d"}"#).await;
    assert_eq!(made.status, StatusCode::CREATED, "{}", made.text);
    let made = made.json();
    let token = made["token"].as_str().expect("a text");
    assert!(token.starts_with("xcron_") && token.len() == 49, "{token}");
    assert_eq!(made["expires_at"], "2026-03-02T00:00:00.500Z");
    for (body, status) in [
        (r#"{"name":"taken","scope":"read"}"#, 409),
        (r#"{"name":"a b","scope":"read"}"#, 400),
        (r#"{"name":"a"}"#, 400),
        (r#"{"name":"a","scope":"root"}"#, 400),
        (r#"{"name":"a","scope":"read","namespace":"A"}"#, 400),
        (r#"{"name":"a","scope":"read","expires_in":"0s"}"#, 400),
        (r#"{"name":"a","scope":"read","expire":"1d"}"#, 400),
    ] {
        let answer = make(body).await;
        assert_eq!(answer.status.as_u16(), status, "{body}: {}", answer.text);
    }
    let listed = get(&app, "/v1/tokens").await;
    assert!(
        listed
            .text
            .contains(r#""name":"deploy","scope":"write","namespace":"billing""#),
        "{}",
        listed.text
    );
    assert!(
        !listed.text.contains("digest") && !listed.text.contains("xcron_"),
        "{}",
        listed.text
    );
    for (name, status) in [("deploy", 200), ("nobody", 404)] {
        let request = request(Method::DELETE, &format!("/v1/tokens/{name}"));
        let answer = send(&app, request.body(Body::empty()).expect("a request")).await;
        assert_eq!(answer.status.as_u16(), status, "{name}: {}", answer.text);
    }
}

#[tokio::test]
async fn the_listener_for_monitoring_needs_no_token_and_has_nothing_else() {
    let (app, _readiness) = app_with(FakeTasks::default());
    let mut app = crate::monitoring(&app);
    for (path, wanted) in [("/metrics", 200), ("/healthz", 200), ("/v1/tasks", 404), ("/docs", 404)] {
        let request = request(Method::GET, path).body(Body::empty()).expect("a request");
        let Ok(answer) = app.call(request).await;
        assert_eq!(answer.status(), wanted, "{path}");
    }
}
