//! The names by which the SDKs mark the tasks of transactional timers (doc/design/timers.md).

use sha2::{Digest, Sha256};

use crate::common::Label;

/// The label under which the task of the timer with this key is indexed.
pub fn key_label(key: &str) -> Label {
    let digest = Sha256::digest(key);
    let start = digest.first_chunk().expect("a digest has 32 bytes");

    Label {
        name: "xcron-key".to_owned(),
        value: format!("{:016x}", u64::from_be_bytes(*start)),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_label_has_the_start_of_the_keys_sha_256() {
        assert_eq!(super::key_label("abc").value, "ba7816bf8f01cfea");
    }
}
