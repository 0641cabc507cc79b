//! A store whose work in the background a test controls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::store::key::Table;
use crate::store::kv::{Kv, KvError, ReadKv, Row, Scanned, Write};

/// A store that may fail or fall behind in the background.
#[derive(Debug)]
pub struct Failing {
    kv: Arc<dyn Kv>,
    /// Makes [`Kv::check`] fail.
    pub has_failed: AtomicBool,
    /// The answer of [`Kv::backlog`].
    pub backlog: AtomicUsize,
    /// Commits wait while a test holds this.
    pub stall: Mutex<()>,
    /// Number of commits that had to wait.
    pub stalled: AtomicUsize,
    /// Number of rows that were asked for, or found by a bounded scan.
    pub rows_read: AtomicUsize,
}

impl Failing {
    /// Healthy at first.
    pub fn new(kv: Arc<dyn Kv>) -> Arc<Self> {
        Arc::new(Self {
            kv,
            has_failed: AtomicBool::new(false),
            backlog: AtomicUsize::new(0),
            stall: Mutex::default(),
            stalled: AtomicUsize::new(0),
            rows_read: AtomicUsize::new(0),
        })
    }
}

impl ReadKv for Failing {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        self.rows_read.fetch_add(1, Ordering::SeqCst);
        self.kv.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        self.kv.scan(table, from, to, limit)
    }

    fn scan_bounded(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Scanned<Row, Bytes>, KvError> {
        let scanned = self.kv.scan_bounded(table, from, to, limit)?;
        self.rows_read.fetch_add(scanned.found.len(), Ordering::SeqCst);
        Ok(scanned)
    }
}

impl Kv for Failing {
    fn commit(&self, writes: Vec<Write>) -> Result<(), KvError> {
        self.stalled.fetch_add(self.stall.is_locked().into(), Ordering::SeqCst);
        drop(self.stall.lock());
        self.kv.commit(writes)
    }

    fn commit_fact(&self, write: Write) -> Result<(), KvError> {
        self.kv.commit_fact(write)
    }

    fn persist(&self) -> std::pin::Pin<Box<dyn Future<Output = Result<(), KvError>> + Send>> {
        self.kv.persist()
    }

    fn check(&self) -> Result<(), KvError> {
        if !self.has_failed.load(Ordering::SeqCst) {
            return self.kv.check();
        }
        Err(KvError::Disk {
            path: "state".into(),
            what: "it failed in the background".into(),
        })
    }

    fn backlog(&self) -> usize {
        self.backlog.load(Ordering::SeqCst)
    }

    fn view(&self) -> Arc<dyn ReadKv> {
        self.kv.view()
    }
}
