//! `/tokens` and `/namespaces`: access and quotas.

use std::sync::Arc;

use askama::Template;

use crate::error::PageError;
use crate::fields;
use crate::format::grouped;
use crate::saved;
use crate::visit::{PageResult, Visit};
use xcron_types::namespaces::{NamespaceStatus, Quota, SetQuota};
use xcron_types::query;
use xcron_types::tokens::{Scope, Token};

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
        // `done=edit` makes the next page show "Saved."
        return Ok(visit.redirect_to("/tokens?done=edit"));
    }

    // The other two forms show a secret. They render the page directly, because a redirect would lose the secret.
    let mut new_token_secret = None;
    let mut signing_secrets = Vec::new();
    if let Some(signing_secret_name) = visit.fields.given("sign_with") {
        let request = visit.api.get_secret(signing_secret_name);
        // One name has two secrets while the cluster secret is being rotated.
        signing_secrets = visit.in_namespace(request).await?.secrets;
    } else {
        new_token_secret = Some(create_token(&visit).await?);
    }

    let page = Tokens {
        v: &visit,
        // Ignore a failure to list the tokens, because this page is the only chance to show the new token's secret.
        list: visit.api.list_tokens().await.unwrap_or_default().tokens,
        created: new_token_secret,
        secrets: signing_secrets,
    };
    Ok(visit.show(visit.t("Tokens"), &page))
}

/// Creates the token that the submitted form describes, and returns its secret.
async fn create_token(visit: &Visit) -> Result<String, PageError> {
    let mut settings = visit.fields.among(&["name", "scope", "expires_in"]);
    // The form calls the token's namespace `only`, because the field `namespace` selects the page's namespace.
    if let Some(namespace) = visit.fields.given("only") {
        settings.push(("namespace", namespace));
    }

    let request = fields::parse(&settings)?;
    Ok(visit.api.create_token(&request).await?.token)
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
    let path = format!("/namespaces?name={namespace}&edit={namespace}&{}", query::encode(quota));
    path.trim_end_matches('&').to_owned()
}

/// Shows the namespaces and their quotas. A visitor who is limited to one namespace does not see the cluster's default
/// quota, and the page is then titled "Quota".
pub(crate) async fn namespaces(visit: Arc<Visit>) -> PageResult {
    let list = visit.api.list_namespaces().await?.namespaces;
    let (title, default_quota) = if visit.has_cluster_wide_access() {
        (visit.t("Namespaces"), Some(visit.api.get_default_quota().await?.quota))
    } else {
        (visit.t("Quota"), None)
    };

    let page = Namespaces {
        v: &visit,
        list,
        default: default_quota,
    };
    Ok(visit.show(title, &page))
}

pub(crate) async fn set_quota(visit: Arc<Visit>) -> PageResult {
    let patch = visit.fields.patch_of_limits::<SetQuota>()?;
    let notes = match visit.fields.get("name") {
        "*" => visit.api.update_default_quota(&patch).await?.notes,
        name => visit.api.update_namespace(name, &patch).await?.notes,
    };
    Ok(saved::respond(&visit, &notes, "/namespaces?done=edit"))
}
