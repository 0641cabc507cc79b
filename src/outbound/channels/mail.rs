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
use lettre::transport::smtp::response::Response;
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

/// Sends a mail in one SMTP session. Succeeds if the server accepts it for at least one recipient. The receipt then
/// names any recipients that the server has refused, and why.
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
    let Ok(opened) = timeout(COMMAND_TIMEOUT, opening).await else {
        return Err(no_reply_at("the greeting"));
    };
    let mut session = opened?;
    if let Some(username) = &mail.username
        && let Some(password) = &channel.secret
    {
        log_in(&mut session, username, &password.0).await?;
    }

    let mail_from = commands::Mail::new(Some(from), Vec::new());
    await_reply("the sender", session.command(mail_from)).await?;
    let refusals = send_recipients(&mut session, &to).await?;
    let response = send_message(&mut session, &message).await?;

    // The server has accepted the mail, so a failure to end the session does not matter.
    drop(timeout(QUIT_TIMEOUT, session.quit()).await);
    Ok(build_receipt(&response, &refusals))
}

async fn log_in(session: &mut AsyncSmtpConnection, username: &str, password: &str) -> Result<(), NotSent> {
    let login = Credentials::new(username.to_owned(), password.to_owned());
    await_reply("the login", session.auth(&[Mechanism::Plain, Mechanism::Login], &login)).await?;
    Ok(())
}

/// Sends `DATA` and the encoded mail, and returns the response by which the server accepts it.
async fn send_message(session: &mut AsyncSmtpConnection, message: &[u8]) -> Result<Response, NotSent> {
    await_reply("the message", session.command(Data)).await?;

    // From here on, only an SMTP status proves a refusal. After any other error the mail may still be delivered, so
    // it is reported as unconfirmed.
    let Ok(reply) = timeout(MAIL_TIMEOUT, session.message(message)).await else {
        return Err(NotSent::unconfirmed("no reply to the mail"));
    };
    match reply {
        Ok(response) => Ok(response),
        Err(refusal) if refusal.status().is_some() => Err(failed_at("the message")(refusal)),
        Err(error) => Err(NotSent::unconfirmed(error)),
    }
}

/// Builds the receipt for a mail from the server's final `response`, and from its `refusals` of single recipients.
fn build_receipt(response: &Response, refusals: &[String]) -> Receipt {
    let mut reply = format!("{} {}", response.code(), response.first_line().unwrap_or_default());
    let is_partial = !refusals.is_empty();
    if is_partial {
        reply = format!("{PARTLY_SENT} {}; for the others: {reply}", refusals.join("; "));
    }
    Receipt { reply, is_partial }
}

fn parse_address(text: &str) -> Result<Address, NotSent> {
    text.parse()
        .map_err(|error| NotSent::permanent(format!("{text}: {error}")))
}

/// Sends `RCPT TO` for each recipient, and returns the server's replies for those that it refuses. A refusal is an
/// error only if all recipients are refused, so that one full mailbox does not keep the alert from the others.
async fn send_recipients(session: &mut AsyncSmtpConnection, to: &[Address]) -> Result<Vec<String>, NotSent> {
    let mut refusals = Vec::new();
    let mut are_all_refusals_permanent = true;

    for recipient in to {
        let command = Rcpt::new(recipient.clone(), Vec::new());
        let Ok(reply) = timeout(COMMAND_TIMEOUT, session.command(command)).await else {
            return Err(no_reply_at("the recipients"));
        };
        match reply {
            Ok(_) => {}
            // An error with an SMTP status refuses only this recipient. Any other error ends the session.
            Err(refusal) if refusal.status().is_some() => {
                are_all_refusals_permanent &= refusal.is_permanent();
                refusals.push(format!("{recipient}: {refusal}"));
            }
            Err(error) => return Err(failed_at("the recipients")(error)),
        }
    }

    let is_any_accepted = refusals.len() < to.len();
    if is_any_accepted {
        return Ok(refusals);
    }
    Err(NotSent {
        is_permanent: are_all_refusals_permanent,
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

/// Builds the mail's headers and body, encoded for SMTP. The `Message-ID` comes from the alert's `id`, so it is the
/// same in every attempt, and mailboxes can drop duplicates.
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
    // `connect` takes the host and port as an `http` URL, so replace the scheme of `target`.
    let server = target
        .split_once("://")
        .and_then(|(_, authority)| Url::parse(&format!("http://{authority}")).ok())
        .ok_or_else(|| NotSent::permanent("invalid URL"))?;

    // Behind a proxy, the start of the server's greeting may already have been read, as `early_server_bytes`.
    let (stream, early_server_bytes) = deliver.connect(&server).await?;
    let local = stream.local_addr().map_err(connection_failed)?;
    let peer = stream.peer_addr().map_err(connection_failed)?;

    let (stream, injected_greeting) = match security {
        Security::Plain => return greet(SmtpStream::new(&early_server_bytes, stream, peer), local).await,
        Security::Implicit => (stream, Bytes::new()),
        Security::StartTls => {
            let stream = request_starttls(stream, &early_server_bytes, local, peer).await?;
            // The SMTP library expects every new stream to start with a greeting, but servers send none after STARTTLS.
            (stream, Bytes::from_static(SYNTHETIC_GREETING))
        }
    };

    let encrypted = deliver.encrypt(&server, stream).await?;
    greet(SmtpStream::new(&injected_greeting, encrypted, peer), local).await
}

/// Greets the server in plain text and sends STARTTLS. Returns the connection, ready for the TLS handshake.
///
/// `early_server_bytes` are the bytes that have already been read from `stream`.
async fn request_starttls(
    stream: TcpStream,
    early_server_bytes: &[u8],
    local: SocketAddr,
    peer: SocketAddr,
) -> Result<TcpStream, NotSent> {
    // The SMTP library never gives its stream back, and its own TLS would not use our certificates. So it gets a clone
    // of the socket, and we keep the original for TLS.
    let original = stream.into_std().map_err(connection_failed)?;
    let clone = original
        .try_clone()
        .and_then(TcpStream::from_std)
        .map_err(connection_failed)?;

    let mut plain_session = greet(SmtpStream::new(early_server_bytes, clone, peer), local).await?;
    if !plain_session.can_starttls() {
        return Err(NotSent::permanent(
            "the server does not offer STARTTLS: use smtps://, or set `starttls` to false to send unencrypted",
        ));
    }
    plain_session.command(Starttls).await.map_err(failed_at("STARTTLS"))?;

    // This discards any buffered plain text, which must not be taken for part of the encrypted session.
    drop(plain_session);
    TcpStream::from_std(original).map_err(connection_failed)
}

/// Starts an SMTP session on `wire`: reads the server's greeting, and sends `EHLO` with this node's `own` address.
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
            buffered: replace_invalid_utf8(buffered),
            stream,
            peer,
            read_bytes: 0,
        }
    }
}

fn replace_invalid_utf8(bytes: &[u8]) -> Bytes {
    String::from_utf8_lossy(bytes).into_owned().into()
}

impl<S: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> AsyncTokioStream for SmtpStream<S> {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.peer)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SmtpStream<S> {
    /// Copies bytes from `self.buffered`, and first refills it from the server if it is empty. Invalid UTF-8 from the
    /// server is replaced. Fails once the server has sent more than `ANSWER_BYTES_MAX` in total.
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
            self.buffered = replace_invalid_utf8(received.filled());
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
