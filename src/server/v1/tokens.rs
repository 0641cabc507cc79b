//! `/v1/tokens` and `/v1/whoami`: creates, lists and revokes tokens, and shows what a token allows.
//!
//! `core/directory.rs` stores the tokens, `auth/access.rs` checks them. A token that a namespace's admin creates is named
//! `namespace:name`, so it can neither take nor probe the names of other namespaces.

use axum::extract::State;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::auth::access::{ANYBODY, Caller, OPERATOR};
use crate::auth::audit::Change;
use crate::http::{ApiError, Context, Created, Json, Operation, Path, PathParameter, Routes, WithExtension};
use crate::v1::directory::{edit_for, known};
use crate::{ApiState, Shared};
use xcron_cluster::router::CallResult;
use xcron_core::access::{self, TOKEN_PREFIX, TokenDigest};
use xcron_core::directory::{Directory, Edit};
use xcron_types::id::Namespace;
use xcron_types::json::{Duration, Invalid, Timestamp, malformed, must_be};
use xcron_types::limits::TOKEN_NAME_CHARS_MAX;
use xcron_types::problem::Code;
use xcron_types::tokens::{CreatedToken, Identity, NewToken, Scope, Token, TokenList, TokenRevoked};

const LIFETIME_MIN: Duration = Duration::from_secs(1);
/// Ten years.
const LIFETIME_MAX: Duration = Duration::from_secs(10 * 366 * 24 * 60 * 60);
const REMEMBER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

#[inline]
pub(crate) fn routes() -> Routes {
    Routes::default()
        .route(&LIST, list)
        .route(&CREATE, create)
        .route(&REVOKE, revoke)
        .route(&WHOAMI, whoami)
}

static LIST: Operation = Operation {
    id: "tokens",
    summary: "List tokens",
    description: "A token's secret is returned only once, when it is created.",
    scope: Some(Scope::Admin),
    ..Operation::get("/v1/tokens")
};

async fn list(State(api): Shared, only: Option<Namespace>) -> Result<Json<TokenList>, ApiError> {
    let directory = known(&api)?;
    let tokens = directory.tokens.iter();
    let tokens = tokens.filter(|(_, token)| only.as_ref().is_none_or(|only| belongs_to(token, only)));
    let tokens = tokens.map(|(name, token)| public(name, token)).collect();
    Ok(Json(TokenList { tokens }))
}

static CREATE: Operation = Operation {
    id: "postToken",
    summary: "Create a token",
    description: "The response contains the token, which cannot be retrieved again. Other nodes accept it within a second. If the \
                  caller is restricted to a namespace, so is the new token: it is named `namespace:name`, and expires no later than \
                  the caller's.",
    scope: Some(Scope::Admin),
    problems: &[&[Code::NameTaken, Code::OtherNamespace, Code::Unknown]],
    examples: &[
        r#"{"name":"deploy","scope":"write","namespace":"billing","expires_in":"90d"}"#,
        r#"{"name":"ops","scope":"operate"}"#,
    ],
    ..Operation::post("/v1/tokens")
};

async fn create(
    State(api): Shared,
    context: Context,
    caller: Caller,
    only: Option<Namespace>,
    Json(new): Json<NewToken>,
) -> Result<WithExtension<Created<CreatedToken>, Change>, ApiError> {
    validate(&new)?;
    if let (Some(only), Some(named)) = (&only, &new.namespace)
        && only != named
    {
        let message = format!("the request is for namespace {only}, but `namespace` in the body is {named}");
        return Err(ApiError::new(Code::OtherNamespace, message));
    }
    let (mut name, now_ms) = (new.name, api.clock.real_ms());
    let mut expire_ms = new.expires_in.map(|lifetime| now_ms + lifetime.as_millis());
    if let Some(team) = &caller.namespace {
        let directory = known(&api)?;
        expire_ms = within_lifetime_of(&caller.name, expire_ms, &directory)?;
        let full = full_name(&name, team, &directory);
        // Otherwise a name without its namespace could mean two tokens.
        if full == name {
            let message = format!("token {name:?} already exists; choose another name, or revoke it");
            return Err(ApiError::new(Code::NameTaken, message));
        }
        name = full;
    }
    let mut random = [0; 32];
    api.entropy.fill(&mut random);
    let token = format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(random));
    let stored = access::Token {
        digest: TokenDigest::of(&token),
        scope: new.scope,
        namespace: new.namespace.or(only).map(|namespace| namespace.to_string()),
        created_ms: now_ms,
        expire_ms,
    };
    let details = public(&name, &stored);
    let conflict =
        format!("token {name:?} already exists, or there are too many tokens; choose another name, or revoke one");
    let add = Edit::AddToken(name, stored);
    edit_for(&api, caller.namespace.as_ref(), context.timeout, add, &conflict).await?;
    let covered = details.namespace.as_deref().unwrap_or("all namespaces");
    let change = Change(format!("token {}: {} for {covered}", details.name, details.scope).into());
    Ok(WithExtension(Created(CreatedToken { token, details }), Some(change)))
}

fn validate(new: &NewToken) -> Result<(), Invalid> {
    // The audit log uses these two names for other callers.
    if !is_plain(&new.name) || [ANYBODY, OPERATOR].contains(&new.name.as_str()) {
        let valid =
            format!("1 to {TOKEN_NAME_CHARS_MAX} letters, digits and . _ -, other than {ANYBODY} and {OPERATOR}");
        return Err(must_be("name", valid));
    }
    // No URL can have these as a segment, so the token could not be revoked.
    if matches!(new.name.as_str(), "." | "..") {
        return Err(malformed("`name` must not be . or .."));
    }
    match new.expires_in {
        Some(lifetime) if !(LIFETIME_MIN..=LIFETIME_MAX).contains(&lifetime) => Err(must_be(
            "expires_in",
            format!("a duration from {LIFETIME_MIN} to {LIFETIME_MAX}"),
        )),
        _ => Ok(()),
    }
}

/// The expiry of a token that the token `creator` creates. It must not outlive its creator, or expiry could be escaped.
fn within_lifetime_of(creator: &str, wanted_ms: Option<u64>, directory: &Directory) -> Result<Option<u64>, ApiError> {
    let revoked = || ApiError::new(Code::NotAllowed, format!("token {creator:?} was revoked"));
    let last_ms = directory.tokens.get(creator).ok_or_else(revoked)?.expire_ms;
    match (wanted_ms, last_ms) {
        (Some(wanted_ms), Some(last_ms)) if wanted_ms > last_ms => {
            let at = Timestamp::from_millis(last_ms);
            let message = format!(
                "token {creator:?} expires at {at} and cannot create a token that outlives it; shorten or omit `expires_in`"
            );
            Err(ApiError::new(Code::NotAllowed, message))
        }
        _ => Ok(wanted_ms.or(last_ms)),
    }
}

/// A token's name, with or without `namespace:`.
struct TokenName(String);

impl PathParameter for TokenName {
    const DESCRIPTION: &str = "The token's name. Within a namespace, the `namespace:` prefix is optional.";
    const EXAMPLE: &str = "deploy";

    fn parse(text: String) -> Result<Self, ApiError> {
        // A stored token may be named `.` or `..`, whose dots clients escape twice.
        Ok(Self(text.replace("%2E", ".")))
    }
}

static REVOKE: Operation = Operation {
    id: "revokeToken",
    summary: "Revoke a token",
    description: "Other nodes reject it within a second. A node that is cut off from the cluster rejects all tokens after five minutes.",
    scope: Some(Scope::Admin),
    problems: &[&[Code::TokenNotFound, Code::Unknown]],
    ..Operation::delete("/v1/tokens/{name}")
};

async fn revoke(
    State(api): Shared,
    context: Context,
    only: Option<Namespace>,
    name: Result<Path<TokenName>, ApiError>,
) -> Result<Json<TokenRevoked>, ApiError> {
    // No token has a name that cannot be decoded.
    let name = name.map_or_default(|Path(TokenName(name))| name);
    let not_found = || ApiError::new(Code::TokenNotFound, format!("token {name:?} not found"));
    let is_valid = match name.split_once(':') {
        Some((namespace, name)) => Namespace::parse(namespace).is_ok() && is_plain(name),
        None => is_plain(&name),
    };
    if !is_valid {
        return Err(not_found());
    }
    let directory = api.directory.known().unwrap_or_default();
    let full = (only.as_ref()).map_or_else(|| name.clone(), |only| full_name(&name, only, &directory));
    // Another node may have created it a moment ago, so it is removed even if unknown here. For a namespace, the leader checks.
    let exists = only.is_some() || directory.tokens.contains_key(&full);
    let remove = Edit::RemoveToken(full.clone());
    match edit_for(
        &api,
        only.as_ref(),
        context.timeout,
        remove,
        "the token was not revoked",
    )
    .await
    {
        Ok(()) if exists => {
            if let Some(token) = directory.tokens.get(&full)
                && token.scope >= Scope::Write
            {
                // The token is revoked even if this fails.
                let _ = tokio::time::timeout(REMEMBER_TIMEOUT, remember_revoked(&api, &full, token)).await;
            }
            Ok(Json(TokenRevoked { revoked: true }))
        }
        Err(error) if error.code != Code::TokenNotFound => Err(error),
        _ => Err(not_found()),
    }
}

/// Records a revoked token, so that the health report can name it if a program goes on using it.
async fn remember_revoked(api: &ApiState, name: &str, token: &access::Token) -> CallResult<()> {
    let _turn = api.risk_monitor.clients.revoking.lock().await;
    let directory = api.directory.newest().await?;
    api.directory
        .edit(directory.remember_revoked(name, token, api.clock.real_ms()))
        .await
}

static WHOAMI: Operation = Operation {
    id: "whoami",
    summary: "Get the caller's name and scope",
    ..Operation::public("/v1/whoami")
};

async fn whoami(State(api): Shared, caller: Caller) -> Result<Json<Identity>, ApiError> {
    let mut identity = Identity::default();
    identity.name = caller.name.to_string();
    caller.scope.name().clone_into(&mut identity.scope);
    identity.namespace = caller.namespace.map(|namespace| namespace.to_string());
    identity.cluster = Some(format!("{:032x}", api.cluster.id()));
    Ok(Json(identity))
}

fn public(name: &str, token: &access::Token) -> Token {
    Token {
        name: name.to_owned(),
        scope: token.scope.name().to_owned(),
        namespace: token.namespace.clone(),
        created_at: Timestamp::from_millis(token.created_ms),
        expires_at: token.expire_ms.map(Timestamp::from_millis),
    }
}

fn belongs_to(token: &access::Token, namespace: &Namespace) -> bool {
    token.namespace.as_deref() == Some(namespace.as_str())
}

/// The directory's name for what a namespace calls `name`: that of one of its tokens, or else `namespace:name`.
fn full_name(name: &str, namespace: &Namespace, directory: &Directory) -> String {
    let is_own = directory
        .tokens
        .get(name)
        .is_some_and(|token| belongs_to(token, namespace));
    if is_own || name.contains(':') {
        name.to_owned()
    } else {
        format!("{namespace}:{name}")
    }
}

fn is_plain(name: &str) -> bool {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
    (1..=TOKEN_NAME_CHARS_MAX).contains(&name.len()) && name.bytes().all(is_plain)
}
