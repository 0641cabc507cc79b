//! The calls for alerts: rules go to every group, and events to the home of their namespace, which knows how its channels fare.

use serde::{Deserialize, Serialize};

use crate::peer::BoxFuture;
use crate::router::CallResult;
use xcron_core::alert::rows::{Delivery, KeptMessage};
use xcron_core::auxiliary::{AuxKey, AuxRow};
use xcron_core::directory::Directory;
use xcron_core::op::alert::AlertOp;
use xcron_storage::store::{GroupStore, StoreError};
use xcron_types::id::GroupId;

/// Rows that are read without a pause.
const ROWS_AT_ONCE: usize = 64;

/// The API's access to alerts.
pub trait AlertCalls: Send + Sync + 'static {
    /// Gives every group the rules of this directory, and returns the groups that may lack them. Their leaders fetch them later.
    fn spread_rules<'a>(&'a self, directory: &'a Directory) -> BoxFuture<'a, Vec<GroupId>>;

    /// One entry for each rule of the namespace and each of its channels, from the rule's first event on.
    fn deliveries<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, CallResult<Vec<Delivery>>>;

    /// The unsent messages of a rule, and the latest ones that it has sent.
    fn messages<'a>(&'a self, namespace: &'a str, rule: &'a str) -> BoxFuture<'a, CallResult<Vec<KeptMessage>>>;
}

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AlertsCall {
    Propose(GroupId, Box<AlertOp>),
    /// Of a namespace.
    Deliveries(String),
    Messages {
        namespace: String,
        rule: String,
    },
}

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AlertsReply {
    Applied { is_done: bool },
    Deliveries(Vec<Delivery>),
    Messages(Vec<KeptMessage>),
}

impl AlertsCall {
    /// Whether a missing response leaves the result unknown.
    pub(super) fn is_write(&self) -> bool {
        matches!(self, Self::Propose(..))
    }
}

/// All rows of a kind that begin with `prefix`. Only for kinds with a few rows for each rule or namespace.
pub async fn alert_rows<R: AuxRow>(store: &GroupStore, prefix: &[u8]) -> Result<Vec<(AuxKey, R)>, StoreError> {
    let (mut rows, mut from) = (Vec::new(), Vec::new());
    loop {
        let part = store.rows_bounded::<R>(prefix, &from, ROWS_AT_ONCE)?;
        let last = part.found.last().filter(|_| part.found.len() == ROWS_AT_ONCE);
        let next = last.map(|(key, _)| [&key.order[..], &key.home.0, &[0]].concat());
        rows.extend(part.found);
        match next.or(part.stopped_at) {
            Some(next) => from = next,
            None => return Ok(rows),
        }
        tokio::task::yield_now().await;
    }
}
