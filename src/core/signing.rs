//! Decides which secrets sign a callback. `runtime/secret.rs` derives a secret from a namespace and a *subject*: the
//! task's `sign_with`, or else the origin (scheme, host and port) of the request. No name has a slash, so no name is an
//! origin.
//!
//! A receiver that has moved still has the secret of its former origin, so that secret signs too. Former origins are
//! known in two ways:
//!
//! - A bulk move is stored in the directory, and covers every task of the namespace, also those created later.
//! - A task remembers an edit that changes its origin but keeps its path. Any other edit points it at another receiver.
//!
//! Either way, the new origin could replay its requests to the former one, and learns no secret. The former origin
//! gets nothing that is valid elsewhere.
//!
//! Rejected:
//!
//! - Accepting an origin in `sign_with`: a copy of such a task would carry one target's signature to any other.
//! - Storing an edit in the directory: one task that is pointed at a test system would let that system replay all of
//!   its requests to production.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::origin::{after_origin, origin_text};
use crate::task::Callback;
use xcron_types::limits::{FORMER_ORIGINS_MAX, MOVES_MAX, NAMESPACE_MOVES_MAX};

/// The secrets that sign a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum Signer {
    /// The secret of the request's origin.
    #[default]
    Target,
    /// The secret of the request's origin, and those of these former origins.
    MovedTarget(Arc<[String]>),
    /// Only the secret with the name in `sign_with`.
    Named(Arc<str>),
}

impl Signer {
    /// The signer for a request to `url`, which is one of the URLs of `callback`. `moves` are those of its namespace.
    pub fn of(callback: &Callback, url: &str, moves: &[OriginMove]) -> Self {
        if let Some(name) = &callback.sign_with {
            return Self::Named(name.as_str().into());
        }
        if moves.is_empty() && callback.moved_from().is_empty() {
            return Self::Target;
        }

        let origin = origin_text(url).unwrap_or_default();
        let is_callback_origin = origin_text(&callback.url).as_ref() == Some(&origin);
        let mut origins = vec![origin];
        if is_callback_origin {
            origins.extend_from_slice(callback.moved_from());
        }
        for OriginMove { from, to } in moves.iter().rev() {
            if origins.contains(to) && !origins.contains(from) {
                origins.push(from.clone());
            }
        }

        origins.remove(0);
        if origins.is_empty() {
            return Self::Target;
        }
        Self::MovedTarget(bounded(origins).into())
    }
}

/// Shortens a list of former origins, newest first. The oldest stays, because a receiver most likely has its secret.
fn bounded(mut origins: Vec<String>) -> Vec<String> {
    if origins.len() > FORMER_ORIGINS_MAX {
        origins.drain(FORMER_ORIGINS_MAX - 1..origins.len() - 1);
    }
    origins
}

/// The former origins of a task whose callback changes from `old` to `new`, newest first.
pub fn moved_from_after_edit(old: &Callback, new: &Callback) -> Vec<String> {
    if old.sign_with.is_some() || new.sign_with.is_some() {
        return Vec::new();
    }
    if old.url == new.url {
        return old.moved_from().to_vec();
    }

    let (Some(old_origin), Some(new_origin)) = (origin_text(&old.url), origin_text(&new.url)) else {
        return Vec::new();
    };
    if old_origin != new_origin && path_of(&old.url) != path_of(&new.url) {
        return Vec::new();
    }

    let mut origins = vec![old_origin];
    origins.extend_from_slice(old.moved_from());
    origins.retain(|origin| *origin != new_origin);
    bounded(origins)
}

fn path_of(url: &str) -> &str {
    let path = after_origin(url).split(['?', '#']).next().unwrap_or_default();
    path.trim_end_matches('/')
}

/// A bulk move between two origins. Stored, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginMove {
    pub from: String,
    pub to: String,
}

/// Adds a move to `moves`, which has those of each namespace, oldest first. A move back replaces the move that it undoes.
///
/// If there are too many, the namespace with the most forgets its oldest.
pub(crate) fn record_move(moves: &mut BTreeMap<String, Vec<OriginMove>>, namespace: &str, new: &OriginMove) {
    let own = moves.entry(namespace.to_owned()).or_default();
    own.retain(|old| old != new && (&old.from, &old.to) != (&new.to, &new.from));
    own.push(new.clone());

    let is_full = own.len() > NAMESPACE_MOVES_MAX || moves.values().map(Vec::len).sum::<usize>() > MOVES_MAX;
    if is_full && let Some(longest) = moves.values_mut().max_by_key(|list| list.len()) {
        longest.remove(0);
        moves.retain(|_, list| !list.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn callback(url: &str) -> Callback {
        Callback {
            url: url.to_owned(),
            ..Callback::default()
        }
    }

    /// The callback of a task that has had these URLs in turn.
    fn edited(urls: &[impl AsRef<str>]) -> Callback {
        let callbacks = urls.iter().map(|url| callback(url.as_ref()));
        let edit = |old: Callback, mut new: Callback| {
            new.set_moved_from(moved_from_after_edit(&old, &new));
            new
        };
        callbacks.reduce(edit).expect("a URL")
    }

    fn record(moves: &mut BTreeMap<String, Vec<OriginMove>>, namespace: &str, from: &str, to: &str) {
        let (from, to) = (format!("http://{from}"), format!("http://{to}"));
        record_move(moves, namespace, &OriginMove { from, to });
    }

    /// The former origins that sign a new task for `url` after these moves between hosts.
    fn signers_after(hosts: &[(&str, &str)], url: &str) -> Vec<String> {
        let mut moves = BTreeMap::new();
        for (from, to) in hosts {
            record(&mut moves, "shop", from, to);
        }
        match Signer::of(&callback(url), url, &moves["shop"]) {
            Signer::MovedTarget(origins) => origins.to_vec(),
            _ => Vec::new(),
        }
    }

    #[test]
    fn a_target_inherits_along_its_moves_and_from_nobody_else() {
        let moves = [("a", "b"), ("b", "c"), ("later", "b"), ("x", "y")];
        assert_eq!(signers_after(&moves, "http://C:80/run"), ["http://b", "http://a"]);
        assert!(signers_after(&moves, "http://a/run").is_empty());
    }

    #[test]
    fn moving_back_takes_the_signature_from_the_wrong_host() {
        assert!(signers_after(&[("a", "typo"), ("typo", "a")], "http://typo/").is_empty());
    }

    #[test]
    fn a_task_remembers_only_edits_that_keep_its_path_or_origin() {
        let moved = edited(&["http://a/run", "http://b/run?v=2", "http://b/other"]);
        assert_eq!(moved.moved_from(), ["http://a"]);
        assert!(
            edited(&["http://a/run", "http://b/run", "http://c/other"])
                .handling
                .is_none()
        );
    }

    #[test]
    fn a_result_url_at_another_origin_gets_no_signature_of_the_callback() {
        let moved = edited(&["http://a/run", "http://b/run"]);
        assert_eq!(Signer::of(&moved, "http://c/result", &[]), Signer::Target);
        assert_ne!(Signer::of(&moved, "http://b/result", &[]), Signer::Target);
    }

    #[test]
    fn a_name_signs_alone() {
        let mut named = edited(&["http://a/run", "http://b/run"]);
        named.sign_with = Some("shop".to_owned());
        assert_eq!(Signer::of(&named, &named.url, &[]), Signer::Named("shop".into()));
    }

    #[test]
    fn a_task_that_moves_often_keeps_its_first_origin() {
        let urls: Vec<_> = (0..40).map(|number| format!("http://h{number}/")).collect();
        let moved = edited(&urls);
        assert_eq!(moved.moved_from().len(), FORMER_ORIGINS_MAX);
        assert_eq!(moved.moved_from().last().expect("an origin"), "http://h0");
    }

    #[test]
    fn busy_namespaces_forget_their_own_moves() {
        let mut moves = BTreeMap::new();
        record(&mut moves, "quiet", "a", "b");
        for number in 0..2 * MOVES_MAX {
            record(
                &mut moves,
                &format!("busy-{}", number / 100),
                &format!("h{number}"),
                "b",
            );
            assert!(moves.values().all(|list| list.len() <= NAMESPACE_MOVES_MAX));
        }
        assert_eq!(moves.values().map(Vec::len).sum::<usize>(), MOVES_MAX);
        assert_eq!(moves["quiet"].len(), 1);
    }
}
