//! Sends a message by SMTP. lettre speaks the protocol; the connection and its TLS are those of callbacks.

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
use url::Url;

use crate::deliver::HttpDeliver;
use xcron_core::channel::{Channel, Mail, NotSent, Rendered, Security, Sent};
use xcron_types::id::FireId;

/// lettre begins each session by reading a greeting, and a server sends none after STARTTLS.
const GREETING: &[u8] = b"220 TLS\r\n";
/// How long a server may take to confirm the end of the session, after it has accepted the mail.
const QUIT_TIME: Duration = Duration::from_millis(200);

/// Sends the mail to each recipient that the server accepts. The reply names those that it refuses for good.
pub(super) async fn send(
    deliver: &HttpDeliver,
    channel: &Channel,
    mail: &Mail,
    id: FireId,
    rendered: Rendered,
) -> Sent {
    let parse = |text: &String| {
        text.parse()
            .map_err(|error| NotSent::permanent(format!("{text}: {error}")))
    };
    let from: Address = parse(&mail.from)?;
    let to: Vec<Address> = mail.to.iter().map(parse).collect::<Result<_, _>>()?;
    let message = compose(&from, &to, id, rendered)?;

    let mut session = open(deliver, &channel.target, mail.security).await?;
    if let Some((username, password)) = mail.username.clone().zip(channel.secret.clone()) {
        let (mechanisms, login) = (
            [Mechanism::Plain, Mechanism::Login],
            Credentials::new(username, password.0),
        );
        session.auth(&mechanisms, &login).await.map_err(failed("the login"))?;
    }
    let sender = commands::Mail::new(Some(from), Vec::new());
    session.command(sender).await.map_err(failed("the sender"))?;
    let mut refused = Vec::new();
    for recipient in &to {
        match session.command(Rcpt::new(recipient.clone(), Vec::new())).await {
            Ok(_) => {}
            // One closed mailbox must not keep the alert from the others.
            Err(error) if error.is_permanent() && refused.len() + 1 < to.len() => refused.push(recipient.to_string()),
            Err(error) => return Err(failed(&format!("the recipient {recipient}"))(error)),
        }
    }
    session.command(Data).await.map_err(failed("the message"))?;
    let reply = session.message(&message).await.map_err(failed("the message"))?;
    drop(tokio::time::timeout(QUIT_TIME, session.quit()).await);

    let reply = format!("{} {}", reply.code(), reply.first_line().unwrap_or_default());
    if refused.is_empty() {
        return Ok(reply);
    }
    let recipients = refused.join(", ");
    tracing::warn!(
        server = channel.target,
        recipients,
        "the mail server refused some recipients of an alert"
    );
    Ok(format!("refused for {recipients}; for the others: {reply}"))
}

/// The mail in ASCII. Its id is the same in each attempt, so that mailboxes drop a repeat.
fn compose(from: &Address, to: &[Address], id: FireId, rendered: Rendered) -> Result<Vec<u8>, NotSent> {
    // RFC 3834: no automatic replies.
    let automatic = HeaderValue::new(
        HeaderName::new_from_ascii_str("Auto-Submitted"),
        "auto-generated".to_owned(),
    );
    let builder = Message::builder()
        .from(from.clone().into())
        .subject(rendered.title)
        .message_id(Some(format!("<{id}@{}>", from.domain())))
        .raw_header(automatic)
        .header(ContentType::TEXT_PLAIN);
    let builder = to.iter().fold(builder, |builder, to| builder.to(to.clone().into()));
    let message = builder.body(rendered.text).map(|message| message.formatted());
    message.map_err(|error| NotSent::permanent(format!("cannot compose the mail: {error}")))
}

/// A session that is as encrypted as the channel demands.
async fn open(deliver: &HttpDeliver, target: &str, security: Security) -> Result<AsyncSmtpConnection, NotSent> {
    let server = target
        .split_once("://")
        .map(|(_, server)| Url::parse(&format!("http://{server}")));
    let server = server
        .and_then(Result::ok)
        .ok_or_else(|| NotSent::permanent("invalid URL"))?;
    let (stream, early) = deliver.connect(&server).await?;
    let (own, peer) = (
        stream.local_addr().map_err(broken)?,
        stream.peer_addr().map_err(broken)?,
    );
    let (stream, early) = match security {
        Security::Plain => return greet(Wire { early, stream, peer }, own).await,
        Security::Implicit => (stream, Bytes::new()),
        Security::StartTls => {
            // lettre keeps its stream, and would use certificates of its own. So it gets a second handle of the socket. Whatever it
            // has read ahead in plain text is dropped with it.
            let socket = stream.into_std().map_err(broken)?;
            let stream = socket.try_clone().and_then(TcpStream::from_std).map_err(broken)?;
            let mut plain = greet(Wire { early, stream, peer }, own).await?;
            if !plain.can_starttls() {
                return Err(NotSent::permanent(
                    "the server does not offer STARTTLS: use smtps://, or set `starttls` to false to send unencrypted",
                ));
            }
            plain.command(Starttls).await.map_err(failed("STARTTLS"))?;
            drop(plain);
            (
                TcpStream::from_std(socket).map_err(broken)?,
                Bytes::from_static(GREETING),
            )
        }
    };
    let stream = deliver.encrypt(&server, stream).await?;
    greet(Wire { early, stream, peer }, own).await
}

async fn greet(wire: impl AsyncTokioStream + 'static, own: SocketAddr) -> Result<AsyncSmtpConnection, NotSent> {
    let name = match own {
        SocketAddr::V4(own) => ClientId::Ipv4(*own.ip()),
        SocketAddr::V6(own) => ClientId::Ipv6(*own.ip()),
    };
    let session = AsyncSmtpConnection::connect_with_transport(Box::new(wire), &name);
    session.await.map_err(failed("the greeting"))
}

fn failed(step: &str) -> impl Fn(Error) -> NotSent {
    move |error| NotSent {
        // The client's own errors include a server without a common way to log in.
        is_permanent: error.is_permanent() || error.is_client(),
        ..NotSent::transient(format!("SMTP failed at {step}: {error}"))
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn broken(error: io::Error) -> NotSent {
    NotSent::transient(format!("the connection failed: {error}"))
}

/// A stream whose first bytes are already known.
#[derive(Debug)]
struct Wire<S> {
    early: Bytes,
    stream: S,
    peer: SocketAddr,
}

impl<S: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin> AsyncTokioStream for Wire<S> {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.peer)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Wire<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.early.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let bytes = self.early.len().min(buffer.remaining());
        buffer.put_slice(&self.early.split_to(bytes));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Wire<S> {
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
