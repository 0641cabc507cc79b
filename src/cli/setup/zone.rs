//! Checks the `--zone` of a new node.

use xcron_types::limits::ZONE_BYTES_MAX;

pub(super) fn parse(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if !(1..=ZONE_BYTES_MAX).contains(&text.len()) || !text.bytes().all(is_allowed) {
        return Err(format!("must be 1 to {ZONE_BYTES_MAX} letters, digits and . _ -"));
    }
    Ok(text.to_owned())
}

/// Returns a warning if `--zone` is missing although other nodes have one, or differs from an existing zone only in
/// case. The node would count as a separate failure domain, although it probably is not.
pub(super) fn warning(own: Option<&str>, others: &[String]) -> Option<String> {
    let mut named = others.iter().filter(|zone| !zone.is_empty());
    let Some(own) = own else {
        return named
            .next()
            .map(|other| format!("this node has no --zone, but other nodes have one, such as {other:?}"));
    };
    let similar = named.find(|other| *other != own && other.eq_ignore_ascii_case(own))?;
    Some(format!(
        "zone {own:?} differs from the existing zone {similar:?} only in letter case, and counts as another zone"
    ))
}
