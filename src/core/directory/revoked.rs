//! Remembers recently revoked tokens, so that a program that still uses one can be told apart from a stranger.

use crate::access::Token;
use crate::directory::marks::{REVOKED_TOKENS, RevokedToken};
use crate::directory::{Directory, Edit};
use xcron_types::id::DEFAULT;

const REMEMBERED_MAX: usize = 128;
/// Whoever holds a leaked token can raise a finding for no longer than this.
const REMEMBERED_MS: u64 = 30 * 86_400_000;

impl Directory {
    /// The remembered revoked tokens, oldest first.
    pub fn revoked_tokens(&self) -> &[RevokedToken] {
        &self.marks.revoked_tokens
    }

    /// Returns the edit that adds `token` to [`Self::revoked_tokens`]. If the list is full, the namespace with the most
    /// entries loses its oldest.
    pub fn remember_revoked(&self, name: &str, token: &Token, now_ms: u64) -> Edit {
        let mut tokens = self.revoked_tokens().to_vec();
        tokens.retain(|known| known.forget_ms > now_ms);
        tokens.push(RevokedToken {
            name: name.to_owned(),
            digest: token.digest,
            namespace: token.namespace.as_deref().unwrap_or(DEFAULT).to_owned(),
            forget_ms: now_ms + REMEMBERED_MS,
        });

        if tokens.len() > REMEMBERED_MAX {
            let share = |namespace: &str| tokens.iter().filter(|known| known.namespace == namespace).count();
            let evicted = (0..tokens.len())
                .rev()
                .max_by_key(|index| share(&tokens[*index].namespace));
            tokens.remove(evicted.unwrap_or(0));
        }
        Edit::mark(REVOKED_TOKENS, Some(tokens))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{Scope, TokenDigest};

    #[test]
    fn a_team_that_revokes_many_tokens_displaces_only_its_own() {
        let mut directory = Directory::default();
        for number in 0..=REMEMBERED_MAX {
            let token = Token {
                digest: TokenDigest::of("text"),
                scope: Scope::Write,
                namespace: (number > 0).then(|| "busy".to_owned()),
                created_ms: 0,
                expire_ms: None,
            };
            let edit = directory.remember_revoked(&number.to_string(), &token, 0);
            directory = directory.edited(&edit).expect("there is room");
        }

        let tokens = directory.revoked_tokens();
        assert_eq!(
            (tokens.len(), &*tokens[0].name, &*tokens[1].name),
            (REMEMBERED_MAX, "0", "2")
        );
    }
}
