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

thread_local! {
    static LAST_TASK_ID: RefCell<Option<(Vec<u8>, Hash)>> = const { RefCell::new(None) };
}

/// Hashes a task's id. The audit log, the router and the decision each need the key of a request's task, one right
/// after the other, so each thread remembers its last result.
pub(super) fn of_task_id(id: &[u8]) -> Hash {
    LAST_TASK_ID.with_borrow_mut(|last| {
        if let Some((last_id, hash)) = last
            && last_id == id
        {
            return *hash;
        }

        let mut hasher = Hasher::new();
        hasher.update(id);

        let (last_id, hash) = last.get_or_insert_default();
        id.clone_into(last_id);
        *hash = hasher.finish();
        *hash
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
