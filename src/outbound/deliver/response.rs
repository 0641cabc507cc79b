//! Finds the head, the body and the end of a response in the bytes of a connection (RFC 9112, 6 and 7). Pure.
//!
//! httparse reads heads and chunk sizes. In any doubt about where a response ends, its connection is not used again.

use std::mem::MaybeUninit;

use bytes::{Buf, Bytes, BytesMut};
use http::HeaderMap;
use http::{HeaderValue, Response, StatusCode};
use httparse::{Header, Status};

use crate::deliver::answer::READ_HEADERS;
use xcron_types::limits::ANSWER_HEADERS_MAX;

/// Maximum length of a chunk size line, including its extensions, or of a trailer line.
const LINE_BYTES_MAX: usize = 16 << 10;

const CONNECTION: &str = "connection";
const CONTENT_LENGTH: &str = "content-length";
const TRANSFER_ENCODING: &str = "transfer-encoding";

/// The reason why received bytes are not a valid HTTP response.
#[derive(Debug, thiserror::Error)]
pub(super) enum Malformed {
    #[error(transparent)]
    Head(#[from] httparse::Error),
    #[error("invalid {0}")]
    Part(&'static str),
}

/// Decoder state: the part of the response that is expected next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Next {
    #[default]
    Nothing,
    /// Waiting for the end of the headers, which is not within the first `searched` bytes.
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
    /// Whether the current response is the last on this connection, so that no further request may be sent.
    is_last: bool,
}

impl Decoder {
    /// Prepares to decode the response to a new request.
    pub(super) fn begin(&mut self, is_head_request: bool) {
        self.next = Next::Head { searched: 0 };
        self.is_for_head_request = is_head_request;
    }

    /// Whether the response has been read to its end.
    pub(super) fn is_done(&self) -> bool {
        self.next == Next::Nothing
    }

    pub(super) fn allows_request(&self) -> bool {
        self.is_done() && !self.is_last
    }

    /// Records that the target has closed the connection. Returns whether the response is complete.
    pub(super) fn end_stream(&mut self) -> bool {
        self.is_last = true;
        if self.next == Next::BodyUntilClose {
            self.next = Next::Nothing;
        }
        self.is_done()
    }

    /// Consumes the response's head (status line and headers) from `input`, keeping only the [`READ_HEADERS`]. Skips
    /// interim responses such as `100 Continue`. Returns `None` if more input is needed.
    pub(super) fn decode_head(&mut self, input: &mut BytesMut) -> Result<Option<Response<()>>, Malformed> {
        while let Some(head) = self.decode_next_head(input)? {
            if !is_interim(head.status()) {
                return Ok(Some(head));
            }
        }
        Ok(None)
    }

    /// Consumes one head (status line and headers) from `input`, even that of an interim response such as
    /// `100 Continue`. Returns `None` if the head is incomplete, or the decoder is not expecting one.
    fn decode_next_head(&mut self, input: &mut BytesMut) -> Result<Option<Response<()>>, Malformed> {
        // `searched` is how many bytes of this head earlier calls have seen without finding its end.
        let Next::Head { searched } = self.next else {
            return Ok(None);
        };

        // Skip empty lines before the head. This cannot invalidate `searched`: if that is above 0, an earlier call has
        // already skipped them.
        let leading_line_breaks = input.iter().take_while(|byte| b"\r\n".contains(byte)).count();
        input.advance(leading_line_breaks);

        if may_contain_whole_head(input, searched)
            && let Some(head) = self.consume_head(input)?
        {
            return Ok(Some(head));
        }

        self.next = Next::Head { searched: input.len() };
        Ok(None)
    }

    /// Parses one response head, removes it from `input`, and prepares the decoder for what follows it. Returns `None`
    /// if the head is incomplete.
    fn consume_head(&mut self, input: &mut BytesMut) -> Result<Option<Response<()>>, Malformed> {
        let mut header_storage = [MaybeUninit::uninit(); ANSWER_HEADERS_MAX];
        let mut parsed = httparse::Response::new(&mut []);
        let progress = httparse::ParserConfig::default()
            // Tolerate malformed headers, because the status alone decides the outcome.
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .ignore_invalid_headers_in_responses(true)
            .parse_response_with_uninit_headers(&mut parsed, input, &mut header_storage)?;
        let Status::Complete(length) = progress else {
            return Ok(None);
        };

        let status = StatusCode::from_u16(parsed.code.unwrap_or(0)).map_err(|_| Malformed::Part("status"))?;
        let headers = &*parsed.headers;
        // `version` is the minor version of HTTP/1.x.
        let is_http_10 = parsed.version == Some(0);
        self.advance_past_head(status, headers, is_http_10)?;

        let head = head_of(status, headers)?;
        input.advance(length);
        Ok(Some(head))
    }

    /// Sets what the decoder expects after a response's head: another head, a body, or nothing. Also records whether
    /// the response is the last one on this connection.
    fn advance_past_head(
        &mut self,
        status: StatusCode,
        headers: &[Header<'_>],
        is_http_10: bool,
    ) -> Result<(), Malformed> {
        // An interim response, such as `100 Continue`, is followed by another head.
        if is_interim(status) {
            self.next = Next::Head { searched: 0 };
            return Ok(());
        }

        self.is_last |= status == StatusCode::SWITCHING_PROTOCOLS || forbids_reuse(headers, is_http_10);

        // These responses never have a body, whatever their headers say (RFC 9112, 6.3).
        let is_bodiless = self.is_for_head_request || matches!(status.as_u16(), 101 | 204 | 304);
        self.next = if is_bodiless {
            Next::Nothing
        } else {
            body_framing(headers, is_http_10)?
        };
        Ok(())
    }

    /// Takes the next part of the body from `input`. Returns `None` if more input is needed, or the response [is
    /// done](Self::is_done).
    pub(super) fn decode_body(&mut self, input: &mut BytesMut) -> Result<Option<Bytes>, Malformed> {
        while !input.is_empty() {
            match self.next {
                Next::Nothing | Next::Head { .. } => break,
                Next::BodyUntilClose => return Ok(Some(input.split().freeze())),
                Next::Body { left } | Next::Chunk { left } => return Ok(Some(self.take_content(input, left))),
                // These lines only frame the chunks, so consume them and continue.
                Next::ChunkSize | Next::ChunkEnd | Next::Trailer => {
                    let Some(line) = first_line(input)? else { break };
                    let length = line.len();
                    self.next = state_after_line(self.next, line)?;
                    input.advance(length);
                }
            }
        }

        Ok(None)
    }

    /// Takes up to `bytes_left` bytes of the current body or chunk from `input`, and advances the decoder's state.
    fn take_content(&mut self, input: &mut BytesMut, bytes_left: u64) -> Bytes {
        let length = input.len().min(usize::try_from(bytes_left).unwrap_or(usize::MAX));
        let content = input.split_to(length);

        let is_chunked = matches!(self.next, Next::Chunk { .. });
        self.next = match bytes_left - length as u64 {
            0 if is_chunked => Next::ChunkEnd,
            0 => Next::Nothing,
            left if is_chunked => Next::Chunk { left },
            left => Next::Body { left },
        };
        content.freeze()
    }
}

/// Whether this status, such as `100 Continue`, is followed by another response to the same request.
fn is_interim(status: StatusCode) -> bool {
    status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS
}

/// Whether it is worth parsing `input` as a response head, given that its first `searched` bytes were not a whole one.
/// This check saves parsing a slowly arriving head again for every byte.
fn may_contain_whole_head(input: &[u8], searched: usize) -> bool {
    // A head ends with an empty line, which may begin in the last two bytes already searched.
    let unsearched = &input[searched.saturating_sub(2)..];
    let starts_empty_line = |pair: &[u8]| pair == b"\n\n" || pair == b"\n\r";

    let is_first_try = searched == 0;
    !input.is_empty() && (is_first_try || unsearched.windows(2).any(starts_empty_line))
}

/// Whether a response's headers rule out a further request on its connection.
fn forbids_reuse(headers: &[Header<'_>], is_http_10: bool) -> bool {
    let has_option =
        |option: &[u8]| comma_separated_values(headers, CONNECTION).any(|token| token.eq_ignore_ascii_case(option));
    if has_option(b"close") || (is_http_10 && !has_option(b"keep-alive")) {
        return true;
    }

    // With both headers, it is doubtful where the response ends.
    values(headers, TRANSFER_ENCODING).next().is_some() && values(headers, CONTENT_LENGTH).next().is_some()
}

fn head_of(status: StatusCode, headers: &[Header<'_>]) -> Result<Response<()>, Malformed> {
    let mut head = Response::new(());
    *head.status_mut() = status;

    for name in READ_HEADERS {
        for value in values(headers, name) {
            head.headers_mut().append(name, header_value(value)?);
        }
    }
    Ok(head)
}

/// Validates a header's value, joining its lines if it is folded over several.
fn header_value(bytes: &[u8]) -> Result<HeaderValue, Malformed> {
    if let Ok(value) = HeaderValue::from_bytes(bytes) {
        return Ok(value);
    }

    let lines: Vec<_> = bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect();
    HeaderValue::from_bytes(&lines.join(&b' ')).map_err(|_| Malformed::Part("header"))
}

fn values<'a>(headers: &'a [Header<'a>], name: &'static str) -> impl Iterator<Item = &'a [u8]> {
    let named = headers
        .iter()
        .filter(move |header| header.name.eq_ignore_ascii_case(name));
    named.map(|header| header.value)
}

/// The comma-separated elements of all headers with this name.
fn comma_separated_values<'a>(headers: &'a [Header<'a>], name: &'static str) -> impl Iterator<Item = &'a [u8]> {
    values(headers, name).flat_map(|value| value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii))
}

/// Determines from the headers whether the body is delimited by a length, by chunks or by closing the connection.
/// Returns the decoder's state at the start of the body.
fn body_framing(headers: &[Header<'_>], is_http_10: bool) -> Result<Next, Malformed> {
    // `transfer-encoding` overrides `content-length`. Its last coding decides, and HTTP/1.0 does not have the header.
    match comma_separated_values(headers, TRANSFER_ENCODING).last() {
        Some(_) if is_http_10 => return Err(Malformed::Part("transfer-encoding")),
        Some(coding) if coding.eq_ignore_ascii_case(b"chunked") => return Ok(Next::ChunkSize),
        Some(_) => return Ok(Next::BodyUntilClose),
        None => {}
    }

    let mut lengths = comma_separated_values(headers, CONTENT_LENGTH).map(parse_length);
    let Some(first) = lengths.next() else {
        return Ok(Next::BodyUntilClose);
    };

    // The length may be repeated, but only with the same value. `first` is `None` if it is not a valid number.
    let all_agree = lengths.all(|other| other == first);
    match first {
        Some(0) if all_agree => Ok(Next::Nothing),
        Some(left) if all_agree => Ok(Next::Body { left }),
        _ => Err(Malformed::Part("content-length")),
    }
}

/// Parses a `content-length`. Rust accepts a leading `+` in a number, but HTTP does not.
fn parse_length(digits: &[u8]) -> Option<u64> {
    if digits.starts_with(b"+") {
        return None;
    }
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Returns the first line including its CR LF, or `None` if the line is incomplete.
fn first_line(input: &[u8]) -> Result<Option<&[u8]>, Malformed> {
    match input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') {
        Some(end) if input[..end].ends_with(b"\r") => Ok(Some(&input[..=end])),
        None if input.len() < LINE_BYTES_MAX => Ok(None),
        _ => Err(Malformed::Part("chunk")),
    }
}

/// Returns the decoder's state after a chunk size, chunk end or trailer line.
fn state_after_line(expected: Next, line: &[u8]) -> Result<Next, Malformed> {
    match (expected, line) {
        (Next::ChunkEnd, b"\r\n") => Ok(Next::ChunkSize),
        (Next::Trailer, b"\r\n") => Ok(Next::Nothing),
        (Next::Trailer, _) => Ok(Next::Trailer),
        // Require a digit, because httparse reads a line without digits as size 0.
        (Next::ChunkSize, [first, ..]) if first.is_ascii_hexdigit() => match httparse::parse_chunk_size(line) {
            Ok(Status::Complete((_, 0))) => Ok(Next::Trailer),
            Ok(Status::Complete((_, left))) => Ok(Next::Chunk { left }),
            _ => Err(Malformed::Part("chunk size")),
        },
        _ => Err(Malformed::Part("chunk")),
    }
}

/// A decoded response: its status, its headers, and its body if that is complete. `None` if no response head was
/// decoded.
type DecodedResponse = Option<(StatusCode, HeaderMap, Option<Vec<u8>>)>;

/// Decodes a response for tests and fuzzing: feeds `wire` to the decoder in pieces of `step` bytes, and then ends the
/// stream.
///
/// Returns the response, and whether the connection could have been reused for another request. The response is `None`
/// if no head was decoded, and its body is `None` if that is incomplete or malformed.
pub fn decoded(wire: &[u8], step: usize, is_head_request: bool) -> (DecodedResponse, bool) {
    let mut decoder = Decoder::default();
    decoder.begin(is_head_request);

    let mut input = BytesMut::new();
    let mut head = None;
    let mut body = Vec::new();
    let result = wire.chunks(step).try_for_each(|piece| {
        input.extend_from_slice(piece);
        if let Some(decoded_head) = decoder.decode_head(&mut input)? {
            head = Some(decoded_head);
        }
        while let Some(data) = decoder.decode_body(&mut input)? {
            body.extend(data);
        }
        Ok::<_, Malformed>(())
    });

    let is_reusable = decoder.allows_request() && input.is_empty();

    // Simulate the target closing the connection, which completes a body that has no declared length.
    let is_complete = result.is_ok() && decoder.end_stream();
    let complete_body = is_complete.then_some(body);
    let response = head.map(|head| (head.status(), head.headers().clone(), complete_body));
    (response, is_reusable)
}

#[cfg(test)]
mod tests;
