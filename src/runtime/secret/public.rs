//! Detects key files that contain publicly known lines. Each line of a key file is a separate key, so the `BEGIN` line
//! of a PEM file would grant full access, however secret the other lines are.
//!
//! A key file has one key on each line, so that an old and a new key can coexist during a rotation. An existing
//! cluster only warns of such a file, because it must still restart and be restorable until its operator has rotated
//! the key.

/// The error message when a new cluster or backup is given a key file for which [`has_public_key`] is true.
pub const PEM_REFUSAL: &str = "a PEM or SSH key file cannot be used: each line counts as a key, and lines such as BEGIN are public. \
    Make a key with 'xcron key generate'";
/// The warning for an existing cluster or backup that already depends on a key file with publicly known lines.
pub const PEM_WARNING: &str = "this key is public and must be rotated: each line of a PEM or SSH key file counts as a key, even \
    BEGIN. Make a new key with 'xcron key generate' (doc/operate/security.md)";

/// The beginnings of SSH public keys, and of the line that follows `BEGIN` in every OpenSSH private key.
const SSH_PREFIXES: [&str; 4] = [
    "ssh-ed25519 AAAA",
    "ssh-rsa AAAA",
    "ecdsa-sha2-nistp",
    "b3BlbnNzaC1rZXktdjE",
];

/// Whether any line of a key file is publicly known, such as a PEM boundary or an SSH public key.
pub fn has_public_key(text: &str) -> bool {
    text.split(['\n', '\r']).any(|line| {
        let line = line.trim_start_matches('\u{feff}').trim().trim_matches(['"', '\'']);
        let label = line.trim_matches(['-', ' ']);
        // A whole PEM file on one line has dashes in its middle. That line includes the secret part, so it is a sound key.
        let is_boundary = line.starts_with("----") && line.ends_with("----") && !label.contains("----");
        (is_boundary && (label.starts_with("BEGIN ") || label.starts_with("END ")))
            || SSH_PREFIXES.iter().any(|prefix| line.starts_with(prefix))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_that_anybody_can_know_are_public() {
        for (text, is_public) in [
            ("\u{feff}-----BEGIN CERTIFICATE-----\r\nMIIB\r\n", true),
            ("a sound key comes first\n  -----END EC PARAMETERS-----", true),
            ("---- BEGIN SSH2 PUBLIC KEY ----", true),
            ("ssh-ed25519 AAAAC3Nza operator", true),
            ("# -----BEGIN CERTIFICATE-----\na sound key comes second", false),
            ("-----BEGIN KEY----- MC4CAQAwBQYDK2Vw -----END KEY-----", false),
            ("BEGIN with a long passphrase", false),
        ] {
            assert_eq!(has_public_key(text), is_public, "{text}");
        }
    }
}
