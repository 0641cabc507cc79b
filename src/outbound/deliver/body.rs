//! Reads response bodies within size and time limits, and converts them to UTF-8.

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use encoding_rs::Encoding;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, Response};
use http_body_util::BodyExt;
use hyper::body::Body;
use tokio::time::Sleep;
use xcron_core::reason::Cause;
use xcron_core::task::BodyFault;

/// Discarding a body pauses after each so many bytes, so that an endless one takes little of the node's time.
const DISCARDED_BYTES_PER_PAUSE: usize = 128 << 10;
const DISCARD_PAUSE: Duration = Duration::from_millis(10);
/// A shorter chunk counts as this many bytes, because it costs as much.
const CHUNK_COST_MIN: usize = 128;

/// `Ok` if a body was read to its end, and otherwise why it was not.
pub(super) type BodyEnd = Result<(), Cause>;

pub(super) struct ReadBody {
    pub(super) bytes: Vec<u8>,
    /// `Ok` if `bytes` is the whole body, and otherwise the reason why it is incomplete.
    pub(super) read_result: Result<(), BodyFault>,
    /// Whether the `Content-Type` header says that the body is JSON.
    pub(super) claims_json: bool,
    /// How the body has ended, or `None` if reading stopped at the size limit.
    end: Option<BodyEnd>,
}

impl ReadBody {
    /// Reads up to `bytes_max` bytes of the body before `deadline`, and converts them to UTF-8. A body that is too long
    /// or too slow is returned as far as it was read.
    pub(super) async fn of(
        response: &mut Response<impl ResponseBody>,
        bytes_max: usize,
        deadline: Pin<&mut Sleep>,
    ) -> Self {
        let mut bytes = Vec::new();
        let (mut read_result, end) = tokio::select! {
            biased;
            read_result = read_into(&mut bytes, response.body_mut(), bytes_max) => match read_result {
                Ok(()) => (read_result, Some(Ok(()))),
                Err(BodyFault::TooLarge) => (read_result, None),
                Err(_) => (read_result, Some(Err(Cause::ResponseBroken))),
            },
            () = deadline => (Err(BodyFault::Incomplete), Some(Err(Cause::ResponseUnfinished))),
        };

        // Discard a compressed body: secrets in it cannot be redacted, and the request asked for no compression.
        let headers = response.headers();
        if !bytes.is_empty() && declares_compression(headers) {
            bytes = Vec::new();
            read_result = Err(BodyFault::Compressed);
        }

        let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let content_type = content_type.unwrap_or_default().to_ascii_lowercase();
        let is_whole = read_result.is_ok();

        Self {
            bytes: in_utf8(bytes, charset_of(&content_type), is_whole),
            read_result,
            claims_json: is_json_type(&content_type),
            end,
        }
    }

    /// Discards whatever is left of the body in `rest`, and returns how the body has ended.
    pub(super) async fn finish(&self, rest: impl ResponseBody, deadline: Pin<&mut Sleep>) -> BodyEnd {
        match self.end {
            Some(end) => end,
            None => discard(rest, deadline).await,
        }
    }
}

/// Whether a `Content-Encoding` header names a known compression.
fn declares_compression(headers: &HeaderMap) -> bool {
    let mut encodings = headers.get_all(CONTENT_ENCODING).into_iter();
    encodings.any(|name| is_compression(name.as_bytes()))
}

/// Returns the charset in a lowercase content type such as `text/plain; charset="gbk"`, or an empty string.
fn charset_of(content_type: &str) -> &str {
    let mut parameters = content_type.split(';').skip(1).map(str::trim);
    let charset = parameters.find_map(|parameter| parameter.strip_prefix("charset="));
    charset.unwrap_or_default().trim_matches('"')
}

/// Whether a lowercase content type is JSON, such as `application/json` or `application/problem+json`.
fn is_json_type(content_type: &str) -> bool {
    let media_type = content_type.split(';').next().unwrap_or_default().trim();
    media_type.ends_with("/json") || media_type.ends_with("+json")
}

/// Converts a body to UTF-8 according to its byte order mark or `charset`. If neither identifies an encoding, returns
/// the bytes unchanged.
fn in_utf8(bytes: Vec<u8>, charset: &str, is_whole: bool) -> Vec<u8> {
    let Some(encoding) = source_encoding(&bytes, charset, is_whole) else {
        return bytes;
    };

    let mut decoder = encoding.new_decoder();
    let mut text = String::with_capacity(decoder.max_utf8_buffer_length(bytes.len()).unwrap_or_default());
    _ = decoder.decode_to_string(&bytes, &mut text, is_whole);
    text.into_bytes()
}

/// Returns the encoding from which to convert a body, or `None` if the body should stay as it is.
fn source_encoding(bytes: &[u8], charset: &str, is_whole: bool) -> Option<&'static Encoding> {
    if let Some((marked, _)) = Encoding::for_bom(bytes) {
        return Some(marked);
    }

    // Many servers declare ISO-8859-1 by default, and send UTF-8.
    let declared = Encoding::for_label_no_replacement(charset.as_bytes())?;
    let is_mislabelled = declared.is_single_byte() && is_utf8(bytes, is_whole);
    if declared == encoding_rs::UTF_8 || is_mislabelled {
        return None;
    }
    Some(declared)
}

/// Whether a body is valid UTF-8. An incomplete body may end in the middle of a character.
fn is_utf8(bytes: &[u8], is_whole: bool) -> bool {
    match str::from_utf8(bytes) {
        Ok(_) => true,
        Err(error) => !is_whole && error.error_len().is_none(),
    }
}

/// The body of a response from either HTTP client: xcron's own `Connection`, or reqwest.
pub(super) trait ResponseBody: Body<Data = Bytes, Error: Send> + Send + Unpin {}

impl<B: Body<Data = Bytes, Error: Send> + Send + Unpin> ResponseBody for B {}

/// Reads the next chunk, or returns `None` at the end of the body. Trailers count as an empty chunk.
async fn next_chunk<B: ResponseBody>(body: &mut B) -> Result<Option<Bytes>, B::Error> {
    let frame = body.frame().await.transpose()?;
    Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
}

/// Reads a body to its end or until `deadline`, and keeps nothing. Hanging up earlier would abort a handler that prints
/// as it works.
pub(super) async fn discard(mut body: impl ResponseBody, deadline: Pin<&mut Sleep>) -> BodyEnd {
    let read_all = async {
        let mut bytes_since_pause = 0;
        while let Some(chunk) = next_chunk(&mut body).await.map_err(|_| Cause::ResponseBroken)? {
            bytes_since_pause += chunk.len().max(CHUNK_COST_MIN);
            if bytes_since_pause >= DISCARDED_BYTES_PER_PAUSE {
                bytes_since_pause = 0;
                tokio::time::sleep(DISCARD_PAUSE).await;
            }
        }
        Ok(())
    };

    tokio::select! {
        biased;
        end = read_all => end,
        () = deadline => Err(Cause::ResponseUnfinished),
    }
}

/// Returns whether a `content-encoding` value names a known compression. Other values are ignored, because some servers
/// put a charset there.
fn is_compression(codings: &[u8]) -> bool {
    let codings = String::from_utf8_lossy(codings).to_ascii_lowercase();
    let known = ["br", "compress", "deflate", "gzip", "x-compress", "x-gzip", "zstd"];
    codings.split(',').any(|coding| known.contains(&coding.trim()))
}

/// Reads up to `room` bytes from `from` into `body`. An error means that `body` is incomplete, and says why.
async fn read_into(body: &mut Vec<u8>, from: &mut impl ResponseBody, room: usize) -> Result<(), BodyFault> {
    while let Some(chunk) = next_chunk(from).await.map_err(|_| BodyFault::Incomplete)? {
        let fits = chunk.len().min(room - body.len());
        body.extend_from_slice(&chunk[..fits]);
        if fits < chunk.len() {
            return Err(BodyFault::TooLarge);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_read_in_its_charset() {
        for (bytes, charset, text) in [
            (&b"\xb3\xc9\xb9\xa6"[..], "gbk", "成功"),
            // The second byte of this character is a backslash in ASCII.
            (b"\"\x95\x5c\"", "shift_jis", "\"表\""),
            (b"\xff\xfeo\0k\0", "", "ok"),
            (b"\xef\xbb\xbfok", "utf-8", "ok"),
            (b"gr\xfcn", "iso-8859-1", "grün"),
            ("grün".as_bytes(), "iso-8859-1", "grün"),
        ] {
            assert_eq!(in_utf8(bytes.to_vec(), charset, true), text.as_bytes(), "{charset}");
        }
    }
}
