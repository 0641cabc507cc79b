//! Who a request comes from, and what it may do, without a server.

use std::time::Duration;

use axum::body::Body;
use hyper::header::HeaderValue;

use super::*;
use crate::http::{Input, Operation, Signature};
use xcron_cluster::peer::BoxFuture;
use xcron_cluster::router::CallResult;
use xcron_core::access::Token;
use xcron_core::directory::{Directory, Edit};

const NOW_MS: u64 = 1_772_323_200_500;
const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 7));

#[derive(Debug)]
struct FixedClock;

impl Clock for FixedClock {
    fn wall_ms(&self) -> u64 {
        NOW_MS
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

struct FakeDirectory {
    directory: Directory,
    is_confirmed: bool,
}

impl DirectoryCalls for FakeDirectory {
    fn edit(&self, _: Edit) -> BoxFuture<'_, CallResult<()>> {
        unreachable!("nothing is changed here")
    }

    fn known(&self) -> Option<Arc<Directory>> {
        Some(Arc::new(self.directory.clone()))
    }

    fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }
}

fn token(text: &str, scope: Scope, namespace: Option<&str>, expire_ms: Option<u64>) -> Token {
    Token {
        digest: TokenDigest::of(text),
        scope,
        namespace: namespace.map(str::to_owned),
        created_ms: 1,
        expire_ms,
    }
}

/// Access with three tokens: `reader`, `biller` and `old`.
fn access(is_open: bool, is_confirmed: bool) -> Access {
    let rules = AccessRules {
        is_open,
        requests_per_second: None,
        compat_without_token: "10.0.0.0/24".parse().expect("a network"),
        trusted_proxies: Networks::default(),
    };
    let is_operator = |digest| digest == TokenDigest::of("xcron_op");
    let access = Access::new(rules, Arc::new(is_operator), Arc::new(FixedClock));
    let tokens = [
        ("reader", token("xcron_r", Scope::Read, None, Some(NOW_MS + 1))),
        ("biller", token("xcron_b", Scope::Write, Some("billing"), None)),
        ("old", token("xcron_o", Scope::Admin, None, Some(NOW_MS))),
    ];
    let directory = Directory {
        revision: 7,
        tokens: tokens.map(|(name, token)| (name.to_owned(), token)).into(),
        ..Directory::default()
    };
    access.follow(Arc::new(FakeDirectory {
        directory,
        is_confirmed,
    }));
    access
}

fn identify(access: &Access, authorization: Option<&str>, path: &str) -> Result<(String, Scope), String> {
    let mut headers = HeaderMap::new();
    if let Some(text) = authorization {
        headers.insert(AUTHORIZATION, HeaderValue::from_str(text).expect("a header"));
    }
    let Identified(caller) = access.identify(&headers, path, CLIENT, SecretAccess::Denied);
    caller
        .map(|caller| (caller.name.to_string(), caller.scope))
        .map_err(|why| format!("{why:?}"))
}

#[test]
fn only_a_valid_token_identifies_its_owner() {
    let access = access(false, true);
    let is = |name: &str, scope| Ok((name.to_owned(), scope));
    let no = |why: &str| Err(why.to_owned());
    let expired = no(r#"Expired { name: "old", at: "2026-03-01T00:00:00.500Z" }"#);
    for (authorization, wanted) in [
        (Some("Bearer xcron_r"), is("reader", Scope::Read)),
        (Some("bearer  xcron_b "), is("biller", Scope::Write)),
        (Some("Bearer xcron_op"), is("operator", Scope::Admin)),
        (Some("Bearer xcron_x"), no("Unknown")),
        (Some("Bearer "), no("Unknown")),
        (Some("Bearer xcron_o"), expired),
        (Some("Basic eDp5"), no("NoToken")),
        (None, no("NoToken")),
    ] {
        assert_eq!(
            identify(&access, authorization, "/v1/tasks"),
            wanted,
            "{authorization:?}"
        );
    }
}

#[test]
fn where_no_token_is_needed_a_wrong_one_is_still_refused() {
    let access = access(true, true);
    assert_eq!(
        identify(&access, None, "/v1/tasks"),
        Ok(("anybody".to_owned(), Scope::Admin))
    );
    assert_eq!(
        identify(&access, Some("Bearer xcron_x"), "/v1/tasks"),
        Err("Unknown".to_owned())
    );
}

#[test]
fn the_token_of_another_service_is_ignored_where_none_is_needed() {
    let anybody = |scope| Ok(("anybody".to_owned(), scope));
    for (is_open, path, wanted) in [
        (true, "/v1/tasks", anybody(Scope::Admin)),
        (false, "/xcron/createTask", anybody(Scope::Write)),
        (false, "/v1/tasks", Err("Unknown".to_owned())),
    ] {
        assert_eq!(
            identify(&access(is_open, true), Some("Bearer abc"), path),
            wanted,
            "{path}"
        );
    }
}

#[test]
fn a_node_that_is_cut_off_accepts_no_token_that_may_be_revoked() {
    let access = access(false, false);
    assert_eq!(
        identify(&access, Some("Bearer xcron_r"), "/"),
        Err("Unconfirmed".to_owned())
    );
}

#[test]
fn clients_of_the_original_api_need_no_token_from_known_networks() {
    let access = access(false, true);
    let compat = identify(&access, None, "/xcron/createTask");
    assert_eq!(compat, Ok(("anybody".to_owned(), Scope::Write)));
    let Identified(foreign) = access.identify(
        &HeaderMap::new(),
        "/xcron/createTask",
        [10, 0, 1, 7].into(),
        SecretAccess::Denied,
    );
    assert_eq!(foreign.err(), Some(Unidentified::NoToken));
}

fn as_callback(access: &Access, authorization: Option<&'static str>) -> Result<Arc<str>, Unidentified> {
    let mut headers = HeaderMap::new();
    headers.insert("xcron-task-id", HeaderValue::from_static("t"));
    headers.extend(authorization.map(|text| (AUTHORIZATION, HeaderValue::from_static(text))));
    let Identified(caller) = access.identify(&headers, "/xcron/createTask", CLIENT, SecretAccess::Denied);
    caller.map(|caller| caller.name)
}

#[test]
fn a_callback_needs_a_token_from_any_address() {
    for is_open in [false, true] {
        let access = access(is_open, true);
        assert_eq!(as_callback(&access, None), Err(Unidentified::Callback));
        assert_eq!(as_callback(&access, Some("Bearer abc")), Err(Unidentified::Callback));
        assert_eq!(as_callback(&access, Some("Bearer xcron_b")), Ok("biller".into()));
    }
}

#[test]
fn an_open_node_takes_callbacks_while_no_token_is_for_a_namespace() {
    let rules = access(true, true).0.rules.clone();
    let access = Access::new(rules, Arc::new(|_| false), Arc::new(FixedClock));
    assert_eq!(as_callback(&access, None), Err(Unidentified::Unconfirmed));
    let directory = Directory {
        revision: 1,
        tokens: [("reader".to_owned(), token("xcron_r", Scope::Read, None, None))].into(),
        ..Directory::default()
    };
    access.follow(Arc::new(FakeDirectory {
        directory,
        is_confirmed: true,
    }));
    assert_eq!(as_callback(&access, None), Ok(ANYBODY.into()));
}

fn endpoint(operation: Operation) -> Endpoint {
    let signature = Signature::default();
    Endpoint { operation, signature }
}

/// The URI that the handler sees, or the code of the error.
fn admitted(caller: Caller, call: &Endpoint, uri: &str) -> Result<String, Code> {
    let mut request = Request::builder().uri(uri).body(Body::empty()).expect("a request");
    request.extensions_mut().insert(Identified(Ok(caller)));
    admit(call, &mut request).map_err(|error| error.code)?;
    Ok(request.uri().to_string())
}

#[test]
fn a_token_of_a_namespace_sees_only_that_one() {
    let caller = Caller {
        name: "biller".into(),
        scope: Scope::Write,
        namespace: Some(Namespace::parse("billing").expect("a name")),
        ..Caller::anybody()
    };
    let mut call = endpoint(Operation::post("/v1/tasks"));
    Namespace::describe(&mut call.signature);
    for (uri, wanted) in [
        ("/v1/tasks", Ok("/v1/tasks?namespace=billing")),
        ("/v1/tasks?", Ok("/v1/tasks?namespace=billing")),
        ("/v1/tasks?a=%20b", Ok("/v1/tasks?a=%20b&namespace=billing")),
        ("/v1/tasks?namespace=billing", Ok("/v1/tasks?namespace=billing")),
        (
            "http://h/v1/tasks?%6eamespace=billing",
            Ok("http://h/v1/tasks?%6eamespace=billing"),
        ),
        ("/v1/tasks?namespace=default", Err(Code::NotAllowed)),
        ("/v1/tasks?%6eamespace=default", Err(Code::NotAllowed)),
        ("/v1/tasks?namespace=billing&namespace=other", Err(Code::NotAllowed)),
    ] {
        let wanted = wanted.map(str::to_owned);
        assert_eq!(admitted(caller.clone(), &call, uri), wanted, "{uri}");
    }
    // Nothing about the whole cluster.
    let cluster = endpoint(Operation::get("/v1/cluster"));
    assert_eq!(admitted(caller, &cluster, "/v1/cluster"), Err(Code::NotAllowed));
}

#[test]
fn each_scope_includes_those_before_it() {
    for has in Scope::ALL {
        for needed in Scope::ALL {
            let caller = Caller {
                scope: has,
                ..Caller::anybody()
            };
            let call = endpoint(Operation {
                scope: Some(needed),
                ..Operation::get("/x")
            });
            assert_eq!(
                admitted(caller, &call, "/x").is_ok(),
                has >= needed,
                "{has:?} {needed:?}"
            );
        }
    }
}

#[test]
fn a_request_that_nobody_has_identified_is_refused() {
    let mut request = Request::builder().uri("/x").body(Body::empty()).expect("a request");
    let refused = admit(&endpoint(Operation::get("/x")), &mut request).expect_err("refused");
    assert_eq!(refused.code, Code::Unauthorised);
    assert!(admit(&endpoint(Operation::public("/x")), &mut request).is_ok());
}

#[test]
fn the_tokens_that_a_team_has_made_share_one_rate_of_requests() {
    let client = |name: &str| {
        let name = name.into();
        Caller {
            name,
            ..Caller::anybody()
        }
        .as_client()
    };
    assert_eq!(client("shop:one"), client("shop:two"));
    for other in ["shop", "billing:one"] {
        assert_ne!(client("shop:one"), client(other));
    }
}
