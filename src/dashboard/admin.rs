//! `/tokens`, `/namespaces` and `/audit`: access, quotas and the audit log.

use std::sync::Arc;

use askama::Template;

use crate::fields;
use crate::format::grouped;
use crate::visit::{PageResult, Visit};
use xcron_types::audit::AuditEntry;
use xcron_types::namespaces::{NamespaceStatus, Quota};
use xcron_types::query;
use xcron_types::tokens::{Scope, Token};

/// Maximum number of audit log entries on the page. Older ones can be found with the search field.
const AUDIT_ROWS_MAX: usize = 100;

#[derive(Template)]
#[template(path = "tokens.html")]
struct Tokens<'a> {
    v: &'a Visit,
    list: Vec<Token>,
    /// The secret of a token that was just created. It is shown only in this response, and never put into a URL.
    created: Option<String>,
    /// The values of the callback signing secret that the visitor asked to see.
    secrets: Vec<String>,
}

pub(crate) async fn tokens(v: Arc<Visit>) -> PageResult {
    let page = Tokens {
        v: &v,
        list: v.api.list_tokens().await?.tokens,
        created: None,
        secrets: Vec::new(),
    };
    Ok(v.show(v.t("Tokens"), &page))
}

/// Handles the three forms of the tokens page: revoking a token, showing a signing secret, and creating a token.
pub(crate) async fn change_token(v: Arc<Visit>) -> PageResult {
    if let Some(name) = v.fields.given("revoke") {
        v.api.revoke_token(name).await?;
        return Ok(v.go("/tokens?done=edit"));
    }

    let mut created = None;
    let mut secrets = Vec::new();
    if let Some(name) = v.fields.given("sign_with") {
        secrets = v.scoped(v.api.get_secret(name)).await?.secrets;
    } else {
        // The token's namespace is in the form field `only`, because `namespace` already selects the page's namespace.
        let mut pairs = v.fields.among(&["name", "scope", "expires_in"]);
        pairs.extend(v.fields.given("only").map(|only| ("namespace", only)));
        let token = fields::parse(&pairs)?;
        created = Some(v.api.create_token(&token).await?.token);
    }

    let page = Tokens {
        v: &v,
        // Ignore a failure to list the tokens, because this page is the only chance to show the new token's secret.
        list: v.api.list_tokens().await.unwrap_or_default().tokens,
        created,
        secrets,
    };
    Ok(v.show(v.t("Tokens"), &page))
}

#[derive(Template)]
#[template(path = "namespaces.html")]
struct Namespaces<'a> {
    v: &'a Visit,
    list: Vec<NamespaceStatus>,
    /// The default quota for namespaces. `None` if the visitor's token is limited to one namespace.
    default: Option<Quota>,
}

/// Returns a quota's limits in the column order of the namespaces table. `None` means that a limit is not set.
fn columns(quota: &Quota) -> [Option<u64>; 5] {
    [
        quota.pending,
        quota.creates_per_second.map(u64::from),
        quota.task_bytes.map(u64::from),
        quota.attempts_per_second.map(u64::from),
        quota.callbacks_in_flight.map(u64::from),
    ]
}

/// The URL of the namespaces page, with its form prefilled to edit this namespace's quota.
fn edit_path(namespace: &str, quota: &Quota) -> String {
    let path = format!("/namespaces?name={namespace}&{}", query::encode(quota));
    path.trim_end_matches('&').to_owned()
}

pub(crate) async fn namespaces(v: Arc<Visit>) -> PageResult {
    let list = v.api.list_namespaces().await?.namespaces;
    let (title, default) = if v.sees_cluster() {
        (v.t("Namespaces"), Some(v.api.get_default_quota().await?.quota))
    } else {
        (v.t("Quota"), None)
    };
    Ok(v.show(title, &Namespaces { v: &v, list, default }))
}

pub(crate) async fn set_quota(v: Arc<Visit>) -> PageResult {
    let quota = v.fields.parse()?;
    match v.fields.get("name") {
        "*" => v.api.put_default_quota(&quota).raw().await?,
        name => v.api.put_namespace(name, &quota).raw().await?,
    };
    Ok(v.go("/namespaces?done=edit"))
}

#[derive(Template)]
#[template(path = "audit.html")]
struct Audit<'a> {
    v: &'a Visit,
    entries: Vec<AuditEntry>,
}

pub(crate) async fn audit(v: Arc<Visit>) -> PageResult {
    let mut entries = v.api.audit().await?.entries;
    entries.retain(|entry| mentions(entry, v.fields.get("search")));
    entries.truncate(AUDIT_ROWS_MAX);
    Ok(v.show(v.t("Audit log"), &Audit { v: &v, entries }))
}

fn mentions(entry: &AuditEntry, text: &str) -> bool {
    let fields = [
        &entry.who,
        &entry.from,
        &entry.what,
        &entry.namespace,
        &entry.task,
        &entry.filter,
    ];
    entry.path.contains(text) || fields.into_iter().flatten().any(|field| field.contains(text))
}
