//! Sends an alert by SMTP. lettre implements the protocol, over the same connector and TLS settings that callbacks use.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::{Credentials, Mechanism};
use lettre::transport::smtp::client::{AsyncSmtpConnection, AsyncTokioStream};
use lettre::transport::smtp::commands::{self, Data, Rcpt, Starttls};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, Message};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use url::Url;

use crate::channels::Receipt;
use crate::deliver::HttpDeliver;
use xcron_core::features::alerts::channel::{Channel, Mail, NotSent, PARTLY_SENT, Rendered, Security};
use xcron_types::id::FireId;
use xcron_types::limits::ANSWER_BYTES_MAX;

/// A synthetic greeting for use after STARTTLS, where lettre expects a greeting but servers send none.
const SYNTHETIC_GREETING: &[u8] = b"220 TLS\r\n";
/// How long a server may take to confirm the end of the session, after it has accepted the mail.
const QUIT_TIMEOUT: Duration = Duration::from_millis(200);
/// Timeout for an SMTP command (RFC 5321, 4.5.3.2). `MAIL_TIMEOUT`, for the final confirmation, is longer because
/// giving up then causes duplicate mails.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(5);
const MAIL_TIMEOUT: Duration = Duration::from_mins(10);

/// Sends the mail to each recipient that the server accepts. The reply names those that it refuses or defers, and why.
pub(super) async fn send(
    deliver: &HttpDeliver,
    channel: &Channel,
    mail: &Mail,
    id: FireId,
    rendered: Rendered,
) -> Result<Receipt, NotSent> {
    let from = parse_address(&mail.from)?;
    let to: Vec<Address> = mail.to.iter().map(|to| parse_address(to)).collect::<Result<_, _>>()?;
    let message = compose(&from, &to, id, rendered)?;

    let opening = Box::pin(open_session(deliver, &channel.target, mail.security));
    let mut session = timeout(COMMAND_TIMEOUT, opening)
        .await
        .map_err(|_| no_reply_at("the greeting"))??;
    if let Some(username) = &mail.username
        && let Some(password) = &channel.secret
    {
        let login = Credentials::new(username.clone(), password.0.clone());
        await_reply("the login", session.auth(&[Mechanism::Plain, Mechanism::Login], &login)).await?;
    }

    let sender = commands::Mail::new(Some(from), Vec::new());
    await_reply("the sender", session.command(sender)).await?;
    let refusals = name_recipients(&mut session, &to).await?;

    // Once the message is written, only a status code proves whether the server has taken it.
    await_reply("the message", session.command(Data)).await?;
    let response = match timeout(MAIL_TIMEOUT, session.message(&message)).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) if error.status().is_some() => return Err(failed_at("the message")(error)),
        Ok(Err(error)) => return Err(NotSent::unconfirmed(error)),
        Err(_) => return Err(NotSent::unconfirmed("no reply to the mail")),
    };
    drop(timeout(QUIT_TIMEOUT, session.quit()).await);

    let mut reply = format!("{} {}", response.code(), response.first_line().unwrap_or_default());
    let is_partial = !refusals.is_empty();
    if is_partial {
        reply = format!("{PARTLY_SENT} {}; for the others: {reply}", refusals.join("; "));
    }
    Ok(Receipt { reply, is_partial })
}

fn parse_address(text: &str) -> Result<Address, NotSent> {
    text.parse()
        .map_err(|error| NotSent::permanent(format!("{text}: {error}")))
}

/// Sends `RCPT TO` for each recipient, and returns the server's replies for those that it refuses. A refusal is an
/// error only if all recipients are refused, so that one full mailbox does not keep the alert from the others.
async fn name_recipients(session: &mut AsyncSmtpConnection, to: &[Address]) -> Result<Vec<String>, NotSent> {
    let mut refusals = Vec::new();
    let mut is_permanent = true;

    for recipient in to {
        let command = Rcpt::new(recipient.clone(), Vec::new());
        match timeout(COMMAND_TIMEOUT, session.command(command)).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) if error.status().is_some() => {
                is_permanent &= error.is_permanent();
                refusals.push(format!("{recipient}: {error}"));
            }
            Ok(Err(error)) => return Err(failed_at("the recipients")(error)),
            Err(_) => return Err(no_reply_at("the recipients")),
        }
    }

    if refusals.len() < to.len() {
        return Ok(refusals);
    }
    Err(NotSent {
        is_permanent,
        ..NotSent::transient(format!("SMTP failed at the recipient {}", refusals.join("; ")))
    })
}

async fn await_reply<T>(name: &str, reply: impl Future<Output = Result<T, Error>>) -> Result<T, NotSent> {
    timeout(COMMAND_TIMEOUT, reply)
        .await
        .map_err(|_| no_reply_at(name))?
        .map_err(failed_at(name))
}

fn no_reply_at(step: &str) -> NotSent {
    NotSent::transient(format!("SMTP failed at {step}: no reply"))
}

/// Encodes the mail in ASCII. Every attempt uses the same message id, so that mailboxes can drop duplicates.
fn compose(from: &Address, to: &[Address], id: FireId, rendered: Rendered) -> Result<Vec<u8>, NotSent> {
    // This header asks mailboxes not to send automatic replies (RFC 3834).
    let auto_submitted = HeaderValue::new(
        HeaderName::new_from_ascii_str("Auto-Submitted"),
        "auto-generated".to_owned(),
    );

    let mut builder = Message::builder()
        .from(from.clone().into())
        .subject(rendered.title)
        .message_id(Some(format!("<{id}@{}>", from.domain())))
        .raw_header(auto_submitted)
        .header(ContentType::TEXT_PLAIN);
    for recipient in to {
        builder = builder.to(recipient.clone().into());
    }

    match builder.body(rendered.text) {
        Ok(message) => Ok(message.formatted()),
        Err(error) => Err(NotSent::permanent(format!("cannot compose the mail: {error}"))),
    }
}

/// Opens an SMTP session in plain text, with implicit TLS or with STARTTLS, as `security` requires.
async fn open_session(deliver: &HttpDeliver, target: &str, security: Security) -> Result<AsyncSmtpConnection, NotSent> {
    // The connector takes its host and port from an `http` URL.
    let server = target
        .split_once("://")
        .and_then(|(_, authority)| Url::parse(&format!("http://{authority}")).ok())
        .ok_or_else(|| NotSent::permanent("invalid URL"))?;

    // Reading a proxy's response may also have consumed the start of the mail server's greeting.
    let (stream, early_server_bytes) = deliver.connect(&server).await?;
    let local = stream.local_addr().map_err(connection_failed)?;
    let peer = stream.peer_addr().map_err(connection_failed)?;

    let (stream, injected_greeting) = match security {
        Security::Plain => return greet(SmtpStream::new(&early_server_bytes, stream, peer), local).await,
        Security::Implicit => (stream, Bytes::new()),
        Security::StartTls => {
            // lettre never gives its stream back, and its own TLS would not use our certificates. So give lettre a
            // clone of the socket for the plain-text phase, and start TLS on the original. Any plain text that lettre
            // has buffered is dropped with the clone.
            let socket = stream.into_std().map_err(connection_failed)?;
            let clone = socket
                .try_clone()
                .and_then(TcpStream::from_std)
                .map_err(connection_failed)?;

            let mut plain = greet(SmtpStream::new(&early_server_bytes, clone, peer), local).await?;
            if !plain.can_starttls() {
                return Err(NotSent::permanent(
                    "the server does not offer STARTTLS: use smtps://, or set `starttls` to false to send unencrypted",
                ));
            }
            plain.command(Starttls).await.map_err(failed_at("STARTTLS"))?;
            drop(plain);

            // lettre expects every new stream to start with a greeting, but servers send none after STARTTLS.
            let original = TcpStream::from_std(socket).map_err(connection_failed)?;
            (original, Bytes::from_static(SYNTHETIC_GREETING))
        }
    };

    let encrypted = deliver.encrypt(&server, stream).await?;
    greet(SmtpStream::new(&injected_greeting, encrypted, peer), local).await
}

async fn greet(wire: impl AsyncTokioStream + 'static, own: SocketAddr) -> Result<AsyncSmtpConnection, NotSent> {
    let name = match own {
        SocketAddr::V4(own) => ClientId::Ipv4(*own.ip()),
        SocketAddr::V6(own) => ClientId::Ipv6(*own.ip()),
    };
    let session = AsyncSmtpConnection::connect_with_transport(Box::new(wire), &name);
    session.await.map_err(failed_at("the greeting"))
}

fn failed_at(step: &str) -> impl Fn(Error) -> NotSent {
    move |error| NotSent {
        // Client-side errors are permanent too, for example when the server offers no supported login mechanism.
        is_permanent: error.is_permanent() || error.is_client(),
        ..NotSent::transient(format!("SMTP failed at {step}: {error}"))
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn connection_failed(error: io::Error) -> NotSent {
    NotSent::transient(format!("the connection failed: {error}"))
}

/// A stream that yields the `buffered` bytes before reading from the socket. Invalid UTF-8 is replaced, because lettre
/// would otherwise lose the reply's status code.
#[derive(Debug)]
struct SmtpStream<S> {
    buffered: Bytes,
    stream: S,
    peer: SocketAddr,
    read_bytes: usize,
}

impl<S> SmtpStream<S> {
    fn new(buffered: &[u8], stream: S, peer: SocketAddr) -> Self {
        Self {
            buffered: as_text(buffered),
            stream,
            peer,
            read_bytes: 0,
        }
    }
}

fn as_text(bytes: &[u8]) -> Bytes {
    String::from_utf8_lossy(bytes).into_owned().into()
}

impl<S: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> AsyncTokioStream for SmtpStream<S> {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.peer)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SmtpStream<S> {
    /// Yields the buffered bytes first, and then the server's replies with invalid UTF-8 replaced. Fails once the
    /// replies exceed their size limit.
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Read into a buffer of our own, because replacing invalid UTF-8 can make the text longer.
        if self.buffered.is_empty() {
            let mut storage = [0; 2_048];
            let mut received = ReadBuf::new(&mut storage);
            std::task::ready!(Pin::new(&mut self.stream).poll_read(context, &mut received))?;

            self.read_bytes += received.filled().len();
            if self.read_bytes > ANSWER_BYTES_MAX {
                return Poll::Ready(Err(io::Error::other("the replies are too long")));
            }
            self.buffered = as_text(received.filled());
        }

        let length = self.buffered.len().min(buffer.remaining());
        buffer.put_slice(&self.buffered.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SmtpStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
