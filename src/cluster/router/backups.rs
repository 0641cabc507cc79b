//! The views of groups that backups are reading on this node, and the cursor that leads to one.
//!
//! A view is taken at the group's leader. It stays on that node, whoever leads later.

pub(super) mod requests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::raft::{Group, Groups};
use crate::router::refusal::Refusal;
use xcron_storage::store::BackupView;
use xcron_types::id::{GroupId, NodeId};

/// Most views on one node. A backup has one at a time.
const VIEWS_MAX: usize = 16;
/// A view is dropped if its next part is not asked for within this time, so that the store can free old rows.
const VIEW_KEPT: Duration = Duration::from_mins(1);

/// Where the next part of a group is. Sent between nodes: frozen.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupCursor {
    pub(super) node: NodeId,
    group: GroupId,
    log_index: u64,
    /// Tells backups apart that read the same part.
    number: u64,
    from: Vec<u8>,
}

impl BackupCursor {
    pub fn text(&self) -> String {
        URL_SAFE_NO_PAD.encode(postcard::to_vec(self).expect("plain structs encode into memory"))
    }

    pub fn parse(text: &str) -> Option<Self> {
        postcard::from_bytes(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
    }
}

/// An encoded `BackupPart`, and the way to the next one of its group.
pub type BackupPage = (Bytes, Option<BackupCursor>);

/// Each view waits under the cursor of its next part.
#[derive(Default)]
pub struct BackupViews {
    views: Arc<Mutex<BTreeMap<BackupCursor, BackupView>>>,
    cursors: AtomicU64,
}

impl BackupViews {
    pub(super) async fn first(&self, groups: &Groups, group: &Group) -> Result<BackupPage, Refusal> {
        let view = group.backup_view().await.ok_or(Refusal::NotLeader(None))?;
        self.read(groups, view, Vec::new()).await
    }

    pub(super) async fn next(&self, groups: &Groups, cursor: &BackupCursor) -> Result<BackupPage, Refusal> {
        let view = self.views.lock().remove(cursor).ok_or(Refusal::NotLeader(None))?;
        self.read(groups, view, cursor.from.clone()).await
    }

    /// The view that has waited longest makes room: its backup was probably abandoned. If not, it reads the group again.
    fn keep(&self, cursor: BackupCursor, view: BackupView) {
        let mut views = self.views.lock();
        views.insert(cursor, view);
        if views.len() > VIEWS_MAX {
            let oldest = views.keys().map(|cursor| cursor.number).min();
            views.retain(|cursor, _| Some(cursor.number) != oldest);
        }
    }

    async fn read(&self, groups: &Groups, view: BackupView, from: Vec<u8>) -> Result<BackupPage, Refusal> {
        let read = move || view.part(&from).map(|part| (part.encode(), part.next, view));
        let (part, next, view) = groups.blocking().run(read).await?;
        let next = next.map(|from| BackupCursor {
            node: groups.node(),
            group: view.head.group,
            log_index: view.head.log_index,
            number: self.cursors.fetch_add(1, Ordering::Relaxed),
            from,
        });
        if let Some(cursor) = next.clone() {
            self.keep(cursor.clone(), view);
            let views = Arc::downgrade(&self.views);
            tokio::spawn(async move {
                tokio::time::sleep(VIEW_KEPT).await;
                drop(views.upgrade().and_then(|views| views.lock().remove(&cursor)));
            });
        }
        Ok((part.into(), next))
    }
}
