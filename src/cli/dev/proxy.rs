//! The address of the demo's pages. It passes each request on to a node that runs, so the page outlives any of them.
//!
//! It answers `POST /dev` itself: the buttons of the page, as lines for `dev.rs`. So no node has a call that kills it.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Either, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{HeaderValue, ORIGIN, REFRESH, VIA};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, client, server};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};

use xcron_bench::receiver::accept;
use xcron_runtime::account::ClientAccount;
use xcron_server::node::listen;

const LINE_BYTES_MAX: usize = 100;

/// A command, from the terminal or from a button.
pub struct TypedLine {
    pub text: String,
    /// Takes the state after it, as JSON.
    pub reply: Option<oneshot::Sender<String>>,
}

type ProxyResponse = anyhow::Result<Response<Either<Incoming, Full<Bytes>>>>;

struct Proxy {
    port: u16,
    nodes: Vec<SocketAddr>,
    lines: mpsc::Sender<TypedLine>,
}

/// Listens on a free port of loopback and serves until the runtime ends. Returns its URL.
pub fn start(nodes: Vec<SocketAddr>, lines: mpsc::Sender<TypedLine>) -> anyhow::Result<String> {
    let listener = listen((Ipv4Addr::LOCALHOST, 0).into()).context("cannot listen for the browser")?;
    let address = listener.local_addr()?;
    let proxy = Arc::new(Proxy {
        port: address.port(),
        nodes,
        lines,
    });
    tokio::spawn(accept(listener, move |stream| {
        let proxy = proxy.clone();
        async move {
            let Ok(client) = stream.peer_addr() else { return };
            let is_owner = ClientAccount::of(&stream, client).is_owner().await;
            let service = service_fn(|request| proxy.respond(request, is_owner));
            // The page notices a broken connection, and makes another.
            drop(
                server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service)
                    .await,
            );
        }
    }));
    Ok(format!("http://{address}/"))
}

impl Proxy {
    async fn respond(&self, mut request: Request<Incoming>, is_owner: bool) -> ProxyResponse {
        if request.uri().path() == "/dev" {
            return self.press(request).await;
        }
        // `Host` and `Origin` stay, so the node refuses foreign pages as it always does.
        request
            .headers_mut()
            .insert("xcron-dev", HeaderValue::from_static("true"));
        // The nodes see this process's account, and would give their secrets to its clients.
        if !is_owner {
            request.headers_mut().insert(VIA, HeaderValue::from_static("1.1 xcron"));
        }
        for node in &self.nodes {
            let Ok(stream) = TcpStream::connect(node).await else {
                continue;
            };
            let (mut sender, connection) = client::conn::http1::handshake(TokioIo::new(stream)).await?;
            tokio::spawn(connection);
            return Ok(sender.send_request(request).await?.map(Either::Left));
        }
        let message = "No node is running. Type 'r 1' in the terminal of xcron dev.\n";
        let response = Response::builder()
            .status(StatusCode::SERVICE_UNAVAILABLE)
            .header(REFRESH, 2);
        Ok(response.body(Either::Right(message.into()))?)
    }

    async fn press(&self, request: Request<Incoming>) -> ProxyResponse {
        let own = ["127.0.0.1", "localhost"].map(|host| format!("http://{host}:{}", self.port));
        if !request
            .headers()
            .get(ORIGIN)
            .is_some_and(|origin| own.iter().any(|own| own == origin))
        {
            let message = "Only the dashboard of xcron dev may send commands.\n";
            return Ok(Response::builder()
                .status(StatusCode::FORBIDDEN)
                .body(Either::Right(message.into()))?);
        }
        let body = Limited::new(request.into_body(), LINE_BYTES_MAX).collect().await;
        let text = String::from_utf8(body.map_err(anyhow::Error::from_boxed)?.to_bytes().into())?;
        let (reply, state) = oneshot::channel();
        self.lines
            .send(TypedLine {
                text,
                reply: Some(reply),
            })
            .await?;
        Ok(Response::new(Either::Right(state.await?.into())))
    }
}
