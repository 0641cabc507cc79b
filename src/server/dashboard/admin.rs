//! `/tokens`, `/namespaces` and `/audit`: who may do what, how much, and who has done it.

use std::collections::BTreeMap;
use std::sync::Arc;

use askama::Template;
use hyper::Method;
use serde::Deserialize;
use serde_json::Value;

use crate::dashboard::fields::encoded;
use crate::dashboard::model::{Instant, List, grouped};
use crate::dashboard::visit::{Page, Visit};

/// Entries of the audit log on the page. The search finds older ones.
const AUDIT_ROWS_MAX: usize = 100;

#[derive(Template)]
#[template(path = "tokens.html")]
struct Tokens<'a> {
    v: &'a Visit,
    list: Vec<Token>,
    /// The text of a new token. It stands in this answer only, and in no address.
    made: Option<&'a str>,
    /// The signing secrets that were asked for.
    secrets: Vec<String>,
}

#[derive(Deserialize)]
struct Token {
    name: String,
    scope: String,
    namespace: Option<String>,
    created_at: Instant,
    expires_at: Option<Instant>,
}

#[derive(Deserialize)]
struct Secrets {
    secrets: Vec<String>,
}

pub(super) async fn tokens(v: Arc<Visit>) -> Page {
    let list = v.api.get::<List<Token>>("/v1/tokens").await?.entries;
    Ok(v.show(
        v.t("Tokens"),
        &Tokens {
            v: &v,
            list,
            made: None,
            secrets: Vec::new(),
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
    let (made, secrets) = if let Some(name) = v.fields.given("sign_with") {
        let shown: Secrets = v.api.get(&v.to(format!("/v1/secrets/{}", encoded(name)))).await?;
        (Value::Null, shown.secrets)
    } else {
        let mut body = v.fields.object(&["name", "scope", "expires_in"], &[]);
        body["namespace"] = v.fields.given("only").into();
        (v.api.post::<Value>("/v1/tokens", &body).await?, Vec::new())
    };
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
            secrets,
        },
    ))
}

#[derive(Template)]
#[template(path = "namespaces.html")]
struct Namespaces<'a> {
    v: &'a Visit,
    list: List<Namespace>,
    /// `None` for somebody who may not see the cluster.
    default: Option<Quota>,
}

#[derive(Deserialize)]
struct Namespace {
    name: String,
    pending: Option<u64>,
    quota: Quota,
    effective: Quota,
}

#[derive(Deserialize)]
struct DefaultQuota {
    quota: Quota,
}

/// The limits of a quota: their fields in the API and in the form.
const LIMITS: [&str; 5] = [
    "pending",
    "creates_per_second",
    "task_bytes",
    "attempts_per_second",
    "callbacks_in_flight",
];

#[derive(Deserialize)]
struct Quota(BTreeMap<String, Option<u64>>);

impl Quota {
    fn limits(&self) -> [Option<u64>; 5] {
        LIMITS.map(|name| self.0.get(name).copied().flatten())
    }

    /// The page with the form for this namespace, filled with these limits.
    fn form(&self, namespace: &str) -> String {
        let given = LIMITS.iter().zip(self.limits());
        let pairs = given.filter_map(|(name, limit)| Some(format!("{name}={}", limit?)));
        let pairs: Vec<String> = [format!("name={namespace}")].into_iter().chain(pairs).collect();
        format!("/namespaces?{}", pairs.join("&"))
    }
}

pub(super) async fn namespaces(v: Arc<Visit>) -> Page {
    let list = v.api.get("/v1/namespaces").await?;
    let default = if v.sees_cluster() {
        Some(v.api.get::<DefaultQuota>("/v1/default-quota").await?.quota)
    } else {
        None
    };
    let title = if v.sees_cluster() {
        v.t("Namespaces")
    } else {
        v.t("Quota")
    };
    Ok(v.show(title, &Namespaces { v: &v, list, default }))
}

pub(super) async fn set_quota(v: Arc<Visit>) -> Page {
    let path = match v.fields.get("name") {
        "*" => "/v1/default-quota".to_owned(),
        name => format!("/v1/namespaces/{}", encoded(name)),
    };
    v.api.change(Method::PUT, &path, v.fields.object(&[], &LIMITS)).await?;
    Ok(v.go("/namespaces?done=edit"))
}

#[derive(Template)]
#[template(path = "audit.html")]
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
