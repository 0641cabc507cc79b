//! Public functions of earlier releases that the product no longer calls.

use std::path::Path;

use crate::store::KvError;
use crate::store::fjall_kv::{FjallKv, StoreMemory};

impl FjallKv {
    /// Like [`Self::open_sized`], with each memtable as large as the cache, up to 64 MiB.
    pub fn open(path: &Path, cache_bytes: u64, tables_open_max: u32) -> Result<Self, KvError> {
        Self::open_sized(path, StoreMemory::of_cache(cache_bytes), tables_open_max)
    }
}
