//! Creates the admin tokens of `xcron setup`, and leaves none behind that nobody holds.
//!
//! A node shows a token only once. If that response is lost, the token exists but is useless, so it is revoked before
//! the next try.

use crate::exit::Exit;
use crate::online::Api;
use crate::setup::retry::{POLL_INTERVAL, POLLS_MAX, retry_while_unavailable};
use crate::token::may_exist;
use xcron_client::Error;
use xcron_types::problem::Code;
use xcron_types::tokens::{NewToken, Scope};

/// Creates an admin token. `name` must be new, because a token of that name may get revoked.
pub(super) async fn new_admin_token(api: &Api, name: &str) -> anyhow::Result<String> {
    let new = NewToken {
        name: name.to_owned(),
        scope: Scope::Admin,
        namespace: None,
        expires_in: None,
    };

    let mut has_lost_response = false;
    let mut tries = 0;
    loop {
        let error = match api.sdk().create_token(&new).await {
            Ok(created) => return Ok(created.token),
            Err(error) => error,
        };
        tries += 1;

        // A request that had no response may take effect late, and then takes the name from the next one.
        let was_overtaken = has_lost_response && error.code() == Some(&Code::NameTaken);
        let is_uncertain = was_overtaken || matches!(error, Error::Unknown { .. });
        if is_uncertain {
            has_lost_response = true;
            revoke_unheld(api, name).await?;
        }

        let error = anyhow::Error::from(error);
        let is_temporary = is_uncertain || Exit::of_error(&error) == Exit::Unavailable;
        if !is_temporary || tries > POLLS_MAX {
            return Err(if has_lost_response {
                may_exist(name, error)
            } else {
                error
            });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Revokes the token `name`, if it exists. The error tells the user to do that by hand.
pub(super) async fn revoke_unheld(api: &Api, name: &str) -> anyhow::Result<()> {
    let revoke = async || match api.sdk().revoke_token(name).await {
        Err(error) if error.code() != Some(&Code::TokenNotFound) => Err(anyhow::Error::from(error)),
        _ => Ok(()),
    };
    retry_while_unavailable(revoke)
        .await
        .map_err(|error| may_exist(name, error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::online::scripted;

    #[tokio::test]
    async fn a_token_whose_response_was_lost_is_revoked_before_the_next_try() {
        let revoked = r#"{"revoked":true}"#;
        let created = r#"{"token":"second","name":"admin","scope":"admin","created_at":"2027-01-01T00:00:00Z"}"#;
        let (api, requests) = scripted::node(vec![None, None, Some(revoked), Some(created)]);

        assert_eq!(new_admin_token(&api, "admin").await.expect("a token"), "second");

        let (create, revoke) = ("POST /v1/tokens", "DELETE /v1/tokens/admin");
        assert_eq!(
            requests.try_iter().collect::<Vec<_>>(),
            [create, revoke, revoke, create]
        );
    }
}
