//! Installs a snapshot that another node has sent, and reports the progress to the sender. A large snapshot is
//! therefore not sent again only because its install takes long.
//!
//! The sender repeats its request until the install has finished (`sending.rs`). The first request starts the install,
//! which continues even if no request is waiting. Each request is answered after one second at the latest.
//!
//! An install may take any length of time: the sender restarts it only after two minutes without progress.
//!
//! An install resets the low-water mark of the due index. Nothing raises the mark until the install ends, because it
//! could pass rows that are not yet written.
//!
//! Installs and other long work run on three dedicated threads, since other work may fill tokio's blocking pool.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::raft::group::Group;
use crate::raft::groups::Groups;
use crate::raft::installs::{Result, Wanted};
use crate::raft::records::AppliedPosition;
use crate::raft::replica::Replica;
use crate::raft::wire::RaftAnswer;
use xcron_storage::store::Inbox;

/// How long a request waits for the install before it is answered with the progress.
const REPORT_EVERY: Duration = Duration::from_secs(1);

impl Groups {
    /// Answers a request to install the snapshot that was sent before it.
    pub(super) async fn install(&self, group: &Group, wanted: Wanted) -> RaftAnswer {
        let id = group.id();
        let begin = || {
            let (done, result) = watch::channel(None);
            let work = install(group.clone(), self.inbox().clone(), wanted.clone());
            tokio::spawn(async move { done.send_replace(Some(work.await)) });
            result
        };
        let Some(mut result) = self.0.installs.follow(id, &wanted, begin) else {
            return RaftAnswer::Failed("another snapshot of this group is being installed; retry".into());
        };
        let ended = tokio::time::timeout(REPORT_EVERY, result.wait_for(Option::is_some)).await;
        match ended {
            Err(_) => RaftAnswer::Installing(self.inbox().progress(id).unwrap_or(0)),
            Ok(Err(_)) => RaftAnswer::Failed("snapshot installation was interrupted: resend the snapshot".into()),
            Ok(Ok(result)) => match result.clone() {
                None => unreachable!("waited for"),
                Some(Ok(())) => RaftAnswer::Installed,
                Some(Err(what)) => RaftAnswer::Failed(what),
            },
        }
    }
}

async fn install(group: Group, inbox: Arc<Inbox>, Wanted { from, term, last }: Wanted) -> Result {
    let (id, parts) = (group.id(), group.parts());
    let snapshot = match parts.blocking.run(move || inbox.finish(id, from)).await {
        Ok(snapshot) => snapshot,
        // This node was restarted during the install, and has finished the install at its start.
        Err(_) if group.with(|replica| replica.has(last)) => return Ok(()),
        Err(error) => return Err(error.to_string()),
    };
    // The sender may have started a newer snapshot, whose install request has not arrived yet.
    let position = AppliedPosition::decode(&snapshot.meta.applied).map_err(|error| error.to_string())?;
    if position.applied != last {
        return Err("the request does not match the received snapshot: resend the snapshot".into());
    }
    if !group.with(|replica| replica.begin_install(from, term, last))? {
        let spools = parts.spools.clone();
        return parts
            .blocking
            .run(move || spools.remove(id))
            .await
            .map_err(|error| error.to_string());
    }
    let installed = group.machine().install(&snapshot, &parts.blocking).await;
    installed
        .map_err(|error| error.to_string())
        .inspect_err(|error| parts.failure.report(error))?;
    group.with(Replica::end_install);
    Ok(())
}
