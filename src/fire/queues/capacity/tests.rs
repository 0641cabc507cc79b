//! Plays an endless backlog against models of applications, a millisecond at a time.

use super::*;

const PLAYED_MS: u64 = 20_000;

/// Returns how many requests were served, and how many found the application busy. `application` gets the time of a
/// request, and returns when and how that request ends.
fn play(mut application: impl FnMut(u64) -> (u64, LoadSignal)) -> (u64, u64) {
    let mut capacity = Capacity::default();
    let mut requests = Vec::new();
    let mut resting_until_ms = 0;
    let mut served = 0;
    let mut busy = 0;

    for now_ms in 0..PLAYED_MS {
        loop {
            while requests.len() < capacity.limit && now_ms >= resting_until_ms {
                requests.push(application(now_ms));
            }
            let Some(ended) = requests.iter().position(|(end_ms, _)| *end_ms <= now_ms) else {
                break;
            };

            let (_, signal) = requests.remove(ended);
            capacity.adjust_limit(signal, requests.len() + 1, 1, Duration::from_millis(now_ms));
            resting_until_ms = now_ms + u64::from(capacity.busy_pause().subsec_millis());
            match signal {
                LoadSignal::Busy(_) => busy += 1,
                _ => served += 1,
            }
        }
    }
    (served, busy)
}

/// Processes with so many slots each, behind a load balancer that takes them in turn.
fn processes(slots: &[usize], handler_ms: u64) -> impl FnMut(u64) -> (u64, LoadSignal) {
    let mut free_at_ms: Vec<_> = slots.iter().map(|count| vec![0; *count]).collect();
    let mut refusals = 0_u128;
    move |now_ms| {
        free_at_ms.rotate_left(1);
        let Some(slot) = free_at_ms[0].iter_mut().find(|at_ms| **at_ms <= now_ms) else {
            refusals += 1;
            return (now_ms + 1, LoadSignal::Busy(TaskKey(refusals.to_be_bytes())));
        };
        *slot = now_ms + handler_ms;
        (
            *slot,
            LoadSignal::Served {
                transit: Some(Duration::ZERO),
            },
        )
    }
}

#[test]
fn nearly_all_slots_are_used_however_many_processes_there_are() {
    for count in [1, 10, 20] {
        let (served, _) = play(processes(&vec![3; count], 200));
        assert!(served >= 270 * count as u64, "{count} processes served {served}");
    }
}

#[test]
fn a_process_that_is_always_busy_does_not_starve_the_others() {
    let (served, _) = play(processes(&[0, 3, 3, 3], 200));
    assert!(served >= 700, "{served} of 900");
}

#[test]
fn quick_handlers_get_few_needless_requests() {
    let (served, busy) = play(processes(&[3], 2));
    assert!(served > 15 * busy, "{served} served, {busy} busy");
}

#[test]
fn an_application_that_stays_busy_is_asked_three_times_a_second() {
    let (_, busy) = play(processes(&[0], 0));
    assert!((60..75).contains(&busy), "{busy}");
}

#[test]
fn the_queue_in_front_of_single_threaded_workers_stays_short() {
    let mut free_at_ms = [0; 4];
    let mut longest_wait_ms = 0;
    let (served, _) = play(|now_ms| {
        let worker = free_at_ms.iter_mut().min().expect("four");
        let wait_ms = u64::saturating_sub(*worker, now_ms);
        longest_wait_ms = longest_wait_ms.max(wait_ms);
        *worker = now_ms + wait_ms + 50;
        (
            *worker,
            LoadSignal::Served {
                transit: Some(Duration::from_millis(wait_ms)),
            },
        )
    });

    assert!(
        served > 1_400 && longest_wait_ms <= 300,
        "{served}, {longest_wait_ms} ms"
    );
}

#[test]
fn a_task_that_is_always_refused_lowers_the_limit_only_once() {
    let mut capacity = Capacity::with_limit(10);
    for _ in 0..20 {
        capacity.adjust_limit(LoadSignal::Busy(TaskKey([1; 16])), 10, 1, Duration::ZERO);
    }
    assert_eq!((capacity.limit, capacity.busy_pause()), (9, BUSY_PAUSE_MAX));
}
