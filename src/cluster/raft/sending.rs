//! Sends old entries and snapshots to followers that are behind, outside the engine's loop.
//!
//! Owns the pace and the deadlines: few jobs run for one peer at a time, so that new entries do not wait behind much.
//! `replica/catch_up.rs` says which jobs are needed, `install.rs` answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::net::{CallError, Service};
use crate::raft::error::{StartError, refused};
use crate::raft::group::Group;
use crate::raft::library;
use crate::raft::records::LogId;
use crate::raft::replica::{CatchUp, CatchUpKind};
use crate::raft::wire::{self, RaftAnswer, RaftRequest};
use xcron_types::id::{NodeHex, NodeId};
use xcron_types::limits::APPEND_BYTES_MAX;

/// Jobs of one kind that run for one peer at a time.
const JOBS_PER_PEER_MAX: usize = 4;
/// How long the other replica may take to write entries to its disk, before another group has its turn.
const APPEND_DEADLINE: Duration = Duration::from_secs(5);
/// How long one chunk of a snapshot may take, and one report of the progress of its install.
const CALL_DEADLINE: Duration = Duration::from_secs(10);
/// How many times a chunk is sent if it is not answered. A disk may stall for longer than one deadline.
const CHUNK_TRIES: u32 = 3;
/// Pause after a call has failed.
const PAUSE: Duration = Duration::from_millis(500);
/// Further pause if this replica's own rows are damaged.
const DAMAGE_PAUSE: Duration = Duration::from_mins(1);
/// After this many requests in a row without an answer or without progress, the snapshot is sent again.
const REPORTS_WITHOUT_PROGRESS_MAX: u32 = 120;

/// The running jobs of a node. They end with this value.
#[derive(Default)]
pub(super) struct Jobs {
    running: JoinSet<()>,
    places: BTreeMap<(NodeId, CatchUpKind), Arc<Semaphore>>,
}

impl Jobs {
    pub fn start(
        &mut self,
        group: Group,
        CatchUp {
            term, to, kind, ended, ..
        }: CatchUp,
    ) {
        while self.running.try_join_next().is_some() {}
        self.places.retain(|_, places| Arc::strong_count(places) > 1);
        let new = || Arc::new(Semaphore::new(JOBS_PER_PEER_MAX));
        let places = self.places.entry((to, kind)).or_insert_with(new).clone();
        let sender = Sender { group, term, to };
        let work = async move {
            let _place = places.acquire().await;
            match kind {
                CatchUpKind::Entries => sender.entries().await,
                CatchUpKind::Snapshot => sender.snapshot().await,
            }
        };
        self.running.spawn(async move {
            tokio::select! {
                biased;
                _ = ended => {}
                () = work => {}
            }
        });
    }
}

/// The leader of a group in one term, and one of its followers.
struct Sender {
    group: Group,
    term: u64,
    to: NodeId,
}

impl Sender {
    async fn entries(&self) {
        match self.fetch().await {
            // The replica ends the job when the follower has them.
            Ok(()) => sleep(APPEND_DEADLINE).await,
            Err(error) => self.group.parts().failure.report(error.to_string()),
        }
    }

    async fn fetch(&self) -> Result<(), StartError> {
        let (parts, id) = (self.group.parts(), self.group.id());
        let Some(lacking) = self.group.with(|replica| replica.lacking(self.to)) else {
            return Ok(());
        };
        let (wal, first, end) = (parts.wal.clone(), lacking.start, lacking.end);
        let read = match wal.recent(id.0, first, end, APPEND_BYTES_MAX) {
            Some(recent) => Ok(recent),
            None => {
                parts
                    .blocking
                    .run(move || wal.read(id.0, first, end, APPEND_BYTES_MAX))
                    .await
            }
        };
        let entries = library::entries(first, read.map_err(refused(id))?).map_err(refused(id))?;
        self.group
            .with(|replica| replica.send_fetched(self.to, self.term, entries));
        Ok(())
    }

    async fn snapshot(&self) {
        let sent = self.send_snapshot().await;
        if let Err(error) = &sent {
            tracing::debug!(node = %NodeHex(self.to), group = self.group.id().0, error, "failed to install snapshot");
            sleep(PAUSE).await;
        }
        self.group
            .with(|replica| replica.snapshot_sent(self.to, self.term, sent.ok()));
    }

    async fn send_snapshot(&self) -> Result<LogId, String> {
        let (parts, machine) = (self.group.parts(), self.group.machine().clone());
        let began = parts.clock.monotonic();
        self.group.flush().await;
        let taken = parts.blocking.run(move || machine.snapshot()).await;
        let (snapshot, last) = taken.ok_or("this replica is closed")?;
        let mut chunks = snapshot.chunks();
        loop {
            let (chunk, rest) = parts.blocking.run(move || (chunks.next_chunk(), chunks)).await;
            chunks = rest;
            // The follower installs nothing without the last chunk.
            if let Some(fault) = chunks.fault() {
                self.group.0.shared.demand.add(self.group.id());
                sleep(DAMAGE_PAUSE).await;
                return Err(fault);
            }
            let chunk = chunk.map_err(|error| error.to_string());
            match chunk.inspect_err(|error| parts.failure.report(error))? {
                Some(chunk) => self.send_chunk(chunk).await?,
                None => break,
            }
        }
        self.installed(last).await?;
        parts.metrics.snapshots_sent.inc();
        parts
            .metrics
            .snapshot
            .observe(parts.clock.monotonic().saturating_sub(began));
        Ok(last)
    }

    /// Sends one chunk, and repeats it if it is not answered. The receiver ignores a chunk that it already has.
    async fn send_chunk(&self, chunk: Bytes) -> Result<(), String> {
        let (bytes, request) = (chunk.len(), RaftRequest::Chunk(chunk));
        for _ in 0..CHUNK_TRIES {
            match self.ask(&request).await {
                Ok(RaftAnswer::Stored) => {
                    self.group.parts().metrics.snapshot_bytes.add(bytes as u64);
                    return Ok(());
                }
                Err(CallError::Unknown(_)) => {}
                refused => return Err(format!("{refused:?}")),
            }
        }
        Err("no response to a snapshot chunk".into())
    }

    /// Waits until the other node has installed the snapshot, as long as it makes progress. Sending it again would take as long
    /// again.
    async fn installed(&self, last: LogId) -> Result<(), String> {
        let (mut done, mut without_progress) = (0, 0);
        while without_progress < REPORTS_WITHOUT_PROGRESS_MAX {
            without_progress += 1;
            match self.ask(&RaftRequest::Install { term: self.term, last }).await {
                Ok(RaftAnswer::Installed) => return Ok(()),
                Ok(RaftAnswer::Installing(pieces)) if pieces != done => (done, without_progress) = (pieces, 0),
                Ok(RaftAnswer::Installing(_)) => {}
                Ok(refused) => return Err(format!("{refused:?}")),
                // The other node may be restarting. It then finishes the install at its start.
                Err(_) => sleep(PAUSE).await,
            }
        }
        Err("snapshot installation stalled".into())
    }

    async fn ask(&self, request: &RaftRequest) -> Result<RaftAnswer, CallError> {
        let request = wire::encode_request(self.group.id(), request);
        let answer = self
            .group
            .parts()
            .call
            .call(self.to, Service::Raft, request, CALL_DEADLINE)
            .await?;
        wire::decode_answer(&answer).map_err(|error| CallError::Unknown(error.to_string()))
    }
}
