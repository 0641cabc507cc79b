//! Responses that are read as they arrive: NDJSON and server-sent events.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use http::StatusCode;
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;

use crate::error::{Error, Result};
use crate::sender::{Sender, TooLarge, no_response, within};
use crate::transport::Body;

/// A stream that delivers nothing for this long is treated as broken. Even an idle node sends a keep-alive comment on
/// an event stream every 15 seconds.
const IDLE_TIMEOUT: Duration = Duration::from_secs(45);

/// A stream of results. Read it with `futures_util::TryStreamExt::try_next`.
pub type Stream<T> = BoxStream<'static, Result<T>>;

/// The lines of a response body.
pub(crate) struct Lines {
    url: String,
    body: Body,
    buffer: BytesMut,
    line_bytes_max: usize,
    idle_timeout: Option<Duration>,
}

impl Lines {
    pub(crate) fn new(url: String, body: Body, sender: &Sender) -> Self {
        Self {
            url,
            body,
            buffer: BytesMut::new(),
            line_bytes_max: sender.response_bytes_max,
            idle_timeout: sender.timeout.map(|timeout| timeout.max(IDLE_TIMEOUT)),
        }
    }

    /// The next line without its line ending, or `None` at the end of the body.
    async fn next(&mut self) -> Result<Option<Bytes>> {
        let mut line_length = 0;
        loop {
            // The first `line_length` bytes are known to have no line feed, so search only the rest.
            let unsearched = &self.buffer[line_length..];
            let line_feed = unsearched.iter().position(|byte| *byte == b'\n');
            line_length += line_feed.unwrap_or(unsearched.len());

            if line_length > self.line_bytes_max {
                return Err(no_response(&self.url, TooLarge));
            }
            if line_feed.is_some() {
                let line = self.buffer.split_to(line_length + 1).freeze();
                return Ok(Some(line.slice(..line.trim_ascii_end().len())));
            }

            // The buffer has no complete line yet, so read more of the body.
            let next_frame = within(self.idle_timeout, &self.url, self.body.frame()).await?;
            match next_frame {
                // A frame without data holds HTTP trailers, and adds nothing.
                Some(Ok(frame)) => self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Some(Err(source)) => return Err(no_response(&self.url, source)),
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(no_response(&self.url, "the last line is incomplete")),
            }
        }
    }

    /// Streams one JSON value per line. Fails if the body ends before `count` values have arrived.
    pub(crate) fn values<T: DeserializeOwned + Send + 'static>(self, count: usize) -> Stream<T> {
        Box::pin(stream::try_unfold((self, count), |(mut lines, remaining)| async move {
            match lines.next().await? {
                Some(line) => Ok(Some((
                    decode_line(&lines.url, &line)?,
                    (lines, remaining.saturating_sub(1)),
                ))),
                None if remaining == 0 => Ok(None),
                None => Err(no_response(&lines.url, format!("{remaining} results are missing"))),
            }
        }))
    }

    /// Streams one JSON value per line, without an idle timeout, up to and including the value for which `is_last` is
    /// true. Fails if the body ends earlier.
    pub(crate) fn values_until<T: DeserializeOwned + Send + 'static>(mut self, is_last: fn(&T) -> bool) -> Stream<T> {
        self.idle_timeout = None;
        Box::pin(stream::try_unfold(Some(self), move |lines| async move {
            let Some(mut lines) = lines else { return Ok(None) };
            let line = lines
                .next()
                .await?
                .ok_or_else(|| no_response(&lines.url, "the last line is missing"))?;
            let value = decode_line(&lines.url, &line)?;
            let rest = if is_last(&value) { None } else { Some(lines) };
            Ok(Some((value, rest)))
        }))
    }

    /// Streams server-sent events. `decode` gets an event's name and data, and returns `None` for an event to skip.
    pub(crate) fn events<T: Send + 'static>(
        self,
        decode: fn(&str, &str) -> serde_json::Result<Option<T>>,
    ) -> Stream<T> {
        Box::pin(stream::try_unfold(self, move |mut lines| async move {
            let event = lines.next_event(decode).await?;
            Ok(event.map(|event| (event, lines)))
        }))
    }

    /// Returns the next server-sent event, or `None` at the end of the body.
    ///
    /// `decode` gets an event's name and data, and returns `None` for an event to skip.
    async fn next_event<T>(&mut self, decode: fn(&str, &str) -> serde_json::Result<Option<T>>) -> Result<Option<T>> {
        let mut name = String::new();
        while let Some(line) = self.next().await? {
            // A node writes each event as a line `event: NAME` and a single line `data: DATA`.
            match String::from_utf8_lossy(&line).split_once(':') {
                Some(("event", value)) => value.trim().clone_into(&mut name),
                Some(("data", data)) => {
                    let event = decode(&name, data.trim()).map_err(|error| undecodable(&self.url, &line, error))?;
                    if event.is_some() {
                        return Ok(event);
                    }
                    name.clear();
                }
                // Skip blank lines and keep-alive comments.
                _ => {}
            }
        }
        Ok(None)
    }
}

pub(crate) fn decode_line<T: DeserializeOwned>(url: &str, line: &[u8]) -> Result<T> {
    serde_json::from_slice(line).map_err(|error| undecodable(url, line, error))
}

fn undecodable(url: &str, line: &[u8], error: serde_json::Error) -> Error {
    Error::UnexpectedResponse {
        url: url.to_owned(),
        status: StatusCode::OK,
        body: Bytes::copy_from_slice(line),
        source: Some(error),
    }
}
