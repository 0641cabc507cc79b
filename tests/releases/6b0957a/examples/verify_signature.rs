//! A receiver that accepts only signed callbacks.
//!
//! Start `xcron`, then: `cargo run -p xcron-client --example verify_signature`

#![allow(clippy::print_stdout, reason = "an example prints its result")]

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use xcron_client::types::limits::BODY_BYTES_MAX;
use xcron_client::types::signature::SigningSecret;
use xcron_client::types::v1::{Callback, RetryPreset, Schedule, TaskSpec};
use xcron_client::{BoxError, Client, is_test_call, verify_callback};

#[allow(clippy::disallowed_methods, reason = "a receiver uses its own clock")]
async fn receive(secret: &SigningSecret, request: Request<Incoming>) -> Result<Response<Empty<Bytes>>, BoxError> {
    let (head, body) = request.into_parts();
    // Verify the bytes as they arrived, before parsing them.
    let body = Limited::new(body, BODY_BYTES_MAX).collect().await?.to_bytes();
    let status = match verify_callback(secret, &head.headers, &body, SystemTime::now()) {
        Ok(()) => match is_test_call(&head.headers) {
            // Do the work here, before the response.
            Ok(false) => StatusCode::NO_CONTENT,
            Ok(true) => StatusCode::OK,
            Err(_) => StatusCode::BAD_REQUEST,
        },
        Err(_) => StatusCode::UNAUTHORIZED,
    };
    println!("callback: {status}");
    Ok(Response::builder().status(status).body(Empty::new())?)
}

/// Serves one callback of a task that signs with the secret `sign_with`, and returns the task's id.
pub async fn run(client: &Client, sign_with: &str) -> Result<String, BoxError> {
    // Reading the secret needs an admin token. A real receiver is instead configured with the output of
    // `xcron secret shop`.
    let secrets = client.get_secret("shop").await?.secrets;
    let secret = secrets.first().and_then(|text| SigningSecret::parse(text));
    let secret = secret.ok_or("the node sent no valid secret")?;

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let callback = Callback::new(format!("http://{}/", listener.local_addr()?)).with_sign_with(sign_with);
    // Turn off retries, because this example's receiver stops after one callback.
    let task = TaskSpec::new(Schedule::after(Duration::from_secs(1)), callback).with_retry(RetryPreset::None);
    let created = client.tasks().create(&task).await?;

    // Wait for a connection that carries data, because a node may open one in advance and close it without a request.
    let connection = loop {
        let (stream, _) = listener.accept().await?;
        if stream.peek(&mut [0]).await.is_ok_and(|bytes| bytes > 0) {
            break TokioIo::new(stream);
        }
    };
    let service = service_fn(|request| receive(&secret, request));
    let mut server = http1::Builder::new();
    server.keep_alive(false).serve_connection(connection, service).await?;
    Ok(created.id)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let client = Client::new("127.0.0.1:8000")?;
    run(&client, "shop").await?;
    run(&client, "another-secret").await?;
    Ok(())
}
