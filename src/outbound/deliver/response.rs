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

    /// Consumes the final response's head from `input`, keeping only the [`READ_HEADERS`]. Returns `None` if more input
    /// is needed.
    pub(super) fn head(&mut self, input: &mut BytesMut) -> Result<Option<Response<()>>, Malformed> {
        while let Next::Head { searched } = self.next {
            let leading_line_breaks = input.iter().take_while(|byte| b"\r\n".contains(byte)).count();
            input.advance(leading_line_breaks);

            // A head ends with an empty line, which may begin in the last two bytes already searched. Parse only when
            // the head may be complete, so that a trickling head is not parsed again for every byte.
            let unsearched = &input[searched.saturating_sub(2)..];
            let may_be_complete = searched == 0 || unsearched.windows(2).any(|pair| pair == b"\n\n" || pair == b"\n\r");
            let head = if may_be_complete && !input.is_empty() {
                self.consume_head(input)?
            } else {
                None
            };
            if head.is_none() {
                self.next = Next::Head { searched: input.len() };
                break;
            }

            // `consume_head` has advanced `self.next`: to another head after an interim response like `100 Continue`.
            let is_interim = matches!(self.next, Next::Head { .. });
            if !is_interim {
                return Ok(head);
            }
        }

        Ok(None)
    }

    /// Takes a head from `input`, if it is complete, and notes what follows it.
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
        let is_http_10 = parsed.version == Some(0);

        let is_interim = status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS;
        if is_interim {
            self.next = Next::Head { searched: 0 };
        } else {
            self.is_last |= status == StatusCode::SWITCHING_PROTOCOLS || forbids_reuse(headers, is_http_10);

            let has_body = !self.is_for_head_request && !matches!(status.as_u16(), 101 | 204 | 304);
            self.next = if has_body {
                framing(headers, is_http_10)?
            } else {
                Next::Nothing
            };
        }

        let head = head_of(status, headers)?;
        input.advance(length);
        Ok(Some(head))
    }

    /// Takes the next part of the body from `input`. Returns `None` if more input is needed, or the response [is
    /// done](Self::is_done).
    pub(super) fn body(&mut self, input: &mut BytesMut) -> Result<Option<Bytes>, Malformed> {
        while !input.is_empty() {
            match self.next {
                Next::Nothing | Next::Head { .. } => break,
                Next::BodyUntilClose => return Ok(Some(input.split().freeze())),
                Next::Body { left } | Next::Chunk { left } => {
                    let length = input.len().min(usize::try_from(left).unwrap_or(usize::MAX));
                    let data = input.split_to(length);

                    let is_chunked = matches!(self.next, Next::Chunk { .. });
                    self.next = match left - length as u64 {
                        0 if is_chunked => Next::ChunkEnd,
                        0 => Next::Nothing,
                        left if is_chunked => Next::Chunk { left },
                        left => Next::Body { left },
                    };
                    return Ok(Some(data.freeze()));
                }
                // These lines only frame the chunks, so consume them and continue.
                Next::ChunkSize | Next::ChunkEnd | Next::Trailer => {
                    let Some(line) = line(input)? else { break };
                    let length = line.len();
                    self.next = after_line(self.next, line)?;
                    input.advance(length);
                }
            }
        }

        Ok(None)
    }
}

/// Whether a response's headers rule out a further request on its connection.
fn forbids_reuse(headers: &[Header<'_>], is_http_10: bool) -> bool {
    let has_option = |option: &[u8]| list(headers, CONNECTION).any(|token| token.eq_ignore_ascii_case(option));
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
fn list<'a>(headers: &'a [Header<'a>], name: &'static str) -> impl Iterator<Item = &'a [u8]> {
    values(headers, name).flat_map(|value| value.split(|byte| *byte == b',').map(<[u8]>::trim_ascii))
}

/// Determines from the headers whether the body is delimited by a length, by chunks or by closing the connection.
fn framing(headers: &[Header<'_>], is_http_10: bool) -> Result<Next, Malformed> {
    match list(headers, TRANSFER_ENCODING).last() {
        Some(_) if is_http_10 => return Err(Malformed::Part("transfer-encoding")),
        Some(coding) if coding.eq_ignore_ascii_case(b"chunked") => return Ok(Next::ChunkSize),
        Some(_) => return Ok(Next::BodyUntilClose),
        None => {}
    }

    let mut lengths = list(headers, CONTENT_LENGTH).map(parse_length);
    let Some(first) = lengths.next() else {
        return Ok(Next::BodyUntilClose);
    };

    // The length may be repeated, but only with the same value.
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
fn line(input: &[u8]) -> Result<Option<&[u8]>, Malformed> {
    match input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') {
        Some(end) if input[..end].ends_with(b"\r") => Ok(Some(&input[..=end])),
        None if input.len() < LINE_BYTES_MAX => Ok(None),
        _ => Err(Malformed::Part("chunk")),
    }
}

/// Returns the decoder's state after a chunk size, chunk end or trailer line.
fn after_line(expected: Next, line: &[u8]) -> Result<Next, Malformed> {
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
/// stream. Returns the response, and whether the connection could have been reused for another request.
pub fn decoded(wire: &[u8], step: usize, is_head_request: bool) -> (DecodedResponse, bool) {
    let mut decoder = Decoder::default();
    decoder.begin(is_head_request);

    let mut input = BytesMut::new();
    let mut head = None;
    let mut body = Vec::new();
    let result = wire.chunks(step).try_for_each(|piece| {
        input.extend_from_slice(piece);
        if let Some(decoded_head) = decoder.head(&mut input)? {
            head = Some(decoded_head);
        }
        while let Some(data) = decoder.body(&mut input)? {
            body.extend(data);
        }
        Ok::<_, Malformed>(())
    });

    let is_reusable = decoder.allows_request() && input.is_empty();
    let is_complete = result.is_ok() && decoder.end_stream();
    let response = head.map(|head| (head.status(), head.headers().clone(), is_complete.then_some(body)));
    (response, is_reusable)
}

#[cfg(test)]
mod tests;
