//! Connects to one of the addresses of a name as RFC 8305 says: the next one is tried when the last has failed, or has been silent for
//! [`NEXT_ADDRESS_MS`]. The first connection wins. If there is none, the error of each address is kept.

use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Sleep, sleep};

use crate::deliver::LocalLimit;
use crate::deliver::failure::{Failure, Fault};
use xcron_core::reason::NoAnswer;
use xcron_types::limits::{ADDRESSES_AT_ONCE_MAX, NEXT_ADDRESS_MS};

/// Calls `connect` for the `addresses` with staggered starts, and returns the first connection that succeeds before
/// `deadline` expires, with its address. The other connection attempts are dropped.
///
/// Trying two addresses at once takes one of the `second_sockets`, because a request has only one file of its own.
pub(super) async fn race<T, F: Future<Output = Result<T, Failure>>>(
    addresses: &[SocketAddr],
    second_sockets: &Semaphore,
    mut deadline: Pin<&mut Sleep>,
    mut connect: impl FnMut(SocketAddr) -> F,
) -> Result<(SocketAddr, T), Failure> {
    let mut untried = interleaved(addresses).into_iter();
    let mut attempts = ConnectAttempts::<F>::new();
    let mut second_socket = None;

    // Each pass starts one more address. The next pass begins when an attempt fails, or after `NEXT_ADDRESS_MS`.
    loop {
        if let Some(address) = untried.next() {
            attempts.abandon_oldest_if_full();
            attempts.running.push((address, Box::pin(connect(address))));
        }
        if attempts.running.is_empty() {
            return Err(combine_failures(&attempts.failed));
        }

        let has_untried_address = untried.len() > 0;
        let next_may_start = async {
            sleep(Duration::from_millis(NEXT_ADDRESS_MS)).await;
            if second_socket.is_none() {
                second_socket = second_sockets.acquire().await.ok();
            }
        };
        tokio::select! {
            biased;
            (address, result) = attempts.next_finished() => match result {
                Ok(connection) => return Ok((address, connection)),
                Err(failure) => attempts.failed.push((address, failure)),
            },
            () = deadline.as_mut() => return Err(attempts.time_out_all()),
            () = next_may_start, if has_untried_address => {}
        }
    }
}

/// The connection attempts of one [`race`]. `F` is the future that connects to one address.
struct ConnectAttempts<F> {
    /// The attempts in progress, oldest first.
    running: Vec<(SocketAddr, Pin<Box<F>>)>,
    failed: Vec<(SocketAddr, Failure)>,
}

impl<F: Future> ConnectAttempts<F> {
    fn new() -> Self {
        Self {
            running: Vec::new(),
            failed: Vec::new(),
        }
    }

    /// Makes room for another attempt, if the limit on open sockets is reached. The oldest counts as timed out.
    fn abandon_oldest_if_full(&mut self) {
        if self.running.len() == ADDRESSES_AT_ONCE_MAX {
            let (address, _) = self.running.remove(0);
            self.failed.push((address, timed_out()));
        }
    }

    /// Waits until one of the running attempts ends, removes it, and returns its address and result.
    async fn next_finished(&mut self) -> (SocketAddr, F::Output) {
        let (index, result) = poll_fn(|context| poll_first_finished(&mut self.running, context)).await;
        let (address, _) = self.running.remove(index);
        (address, result)
    }

    /// Counts all running attempts as timed out, and returns the combined failure of every address that was tried.
    fn time_out_all(mut self) -> Failure {
        for (address, _) in self.running {
            self.failed.push((address, timed_out()));
        }
        combine_failures(&self.failed)
    }
}

fn timed_out() -> Failure {
    Failure::new(NoAnswer::ConnectTimeout, "timed out")
}

/// Polls the `running` connection attempts in order. Returns the index and result of the first one that has finished.
fn poll_first_finished<F: Future>(
    running: &mut [(SocketAddr, Pin<Box<F>>)],
    context: &mut Context<'_>,
) -> Poll<(usize, F::Output)> {
    for (index, (_, connecting)) in running.iter_mut().enumerate() {
        if let Poll::Ready(result) = Pin::as_mut(connecting).poll(context) {
            return Poll::Ready((index, result));
        }
    }
    Poll::Pending
}

/// Orders addresses so that IPv4 and IPv6 alternate, starting with the family of the first address.
fn interleaved(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let begins_with_v6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let mut counts = [0_usize; 2];
    let turn = |address: &SocketAddr| {
        let family = usize::from(address.is_ipv6() != begins_with_v6);
        counts[family] += 1;
        (counts[family], family, *address)
    };
    let mut turns: Vec<_> = addresses.iter().map(turn).collect();
    turns.sort_unstable();
    turns.into_iter().map(|(.., address)| address).collect()
}

/// Combines the failures of all addresses into one, with the most informative fault and every address's message.
fn combine_failures(failed: &[(SocketAddr, Failure)]) -> Failure {
    // The fault with the lowest rank is reported.
    let rank = |fault: &Fault| match fault {
        // This node ran out of file descriptors or memory, so the address might otherwise have worked.
        Fault::Lacks(LocalLimit::Files | LocalLimit::Memory) => 0,
        Fault::Failed(NoAnswer::Refused) => 1,
        // A timeout says less than any other error from the target.
        Fault::Failed(NoAnswer::ConnectTimeout) => 3,
        Fault::Failed(_) => 2,
        // Any other shortage on this node, such as a missing IPv6 route, matters only if no address could be tried.
        Fault::Lacks(_) => 4,
    };

    let fault = failed.iter().map(|(_, failure)| failure.fault).min_by_key(rank);
    let texts = failed.iter().map(|(address, failure)| format!("{address}: {failure}"));
    Failure {
        // The list is empty only if the host has no address.
        fault: fault.unwrap_or(Fault::Failed(NoAnswer::Dns)),
        text: texts.collect::<Vec<_>>().join("; "),
    }
}

#[cfg(test)]
mod tests;
