//! `/tokens`, `/namespaces` and `/audit`: who may do what, how much, and who has done it.

use std::sync::Arc;

use askama::Template;
use hyper::Method;
use serde::Deserialize;
use serde_json::Value;

use crate::api::dashboard::fields::encoded;
use crate::api::dashboard::model::{Instant, List, grouped};
use crate::api::dashboard::visit::{Page, Visit};

/// Entries of the audit log on the page. The search finds older ones.
const AUDIT_ROWS_MAX: usize = 100;

#[derive(Template)]
#[template(path = "tokens.html", config = "src/api/dashboard/askama.toml")]
struct Tokens<'a> {
    v: &'a Visit,
    list: Vec<Token>,
    /// The text of a new token. It stands in this answer only, and in no address.
    made: Option<&'a str>,
}

#[derive(Deserialize)]
struct Token {
    name: String,
    scope: String,
    namespace: Option<String>,
    created_at: Instant,
    expires_at: Option<Instant>,
}

pub(super) async fn tokens(v: Arc<Visit>) -> Page {
    let list = v.api.get::<List<Token>>("/v1/tokens").await?.entries;
    Ok(v.show(
        v.t("Tokens"),
        &Tokens {
            v: &v,
            list,
            made: None,
        },
    ))
}

pub(super) async fn change_token(v: Arc<Visit>) -> Page {
    if let Some(name) = v.fields.given("revoke") {
        v.api
            .change(Method::DELETE, &format!("/v1/tokens/{}", encoded(name)), Value::Null)
            .await?;
        return Ok(v.go("/tokens?done=edit"));
    }
    let mut body = v.fields.object(&["name", "scope", "expires_in"], &[]);
    body["namespace"] = v.fields.given("only").into();
    let made: Value = v.api.post("/v1/tokens", &body).await?;
    // The token must be shown even if the list cannot be.
    let list = v
        .api
        .get::<List<Token>>("/v1/tokens")
        .await
        .map(|list| list.entries)
        .unwrap_or_default();
    Ok(v.show(
        v.t("Tokens"),
        &Tokens {
            v: &v,
            list,
            made: made["token"].as_str(),
        },
    ))
}

#[derive(Template)]
#[template(path = "namespaces.html", config = "src/api/dashboard/askama.toml")]
struct Namespaces<'a> {
    v: &'a Visit,
    list: List<Namespace>,
}

#[derive(Deserialize)]
struct Namespace {
    name: String,
    pending: Option<u64>,
    quota: Quota,
}

#[derive(Deserialize)]
struct Quota {
    pending: Option<u64>,
    creates_per_second: Option<u64>,
    task_bytes: Option<u64>,
}

pub(super) async fn namespaces(v: Arc<Visit>) -> Page {
    let list = v.api.get("/v1/namespaces").await?;
    Ok(v.show(v.t("Namespaces"), &Namespaces { v: &v, list }))
}

pub(super) async fn set_quota(v: Arc<Visit>) -> Page {
    let quota = v.fields.object(&[], &["pending", "creates_per_second", "task_bytes"]);
    v.api
        .change(
            Method::PUT,
            &format!("/v1/namespaces/{}", encoded(v.fields.get("name"))),
            quota,
        )
        .await?;
    Ok(v.go("/namespaces?done=edit"))
}

#[derive(Template)]
#[template(path = "audit.html", config = "src/api/dashboard/askama.toml")]
struct Audit<'a> {
    v: &'a Visit,
    entries: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    at: Instant,
    who: Option<String>,
    from: Option<String>,
    method: String,
    path: String,
    what: Option<String>,
    namespace: Option<String>,
    action: String,
    task: Option<String>,
    filter: Option<String>,
    result: String,
    status: u16,
}

pub(super) async fn audit(v: Arc<Visit>) -> Page {
    let mut entries = v.api.get::<List<Entry>>("/v1/audit").await?.entries;
    entries.retain(|entry| {
        let about = [&entry.what, &entry.namespace, &entry.task, &entry.filter];
        [&entry.who, &entry.from]
            .into_iter()
            .chain(about)
            .flatten()
            .chain([&entry.path])
            .any(|text| text.contains(v.fields.get("search")))
    });
    entries.truncate(AUDIT_ROWS_MAX);
    Ok(v.show(v.t("Audit"), &Audit { v: &v, entries }))
}
