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

pub(crate) async fn tokens(visit: Arc<Visit>) -> PageResult {
    let page = Tokens {
        v: &visit,
        list: visit.api.list_tokens().await?.tokens,
        created: None,
        secrets: Vec::new(),
    };
    Ok(visit.show(visit.t("Tokens"), &page))
}

/// Handles the three forms of the tokens page: revoking a token, showing a signing secret, and creating a token.
pub(crate) async fn change_token(visit: Arc<Visit>) -> PageResult {
    if let Some(name) = visit.fields.given("revoke") {
        visit.api.revoke_token(name).await?;
        // `done=edit` makes the next page show the general success message.
        return Ok(visit.redirect_to("/tokens?done=edit"));
    }

    let mut created = None;
    let mut secrets = Vec::new();
    if let Some(secret_to_show) = visit.fields.given("sign_with") {
        let request = visit.api.get_secret(secret_to_show);
        secrets = visit.in_namespace(request).await?.secrets;
    } else {
        // The token's namespace is in the form field `only`, because `namespace` already selects the page's namespace.
        let mut pairs = visit.fields.among(&["name", "scope", "expires_in"]);
        pairs.extend(visit.fields.given("only").map(|only| ("namespace", only)));
        let token = fields::parse(&pairs)?;
        created = Some(visit.api.create_token(&token).await?.token);
    }

    let page = Tokens {
        v: &visit,
        // Ignore a failure to list the tokens, because this page is the only chance to show the new token's secret.
        list: visit.api.list_tokens().await.unwrap_or_default().tokens,
        created,
        secrets,
    };
    Ok(visit.show(visit.t("Tokens"), &page))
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

pub(crate) async fn namespaces(visit: Arc<Visit>) -> PageResult {
    let list = visit.api.list_namespaces().await?.namespaces;
    let (title, default) = if visit.has_cluster_wide_access() {
        (visit.t("Namespaces"), Some(visit.api.get_default_quota().await?.quota))
    } else {
        (visit.t("Quota"), None)
    };
    Ok(visit.show(
        title,
        &Namespaces {
            v: &visit,
            list,
            default,
        },
    ))
}

pub(crate) async fn set_quota(visit: Arc<Visit>) -> PageResult {
    let quota = visit.fields.parse()?;
    match visit.fields.get("name") {
        "*" => visit.api.put_default_quota(&quota).raw().await?,
        name => visit.api.put_namespace(name, &quota).raw().await?,
    };
    Ok(visit.redirect_to("/namespaces?done=edit"))
}

#[derive(Template)]
#[template(path = "audit.html")]
struct Audit<'a> {
    v: &'a Visit,
    entries: Vec<AuditEntry>,
}

pub(crate) async fn audit(visit: Arc<Visit>) -> PageResult {
    let mut entries = visit.api.audit().await?.entries;
    entries.retain(|entry| mentions(entry, visit.fields.get("search")));
    entries.truncate(AUDIT_ROWS_MAX);
    Ok(visit.show(visit.t("Audit log"), &Audit { v: &visit, entries }))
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
