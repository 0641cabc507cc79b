//! Notices that clients cannot create their tasks, or soon will not be able to. Work that was never created cannot
//! become overdue, so nothing else would report it. Times are in milliseconds since the Unix epoch.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use xcron_core::directory::{Directory, RevokedToken};
use xcron_core::features::overdue::item::command;
use xcron_types::health::{FindingKind, HealthFinding};
use xcron_types::id::DEFAULT;
use xcron_types::instant::rfc3339_ms;
use xcron_types::problem::Code;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
/// A trouble is reported until this long after the last request that showed it.
const RECENT_MS: u64 = 15 * MINUTE_MS;
/// Refusals that end sooner, as during a failover, are left to the clients' retries.
const REFUSED_MS_MIN: u64 = 2 * MINUTE_MS;
const REFUSALS_MIN: u64 = 3;
const NAMESPACES_MAX: usize = 1_024;
/// A token in use is reported from this long before it expires, or for the last quarter of its life if that is shorter.
const TOKEN_NOTICE_MS: u64 = 7 * DAY_MS;

#[derive(Debug, Default)]
pub(crate) struct ClientTroubles {
    refusals: Mutex<BTreeMap<String, Refusals>>,
    /// When each token that is near or past its end was last used, by its name. The directory bounds their number.
    token_uses: Mutex<BTreeMap<String, u64>>,
    /// Held while a token is added to the list of revoked ones, which is read and then written as a whole.
    pub(crate) revoking: tokio::sync::Mutex<()>,
}

/// The refused creates of one namespace, without a long gap between them.
#[derive(Debug)]
struct Refusals {
    count: u64,
    first_ms: u64,
    last_ms: u64,
    last_code: Code,
    /// The name of the revoked token that the last request had.
    revoked_token: Option<String>,
}

impl Refusals {
    fn is_recent(&self, now_ms: u64) -> bool {
        now_ms < self.last_ms + RECENT_MS
    }

    /// Whether the refusals are too many, over too long a time, to be left to the clients' retries.
    fn is_persistent(&self) -> bool {
        self.count >= REFUSALS_MIN && self.last_ms >= self.first_ms + REFUSED_MS_MIN
    }
}

impl ClientTroubles {
    /// Counts a refused request to create a task, for the health report. Only causes that are likely to affect the
    /// namespace's later requests too are counted, such as a full quota.
    pub(crate) fn note_refused_create(&self, namespace: &str, code: &Code, now_ms: u64) {
        let may_affect_later_creates = matches!(
            code,
            Code::QuotaExceeded | Code::DiskReserve | Code::TooManyRequests | Code::Unavailable | Code::UnknownCalendar
        );
        if may_affect_later_creates {
            self.count_refusal(namespace, code, None, now_ms);
        }
    }

    /// Counts a request to create a task with a token that was revoked.
    pub(crate) fn note_revoked_create(&self, token: &RevokedToken, now_ms: u64) {
        self.count_refusal(&token.namespace, &Code::Unauthorised, Some(token.name.clone()), now_ms);
    }

    fn count_refusal(&self, namespace: &str, code: &Code, revoked_token: Option<String>, now_ms: u64) {
        let mut by_namespace = self.refusals.lock();
        if by_namespace.len() >= NAMESPACES_MAX {
            by_namespace.retain(|_, refusals| refusals.is_recent(now_ms));
        }

        // After a long gap, the count starts again.
        let (count, first_ms) = match by_namespace.remove(namespace) {
            Some(earlier) if earlier.is_recent(now_ms) => (earlier.count + 1, earlier.first_ms),
            _ => (1, now_ms),
        };
        let refusals = Refusals {
            count,
            first_ms,
            last_ms: now_ms,
            last_code: code.clone(),
            revoked_token,
        };

        // If the map is still full, a new namespace is not tracked.
        if by_namespace.len() < NAMESPACES_MAX {
            by_namespace.insert(namespace.to_owned(), refusals);
        }
    }

    /// Records the use of a token of the directory, which ends at `expire_ms`.
    pub(crate) fn note_token(&self, name: &str, expire_ms: u64, now_ms: u64) {
        if expire_ms > now_ms + TOKEN_NOTICE_MS {
            return;
        }

        let mut uses = self.token_uses.lock();
        match uses.get_mut(name) {
            Some(used_ms) => *used_ms = now_ms,
            None => drop(uses.insert(name.to_owned(), now_ms)),
        }
    }

    /// Returns a health finding for each namespace whose requests to create tasks keep being refused. Forgets the
    /// namespaces without a recent refusal.
    pub(crate) fn refused_creates(&self, now_ms: u64) -> Vec<HealthFinding> {
        let mut by_namespace = self.refusals.lock();
        by_namespace.retain(|_, refusals| refusals.is_recent(now_ms));

        let mut findings = Vec::new();
        for (namespace, refusals) in &*by_namespace {
            if !refusals.is_persistent() {
                continue;
            }

            let (reason, command) = match &refusals.revoked_token {
                Some(name) => (
                    format!("because a program still uses the revoked token {name}"),
                    command(namespace, "token list", "", ""),
                ),
                None => (
                    format!("with {}", refusals.last_code),
                    show_namespace_command(namespace),
                ),
            };
            let message = format!(
                "Creates keep being refused {reason}. Their work will not be done: {} since {}",
                refusals.count,
                rfc3339_ms(refusals.first_ms)
            );
            let mut finding = HealthFinding::new(FindingKind::RefusedCreates, Some(namespace), message);
            finding.cause = Some(refusals.last_code.to_string());
            finding.command = Some(command);
            findings.push(finding);
        }
        findings
    }

    /// Returns a finding for each token that is in use although it has expired, or soon will.
    ///
    /// Tokens expire by the real clock, so `now_ms` must not come from a test clock.
    pub(crate) fn expiring_tokens(&self, directory: &Directory, now_ms: u64) -> Vec<HealthFinding> {
        let mut last_uses = self.token_uses.lock();
        // Forget the tokens that have been revoked.
        last_uses.retain(|name, _| directory.tokens.contains_key(name));

        let mut findings = Vec::new();
        for (name, &last_used_ms) in &*last_uses {
            let token = &directory.tokens[name];
            let Some(expire_ms) = token.expire_ms else { continue };
            let life_ms = expire_ms.saturating_sub(token.created_ms);
            // Warn for at most the last quarter of a token's life, so that a new token is not reported at once.
            let notice_ms = TOKEN_NOTICE_MS.min(life_ms / 4);
            let expires_at = rfc3339_ms(expire_ms);

            let was_just_used_after_expiry = last_used_ms >= expire_ms && now_ms < last_used_ms + RECENT_MS;
            let expires_soon = now_ms < expire_ms && expire_ms < now_ms + notice_ms;
            let was_used_within_a_day = now_ms < last_used_ms + DAY_MS;
            // A token that lasts a day or less is meant to expire, so it gets no advance warning.
            let is_long_lived = life_ms > DAY_MS;

            let message = if was_just_used_after_expiry {
                format!("Token {name} has expired, but is still in use. It has been refused since {expires_at}")
            } else if is_long_lived && expires_soon && was_used_within_a_day {
                format!("Token {name} is in use, and expires soon. Replace and revoke it before {expires_at}")
            } else {
                continue;
            };

            let mut finding = HealthFinding::new(FindingKind::Token, token.namespace.as_deref(), message);
            finding.cause = Some(format!("expiry:{name}"));
            finding.command = Some("xcron token list".to_owned());
            findings.push(finding);
        }
        findings
    }
}

/// Builds `xcron namespace show NAME`. The name is the argument, so passing `DEFAULT` omits the flag `--namespace`.
fn show_namespace_command(name: &str) -> String {
    let flags = "";
    command(DEFAULT, "namespace show", name, flags)
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_core::access::{Scope, Token, TokenDigest};

    fn is_reported_after(refusals: &[(u64, Code)], minute: u64) -> bool {
        let troubles = ClientTroubles::default();
        for (minute, code) in refusals {
            troubles.note_refused_create("shop", code, minute * MINUTE_MS);
        }
        !troubles.refused_creates(minute * MINUTE_MS).is_empty()
    }

    #[test]
    fn only_refusals_that_go_on_are_reported_and_only_for_a_while() {
        let quota = |minutes: [u64; 3]| minutes.map(|minute| (minute, Code::QuotaExceeded));
        assert!(is_reported_after(&quota([0, 1, 2]), 16));
        assert!(!is_reported_after(&quota([0, 1, 2]), 17));
        assert!(!is_reported_after(&quota([0, 0, 1]), 1));
        assert!(!is_reported_after(&quota([0, 20, 40]), 40));
        assert!(!is_reported_after(&[0, 1, 2].map(|minute| (minute, Code::IdTaken)), 2));
    }

    /// The finding for a token that was created at hour 0.
    fn token_finding(expire_hour: u64, used_hour: u64, hour: u64) -> Option<String> {
        let [expire_ms, used_ms, now_ms] = [expire_hour, used_hour, hour].map(|hour| hour * 60 * MINUTE_MS);
        let mut directory = Directory::default();
        let token = Token {
            digest: TokenDigest::of("text"),
            scope: Scope::Write,
            namespace: None,
            created_ms: 0,
            expire_ms: Some(expire_ms),
        };
        directory.tokens.insert("checkout".to_owned(), token);

        let troubles = ClientTroubles::default();
        troubles.note_token("checkout", expire_ms, used_ms);
        troubles
            .expiring_tokens(&directory, now_ms)
            .pop()
            .map(|finding| finding.message)
    }

    #[test]
    fn a_token_is_reported_in_its_last_week_while_it_is_in_use() {
        assert!(token_finding(2_000, 1_900, 1_901).is_some_and(|text| text.contains("expires soon")));
        assert_eq!(token_finding(2_000, 1_800, 1_801), None);
        assert_eq!(token_finding(2_000, 1_900, 1_950), None);
    }

    #[test]
    fn a_short_lived_token_is_reported_only_if_it_is_used_after_its_end() {
        assert_eq!(token_finding(8, 7, 7), None);
        assert_eq!(token_finding(8, 7, 9), None);
        assert!(token_finding(8, 9, 9).is_some_and(|text| text.contains("has expired")));
    }
}
