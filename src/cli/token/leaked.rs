//! Finds and revokes the tokens that a leaked admin token may have created.
//!
//! No creator is stored, so every later token within the leaked one's reach counts. A plain revocation leaves those
//! valid, because replacing an admin token must not lock out the programs whose tokens it has created.

use std::time::Duration;

use crate::complain;
use crate::exit::{CliError, Exit, usage};
use crate::online::Api;
use crate::output::Show;
use xcron_types::problem::Code;
use xcron_types::tokens::{Scope, Token};

/// For this long, other nodes may still accept a revoked token, which can then create more.
const PROPAGATION: Duration = Duration::from_secs(2);
const ROUNDS_MAX: usize = 5;
const NAMES_SHOWN: usize = 10;

/// Revokes the token `name` and all that it may have created, except the caller's own.
pub(super) async fn revoke(api: &Api, name: &str, is_dry_run: bool, show: Show) -> anyhow::Result<()> {
    api.refuse_curl()?;
    let caller = api.auxiliary_client().whoami().await?.name;
    let tokens = list(api).await?;
    let Some(leaked) = find(&tokens, name).cloned() else {
        let error = CliError::new(Exit::NotFound, format!("token {name:?} not found"));
        return Err(error.next("run 'xcron token list'").into());
    };
    if leaked.name == caller {
        return Err(usage(
            "this command must outlast the leaked token: use another admin token, or 'xcron token operator'",
        ));
    }

    // The leaked token goes last, so that an interrupted command can be repeated.
    let mut names = later_names(&tokens, &leaked, &caller);
    names.push(leaked.name.clone());
    if !is_dry_run {
        revoke_each(api, &names).await?;
        names.extend(revoke_latecomers(api, &leaked, &caller).await?);
    }

    let verb = if is_dry_run { "dry run: would revoke" } else { "revoked" };
    let body = serde_json::json!({ "revoked": !is_dry_run, "tokens": names });
    let message = format!("{verb} {}", names.join(", "));
    show.done(&names.join("\n"), &serde_json::to_vec(&body)?, &message)
}

/// Revokes the tokens that are created while a revocation spreads, and returns their names.
async fn revoke_latecomers(api: &Api, leaked: &Token, caller: &str) -> anyhow::Result<Vec<String>> {
    let mut revoked = Vec::new();

    for _ in 0..ROUNDS_MAX {
        tokio::time::sleep(PROPAGATION).await;
        let names = later_names(&list(api).await?, leaked, caller);
        if names.is_empty() {
            return Ok(revoked);
        }

        complain(&format!("revoking {} further tokens", names.len()));
        revoke_each(api, &names).await?;
        revoked.extend(names);
    }

    let error = CliError::new(Exit::Unavailable, "somebody keeps creating tokens".to_owned());
    let advice = "run 'xcron cluster freeze', and revoke every token in 'xcron token list' that you do not know";
    Err(error.next(advice).into())
}

async fn revoke_each(api: &Api, names: &[String]) -> anyhow::Result<()> {
    for name in names {
        match api.narrowed(api.auxiliary_client().revoke_token(name)).await {
            Err(error) if error.code() != Some(&Code::TokenNotFound) => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Names the tokens that stay valid if only the token `name` is revoked. `None` if there are none.
pub(super) async fn warning(api: &Api, name: &str) -> Option<String> {
    const ADVICE: &str = "If it has leaked, revoke every token in 'xcron token list' that you do not know";

    if api.prints_curl_commands() {
        return None;
    }
    let Ok(tokens) = list(api).await else {
        return Some(format!(
            "warning: any tokens that {name} has created stay valid. {ADVICE}"
        ));
    };

    let mut names = later_names(&tokens, find(&tokens, name)?, "");
    if names.is_empty() {
        return None;
    }

    if names.len() > NAMES_SHOWN {
        let others = names.split_off(NAMES_SHOWN).len();
        names.push(format!("and {others} more"));
    }
    let names = names.join(", ");
    Some(format!(
        "warning: {name} may have created these tokens, which stay valid: {names}. {ADVICE}"
    ))
}

async fn list(api: &Api) -> anyhow::Result<Vec<Token>> {
    Ok(api.narrowed(api.auxiliary_client().list_tokens()).await?.tokens)
}

/// Finds a token by its name. Within a namespace, the prefix `namespace:` may be omitted.
fn find<'t>(tokens: &'t [Token], name: &str) -> Option<&'t Token> {
    if let Some(exact) = tokens.iter().find(|token| token.name == name) {
        return Some(exact);
    }

    let suffix = format!(":{name}");
    let found = tokens.iter().find(|token| token.name.ends_with(&suffix))?;
    let is_one_namespace = tokens.iter().all(|token| token.namespace == found.namespace);
    is_one_namespace.then_some(found)
}

/// The names of the tokens that `leaked` may have created, apart from `spared`.
fn later_names(tokens: &[Token], leaked: &Token, spared: &str) -> Vec<String> {
    if leaked.scope != Scope::Admin.name() {
        return Vec::new();
    }

    let mut names = Vec::new();
    for token in tokens {
        let is_within_reach = leaked.namespace.is_none() || token.namespace == leaked.namespace;
        let is_other = token.name != leaked.name && token.name != spared;
        if is_within_reach && is_other && token.created_at >= leaked.created_at {
            names.push(token.name.clone());
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::online::scripted;

    #[tokio::test]
    async fn a_token_that_is_created_while_the_revocation_spreads_is_revoked_too() {
        let leaked = r#"{"name":"admin","scope":"admin","created_at":"2027-01-01T00:00:00Z"}"#;
        let late = r#"{"tokens":[{"name":"late","scope":"admin","created_at":"2027-01-02T00:00:00Z"}]}"#;
        let responses = [late, r#"{"revoked":true}"#, r#"{"tokens":[]}"#];
        let (api, _requests) = scripted::node(responses.map(Some).to_vec());

        let leaked = serde_json::from_str(leaked).expect("a token");
        let revoked = revoke_latecomers(&api, &leaked, "operator").await;
        assert_eq!(revoked.expect("it ends"), ["late"]);
    }
}
