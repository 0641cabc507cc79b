//! Frames over an encrypted connection: combines small frames into few writes, and splits received bytes into frames.
//! Owns the buffers and the timeout of a silent connection. `link.rs` and `server.rs` define the meaning of the frames.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use futures_util::future::poll_immediate;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use crate::net::frame::{Breach, Decoder, PeerFrame};
use crate::net::session::{Opener, PLAIN_BYTES_MAX, SEALED_BYTES_MAX, Sealer};

/// A connection is closed if nothing can be received or sent for this long. Pings keep a healthy connection active.
pub(super) const SILENCE: Duration = Duration::from_secs(8);
/// Number of bytes in one write. Further frames go into the next write.
const WRITE_BYTES: usize = 256 << 10;
/// Number of bytes that are read from the socket at a time.
const READ_BYTES: usize = 64 << 10;
/// Bytes of the length in front of an encrypted message.
const LENGTH_BYTES: usize = 2;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
    /// The peer closed it after a complete frame.
    #[error("the peer closed the connection")]
    Closed,
    /// Nothing could be received or sent for too long.
    #[error("the peer was silent for {} s", SILENCE.as_secs())]
    Silent,
    /// The key of its handshake is not in the cluster's secret any more.
    #[error("the connection's key was removed from the cluster secret")]
    KeyRemoved,
    /// An error of the network.
    #[error("connection lost: {0}")]
    Io(#[from] io::Error),
    /// The peer sent invalid bytes.
    #[error("the peer sent {0}")]
    Breach(#[from] Breach),
}

/// The receiving half.
pub(super) struct FrameReader<R> {
    io: R,
    opener: Opener,
    sealed: BytesMut,
    decoder: Decoder,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(super) fn new(io: R, opener: Opener) -> Self {
        Self {
            io,
            opener,
            sealed: BytesMut::new(),
            decoder: Decoder::default(),
        }
    }

    /// The next frame.
    pub(super) async fn next(&mut self) -> Result<PeerFrame, End> {
        loop {
            if let Some(frame) = self.decoder.next_frame()? {
                return Ok(frame);
            }
            if !self.open_message()? {
                self.read().await?;
            }
        }
    }

    /// Decrypts the next message, if it has arrived completely.
    fn open_message(&mut self) -> Result<bool, Breach> {
        let Some(length) = self.sealed.first_chunk::<LENGTH_BYTES>() else {
            return Ok(false);
        };
        let end = LENGTH_BYTES + usize::from(u16::from_be_bytes(*length));
        if self.sealed.len() < end {
            return Ok(false);
        }
        self.opener
            .open(&self.sealed[LENGTH_BYTES..end], self.decoder.buffer())?;
        self.sealed.advance(end);
        Ok(true)
    }

    async fn read(&mut self) -> Result<(), End> {
        self.sealed.reserve(READ_BYTES);
        match timeout(SILENCE, self.io.read_buf(&mut self.sealed)).await {
            Err(_) => Err(End::Silent),
            Ok(Err(error)) => Err(error.into()),
            Ok(Ok(0)) if self.sealed.is_empty() && self.decoder.is_empty() => Err(End::Closed),
            Ok(Ok(0)) => Err(Breach::Cut.into()),
            Ok(Ok(_)) => Ok(()),
        }
    }
}

/// The sending half.
pub(super) struct FrameWriter<W> {
    io: W,
    sealer: Sealer,
    /// Bytes that are not encrypted yet: at most one message.
    plain: Vec<u8>,
    /// Bytes that are not written yet: at most [`WRITE_BYTES`] and one message.
    sealed: Vec<u8>,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    pub(super) fn new(io: W, sealer: Sealer) -> Self {
        Self {
            io,
            sealer,
            plain: Vec::new(),
            sealed: Vec::new(),
        }
    }

    /// Sends all `frames`, in one write if they are small.
    pub(super) async fn send(&mut self, frames: &[PeerFrame]) -> Result<(), End> {
        for frame in frames {
            self.put(&frame.header()).await?;
            self.put(&frame.body).await?;
        }
        self.seal();
        self.write().await
    }

    async fn put(&mut self, mut bytes: &[u8]) -> Result<(), End> {
        while !bytes.is_empty() {
            let (now, rest) = bytes.split_at(bytes.len().min(PLAIN_BYTES_MAX - self.plain.len()));
            self.plain.extend_from_slice(now);
            bytes = rest;
            if self.plain.len() == PLAIN_BYTES_MAX {
                self.seal();
            }
            if self.sealed.len() >= WRITE_BYTES {
                self.write().await?;
            }
        }
        Ok(())
    }

    fn seal(&mut self) {
        if !self.plain.is_empty() {
            self.sealer.seal(&self.plain, &mut self.sealed);
            self.plain.clear();
        }
    }

    async fn write(&mut self) -> Result<(), End> {
        let mut rest = &self.sealed[..];
        // Each write has its own timeout, because a slow network is not a dead one.
        while !rest.is_empty() {
            match unless_silent(self.io.write(rest)).await {
                Err(_) => return Err(End::Silent),
                Ok(Ok(0)) => return Err(io::Error::from(io::ErrorKind::WriteZero).into()),
                Ok(Ok(written)) => rest = &rest[written..],
                Ok(Err(error)) => return Err(error.into()),
            }
        }
        self.sealed.clear();
        unless_silent(self.io.flush()).await.map_err(|_| End::Silent)??;
        Ok(())
    }
}

/// Waits at most [`SILENCE`] for a write. Most writes complete at once, and then no timer is made.
async fn unless_silent<T>(write: impl Future<Output = T>) -> Result<T, Elapsed> {
    let mut write = pin!(write);
    match poll_immediate(&mut write).await {
        Some(result) => Ok(result),
        None => timeout(SILENCE, write).await,
    }
}

const _: () = assert!(SEALED_BYTES_MAX <= u16::MAX as usize);
