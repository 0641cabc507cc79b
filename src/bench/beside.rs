//! Other calls beside the creates: each connection puts a task of its own, updates it, lists tasks, and deletes it, again and again.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use futures_util::future::{join, join_all};
use hdrhistogram::Histogram;
use hyper::{Method, Uri};
use serde::de::DeserializeOwned;

use crate::args::Settings;
use crate::client::Slot;
use crate::interrupt::Interrupt;
use crate::load::request;
use crate::units::{micros, new_histogram};
use crate::wall::wall_us;
use xcron_runtime::clock::Clock;
use xcron_types::v1::{TaskDeleted, TaskPage, TaskRevision};

/// Whether a response is that of a successful request.
type Check = fn(&[u8]) -> bool;

/// The name, method and body of each request.
const CALLS: [(&str, Method, &str, Check); 4] = [
    (
        "put",
        Method::PUT,
        r#"{"schedule":{"after":"300d"},"callback":{"url":"http://bench.invalid/"}}"#,
        is::<TaskRevision>,
    ),
    (
        "update",
        Method::PATCH,
        r#"{"schedule":{"after":"301d"}}"#,
        is::<TaskRevision>,
    ),
    ("list", Method::GET, "", is::<TaskPage>),
    ("delete", Method::DELETE, "", is::<TaskDeleted>),
];

fn is<T: DeserializeOwned>(response: &[u8]) -> bool {
    serde_json::from_slice::<T>(response).is_ok()
}

/// Sums over the calls of one kind.
#[derive(Debug)]
pub struct CallTally {
    pub name: &'static str,
    /// Of the successful ones, in microseconds.
    pub latency_us: Histogram<u64>,
    pub failed: u64,
}

/// Makes the calls on `settings.beside` connections until `creates` has completed. Must run in a `LocalSet`.
pub async fn run<T>(
    settings: &Settings,
    clock: &dyn Clock,
    interrupt: &Interrupt,
    creates: impl Future<Output = T>,
) -> (T, Vec<CallTally>) {
    let calls = CALLS.iter().filter(|_| settings.beside > 0);
    let tallies = calls.map(|(name, ..)| CallTally {
        name,
        latency_us: new_histogram(),
        failed: 0,
    });
    let (tallies, is_over) = (RefCell::new(tallies.collect::<Vec<_>>()), Cell::new(false));
    let connection = async |number| {
        let mut slot = Slot::new(Rc::from(settings.nodes.clone()), number);
        while !is_over.get() {
            let task = format!("/v1/tasks/bench-{}-{number}", wall_us());
            for (at, (_, method, body, succeeded)) in CALLS.into_iter().enumerate() {
                let path =
                    Uri::try_from(if method == Method::GET { "/v1/tasks" } else { &task }).expect("a valid path");
                let started = clock.monotonic();
                let answer = slot
                    .call(|node| request(node, method.clone(), path.clone(), body.into()))
                    .await;
                let took = clock.monotonic().saturating_sub(started);
                let tally = &mut tallies.borrow_mut()[at];
                if answer.is_ok_and(|response| succeeded(&response)) {
                    tally.latency_us.saturating_record(micros(took));
                } else {
                    tally.failed += 1;
                }
            }
        }
    };
    let others = async {
        tokio::select! {
            _ = join_all((0..usize::from(settings.beside)).map(&connection)) => {}
            () = interrupt.wait() => {}
        }
    };
    let (created, ()) = join(async { (creates.await, is_over.set(true)).0 }, others).await;
    (created, tallies.into_inner())
}
