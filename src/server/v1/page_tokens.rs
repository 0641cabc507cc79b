//! The tokens by which a client continues a list. A token shows nothing, and is valid only for the list that it came from.
//!
//! Release 0.1.0 has plain tokens: a checksum of the list, a dot, and the position. They are handed out while such a node is in the
//! cluster, because the next request may reach it. They are always accepted, so a list goes on across an upgrade. That gives nothing
//! away: a position only says where to begin, and the filter comes from the request.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::ApiState;
use crate::http::ApiError;
use xcron_core::release::Feature;

/// A position is filled up to a multiple of this many bytes, so that the length of a token says nothing.
const BLOCK_BYTES: usize = 64;

/// The tokens of one list.
pub(crate) struct PageTokens<'a> {
    api: &'a ApiState,
    list: String,
}

impl<'a> PageTokens<'a> {
    /// `list` names the cluster, the namespace, the filter and the order. Other nodes must make the same text, so it is frozen.
    pub(crate) fn new(api: &'a ApiState, list: String) -> Self {
        Self { api, list }
    }

    /// The token for a position in its text form.
    pub(crate) fn token(&self, position: &str) -> String {
        if !self.api.tasks.supports(Feature::NamespaceLists) {
            return format!("{}.{position}", self.checksum());
        }
        self.sealed(position)
    }

    /// The same, whatever releases are in the cluster.
    pub(crate) fn sealed(&self, position: &str) -> String {
        let filled = format!("{position:0$}", position.len().next_multiple_of(BLOCK_BYTES));
        URL_SAFE_NO_PAD.encode(self.api.secret.seal_position(self.list.as_bytes(), filled.as_bytes()))
    }

    /// The position in a token. `parse` reads its text form.
    pub(crate) fn read<T>(&self, token: &str, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, ApiError> {
        let position = match token.split_once('.') {
            Some((checksum, position)) => (checksum == self.checksum()).then(|| position.to_owned()),
            None => self.open(token),
        };
        position.as_deref().and_then(parse).ok_or_else(|| {
            ApiError::malformed(
                "invalid `page_token`: send the whole `next_page_token` with the same namespace, filter and order, or omit it for \
                 the first page",
            )
        })
    }

    /// The text form of the position in a sealed token.
    pub(crate) fn open(&self, token: &str) -> Option<String> {
        let sealed = URL_SAFE_NO_PAD.decode(token).ok()?;
        let filled = self.api.secret.open_position(self.list.as_bytes(), &sealed)?;
        Some(str::from_utf8(&filled).ok()?.trim_end().to_owned())
    }

    fn checksum(&self) -> String {
        format!("{:08x}", crc32fast::hash(self.list.as_bytes()))
    }
}
