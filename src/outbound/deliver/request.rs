//! Serialises HTTP/1.1 requests (RFC 9112), without I/O.

use http::HeaderMap;

use xcron_core::task::Method;

/// Room for the request line and the usual headers.
const HEAD_BYTES: usize = 768;
/// Maximum number of body bytes copied into the header buffer, so that most requests need only one write.
const COPIED_BYTES_MAX: usize = 8 << 10;

/// A request whose head is being written.
pub(super) struct RequestBytes<'a> {
    bytes: Vec<u8>,
    method: Method,
    body: &'a [u8],
}

impl<'a> RequestBytes<'a> {
    /// Writes the request line and `headers`. `path` must be a valid request target.
    pub(super) fn new(method: Method, path: &str, headers: &HeaderMap, body: &'a [u8]) -> Self {
        let mut bytes = Vec::with_capacity(HEAD_BYTES + body.len().min(COPIED_BYTES_MAX));
        for part in [method.name(), " ", path, " HTTP/1.1\r\n"] {
            bytes.extend_from_slice(part.as_bytes());
        }
        let mut request = Self { bytes, method, body };
        for (name, value) in headers {
            request.header(name.as_str(), value.as_bytes());
        }
        request
    }

    /// Appends a header. The caller must have validated the name and value.
    #[inline]
    pub(super) fn header(&mut self, name: &str, value: &[u8]) {
        self.bytes.extend_from_slice(name.as_bytes());
        self.bytes.extend_from_slice(b": ");
        self.bytes.extend_from_slice(value);
        self.bytes.extend_from_slice(b"\r\n");
    }

    /// Returns the request as two buffers: the head with the start of the body, and the rest of the body.
    pub(super) fn finish(mut self) -> (Vec<u8>, &'a [u8]) {
        if self.method.has_body() || !self.body.is_empty() {
            self.header("content-length", itoa::Buffer::new().format(self.body.len()).as_bytes());
        }
        self.bytes.extend_from_slice(b"\r\n");
        let (copied, rest) = self.body.split_at(self.body.len().min(COPIED_BYTES_MAX));
        self.bytes.extend_from_slice(copied);
        (self.bytes, rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: Method, body: &[u8]) -> RequestBytes<'_> {
        RequestBytes::new(method, "/a?b", &HeaderMap::new(), body)
    }

    #[test]
    fn only_a_request_that_has_or_expects_a_body_has_a_length() {
        assert_eq!(request(Method::Get, b"").finish().0, b"GET /a?b HTTP/1.1\r\n\r\n");
        assert_eq!(
            request(Method::Put, b"").finish().0,
            b"PUT /a?b HTTP/1.1\r\ncontent-length: 0\r\n\r\n"
        );
        assert_eq!(
            request(Method::Get, b"x").finish().0,
            b"GET /a?b HTTP/1.1\r\ncontent-length: 1\r\n\r\nx"
        );
    }
}
