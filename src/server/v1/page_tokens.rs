//! Pagination tokens. A token is opaque, and valid only for the list that it came from.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::ApiState;
use crate::http::ApiError;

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

    /// Returns the encrypted token for a position.
    pub(crate) fn token(&self, position: &str) -> String {
        let padded = format!("{position:0$}", position.len().next_multiple_of(BLOCK_BYTES));
        URL_SAFE_NO_PAD.encode(self.api.secret.seal_position(self.list.as_bytes(), padded.as_bytes()))
    }

    /// Extracts the position from a token, and parses it with `parse`. Fails if the token is invalid
    /// or belongs to another list.
    pub(crate) fn read<T>(&self, token: &str, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, ApiError> {
        self.open(token).as_deref().and_then(parse).ok_or_else(|| {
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
}
