//! Keeps a copy of the cluster's directory on every node, and sends edits to its leader.
//!
//! A node with a replica of it reads its own, and asks the leader from time to time: only then is it sure to know the latest edits.
//! The directory is sent only if it has changed.
//! Creating and reading tasks never wait for the directory. A starting node fires nothing until it has read it once.

pub(super) mod requests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;

use self::requests::{EditDirectoryAt, ReadDirectory, ReadDirectoryAfter, ReadNewestDirectory};
use crate::peer::BoxFuture;
use crate::router::call::Router;
use crate::router::turns::EditQueues;
use crate::router::{CallResult, Failed, NotDone};
use xcron_core::directory::{Denied, Directory, Edit};
use xcron_core::intent::Rejection;
use xcron_runtime::clock::Clock;
use xcron_types::id::Namespace;
use xcron_types::limits::DIRECTORY_OUTDATED_MS;

mod age;

pub use age::DirectoryAge;

/// How often a node reads the directory.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often it asks the leader, in milliseconds.
const CONFIRM_MS: u64 = 10_000;
/// For so long a starting node asks for the newest directory, in milliseconds: its own replica may lack what has changed while it was
/// down. Then any replica will do.
const FIRST_MS: u64 = 3_000;
/// How often it asks in this time.
const FIRST_INTERVAL: Duration = Duration::from_millis(50);
/// How often an edit is tried while other edits of the same thing come first.
const EDIT_TRIES_MAX: u32 = 100;

const _: () = assert!(CONFIRM_MS * 2 < DIRECTORY_OUTDATED_MS);

/// The directory as this node knows it; `None` until it was read once.
pub type KnownDirectory = watch::Receiver<Option<Arc<Directory>>>;

/// The API's access to the directory.
pub trait DirectoryCalls: Send + Sync + 'static {
    /// Changes the directory. Repeating an edit is a success. It is rejected if the name has something else, or there is no room for more.
    fn edit(&self, edit: Edit) -> BoxFuture<'_, CallResult<()>>;

    /// Changes the directory for a token of one namespace, if [`Directory::allows`] it.
    fn edit_for<'a>(&'a self, team: &'a Namespace, edit: Edit) -> BoxFuture<'a, CallResult<Result<(), Denied>>> {
        Box::pin(async move {
            match self.known().ok_or_else(no_leader)?.allows(team.as_str(), &edit) {
                Ok(()) => self.edit(edit).await.map(Ok),
                denied => Ok(denied),
            }
        })
    }

    /// Makes an edit that was computed from the directory `seen`, within the share of `team` if there is one. It is
    /// rejected as outdated if its subject may have changed since, so that it cannot undo that change.
    fn edit_if_unchanged<'a>(
        &'a self,
        team: Option<&'a Namespace>,
        edit: Edit,
        _seen: &'a Directory,
    ) -> BoxFuture<'a, CallResult<Result<(), Denied>>> {
        match team {
            Some(team) => self.edit_for(team, edit),
            None => Box::pin(async move { self.edit(edit).await.map(Ok) }),
        }
    }

    /// The directory as this node knows it, usually not older than a second.
    fn known(&self) -> Option<Arc<Directory>>;

    /// The directory with every edit that was acknowledged before, on any node.
    fn newest(&self) -> BoxFuture<'_, CallResult<Arc<Directory>>> {
        Box::pin(std::future::ready(self.known().ok_or_else(no_leader)))
    }

    /// Whether the leader of the directory has answered within [`DIRECTORY_STALE_MS_MAX`](xcron_types::limits::DIRECTORY_STALE_MS_MAX).
    fn is_confirmed(&self) -> bool;
}

/// This node's copy of the directory.
pub struct DirectoryFollower {
    router: Arc<Router>,
    clock: Arc<dyn Clock>,
    known: watch::Sender<Option<Arc<Directory>>>,
    age: DirectoryAge,
    /// By the namespace of the token that edits.
    turns: EditQueues,
}

impl DirectoryFollower {
    pub fn new(router: Arc<Router>, clock: Arc<dyn Clock>) -> Self {
        Self {
            router,
            age: DirectoryAge::new(clock.clone()),
            clock,
            known: watch::Sender::new(None),
            turns: EditQueues::default(),
        }
    }

    pub fn age(&self) -> DirectoryAge {
        self.age.clone()
    }

    /// The directory, now and after each change.
    pub fn watch(&self) -> KnownDirectory {
        self.known.subscribe()
    }

    /// Keeps the copy up to date. Runs until it is dropped.
    pub async fn follow(self: Arc<Self>) {
        // Boxed, because the whole future would be too deep for the compiler.
        let first = Box::pin(async {
            while !self.confirm().await {
                tokio::time::sleep(FIRST_INTERVAL).await;
            }
        });
        // Callbacks wait for this.
        let _ = tokio::time::timeout(Duration::from_millis(FIRST_MS), first).await;
        let mut was_outdated = false;
        loop {
            let may_wait = self.known.borrow().is_some();
            let is_confirmed = may_wait && !self.age.is_within(CONFIRM_MS) && self.confirm().await;
            if !is_confirmed {
                self.read(false).await;
            }
            let is_outdated = self.age.ms() >= DIRECTORY_OUTDATED_MS;
            match (std::mem::replace(&mut was_outdated, is_outdated), is_outdated) {
                (false, true) => tracing::warn!(
                    age_secs = self.age.ms() / 1_000,
                    "the directory leader is not responding; this node's cached directory may be stale and miss token \
                     revocations, pauses and quotas"
                ),
                (true, false) => tracing::info!("this node's cached directory is up to date again"),
                _ => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads the directory, if possible only a later revision than this node's. `false` if there was no response.
    async fn read(&self, from_leader: bool) -> bool {
        let router = &self.router;
        let read = match self.known() {
            Some(known) => router.call(ReadDirectoryAfter(known.revision, from_leader)).await,
            None if from_leader => router.call(ReadNewestDirectory()).await,
            None => router.call(ReadDirectory()).await,
        };
        read.map(|newer| newer.map(|newer| self.learn(newer))).is_ok()
    }

    /// Reads the directory from its leader. `false` if there was no answer.
    async fn confirm(&self) -> bool {
        let asked_ms = self.clock.monotonic_ms();
        if !self.read(true).await {
            return false;
        }
        self.age.confirm(asked_ms);
        true
    }

    /// Sends an edit that was decided on this `revision`, and reads the result. `is_wanted` says whether it is still to be made on a
    /// later one.
    async fn send(&self, edit: &Edit, revision: u64, is_wanted: impl Fn(&Directory) -> bool) -> CallResult<()> {
        self.send_in_order(edit, revision, is_wanted).await?;
        // Who has made a token on this node can use it here at once.
        self.confirm().await;
        Ok(())
    }

    /// A call that is sent again may arrive a second time much later, from a link that was cut. So it names the revision that it is
    /// for, and cannot undo a later edit.
    async fn send_in_order(
        &self,
        edit: &Edit,
        mut revision: u64,
        is_wanted: impl Fn(&Directory) -> bool,
    ) -> CallResult<()> {
        for tries in 0..EDIT_TRIES_MAX {
            match self.router.call(EditDirectoryAt(edit.clone(), revision)).await {
                Ok(Some(newest)) if is_wanted(&newest) => {
                    revision = newest.revision;
                    self.learn(newest);
                }
                // The new revision may have come from an earlier try.
                Err(Failed::NotDone(_)) if tries > 0 => break,
                reply => return reply.map(drop),
            }
        }
        Err(Failed::Unknown)
    }

    /// A replica that lags shows an older revision.
    fn learn(&self, read: Directory) {
        self.known.send_if_modified(|known| {
            let is_newer = known.as_ref().is_none_or(|known| known.revision < read.revision);
            if is_newer {
                *known = Some(Arc::new(read));
            }
            is_newer
        });
    }
}

fn no_leader() -> Failed {
    Failed::NotDone(NotDone::Unavailable(
        "the directory leader is not responding".to_owned(),
    ))
}

impl DirectoryCalls for DirectoryFollower {
    fn edit(&self, edit: Edit) -> BoxFuture<'_, CallResult<()>> {
        Box::pin(async move {
            let _turn = self.turns.take(None, &edit).await;
            let revision = self.known().map_or(0, |known| known.revision);
            self.send(&edit, revision, |_| true).await
        })
    }

    fn edit_for<'a>(&'a self, team: &'a Namespace, edit: Edit) -> BoxFuture<'a, CallResult<Result<(), Denied>>> {
        Box::pin(async move {
            let _turn = self.turns.take(Some(team.as_str()), &edit).await;
            // The share is checked against the newest revision. Other nodes may each add one entry in the meantime.
            let known = self.newest().await?;
            if let Err(denied) = known.allows(team.as_str(), &edit) {
                return Ok(Err(denied));
            }
            // If the token is gone by then, its name may belong to another namespace.
            let is_wanted = |later: &Directory| !edit.is_revocation() || later.allows(team.as_str(), &edit).is_ok();
            self.send(&edit, known.revision, is_wanted).await.map(Ok)
        })
    }

    fn edit_if_unchanged<'a>(
        &'a self,
        team: Option<&'a Namespace>,
        edit: Edit,
        seen: &'a Directory,
    ) -> BoxFuture<'a, CallResult<Result<(), Denied>>> {
        Box::pin(async move {
            let _turn = self.turns.take(team.map(Namespace::as_str), &edit).await;
            if let Some(team) = team
                && let Err(denied) = self.newest().await?.allows(team.as_str(), &edit)
            {
                return Ok(Err(denied));
            }

            let is_outdated = AtomicBool::new(false);
            let give_up = |_: &Directory| {
                is_outdated.store(true, Ordering::Relaxed);
                false
            };
            self.send(&edit, seen.revision, give_up).await?;

            if is_outdated.into_inner() {
                return Err(Failed::Rejected(Rejection::Outdated { revision: 0 }));
            }
            Ok(Ok(()))
        })
    }

    fn known(&self) -> Option<Arc<Directory>> {
        self.known.borrow().clone()
    }

    fn newest(&self) -> BoxFuture<'_, CallResult<Arc<Directory>>> {
        Box::pin(async move {
            let is_confirmed = self.confirm().await;
            self.known().filter(|_| is_confirmed).ok_or_else(no_leader)
        })
    }

    fn is_confirmed(&self) -> bool {
        self.age.accepts_tokens()
    }
}
