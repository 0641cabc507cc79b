//! Opens connections before their runs are due, so that the first callback is on time at the receiver.
//!
//! An idle connection costs the receiver something. So only the first is opened early, which also shows whether the target can be
//! reached. The others follow just in time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use crate::deliver::clients::Clients;
use crate::deliver::failure::Failure;
use crate::deliver::pool::Key;
use crate::deliver::site::Site;
use xcron_types::id::TaskId;

/// An attempt begins this long after its due time at most, if the node is not busy.
const SLACK: Duration = Duration::from_millis(5);
/// A connection that is not used this long after its due time is closed.
const UNUSED: Duration = Duration::from_millis(500);
/// Connections are begun three times as long before their due time as the last one took, and this much more. Each further one adds the
/// work of a handshake.
const MARGIN: Duration = Duration::from_millis(25);
const HANDSHAKE: Duration = Duration::from_millis(1);

/// Attempts that will begin at the same moment, at one target.
#[derive(Clone, Debug)]
pub struct Expected {
    /// One of their tasks, and its URL.
    pub task_id: TaskId,
    pub url: Arc<str>,
    pub connections: usize,
    pub due_in: Duration,
    /// No connection is opened longer than this before the due time.
    pub ahead_max: Duration,
}

/// Ends when the connections are open, or at the first that fails.
pub(super) async fn connect(clients: &Clients, site: &Site, expected: &Expected) -> Result<(), Failure> {
    let (key, due) = (clients.key(site), clients.now() + expected.due_in);
    let until = async |ahead: Duration| sleep(due.saturating_sub(clients.now() + ahead.min(expected.ahead_max))).await;
    until(expected.ahead_max).await;
    let connect_time = if let Some(known) = clients.pool().known_connect_time(&key) {
        known
    } else {
        let began = clients.now();
        open(clients, (&key, site), 1, due).await?;
        clients.now().saturating_sub(began)
    };
    until(3 * connect_time + MARGIN + HANDSHAKE * u32::try_from(expected.connections).unwrap_or(u32::MAX)).await;
    if clients.now() >= due {
        return Ok(());
    }
    open(clients, (&key, site), expected.connections, due).await
}

/// Opens what the target lacks to have `count` connections at `due`. An error if none of them could be opened.
async fn open(clients: &Clients, (key, site): (&Key, &Site), count: usize, due: Duration) -> Result<(), Failure> {
    let places = clients.pool().lacking(key, count, due + SLACK);
    let opening = places.into_iter().map(async |place| {
        let (kept, result) = match clients.open(site, place).await {
            Ok(kept) => (Some(kept), Ok(())),
            Err(failure) => (None, Err(failure)),
        };
        clients.pool().opened(key, kept, due + UNUSED);
        result
    });
    join_all(opening).await.into_iter().reduce(Result::or).unwrap_or(Ok(()))
}
