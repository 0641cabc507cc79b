//! A checked bulk request: what it does to each task, and the token that confirms it.

use sha2::{Digest, Sha256};
use uuid::Uuid;

use crate::http::ApiError;
use crate::http::headers::key_of;
use crate::v1::bulk::update::Updater;
use xcron_core::intent::Intent;
use xcron_core::task::revisions::Editor;
use xcron_core::task::{Life, TaskView};
use xcron_types::id::Namespace;
use xcron_types::json::{Invalid, RawJson};
use xcron_types::limits::BULK_CONFIRM_MS;
use xcron_types::operations::BulkAction;

pub(super) struct Order {
    pub(super) namespace: Namespace,
    /// The filter as the query string of a list.
    pub(super) query: String,
    /// The filter as the client wrote it.
    pub(super) filter: RawJson,
    pub(super) action: Action,
}

/// The change that a bulk operation makes to each task.
pub(super) enum Action {
    /// Every task gets the same write.
    Uniform(BulkAction, Box<Intent>),
    Update(Box<Updater>, Editor),
}

impl Action {
    pub(super) fn kind(&self) -> BulkAction {
        match self {
            Self::Uniform(action, _) => *action,
            Self::Update(..) => BulkAction::Update,
        }
    }

    pub(super) fn name(&self) -> &'static str {
        self.kind().name()
    }

    /// The write for one task, or `None` if the task is left out.
    pub(super) fn intent_for(&self, view: &TaskView, now_ms: u64) -> Result<Option<Intent>, Invalid> {
        match self {
            Self::Uniform(_, intent) => Ok(Some(keeping_own_pause(intent, view))),
            Self::Update(updater, _) => updater.intent_for(view, now_ms),
        }
    }

    /// Whether the task is already as the action would leave it.
    pub(super) fn is_done_for(&self, view: &TaskView) -> bool {
        let Self::Uniform(_, intent) = self else { return false };
        let state = &view.state;
        match (intent.as_ref(), &state.pause) {
            (Intent::Pause { until_ms, .. }, Some(own)) => !extends(*until_ms, own.until_ms),
            // A resume also restarts a schedule that a 410 has ended.
            (Intent::Resume, None) => state.life == Life::Pending || !state.is_recurring(),
            _ => false,
        }
    }

    /// Whether this is a pause without an end, which leaves the task its own pause with one.
    pub(super) fn keeps_shorter_pause(&self, view: &TaskView) -> bool {
        let Self::Uniform(_, intent) = self else { return false };
        let has_timed_pause = view.state.pause.as_ref().is_some_and(|own| own.until_ms.is_some());
        has_timed_pause && matches!(intent.as_ref(), Intent::Pause { until_ms: None, .. })
    }

    pub(super) fn notes(&self) -> Vec<String> {
        match self {
            Self::Uniform(..) => Vec::new(),
            Self::Update(updater, _) => updater.notes(),
        }
    }
}

/// Whether a bulk pause extends a task's own. One without an end does not, or the task would never resume by itself.
fn extends(until_ms: Option<u64>, own_until_ms: Option<u64>) -> bool {
    until_ms
        .zip(own_until_ms)
        .is_some_and(|(until_ms, own_ms)| until_ms > own_ms)
}

/// Returns `intent`, unless it would pause a paused task. Then it repeats the task's own pause, or extends it.
fn keeping_own_pause(intent: &Intent, view: &TaskView) -> Intent {
    let (Intent::Pause { until_ms, note }, Some(own)) = (intent, &view.state.pause) else {
        return intent.clone();
    };

    if extends(*until_ms, own.until_ms) {
        let note = if note.is_empty() { &own.note } else { note };
        return Intent::Pause {
            until_ms: *until_ms,
            note: note.clone(),
        };
    }
    Intent::Pause {
        until_ms: own.until_ms,
        note: own.note.clone(),
    }
}

/// The permission to carry out an order once.
pub(super) struct Confirmation {
    /// The token with which the client confirms the dry run. It guards against a wrong filter, and is no secret.
    pub(super) token: String,
    /// The time of the dry run. Nobody has confirmed anything for tasks that were created later.
    pub(super) counted_ms: u64,
    /// The text from which the operation's id and the idempotency keys of its writes are derived.
    pub(super) identity: String,
}

impl Confirmation {
    pub(super) fn operation_id(&self) -> Uuid {
        let hash = key_of(&Sha256::digest(&self.identity));
        uuid::Builder::from_random_bytes(hash.to_be_bytes()).into_uuid()
    }
}

impl Order {
    /// Confirmations of equal orders with the same `nonce` start the same operation, whenever they were issued.
    pub(super) fn confirmation(&self, cluster: u128, counted_ms: u64, nonce: u128) -> Confirmation {
        let update = match &self.action {
            Action::Update(updater, _) => updater.json.as_str(),
            Action::Uniform(..) => "",
        };
        let order = format!("{cluster:x} {} {}", self.action.name(), self.query);
        let digest = Sha256::digest(format!("{order} {counted_ms}{update}"));
        let half: [u8; 8] = digest[..8].try_into().expect("a digest has 32 bytes");
        let checksum = u64::from_be_bytes(half);

        Confirmation {
            token: format!("{counted_ms:x}-{checksum:016x}-{nonce:x}"),
            counted_ms,
            identity: format!("{nonce:x} {:x}", key_of(&Sha256::digest(order + update))),
        }
    }

    pub(super) fn check(&self, token: &str, cluster: u128, now_ms: u64) -> Result<Confirmation, ApiError> {
        let mut parts = token.split('-');
        let counted_ms = parts.next().and_then(|hex| u64::from_str_radix(hex, 16).ok());
        let nonce = parts.nth(1).and_then(|hex| u128::from_str_radix(hex, 16).ok());

        if let Some((counted_ms, nonce)) = counted_ms.zip(nonce)
            && counted_ms.abs_diff(now_ms) <= BULK_CONFIRM_MS
        {
            let confirmation = self.confirmation(cluster, counted_ms, nonce);
            if confirmation.token == token {
                return Ok(confirmation);
            }
        }
        Err(ApiError::malformed(
            "`confirm` must come from a dry run with the same filter and action in the last hour; repeat the dry run",
        ))
    }
}
