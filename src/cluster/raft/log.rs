//! One group's log on the node's shared log stream, as the library reads it.
//!
//! Terms and changes of members are kept in memory, so after [`Log::open`] nothing here waits for the disk. Owned by a replica.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raft_rs::eraftpb::{Entry, HardState, Snapshot};
use raft_rs::{GetEntriesContext, RaftState, Storage};
use tokio::sync::oneshot;

use crate::raft::error::{StartError, refused};
use crate::raft::library;
use crate::raft::records::{self, AppliedPosition, Configuration, Content, EntryRecord, LogId, Vote};
use xcron_core::stored::RecordError;
use xcron_storage::store::StoreError;
use xcron_storage::wal::{Done, Wal, WalError};
use xcron_types::id::{GroupId, NodeId};
use xcron_types::limits::APPEND_BYTES_MAX;

#[derive(Clone, Debug)]
pub(super) struct Log {
    wal: Wal,
    group: GroupId,
    /// The vote and the commit index that were saved last.
    pub vote: Vote,
    pub commit: u64,
    /// The entries after `purged` up to `last` are there.
    pub purged: LogId,
    pub last: LogId,
    /// The terms from `purged` on, by the index of their first entry.
    terms: BTreeMap<u64, u64>,
    /// The committed members, and the later changes with their indexes.
    pub members: Configuration,
    changes: VecDeque<(u64, Configuration)>,
    /// Bytes that were appended since the last purge.
    pub grown_bytes: usize,
    /// The library gets no entries before this index, except for `fetched`. So `sending.rs` sets the pace of a catch-up.
    pub recent_from: u64,
    pub fetched: Vec<Entry>,
    /// Most entries in one message.
    pub message_entries: u64,
}

/// For a write that nothing waits for. A failure stops the whole stream, which reports it.
fn unwatched() -> Done {
    Box::new(drop)
}

impl Log {
    /// Reads the log of a group whose store is at `position`. Changes nothing. Blocks.
    pub fn open(wal: &Wal, group: GroupId, position: &AppliedPosition) -> Result<Self, StartError> {
        let stored = wal.group(group.0);
        let purged: LogId = read_or_default(group, "purge mark", stored.purged.map(|(_, mark)| mark))?;
        let applied = position.applied.index;
        if applied < purged.index {
            return Err(StartError::StateBehindLog {
                group,
                applied,
                purged: purged.index,
            });
        }
        let mut log = Self {
            wal: wal.clone(),
            group,
            vote: read_or_default(group, "vote", stored.vote)?,
            commit: read_or_default(group, "commit index", stored.committed)?,
            purged,
            last: purged,
            terms: [(purged.index, purged.term)].into(),
            members: position.members.clone(),
            changes: VecDeque::new(),
            grown_bytes: 0,
            recent_from: 0,
            fetched: Vec::new(),
            message_entries: 1,
        };
        let last = stored.last_index.unwrap_or(purged.index);
        while log.last.index < last {
            let read = wal.read(group.0, log.last.index + 1, last + 1, APPEND_BYTES_MAX);
            for bytes in read.map_err(refused(group))? {
                log.note(&bytes).map_err(|error| StoreError::Record { group, error })?;
            }
        }
        log.changes.retain(|(index, _)| *index > applied);
        // The saved commit index may be old. But the first entry is always committed, and a change of members is only proposed
        // when the one before is committed. A replica that is two changes behind could be elected beside the true leader.
        let proven = log.changes.iter().rev().nth(1).map_or(1, |(index, _)| *index);
        log.commit = log.commit.max(proven).max(applied).min(last);
        while log.commit_change(log.commit).is_some() {}
        Ok(log)
    }

    /// Takes note of the next entry.
    fn note(&mut self, bytes: &[u8]) -> Result<(), RecordError> {
        let EntryRecord { term, content } = EntryRecord::decode(bytes)?;
        let index = self.last.index + 1;
        if term != self.last.term {
            self.terms.insert(index, term);
        }
        if let Content::Members(members) = content {
            self.changes.push_back((index, members));
        }
        self.last = LogId { term, index };
        self.grown_bytes += bytes.len();
        Ok(())
    }

    /// The id of an entry from `purged` to `last`.
    fn id(&self, index: u64) -> LogId {
        let term = self.terms.range(..=index).next_back().map_or(0, |(_, term)| *term);
        LogId { term, index }
    }

    /// Whether the log goes on from this entry. It does not after the install of a snapshot.
    pub fn continues(&self, id: LogId) -> bool {
        id.index <= self.last.index && self.id(id.index) == id
    }

    /// The members after the last change, which may not be committed yet.
    pub(crate) fn newest_members(&self) -> &Configuration {
        self.changes.back().map_or(&self.members, |(_, members)| members)
    }

    pub(crate) fn has_open_change(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Makes the next change up to the index `commit` the current members. Returns the members before it.
    pub(crate) fn commit_change(&mut self, commit: u64) -> Option<Configuration> {
        let (_, members) = self.changes.pop_front_if(|(index, _)| *index <= commit)?;
        Some(std::mem::replace(&mut self.members, members))
    }

    /// Writes valid entries from the index `first` on. They replace all that were there.
    pub fn append(&mut self, first: u64, entries: Vec<Bytes>, done: Done) {
        if first <= self.last.index {
            self.wal.truncate(self.group.0, first, unwatched());
            self.terms.split_off(&first);
            self.changes.retain(|(index, _)| *index < first);
            self.last = self.id(first - 1);
        }
        for entry in &entries {
            self.note(entry)
                .expect("it was encoded here, or decoded when it arrived");
        }
        self.wal.append(self.group.0, first, entries, done);
    }

    /// `done` also means that all earlier writes are on disk.
    pub fn save_vote(&mut self, vote: Vote, done: Done) {
        self.vote = vote;
        self.wal.save_vote(self.group.0, records::encode(&vote), done);
    }

    /// Saves the index of a committed entry that was appended. It causes no sync.
    pub(crate) fn save_commit(&mut self, commit: u64) {
        if commit > self.commit {
            self.commit = commit;
            self.wal.save_committed(self.group.0, records::encode(&commit));
        }
    }

    /// Saves the vote. The future completes when it is on disk, with all earlier writes.
    pub fn sync(&mut self, vote: Vote) -> impl Future<Output = Result<(), StartError>> + use<> {
        let ((done, synced), group) = (oneshot::channel(), self.group);
        self.save_vote(vote, Box::new(move |result| drop(done.send(result))));
        async move { synced.await.unwrap_or(Err(WalError::Stopped)).map_err(refused(group)) }
    }

    /// Deletes the entries up to `index`. The store must have them on its disk.
    pub fn purge(&mut self, index: u64) {
        if index > self.purged.index {
            self.purged = self.id(index);
            self.terms = self.terms.split_off(&index);
            self.terms.insert(index, self.purged.term);
            self.grown_bytes = 0;
            self.wal
                .purge(self.group.0, index, records::encode(&self.purged), unwatched());
        }
    }

    /// Deletes all entries, and goes on after a snapshot that the store has on its disk.
    pub fn reset(&mut self, position: &AppliedPosition) {
        let id = position.applied;
        self.wal.truncate(self.group.0, id.index, unwatched());
        (self.last, self.commit, self.terms) = (id, id.index, [(id.index, id.term)].into());
        self.members.clone_from(&position.members);
        self.changes.clear();
        self.purge(id.index);
    }

    /// Makes `node` the only member, and commits the whole log, without asking anybody. Only for a new cluster.
    pub async fn found(&mut self, node: NodeId) -> Result<(), StartError> {
        let term = self.vote.term.max(self.last.term) + 1;
        let vote = Vote { term, candidate: node };
        self.save_vote(vote, unwatched());
        let content = Content::Members(Configuration {
            voters: [node].into(),
            ..Configuration::default()
        });
        let entry = records::encode(&EntryRecord { term, content });
        self.append(self.last.index + 1, vec![entry], unwatched());
        self.save_commit(self.last.index);
        while self.commit_change(self.commit).is_some() {}
        self.sync(vote).await
    }
}

fn read_or_default<T>(group: GroupId, what: &'static str, bytes: Option<Bytes>) -> Result<T, StoreError>
where
    T: serde::de::DeserializeOwned + Default,
{
    let read = bytes.map(|bytes| records::decode(what, &bytes)).transpose();
    Ok(read
        .map_err(|error| StoreError::Record { group, error })?
        .unwrap_or_default())
}

impl Storage for Log {
    fn initial_state(&self) -> raft_rs::Result<RaftState> {
        // A power cut may keep an installed snapshot and lose the term in which it came.
        let (term, vote) = (self.vote.term, self.vote.candidate).max((self.last.term, 0));
        let hard = HardState {
            term,
            vote,
            commit: self.commit,
            ..HardState::default()
        };
        Ok(RaftState::new(hard, library::conf_state(&self.members)))
    }

    /// The library takes fewer entries than it has asked for, and also none.
    fn entries(
        &self,
        low: u64,
        high: u64,
        _: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft_rs::Result<Vec<Entry>> {
        if self.fetched.first().is_some_and(|first| first.index == low) {
            return Ok(self.fetched.clone());
        }
        if low < self.recent_from {
            return Ok(Vec::new());
        }
        let high = high.min(low + self.message_entries);
        let recent = self.wal.recent(self.group.0, low, high, APPEND_BYTES_MAX);
        Ok(library::entries(low, recent.unwrap_or_default()).expect("every entry was noted"))
    }

    fn term(&self, index: u64) -> raft_rs::Result<u64> {
        Ok(self.id(index).term)
    }

    fn first_index(&self) -> raft_rs::Result<u64> {
        Ok(self.purged.index + 1)
    }

    fn last_index(&self) -> raft_rs::Result<u64> {
        Ok(self.last.index)
    }

    /// Only makes the library wait for a snapshot. `sending.rs` takes and sends the real one.
    fn snapshot(&self, _: u64, _: u64) -> raft_rs::Result<Snapshot> {
        let mut snapshot = Snapshot::default();
        snapshot.mut_metadata().index = self.purged.index;
        Ok(snapshot)
    }
}
