//! Finds the head, the body and the end of a response in the bytes of a kept connection (RFC 9112, 6 and 7). Pure.
//!
//! httparse reads heads and chunk sizes. In any doubt about where a response ends, its connection is not used again.

use std::mem::MaybeUninit;

use bytes::{Buf, Bytes, BytesMut};
use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use httparse::Status;

use xcron_types::limits::ANSWER_HEADERS_MAX;

/// The longest chunk size with its extensions, and the longest trailer.
const LINE_BYTES_MAX: usize = 16 << 10;

/// Why bytes are no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum Malformed {
    #[error(transparent)]
    Head(#[from] httparse::Error),
    #[error("invalid {0}")]
    Part(&'static str),
}

/// What comes next on a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Next {
    #[default]
    Nothing,
    /// No head ends within so many bytes.
    Head {
        searched: usize,
    },
    Body {
        left: u64,
    },
    BodyUntilClose,
    ChunkSize,
    Chunk {
        left: u64,
    },
    ChunkEnd,
    Trailer,
}

/// Reads the responses of one connection.
#[derive(Debug, Default)]
pub(super) struct Decoder {
    next: Next,
    is_for_head_request: bool,
    /// The target takes no further request on this connection.
    is_last: bool,
}

impl Decoder {
    /// A request is being sent.
    pub(super) fn begin(&mut self, is_head_request: bool) {
        (self.next, self.is_for_head_request) = (Next::Head { searched: 0 }, is_head_request);
    }

    /// The response has been read to its end.
    pub(super) fn is_done(&self) -> bool {
        self.next == Next::Nothing
    }

    pub(super) fn allows_request(&self) -> bool {
        self.is_done() && !self.is_last
    }

    /// The target has closed the connection. Returns whether the response is complete.
    pub(super) fn closed(&mut self) -> bool {
        self.is_last = true;
        if self.next == Next::BodyUntilClose {
            self.next = Next::Nothing;
        }
        self.is_done()
    }

    /// Takes the head of the final response from `input`. `None` if it needs more.
    pub(super) fn head(&mut self, input: &mut BytesMut) -> Result<Option<Response<()>>, Malformed> {
        while let Next::Head { searched } = self.next {
            input.advance(input.iter().take_while(|byte| b"\r\n".contains(byte)).count());
            // A head that comes byte by byte is not parsed again for each.
            let new = &input[searched.saturating_sub(2)..];
            let may_end = searched == 0 || new.windows(2).any(|two| two == b"\n\n" || two == b"\n\r");
            let parsed = if may_end && !input.is_empty() {
                parse(input)?
            } else {
                None
            };
            let Some((head, is_http_10)) = parsed else {
                self.next = Next::Head { searched: input.len() };
                break;
            };
            let (status, headers) = (head.status(), head.headers());
            if status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS {
                self.next = Next::Head { searched: 0 };
                continue;
            }
            let says = |wanted: &[u8]| list(headers, CONNECTION).any(|token| token.eq_ignore_ascii_case(wanted));
            self.is_last |= status.is_informational() || says(b"close") || is_http_10 && !says(b"keep-alive");
            self.is_last |= headers.contains_key(TRANSFER_ENCODING) && headers.contains_key(CONTENT_LENGTH);
            if !self.is_for_head_request && !matches!(status.as_u16(), 101 | 204 | 304) {
                self.next = framing(headers, is_http_10)?;
            } else {
                self.next = Next::Nothing;
            }
            return Ok(Some(head));
        }
        Ok(None)
    }

    /// Takes the next part of the body from `input`. `None` if it needs more, or [is done](Self::is_done).
    pub(super) fn body(&mut self, input: &mut BytesMut) -> Result<Option<Bytes>, Malformed> {
        while !input.is_empty() {
            let (length, next) = match self.next {
                Next::Nothing | Next::Head { .. } => break,
                Next::BodyUntilClose => return Ok(Some(input.split().freeze())),
                Next::Body { left } | Next::Chunk { left } => {
                    let data = input.split_to(input.len().min(usize::try_from(left).unwrap_or(usize::MAX)));
                    self.next = match (self.next, left - data.len() as u64) {
                        (Next::Body { .. }, 0) => Next::Nothing,
                        (Next::Body { .. }, left) => Next::Body { left },
                        (_, 0) => Next::ChunkEnd,
                        (_, left) => Next::Chunk { left },
                    };
                    return Ok(Some(data.freeze()));
                }
                Next::ChunkSize | Next::ChunkEnd | Next::Trailer => {
                    let Some(line) = line(input)? else { break };
                    (line.len(), after_line(self.next, line)?)
                }
            };
            input.advance(length);
            self.next = next;
        }
        Ok(None)
    }
}

/// Takes a head from `input`, if it is complete. Also returns whether it is of HTTP/1.0.
fn parse(input: &mut BytesMut) -> Result<Option<(Response<()>, bool)>, Malformed> {
    let (mut parsed, mut room) = (
        httparse::Response::new(&mut []),
        [MaybeUninit::uninit(); ANSWER_HEADERS_MAX],
    );
    let status = httparse::ParserConfig::default()
        // The status line decides. Faulty headers must not hide it.
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .ignore_invalid_headers_in_responses(true)
        .parse_response_with_uninit_headers(&mut parsed, input, &mut room)?;
    let Status::Complete(length) = status else {
        return Ok(None);
    };
    let mut head = Response::new(());
    *head.status_mut() = StatusCode::from_u16(parsed.code.unwrap_or(0)).map_err(|_| Malformed::Part("status"))?;
    for header in &*parsed.headers {
        let unfolded = |_| {
            let lines = header.value.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
            HeaderValue::from_bytes(&lines.collect::<Vec<_>>().join(&b' '))
        };
        let value = HeaderValue::from_bytes(header.value).or_else(unfolded);
        let (Ok(name), Ok(value)) = (HeaderName::from_bytes(header.name.as_bytes()), value) else {
            return Err(Malformed::Part("header"));
        };
        head.headers_mut().append(name, value);
    }
    let is_http_10 = parsed.version == Some(0);
    input.advance(length);
    Ok(Some((head, is_http_10)))
}

/// The comma-separated elements of all headers with this name.
fn list(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(name).into_iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii))
}

/// How the body after these headers ends.
fn framing(headers: &HeaderMap, is_http_10: bool) -> Result<Next, Malformed> {
    match list(headers, TRANSFER_ENCODING).last() {
        Some(_) if is_http_10 => return Err(Malformed::Part("transfer-encoding")),
        Some(coding) if coding.eq_ignore_ascii_case(b"chunked") => return Ok(Next::ChunkSize),
        Some(_) => return Ok(Next::BodyUntilClose),
        None => {}
    }
    let number = |digits: &[u8]| {
        str::from_utf8(digits)
            .ok()
            .filter(|text| !text.starts_with('+'))?
            .parse()
            .ok()
    };
    let mut lengths = list(headers, CONTENT_LENGTH).map(number);
    let Some(first) = lengths.next() else {
        return Ok(Next::BodyUntilClose);
    };
    match first.filter(|_| lengths.all(|other| other == first)) {
        Some(0) => Ok(Next::Nothing),
        Some(left) => Ok(Next::Body { left }),
        None => Err(Malformed::Part("content-length")),
    }
}

/// The first line with its end, if it is complete.
fn line(input: &[u8]) -> Result<Option<&[u8]>, Malformed> {
    match input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') {
        Some(end) if input[..end].ends_with(b"\r") => Ok(Some(&input[..=end])),
        None if input.len() < LINE_BYTES_MAX => Ok(None),
        _ => Err(Malformed::Part("chunk")),
    }
}

/// What follows a line of a chunked body.
fn after_line(expected: Next, line: &[u8]) -> Result<Next, Malformed> {
    match (expected, line) {
        (Next::ChunkEnd, b"\r\n") => Ok(Next::ChunkSize),
        (Next::Trailer, b"\r\n") => Ok(Next::Nothing),
        (Next::Trailer, _) => Ok(Next::Trailer),
        // httparse takes a line without digits for 0.
        (Next::ChunkSize, [first, ..]) if first.is_ascii_hexdigit() => match httparse::parse_chunk_size(line) {
            Ok(Status::Complete((_, 0))) => Ok(Next::Trailer),
            Ok(Status::Complete((_, left))) => Ok(Next::Chunk { left }),
            _ => Err(Malformed::Part("chunk size")),
        },
        _ => Err(Malformed::Part("chunk")),
    }
}

#[cfg(test)]
mod tests;
