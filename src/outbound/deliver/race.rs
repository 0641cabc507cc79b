//! Connects to one of the addresses of a name as RFC 8305 says: the next one is tried when the last has failed, or has been silent for
//! [`NEXT_ADDRESS_MS`]. The first connection wins. If there is none, the error of each address is kept.

use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Sleep, sleep};

use crate::deliver::LocalLimit;
use crate::deliver::failure::{Failure, Fault};
use xcron_core::reason::NoAnswer;
use xcron_types::limits::{ADDRESSES_AT_ONCE_MAX, NEXT_ADDRESS_MS};

/// Calls `connect` for the `addresses` with staggered starts, and returns the first connection that succeeds before
/// `deadline` expires, with its address. The other connection attempts are dropped.
pub(super) async fn race<T, F: Future<Output = Result<T, Failure>>>(
    addresses: &[SocketAddr],
    mut deadline: Pin<&mut Sleep>,
    mut connect: impl FnMut(SocketAddr) -> F,
) -> Result<(SocketAddr, T), Failure> {
    let timed_out = |(address, _)| (address, Failure::new(NoAnswer::ConnectTimeout, "timed out"));
    let mut untried = interleaved(addresses).into_iter();
    let mut running = Vec::new();
    let mut failed = Vec::new();

    loop {
        if let Some(address) = untried.next() {
            // To bound the number of sockets, give up on the oldest connection attempt.
            if running.len() == ADDRESSES_AT_ONCE_MAX {
                failed.push(timed_out(running.remove(0)));
            }
            running.push((address, Box::pin(connect(address))));
        }
        if running.is_empty() {
            return Err(combine_failures(&failed));
        }

        // Wait until a connection attempt ends, the deadline expires, or it is time to try the next address as well.
        let first_result = poll_fn(|context| poll_first_finished(&mut running, context));
        tokio::select! {
            biased;
            (index, result) = first_result => {
                let (address, _) = running.remove(index);
                match result {
                    Ok(connection) => return Ok((address, connection)),
                    Err(failure) => failed.push((address, failure)),
                }
            }
            () = deadline.as_mut() => {
                failed.extend(running.into_iter().map(timed_out));
                return Err(combine_failures(&failed));
            }
            () = sleep(Duration::from_millis(NEXT_ADDRESS_MS)), if untried.len() > 0 => {}
        }
    }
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
        // A local problem such as a missing IPv6 route does not matter if another address could be tried.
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
