//! SHA-256 shortened to 128 bits, from which task keys and run ids are made.

use std::cell::RefCell;

use ring::digest::{Context, SHA256};

type Hash = [u8; 16];

/// Uses ring, which is a third faster than sha2 on processors without SHA instructions.
pub(super) struct Hasher(Context);

impl Hasher {
    pub(super) fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub(super) fn finish(self) -> Hash {
        *self.0.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes")
    }
}

#[derive(Default)]
struct CacheEntry {
    id: Vec<u8>,
    hash: Hash,
}

thread_local! {
    static LAST_TASK_ID: RefCell<Option<CacheEntry>> = const { RefCell::new(None) };
}

/// Hashes a task's id. Each thread caches its last result, because one request hashes the same id several times.
pub(super) fn of_task_id(id: &[u8]) -> Hash {
    LAST_TASK_ID.with_borrow_mut(|cache| {
        if let Some(entry) = cache
            && entry.id == id
        {
            return entry.hash;
        }

        let mut hasher = Hasher::new();
        hasher.update(id);

        // Overwrite the entry in place, to reuse the buffer of its id. A thread's first call creates the entry.
        let entry = cache.get_or_insert_default();
        id.clone_into(&mut entry.id);
        entry.hash = hasher.finish();
        entry.hash
    })
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    #[test]
    fn a_hash_does_not_depend_on_the_previous_id() {
        for id in [
            "",
            "order-1",
            "order-1",
            "order-12",
            "order-1",
            "order-2",
            "shop/order-2",
        ] {
            assert_eq!(of_task_id(id.as_bytes()), Sha256::digest(id)[..16], "{id}");
        }
    }
}
