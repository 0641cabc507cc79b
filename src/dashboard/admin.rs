//! `/tokens` and `/namespaces`: access and quotas.

use std::sync::Arc;

use askama::Template;
use serde_json::Value;

use crate::error::PageError;
use crate::fields;
use crate::form::{Form, Kind};
use crate::format::grouped;
use crate::visit::{PageResult, Visit};
use crate::{limits, saved};
use xcron_types::id::Namespace;
use xcron_types::namespaces::{NamespaceStatus, Quota};
use xcron_types::problem::Code;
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

impl Tokens<'_> {
    /// The namespace of a new token. Unless the visitor empties the field, it is the one selected in the top bar.
    fn namespace(&self) -> &str {
        let is_submitted = self.v.fields.given("scope").is_some();
        self.v.fields.get(if is_submitted { "only" } else { "namespace" })
    }

    fn has_expired(&self, token: &Token) -> bool {
        token.expires_at.is_some_and(|at| at <= self.v.times.now())
    }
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
        return Ok(visit.redirect_to("/tokens?done=revoke"));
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

    // An error about the namespace must mark that input.
    let request = fields::parse(&settings).map_err(|mut error| {
        error.detail = error.detail.replace("`namespace`", "`only`");
        error
    })?;

    match visit.api.create_token(&request).await {
        Ok(created) => Ok(created.token),
        Err(error) if error.code() == Some(&Code::NameTaken) => Err(PageError::from(error).about("name")),
        Err(error) => Err(error.into()),
    }
}

#[derive(Template)]
#[template(path = "namespaces.html")]
struct Namespaces<'a> {
    v: &'a Visit,
    list: Vec<NamespaceStatus>,
    /// Whether counts or rows may be missing.
    is_partial: bool,
    /// The default quota for namespaces. `None` if the visitor's token is limited to one namespace.
    default: Option<Quota>,
    form: Form,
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

/// The stored quota that the form shows, if any. The name `*` stands for the default quota.
async fn edited_quota(visit: &Visit) -> Result<Option<Quota>, PageError> {
    Ok(match limits::edited_name(visit) {
        None => None,
        Some("*") => Some(visit.api.get_default_quota().await?.quota),
        Some(name) => Some(visit.api.get_namespace(name).await?.quota),
    })
}

/// Shows the namespaces and their quotas. A visitor who is limited to one namespace does not see the cluster's default
/// quota, and the page is then titled "Quota".
pub(crate) async fn namespaces(visit: Arc<Visit>) -> PageResult {
    let list = visit.api.list_namespaces().param("count", true).await?;
    let (title, default_quota) = if visit.has_cluster_wide_access() {
        (visit.t("Namespaces"), Some(visit.api.get_default_quota().await?.quota))
    } else {
        (visit.t("Quota"), None)
    };

    let mut form = limits::of_namespace(&visit, edited_quota(&visit).await?.as_ref())?.form;
    form.mark_error(&visit);

    let page = Namespaces {
        form,
        v: &visit,
        list: list.namespaces,
        is_partial: list.more,
        default: default_quota,
    };
    Ok(visit.show(title, &page))
}

pub(crate) async fn set_quota(visit: Arc<Visit>) -> PageResult {
    let edits = limits::of_namespace(&visit, edited_quota(&visit).await?.as_ref())?;
    let patch = edits.patch(&visit)?;

    let notes = match visit.fields.get("name") {
        "*" => visit.api.update_default_quota(&Value::Null).json(patch).await?.notes,
        name => {
            Namespace::parse(name).map_err(|error| PageError::invalid("name", error))?;
            visit.api.update_namespace(name, &Value::Null).json(patch).await?.notes
        }
    };
    edits.form.publish_labels(&visit);
    Ok(saved::respond(&visit, &notes, "/namespaces?done=edit"))
}
