//! Keeps a copy of the cluster's directory on every node, and sends edits to its leader.
//!
//! A node with a replica of it reads its own, and asks the leader from time to time: only then is it sure to know the latest edits.
//! Creating and reading tasks never wait for the directory. A starting node fires nothing until it has read it once.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::clock::Clock;
use crate::core::directory::{Directory, Edit};
use crate::core::release::SECOND;
use crate::id::GroupId;
use crate::limits::DIRECTORY_STALE_MS_MAX;
use crate::peer::BoxFuture;
use crate::router::call::Router;
use crate::router::wire::{GroupCall, GroupReply};
use crate::router::{CallResult, Failed};

/// How often a node reads the directory.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often it asks the leader, in milliseconds.
const CONFIRM_MS: u64 = 30_000;
/// For so long a starting node asks for the newest directory, in milliseconds: its own replica may lack what has changed while it was
/// down. Then any replica will do.
const FIRST_MS: u64 = 3_000;
/// How often it asks in this time.
const FIRST_INTERVAL: Duration = Duration::from_millis(50);
/// How often an edit is tried while those of other nodes come first.
const EDIT_TRIES_MAX: u32 = 100;

const _: () = assert!(CONFIRM_MS * 2 < DIRECTORY_STALE_MS_MAX);

/// The directory as this node knows it; `None` until it was read once.
pub type KnownDirectory = watch::Receiver<Option<Arc<Directory>>>;

/// The API's access to the directory.
pub trait DirectoryCalls: Send + Sync + 'static {
    /// Changes the directory. Repeating an edit is a success. It is rejected if the name has something else, or there is no room for more.
    fn edit(&self, edit: Edit) -> BoxFuture<'_, CallResult<()>>;

    /// The directory as this node knows it, usually not older than a second.
    fn known(&self) -> Option<Arc<Directory>>;

    /// Whether the leader of the directory has answered within [`DIRECTORY_STALE_MS_MAX`].
    fn is_confirmed(&self) -> bool;
}

/// This node's copy of the directory.
pub struct DirectoryFollower {
    router: Arc<Router>,
    clock: Arc<dyn Clock>,
    known: watch::Sender<Option<Arc<Directory>>>,
    /// When a question was sent that the leader has answered, by the monotonic clock.
    confirmed_ms: Mutex<Option<u64>>,
    /// The edits of one node take turns, so that they do not make each other try again.
    editing: tokio::sync::Mutex<()>,
}

impl DirectoryFollower {
    pub fn new(router: Arc<Router>, clock: Arc<dyn Clock>) -> Self {
        Self {
            router,
            clock,
            known: watch::Sender::new(None),
            confirmed_ms: Mutex::new(None),
            editing: tokio::sync::Mutex::default(),
        }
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
        loop {
            let may_wait = self.known.borrow().is_some();
            let is_confirmed = may_wait && self.is_older_than(CONFIRM_MS) && self.confirm().await;
            if !is_confirmed {
                let read = self.router.ask_any(GroupId::DIRECTORY, &GroupCall::ReadDirectory).await;
                if let Ok(GroupReply::Directory(read)) = read {
                    self.learn(read);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads the directory from its leader. `false` if there was no answer.
    async fn confirm(&self) -> bool {
        let asked_ms = self.clock.monotonic_ms();
        let read = self
            .router
            .search(GroupId::DIRECTORY, &GroupCall::ReadNewestDirectory)
            .await;
        let Ok(GroupReply::Directory(read)) = read else {
            return false;
        };
        self.learn(read);
        *self.confirmed_ms.lock() = Some(asked_ms);
        true
    }

    /// A call that is sent again may arrive a second time much later, from a link that was cut. So it names the revision that it is
    /// for, and cannot undo a later edit.
    async fn edit_in_order(&self, edit: &Edit) -> CallResult<GroupReply> {
        let _turn = self.editing.lock().await;
        for tries in 0..EDIT_TRIES_MAX {
            let revision = self.known().map_or(0, |known| known.revision);
            let call = GroupCall::EditAt(edit.clone(), revision);
            match self.router.search(GroupId::DIRECTORY, &call).await {
                Ok(GroupReply::Directory(newest)) => self.learn(newest),
                // The new revision may have come from an earlier try.
                Err(Failed::NotDone(_)) if tries > 0 => break,
                reply => return reply,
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

    fn is_older_than(&self, age_ms: u64) -> bool {
        let confirmed_ms = *self.confirmed_ms.lock();
        confirmed_ms.is_none_or(|confirmed_ms| self.clock.monotonic_ms() >= confirmed_ms + age_ms)
    }
}

impl DirectoryCalls for DirectoryFollower {
    fn edit(&self, edit: Edit) -> BoxFuture<'_, CallResult<()>> {
        Box::pin(async move {
            let reply = if self.router.release() >= SECOND {
                self.edit_in_order(&edit).await
            } else {
                self.router.search(GroupId::DIRECTORY, &GroupCall::Edit(edit)).await
            };
            match reply? {
                // Who has made a token on this node can use it here at once.
                GroupReply::Edited => drop(self.confirm().await),
                _ => return Err(Failed::Unknown),
            }
            Ok(())
        })
    }

    fn known(&self) -> Option<Arc<Directory>> {
        self.known.borrow().clone()
    }

    fn is_confirmed(&self) -> bool {
        !self.is_older_than(DIRECTORY_STALE_MS_MAX)
    }
}
