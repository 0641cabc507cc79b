//! TLS for the API: the handshake of a connection. `node/certificate.rs` owns the certificate, `server.rs` the connections.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use rustls::ServerConfig;
use rustls::server::ResolvesServerCert;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use xcron_runtime::trust::crypto_provider;

/// The first byte of every TLS connection.
const HANDSHAKE_RECORD: u8 = 0x16;
const PLAIN_TEXT: &str = "this port requires HTTPS: use https:// instead of http://\n";

/// The certificate of the server. It may change while the server runs.
pub type Certificate = Arc<dyn ResolvesServerCert>;

pub(crate) fn acceptor(certificate: Certificate) -> TlsAcceptor {
    let config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has the default versions")
        .with_no_client_auth();
    let mut config = config.with_cert_resolver(certificate);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    TlsAcceptor::from(Arc::new(config))
}

/// Makes the handshake with a client. One that speaks plain HTTP is told so.
pub(crate) async fn accept<Io>(acceptor: &TlsAcceptor, mut io: Io) -> io::Result<TlsStream<Started<Io>>>
where
    Io: AsyncRead + AsyncWrite + Unpin,
{
    let first = io.read_u8().await?;
    if first != HANDSHAKE_RECORD {
        let length = PLAIN_TEXT.len();
        let answer = format!(
            "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{PLAIN_TEXT}"
        );
        io.write_all(answer.as_bytes()).await?;
        io.shutdown().await?;
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the client does not speak TLS",
        ));
    }
    acceptor.accept(Started { first: Some(first), io }).await
}

/// A connection whose first byte was read already.
#[derive(Debug)]
pub(crate) struct Started<Io> {
    first: Option<u8>,
    io: Io,
}

impl<Io: AsyncRead + Unpin> AsyncRead for Started<Io> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if buffer.remaining() > 0
            && let Some(first) = self.first.take()
        {
            buffer.put_slice(&[first]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl<Io: AsyncWrite + Unpin> AsyncWrite for Started<Io> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
