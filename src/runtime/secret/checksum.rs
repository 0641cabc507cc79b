//! Detects corruption in generated keys. Such a key is `xcron-key-`, a random part, and the CRC-32 of that part in
//! eight hexadecimal digits.
//!
//! The checksum is part of the key, so it goes wherever the key is copied. Keys that users have chosen have no
//! checksum.

const PREFIX: &str = "xcron-key-";
const RANDOM_DIGITS: usize = 64;

pub(super) fn with_checksum(random: &str) -> String {
    format!("{PREFIX}{random}{:08x}", crc32fast::hash(random.as_bytes()))
}

/// Whether `key` looks like a generated key that has been corrupted. An intact one has the form
/// `xcron-key-<64 random hex digits><checksum>`. A key that a user has chosen does not count as damaged.
pub(super) fn is_damaged(key: &str) -> bool {
    let Some((prefix, body)) = key.split_at_checked(PREFIX.len()) else {
        return false;
    };
    let has_right_prefix = prefix == PREFIX;

    // Only a generated key has a valid checksum. Its body is then intact, so only its prefix can be damaged.
    if has_valid_checksum(body) {
        return !has_right_prefix;
    }

    // The key is either damaged or chosen by a user. Count it as damaged if it otherwise looks generated.
    let hex_digits = body.bytes().filter(u8::is_ascii_hexdigit).count();
    has_right_prefix && hex_digits >= RANDOM_DIGITS
}

/// Whether `body`, the part of a key after its prefix, consists of a random part and the checksum of that part.
fn has_valid_checksum(body: &str) -> bool {
    let random_part = body.get(..RANDOM_DIGITS).unwrap_or_default();
    let expected_key = with_checksum(random_part);
    expected_key.strip_prefix(PREFIX) == Some(body)
}

#[cfg(test)]
mod tests {
    use crate::entropy::SystemEntropy;
    use crate::secret::ClusterSecret;

    #[test]
    fn no_changed_bit_of_a_generated_file_gives_another_key() {
        let (text, secret) = ClusterSecret::generate(&SystemEntropy::default());
        for bit in 0..text.len() * 8 {
            let mut bytes = text.clone().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let read = String::from_utf8(bytes).ok();
            if let Some(read) = read.and_then(|text| ClusterSecret::parse(&text).ok()) {
                assert_eq!(read.peer_keys(), secret.peer_keys(), "bit {bit}");
            }
        }
    }

    #[test]
    fn other_keys_may_stand_beside_a_generated_one() {
        let (text, _) = ClusterSecret::generate(&SystemEntropy::default());
        let hex = "0123456789abcdef".repeat(4);
        let file = format!("# Ours\r\nxcron-key-chosen-by-hand\r\n{hex}\r\n {}\r\n", text.trim());
        assert_eq!(ClusterSecret::parse(&file).expect("valid").peer_keys().len(), 3);
    }
}
