//! The shared parts of the integration tests: a node as a process, a client, a target for callbacks, and the oracle that
//! judges the results.
//!
//! Knows the program by its command line, its HTTP and its data directory alone, never by its source; the HTTP server
//! below the target alone is that of `xcron bench`. Used by the modules beside it.

pub mod client;
pub mod cluster;
pub mod command;
pub mod image;
pub mod namespace;
pub mod node;
pub mod oracle;
mod ports;
pub mod shim;
pub mod sink;
pub mod view;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rand::SeedableRng;
use rand::rngs::StdRng;

/// Longest time for any step. Much longer than needed, so that a slow machine fails no test.
pub const PATIENCE: Duration = Duration::from_mins(2);

/// Time between two checks of a condition.
pub const POLL: Duration = Duration::from_millis(20);

/// Milliseconds since the Unix epoch by the machine's clock, rounded down. Callbacks are judged by this clock.
#[expect(
    clippy::disallowed_methods,
    reason = "the judge has a clock of its own, not the product's"
)]
pub fn wall_ms() -> u64 {
    let since_epoch = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("the machine's clock is past 1970");
    u64::try_from(since_epoch.as_millis()).expect("milliseconds of this era fit")
}

/// Seconds since the Unix epoch, rounded down.
pub fn wall_secs() -> u64 {
    wall_ms() / 1_000
}

/// A number that a variable of the environment can raise. The gate uses the default, longer runs use more.
pub fn setting(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text}: not a number")),
        Err(_) => default,
    }
}

/// A random generator with a fixed seed. `XCRON_TEST_SEED` replaces the seed.
pub fn random(seed: u64) -> StdRng {
    let seed = setting("XCRON_TEST_SEED", seed);
    println!("seed {seed} (repeat with XCRON_TEST_SEED={seed})");
    StdRng::seed_from_u64(seed)
}

/// Waits until `condition` returns a value. Panics with `what` after [`PATIENCE`].
pub async fn eventually<T>(what: &str, mut condition: impl AsyncFnMut() -> Option<T>) -> T {
    let waited = async {
        loop {
            if let Some(value) = condition().await {
                return value;
            }
            tokio::time::sleep(POLL).await;
        }
    };
    tokio::time::timeout(PATIENCE, waited)
        .await
        .unwrap_or_else(|_| panic!("gave up after {PATIENCE:?}: {what}"))
}
