//! `xcron listen`: a receiver that prints each callback, for trying out tasks before their target exists. It can also respond
//! with an error or after a delay.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Request, Response, StatusCode};

use crate::print;
use xcron_bench::callback::{ReceivedCallback, shown};
use xcron_bench::callback::{batched_runs, lateness};
use xcron_bench::receiver::{Receive, serve};
use xcron_runtime::clock::Clock;
use xcron_types::instant::{read_duration, rfc3339_ms};
use xcron_types::limits::BATCHED_BYTES_MAX;
use xcron_types::signature::SigningSecret;
use xcron_types::text::JSON_BLANKS;
use xcron_types::webhook;

/// A due time further ahead than this suggests a test clock rather than clock skew.
const SKEW_MS_MAX: u64 = 5_000;

const EXAMPLES: &str = "\
Examples:
  xcron listen                              print every callback sent to http://127.0.0.1:9000
  xcron listen --headers                    include the headers
  xcron listen --reply '{\"ok\":true}'        confirm runs as --success-if /ok=true expects
  xcron listen --answer 503                 watch failed callbacks being retried
  xcron listen --after 15s                  simulate a target that times out";

/// Arguments of `xcron listen`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Args {
    /// Address to listen on
    #[arg(value_name = "ADDRESS", default_value = "127.0.0.1:9000")]
    address: SocketAddr,
    /// Also print the request headers
    #[arg(long)]
    headers: bool,
    /// Verify signatures with this secret (see 'xcron secret')
    #[arg(long, value_name = "SECRET", value_parser = signing_secret)]
    secret: Option<SigningSecret>,
    /// HTTP status of every response
    #[arg(
        long,
        value_name = "STATUS",
        default_value = "204",
        default_value_if("reply", clap::builder::ArgPredicate::IsPresent, "200")
    )]
    answer: StatusCode,
    /// JSON body of every response, for tasks with --success-if; the status then defaults to 200
    #[arg(long, value_name = "JSON")]
    reply: Option<String>,
    /// Delay before every response, such as 500ms or 15s
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = |text: &str| read_duration(text).map(Duration::from_millis))]
    after: Duration,
}

fn signing_secret(text: &str) -> Result<SigningSecret, &'static str> {
    SigningSecret::parse(text).ok_or("must start with whsec_ (see 'xcron secret')")
}

/// Whether one of the signatures of a callback is made with this secret.
fn is_signed(head: &Parts, body: &[u8], secret: &SigningSecret) -> bool {
    let header = |name: &str| {
        head.headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    };
    secret.verify(
        header(webhook::ID),
        header(webhook::TIMESTAMP),
        body,
        header(webhook::SIGNATURE),
    )
}

/// A run's lateness, or its due time if that is far ahead: a test clock cannot be compared with this machine's clock.
fn timing(due_ms: u64, now_ms: u64) -> String {
    if due_ms.saturating_sub(now_ms) > SKEW_MS_MAX {
        format!("due {}", rfc3339_ms(due_ms))
    } else {
        lateness(due_ms, now_ms)
    }
}

struct Listener<C> {
    args: Args,
    clock: C,
}

impl<C: Clock> Listener<C> {
    fn text(&self, head: &Parts, body: &[u8], now_ms: u64) -> String {
        let callback = ReceivedCallback::from_headers(&head.headers);
        let time = rfc3339_ms(now_ms);
        let of = match callback.task_id {
            Some(id) => {
                let (id, attempt) = (String::from_utf8_lossy(id), callback.attempt.unwrap_or(0));
                format!("  {id}  attempt {attempt}")
            }
            None => String::new(),
        };
        let signed = match &self.args.secret {
            None => "",
            Some(secret) if is_signed(head, body, secret) => "  signed",
            Some(_) if head.headers.contains_key(webhook::SIGNATURE) => "  SIGNED WITH ANOTHER SECRET",
            Some(_) => "  NOT SIGNED",
        };
        let (late, what) = match head.headers.get(webhook::BATCH) {
            Some(runs) => (String::new(), format!("batch of {}", shown(runs.as_bytes()))),
            // An alert is not a task's callback. It is printed in full, because it names its tasks near the end.
            None if callback.task_id.is_none() && callback.due_ms.is_none() => (
                "no due".to_owned(),
                String::from_utf8_lossy(body).replace(JSON_BLANKS, " "),
            ),
            None => (
                callback
                    .due_ms
                    .map_or_else(|| "no due".to_owned(), |due_ms| timing(due_ms, now_ms)),
                shown(body),
            ),
        };
        let line = format!(
            "{} {late:>9}  {} {}{of}{signed}  {what}\n",
            &time[11..23],
            head.method,
            head.uri
        );
        let runs = batched_runs(&head.headers, body).into_iter().flatten().map(|run| {
            let (late, body) = (timing(run.due.as_millis(), now_ms), shown(run.body.as_str().as_bytes()));
            format!(
                "{late:>22}    {}  attempt {}  {body}\n",
                shown(run.task.as_bytes()),
                run.attempt
            )
        });
        let headers = head.headers.iter().filter(|_| self.args.headers);
        let headers = headers.map(|(name, value)| format!("    {name}: {}\n", shown(value.as_bytes())));
        std::iter::once(line).chain(headers).chain(runs).collect()
    }
}

impl<C: Clock> Receive for Listener<C> {
    async fn receive(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, &'static str> {
        let now_ms = self.clock.wall_ms();
        let (head, body) = request.into_parts();
        let body = Limited::new(body, BATCHED_BYTES_MAX).collect().await;
        let body = body.map_err(|_| "the body is truncated or too large")?.to_bytes();
        // The output may be closed: callbacks still get a response.
        drop(print(&self.text(&head, &body, now_ms)));
        tokio::time::sleep(self.args.after).await;
        let mut response = Response::new(Full::from(self.args.reply.clone().unwrap_or_default()));
        *response.status_mut() = self.args.answer;
        Ok(response)
    }
}

/// Runs until the process is ended.
pub(super) fn run(args: Args, clock: impl Clock) -> anyhow::Result<std::process::ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let address = args.address;
        let listener = xcron_server::node::listen(address);
        let listener = listener.with_context(|| format!("cannot listen on {address}; choose another address"))?;
        print(&format!(
            "listening on http://{} and responding with {}; press Ctrl-C to stop\n",
            listener.local_addr()?,
            args.answer.as_u16()
        ))?;
        serve(listener, Arc::new(Listener { args, clock })).await;
        Ok(std::process::ExitCode::SUCCESS)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_runtime::clock::SystemClock;

    fn text(headers: bool, request: Request<()>) -> String {
        text_with_body(headers, request, b"{\"n\":1}\n")
    }

    fn text_with_body(headers: bool, request: Request<()>, body: &[u8]) -> String {
        let args = Args {
            address: ([127, 0, 0, 1], 0).into(),
            headers,
            secret: None,
            answer: StatusCode::NO_CONTENT,
            reply: None,
            after: Duration::ZERO,
        };
        let clock = SystemClock::default();
        let (head, ()) = request.into_parts();
        Listener { args, clock }.text(&head, body, 1_772_323_200_007)
    }

    #[test]
    fn a_callback_is_one_line_with_its_headers_on_request() {
        let request = || {
            let request = Request::post("/clear").header("xcron-task-id", "clearing");
            let request = request
                .header("xcron-due", "2026-03-01T00:00:00.000Z")
                .header("xcron-attempt", "2");
            request.body(()).expect("a valid request")
        };
        let line = "00:00:00.007     +7 ms  POST /clear  clearing  attempt 2  {\"n\":1} \n";
        assert_eq!(text(false, request()), line);
        let whole = text(true, request());
        assert!(
            whole.starts_with(line) && whole.contains("    xcron-attempt: 2\n"),
            "{whole}"
        );
    }

    #[test]
    fn a_due_time_far_ahead_is_shown_instead_of_called_early() {
        for (due, expected) in [
            ("2026-03-02T00:00:00.000Z", " due 2026-03-02T00:00:00.000Z  POST"),
            ("2026-03-01T00:00:00.010Z", " 3 ms EARLY  POST"),
        ] {
            let request = Request::post("/").header("xcron-due", due).body(());
            let line = text(false, request.expect("a valid request"));
            assert!(line.contains(expected), "{line}");
        }
    }

    #[test]
    fn an_alert_is_printed_in_full() {
        let alert = format!("{} price-7", "overdue ".repeat(100));
        let request = Request::post("/chat").body(()).expect("a valid request");
        assert!(text_with_body(false, request, alert.as_bytes()).contains(&alert));
    }

    #[test]
    fn other_requests_are_shown_too() {
        let request = Request::get("/x").body(()).expect("a valid request");
        assert_eq!(text(false, request), "00:00:00.007    no due  GET /x  {\"n\":1} \n");
    }
}
