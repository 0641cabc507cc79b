//! Pagination tokens. A token is opaque, and valid only for the list that it came from.
//!
//! Release 0.1.0 uses plain tokens: a checksum of the list, a dot, and the position. These are issued while such a node
//! is in the cluster, because the next request may reach it. They are always accepted, so that pagination continues
//! across an upgrade. Accepting them is safe: a position only says where to begin, and the filter comes from the
//! request.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::ApiState;
use crate::http::ApiError;
use xcron_core::release::Feature;

/// A position is padded to a multiple of this many bytes, so that a token's length reveals nothing.
const BLOCK_BYTES: usize = 64;

/// Creates and reads the pagination tokens of one list.
pub(crate) struct PageTokens<'a> {
    api: &'a ApiState,
    list: String,
}

impl<'a> PageTokens<'a> {
    /// Binds tokens to `list`, a text that identifies the cluster, namespace, filter and order. Its format is frozen,
    /// because other nodes must produce the same text.
    pub(crate) fn new(api: &'a ApiState, list: String) -> Self {
        Self { api, list }
    }

    /// Returns the token for a position. The token is encrypted, unless a node of release 0.1.0 may have to read it.
    pub(crate) fn token(&self, position: &str) -> String {
        if !self.api.tasks.supports(Feature::NamespaceLists) {
            return format!("{}.{position}", self.checksum());
        }
        self.encrypted_token(position)
    }

    /// Returns an encrypted token for a position, regardless of which releases are in the cluster.
    pub(crate) fn encrypted_token(&self, position: &str) -> String {
        let padded = format!("{position:0$}", position.len().next_multiple_of(BLOCK_BYTES));
        URL_SAFE_NO_PAD.encode(self.api.secret.seal_position(self.list.as_bytes(), padded.as_bytes()))
    }

    /// Extracts the position from a plain or encrypted token, and parses it with `parse`. Fails if the token is invalid
    /// or belongs to another list.
    pub(crate) fn read<T>(&self, token: &str, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, ApiError> {
        let position = match token.split_once('.') {
            Some((checksum, position)) if checksum == self.checksum() => Some(position.to_owned()),
            Some(_) => None,
            None => self.open(token),
        };

        position.as_deref().and_then(parse).ok_or_else(|| {
            ApiError::malformed(
                "invalid `page_token`: send the whole `next_page_token` with the same namespace, filter and order, or omit it for \
                 the first page",
            )
        })
    }

    /// Decrypts a token, and returns its position. Returns `None` if the token is not valid for this list.
    pub(crate) fn open(&self, token: &str) -> Option<String> {
        let sealed = URL_SAFE_NO_PAD.decode(token).ok()?;
        let padded = self.api.secret.open_position(self.list.as_bytes(), &sealed)?;
        Some(str::from_utf8(&padded).ok()?.trim_end().to_owned())
    }

    fn checksum(&self) -> String {
        format!("{:08x}", crc32fast::hash(self.list.as_bytes()))
    }
}
