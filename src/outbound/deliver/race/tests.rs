//! The order of addresses and the choice among their errors, in paused time and without sockets.

use std::cell::Cell;
use std::io;
use std::pin::pin;
use std::rc::Rc;

use rustix::io::Errno;
use tokio::time::timeout;

use super::*;

const TIME: Duration = Duration::from_mins(1);

/// What an address does.
#[derive(Clone, Copy)]
enum Does {
    AcceptAfter(u64),
    Fail(Errno),
    Nothing,
}

/// Races addresses whose ports are their positions. Returns the winner, and the highest number of attempts at a time.
async fn run(all: &[Does]) -> (Result<u16, Failure>, usize) {
    run_with(all, &Semaphore::new(1)).await
}

async fn run_with(all: &[Does], second_sockets: &Semaphore) -> (Result<u16, Failure>, usize) {
    let addresses: Vec<_> = (0..).zip(all).map(|(port, _)| ([192, 0, 2, 1], port).into()).collect();
    let (open, most) = (Rc::new(()), Cell::new(0));
    let connect = |address: SocketAddr| {
        most.set(most.get().max(Rc::strong_count(&open)));
        let (does, socket) = (all[usize::from(address.port())], open.clone());
        async move {
            match does {
                Does::AcceptAfter(ms) => sleep(Duration::from_millis(ms)).await,
                Does::Fail(code) => return Err(Failure::of(&io::Error::from(code), false)),
                Does::Nothing => std::future::pending().await,
            }
            Ok(socket)
        }
    };
    let won = race(&addresses, second_sockets, pin!(sleep(TIME)), connect).await;
    (won.map(|(address, _)| address.port()), most.get())
}

#[tokio::test(start_paused = true)]
async fn without_a_second_socket_the_addresses_are_tried_one_at_a_time() {
    let (won, most) = run_with(&[Does::AcceptAfter(5_000), Does::AcceptAfter(0)], &Semaphore::new(0)).await;
    assert_eq!((won.ok(), most), (Some(0), 1));
}

async fn winner_within(ms: u64, all: &[Does]) -> Option<u16> {
    let (won, _) = timeout(Duration::from_millis(ms), run(all)).await.ok()?;
    won.ok()
}

#[tokio::test(start_paused = true)]
async fn a_silent_address_costs_a_quarter_of_a_second() {
    let all = [Does::Nothing, Does::AcceptAfter(0)];
    assert_eq!(winner_within(249, &all).await, None);
    assert_eq!(winner_within(251, &all).await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn an_address_that_fails_costs_no_time() {
    let all = [Does::Fail(Errno::CONNREFUSED), Does::AcceptAfter(0)];
    assert_eq!(winner_within(2, &all).await, Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_slow_address_is_waited_for_while_the_next_is_tried() {
    assert_eq!(run(&[Does::AcceptAfter(900), Does::Nothing]).await, (Ok(0), 2));
}

#[tokio::test(start_paused = true)]
async fn many_silent_addresses_take_no_more_sockets() {
    for count in [
        ADDRESSES_AT_ONCE_MAX,
        ADDRESSES_AT_ONCE_MAX + 1,
        10 * ADDRESSES_AT_ONCE_MAX,
    ] {
        let mut all = vec![Does::Nothing; count];
        all[count - 1] = Does::AcceptAfter(0);
        let (won, most) = run(&all).await;
        assert_eq!((won.map(usize::from), most), (Ok(count - 1), ADDRESSES_AT_ONCE_MAX));
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_that_says_most_counts_in_either_order() {
    let (refuses, refused) = (Does::Fail(Errno::CONNREFUSED), Fault::Failed(NoAnswer::Refused));
    let no_route = Does::Fail(Errno::NETUNREACH);
    for (one, other, expected) in [
        (refuses, Does::Fail(Errno::ADDRNOTAVAIL), refused),
        (refuses, Does::Fail(Errno::AFNOSUPPORT), refused),
        (refuses, no_route, refused),
        (refuses, Does::Nothing, refused),
        (refuses, Does::Fail(Errno::MFILE), Fault::Lacks(LocalLimit::Files)),
        (Does::Nothing, no_route, Fault::Failed(NoAnswer::ConnectTimeout)),
        (no_route, no_route, Fault::Lacks(LocalLimit::Route)),
    ] {
        for all in [[one, other], [other, one]] {
            let Failure { fault, text } = run(&all).await.0.expect_err("none accepts");
            assert_eq!(fault, expected, "{text}");
            assert!(
                text.contains("192.0.2.1:0: ") && text.contains("192.0.2.1:1: "),
                "{text}"
            );
        }
    }
}

#[test]
fn the_families_take_turns() {
    let parsed = |text: &str| -> Vec<SocketAddr> { text.split(' ').map(|one| one.parse().expect(one)).collect() };
    let given = parsed("[::3]:1 [::1]:1 [::2]:1 1.0.0.2:1 1.0.0.1:1");
    assert_eq!(
        interleaved(&given),
        parsed("[::3]:1 1.0.0.2:1 [::1]:1 1.0.0.1:1 [::2]:1")
    );
}
