//! `/v1/tokens` and `/v1/whoami`: makes, lists and revokes tokens, and shows what a token allows.
//!
//! `core/directory.rs` stores the tokens, `access.rs` checks them. A token that an `admin` of a namespace makes is named
//! `namespace:name`, so the names of others can neither be taken nor found out.

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hyper::{StatusCode, Uri};
use schemars::JsonSchema;
use serde::Serialize;

use crate::auth::access::{ANYBODY, Identified, OPERATOR};
use crate::auth::audit;
use crate::auth::team::{ONLY, caller, edit_for, only, team};
use crate::compat::envelope::respond;
use crate::http::body::WholeBody;
use crate::http::call::read;
use crate::http::context::Context;
use crate::http::error::{ApiError, Kind};
use crate::http::problem::{self, codes, problem};
use crate::http::routes::Routes;
use crate::openapi::{Answer, BODIES, Body, Call, Parameter};
use crate::v1::directory::known;
use crate::{ApiState, Shared};
use xcron_core::access::{Scope, TOKEN_PREFIX, Token, TokenDigest};
use xcron_core::directory::{Directory, Edit};
use xcron_core::form::fields::Fields;
use xcron_core::form::invalid::Invalid;
use xcron_core::form::table::{FieldKind, Form, FormField, names};
use xcron_core::form::task::NAMESPACE;
use xcron_types::id::Namespace;
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits::TOKEN_NAME_CHARS_MAX;

const SCOPES: [(&str, Scope); 4] = [
    (Scope::Read.name(), Scope::Read),
    (Scope::Write.name(), Scope::Write),
    (Scope::Operate.name(), Scope::Operate),
    (Scope::Admin.name(), Scope::Admin),
];
/// Longest life of a token, in milliseconds: ten years.
const LIFE_MS_MAX: u64 = 10 * 366 * 24 * 60 * 60 * 1_000;
const NAME: FieldKind = FieldKind::Pattern("^[A-Za-z0-9._-]{1,64}$");
const FULL_NAME: FieldKind = FieldKind::Pattern("^([a-z0-9-]{1,32}:)?[A-Za-z0-9._-]{1,64}$");
const FIELDS: Form = Form::new(
    "NewToken",
    &[
        FormField::required("name", NAME, "A name for people: who uses the token"),
        FormField::required(
            "scope",
            FieldKind::Choice(|| names(&SCOPES)),
            "`read` sees tasks and the cluster, `write` also changes tasks, `operate` also the cluster, `admin` also tokens",
        ),
        FormField::new(
            "namespace",
            NAMESPACE,
            "The only namespace that it can use. Default: that of the request. Without one: all, and the calls about the cluster",
        ),
        FormField::new(
            "expires_in",
            FieldKind::Duration(1_000, LIFE_MS_MAX),
            "How long it is valid. Default: until it is revoked, or as long as the caller's token if that is for one namespace",
        ),
    ],
);

static LIST: Call = Call {
    id: "tokens",
    title: "Lists the tokens of the API",
    about: "A token itself is shown only once, by the call that makes it.",
    parameters: &[ONLY],
    answers: &[Answer::json::<Listed<'_>>(200, "The tokens, by name")],
    needs: Some(Scope::Admin),
    ..Call::get("/v1/tokens")
};
static CREATE: Call = Call {
    id: "postToken",
    title: "Makes a token",
    about: "The answer has the token: nobody can read it again. Other nodes accept it within a second. With a token of one namespace \
            the new one is for that namespace, expires no later, and is named `namespace:name`.",
    parameters: &[ONLY],
    body: Some(Body::new(
        &FIELDS,
        &[
            r#"{"name":"deploy","scope":"write","namespace":"billing","expires_in":"90d"}"#,
            r#"{"name":"ops","scope":"operate"}"#,
        ],
    )),
    answers: &[Answer::json::<Made<'_>>(201, "The token")],
    needs: Some(Scope::Admin),
    problems: &[BODIES, &[&codes::NAME_TAKEN, &codes::OTHER_NAMESPACE, &codes::UNKNOWN]],
    ..Call::post("/v1/tokens")
};
static REVOKE: Call = Call {
    id: "revokeToken",
    title: "Revokes a token",
    about: "Other nodes refuse it within a second. A node that is cut off from the others refuses every token after five minutes.",
    parameters: &[
        Parameter::path(
            "name",
            FULL_NAME,
            "The name of the token. With a namespace, `namespace:` may be left out",
            "deploy",
        ),
        ONLY,
    ],
    answers: &[Answer::json::<Revoked>(200, "It is revoked")],
    needs: Some(Scope::Admin),
    problems: &[&[&codes::TOKEN_NOT_FOUND, &codes::UNKNOWN]],
    ..Call::new("DELETE", "/v1/tokens/{name}")
};
static WHOAMI: Call = Call {
    id: "whoami",
    title: "Shows what the caller may do",
    answers: &[Answer::json::<Who<'_>>(200, "The token of the request")],
    ..Call::public("/v1/whoami")
};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .on(&LIST, list)
        .on(&CREATE, create)
        .on(&REVOKE, revoke)
        .on(&WHOAMI, whoami)
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Tokens")]
struct Listed<'a> {
    tokens: Vec<Shown<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Token")]
struct Shown<'a> {
    name: &'a str,
    scope: &'static str,
    /// The only namespace that it can use.
    namespace: Option<&'a str>,
    created_at: String,
    expires_at: Option<String>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "MadeToken")]
struct Made<'a> {
    /// The token itself.
    token: String,
    #[serde(flatten)]
    shown: Shown<'a>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "RevokedToken")]
struct Revoked {
    revoked: bool,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Caller")]
struct Who<'a> {
    /// The name of the token; `anybody` without one.
    name: &'a str,
    scope: &'static str,
    /// The only namespace that the caller can use.
    namespace: Option<&'a str>,
}

impl<'a> Shown<'a> {
    fn new((name, token): (&'a String, &'a Token)) -> Self {
        Self {
            name,
            scope: token.scope.name(),
            namespace: token.namespace.as_deref(),
            created_at: rfc3339_ms(token.created_ms),
            expires_at: token.expire_ms.map(rfc3339_ms),
        }
    }
}

fn json(status: StatusCode, value: &impl Serialize) -> Response {
    respond(status, serde_json::to_vec(value).expect("plain structs always encode"))
}

/// `GET /v1/tokens`.
async fn list(State(api): Shared, uri: Uri) -> Response {
    listed(&api, &uri).unwrap_or_else(|error| problem::of(&error))
}

fn listed(api: &ApiState, uri: &Uri) -> Result<Response, ApiError> {
    let (only, directory) = (only(uri.query())?, known(api)?);
    let tokens = directory.tokens.iter().filter(|(_, token)| is_of(token, only.as_ref()));
    let tokens = tokens.map(Shown::new).collect();
    Ok(json(StatusCode::OK, &Listed { tokens }))
}

/// Whether the token is of this namespace, if there is one.
fn is_of(token: &Token, only: Option<&Namespace>) -> bool {
    only.is_none_or(|only| token.namespace.as_deref() == Some(only.as_str()))
}

/// `POST /v1/tokens`.
async fn create(State(api): Shared, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    make(&api, &context, request)
        .await
        .unwrap_or_else(|error| problem::of(&error))
}

async fn make(api: &ApiState, context: &Context, request: Request) -> Result<Response, ApiError> {
    let (only, team) = (only(request.uri().query())?, team(&request));
    let maker = caller(&request)
        .map(|caller| caller.name.to_string())
        .unwrap_or_default();
    let WholeBody {
        bytes,
        reservation: _reservation,
    } = read(request, context).await?;
    let mut random = [0; 32];
    api.entropy.fill(&mut random);
    let text = format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(random));
    let (mut name, mut token) = new_token(&bytes, TokenDigest::of(&text), api.clock.wall_ms())?;
    if let Some(only) = only {
        let named = token.namespace.get_or_insert_with(|| only.to_string());
        if named != only.as_str() {
            let message = format!("the request is for the namespace {only}, and `namespace` in its body is {named:?}");
            return Err(ApiError::new(Kind::OtherNamespace, message));
        }
    }
    if let Some(team) = &team {
        let directory = known(api)?;
        token.expire_ms = within_life_of(&maker, token.expire_ms, &directory)?;
        let full = full_name(&name, team, &directory);
        // Otherwise a name without its namespace could mean two tokens.
        if full == name {
            let message = format!("there is a token {name:?} already: choose another name, or revoke it");
            return Err(ApiError::new(Kind::NameTaken, message));
        }
        name = full;
    }
    let taken = format!(
        "there is a token {name:?} already, or there are as many as there may be: choose another name, or revoke it"
    );
    let add = Edit::AddToken(name.clone(), token.clone());
    edit_for(api, team.as_ref(), context.limit, add, &taken).await?;
    let made = Made {
        token: text,
        shown: Shown::new((&name, &token)),
    };
    let of = token.namespace.as_deref().unwrap_or("all namespaces");
    let what = format!("token {name}: {} for {of}", token.scope.name());
    let mut response = json(StatusCode::CREATED, &made);
    response.extensions_mut().insert(audit::Made(what.into()));
    Ok(response)
}

/// When a token expires that is made with the token `maker`. It must not outlive that, or expiry could be escaped.
fn within_life_of(maker: &str, wanted_ms: Option<u64>, directory: &Directory) -> Result<Option<u64>, ApiError> {
    let revoked = || ApiError::new(Kind::NotAllowed, format!("the token {maker:?} was revoked"));
    let last_ms = directory.tokens.get(maker).ok_or_else(revoked)?.expire_ms;
    match (wanted_ms, last_ms) {
        (Some(wanted_ms), Some(last_ms)) if wanted_ms > last_ms => {
            let at = rfc3339_ms(last_ms);
            let message = format!(
                "the token {maker:?} expires at {at}, and cannot make one that lives longer: shorten `expires_in`, or leave it out"
            );
            Err(ApiError::new(Kind::NotAllowed, message))
        }
        _ => Ok(wanted_ms.or(last_ms)),
    }
}

/// The name in the directory of what a namespace calls `name`: that of one of its tokens, or else `namespace:name`.
fn full_name(name: &str, namespace: &Namespace, directory: &Directory) -> String {
    let is_own = directory
        .tokens
        .get(name)
        .is_some_and(|token| is_of(token, Some(namespace)));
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

fn new_token(bytes: &[u8], digest: TokenDigest, now_ms: u64) -> Result<(String, Token), Invalid> {
    let fields = Fields::of_request(bytes, &FIELDS)?;
    let name = fields.text("name")?.unwrap_or_default().into_owned();
    // These names stand in the audit log for others.
    let is_taken = [ANYBODY, OPERATOR].contains(&name.as_str());
    if !is_plain(&name) || is_taken {
        let what = format!("1 to {TOKEN_NAME_CHARS_MAX} letters, digits and . _ -, but not {ANYBODY} or {OPERATOR}");
        return Err(fields.must_be("name", &what));
    }
    let scope = fields.choice("scope", &SCOPES)?;
    let scope = scope.ok_or_else(|| fields.must_be("scope", "read, write, operate or admin"))?;
    let namespace = fields.text("namespace")?;
    let namespace = namespace.map(|name| Namespace::parse(&name)).transpose();
    let namespace = namespace.map_err(|error| fields.must_be("namespace", &format!("a name; it {error}")))?;
    let life_ms = fields.duration_ms("expires_in", 1_000..=LIFE_MS_MAX)?;
    let token = Token {
        digest,
        scope,
        namespace: namespace.map(|namespace| namespace.to_string()),
        created_ms: now_ms,
        expire_ms: life_ms.map(|life_ms| now_ms + life_ms),
    };
    Ok((name, token))
}

/// `DELETE /v1/tokens/{name}`.
async fn revoke(State(api): Shared, name: Result<Path<String>, PathRejection>, request: Request) -> Response {
    let limit = Context::of(&request, api.entropy.as_ref()).limit;
    let only = only(request.uri().query());
    drop(request);
    let name = name.map(|Path(name)| name).unwrap_or_default();
    let revoked = async {
        let (only, known) = (only?, api.directory.known().unwrap_or_default());
        let parts = name.split_once(':');
        if !parts.map_or_else(
            || is_plain(&name),
            |(own, name)| Namespace::parse(own).is_ok() && is_plain(name),
        ) {
            return Ok(false);
        }
        let full = only
            .as_ref()
            .map_or_else(|| name.clone(), |only| full_name(&name, only, &known));
        // It may have been made on another node a moment ago, so it is removed in any case. For a namespace the leader is asked.
        let is_there = only.is_some() || known.tokens.contains_key(&full);
        match edit_for(
            &api,
            only.as_ref(),
            limit,
            Edit::RemoveToken(full),
            "it was not revoked",
        )
        .await
        {
            Err(error) if error.kind == Kind::NotFound => Ok(false),
            edited => edited.map(|()| is_there),
        }
    };
    match revoked.await {
        Ok(true) => json(StatusCode::OK, &Revoked { revoked: true }),
        Ok(false) => problem(&codes::TOKEN_NOT_FOUND, format!("this node knows no token {name:?}")),
        Err(error) => problem::of(&error),
    }
}

/// `GET /v1/whoami`.
async fn whoami(request: Request) -> Response {
    match request.extensions().get::<Identified>() {
        Some(Identified(Ok(caller))) => json(
            StatusCode::OK,
            &Who {
                name: &caller.name,
                scope: caller.scope.name(),
                namespace: caller.namespace.as_ref().map(Namespace::as_str),
            },
        ),
        Some(Identified(Err(why))) => problem::of(&why.clone().into()),
        None => problem(&codes::UNAUTHORISED, "the request has no token"),
    }
}
