//! Holds generated files to their sources.

use std::path::Path;

/// Compares a file of the repository with `text`. Under `scripts/renew.sh`, writes it.
#[track_caller]
pub fn assert_current(path: &str, text: &str) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path);
    if std::env::var_os("XCRON_RENEW").is_some() {
        std::fs::write(&file, text).expect("the file can be written");
    }
    let stored = std::fs::read_to_string(&file).unwrap_or_default();
    let mut lines = text.lines().zip(stored.lines().chain(std::iter::repeat("")));
    let differs = lines.find(|(new, old)| new != old);
    assert!(text == stored, "{path} is stale; run scripts/renew.sh: {differs:?}");
}
