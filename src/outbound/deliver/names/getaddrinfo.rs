//! Resolves names with the C library, for macOS. There, `/etc/resolv.conf` omits the name servers of VPNs and `.local`.
//!
//! Each call blocks a thread and cannot be cancelled, so a few unanswered names can delay all others. That is acceptable
//! for development, and is why Linux uses `system.rs` instead.

use std::io;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use crate::deliver::names::{Found, Lookup, LookupError, LookupFuture};
use xcron_runtime::blocking;
use xcron_types::limits::NAME_FRESH_MS_MIN;

/// Maximum number of threads that lookups may block at the same time.
const CALLS_MAX: usize = 8;

#[derive(Debug)]
pub(super) struct Getaddrinfo {
    calls: Arc<Semaphore>,
}

impl Default for Getaddrinfo {
    fn default() -> Self {
        Self {
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
        }
    }
}

impl Lookup for Getaddrinfo {
    fn lookup(&self, name: &str) -> LookupFuture {
        let name = name.to_owned();
        self.run_blocking(move || {
            let addresses = (name.as_str(), 0).to_socket_addrs()?;
            Ok(addresses.map(|address| address.ip()).collect())
        })
    }
}

impl Getaddrinfo {
    /// Runs the blocking lookup `resolve` on another thread, once fewer than [`CALLS_MAX`] lookups are running.
    fn run_blocking(&self, resolve: impl FnOnce() -> io::Result<Vec<IpAddr>> + Send + 'static) -> LookupFuture {
        let calls = self.calls.clone();
        Box::pin(async move {
            let permit = calls.acquire_owned().await.expect("the semaphore is never closed");
            let resolved = blocking::on_runtime(move || {
                // The thread holds the permit, because `resolve` keeps running even if this future is dropped.
                let _permit = permit;
                resolve()
            });

            match resolved.await {
                Ok(addresses) if addresses.is_empty() => Err(LookupError::NoAddress),
                Ok(addresses) => Ok(Found {
                    addresses: addresses.into(),
                    // The C library reports no time to live. Use the shortest, because the system has its own cache.
                    ttl: Duration::from_millis(NAME_FRESH_MS_MIN),
                }),
                // Rust gives an unknown name and a failed name server the same error kind, so report every error as a
                // temporary failure.
                Err(error) => Err(LookupError::Failed(error.to_string())),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn localhost_resolves_to_loopback() {
        let found = Getaddrinfo::default().lookup("localhost").await.expect("an address");
        assert!(found.addresses.iter().all(IpAddr::is_loopback), "{found:?}");
    }

    #[tokio::test]
    async fn an_error_does_not_invalidate_known_addresses() {
        let result = Getaddrinfo::default()
            .run_blocking(|| Err(io::Error::other("offline")))
            .await;
        assert!(!result.expect_err("the call fails").is_final());
    }

    #[tokio::test]
    async fn an_abandoned_call_counts_until_it_returns() {
        let resolver = Getaddrinfo::default();
        let (release, released) = mpsc::channel::<Vec<IpAddr>>();
        let call = resolver.run_blocking(move || released.recv().map_err(io::Error::other));

        assert!(tokio::time::timeout(Duration::ZERO, call).await.is_err());
        assert_eq!(resolver.calls.available_permits(), CALLS_MAX - 1);
        drop(release);
    }
}
