//! The HTTP server that callbacks are sent to: `bench`, `dev` and the target of the black-box tests are its users.
//!
//! Owns the connections. Whoever receives the requests says what becomes of each.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

/// Connections open at once; further ones wait in the backlog.
const CONNECTIONS_MAX: usize = 8_192;
/// Pause after an accept that failed, most likely for want of file descriptors: connections get time to close.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);

/// What is done with requests.
pub trait Receive: Send + Sync + 'static {
    /// Answers one. An error says why the connection ends without an answer. A body that is left unread costs the connection.
    fn receive(
        &self,
        request: Request<Incoming>,
    ) -> impl Future<Output = Result<Response<Full<Bytes>>, &'static str>> + Send;
}

/// Accepts connections until it is dropped; those that are open then end with the runtime.
pub async fn serve(listener: TcpListener, receiver: Arc<impl Receive>) {
    accept(listener, |stream| serve_connection(stream, receiver.clone())).await;
}

/// The same for any use of a connection.
pub async fn accept<F: Future<Output = ()> + Send + 'static>(listener: TcpListener, serve: impl Fn(TcpStream) -> F) {
    accept_up_to(CONNECTIONS_MAX, listener, serve).await;
}

/// The same with another limit of open connections.
pub(crate) async fn accept_up_to<F: Future<Output = ()> + Send + 'static>(
    connections: usize,
    listener: TcpListener,
    serve: impl Fn(TcpStream) -> F,
) {
    let permits = Arc::new(Semaphore::new(connections));
    loop {
        let permit = Arc::clone(&permits).acquire_owned().await;
        let permit = permit.expect("nobody closes the semaphore");
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        // Without it answers wait for the peer's delayed acknowledgements.
        if stream.set_nodelay(true).is_err() {
            continue;
        }
        let serving = serve(stream);
        tokio::spawn(async move {
            serving.await;
            drop(permit);
        });
    }
}

async fn serve_connection(stream: TcpStream, receiver: Arc<impl Receive>) {
    let connection = http1::Builder::new()
        .auto_date_header(false)
        .pipeline_flush(true)
        .serve_connection(TokioIo::new(stream), service_fn(|request| receiver.receive(request)));
    // A broken connection is the caller's to notice: its callback is either received or missing.
    drop(connection.await);
}
