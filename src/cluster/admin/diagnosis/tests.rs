//! Tests of the diagnosis, from the raw samples to the verdict.

use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::admin::status::{Answer, Request, encode};
use crate::admin::vitals::{ProbeState, VitalsHistory};

fn disk(ms: u64) -> Vitals {
    Vitals {
        disk_typical_ms: ms,
        disk_latest_ms: ms,
        ..Vitals::default()
    }
}

fn measured(ms: u64) -> PeerReading {
    PeerReading::Measured(disk(ms))
}

/// Returns the vitals at each health sample, for a disk whose probes take these times.
fn samples(probes_ms: impl IntoIterator<Item = u64>) -> Vec<Vitals> {
    let mut states = Vec::new();
    for ms in probes_ms {
        states.extend((0..ms / 500).map(|_| ProbeState::Waiting));
        states.extend([ProbeState::Finished(Duration::from_millis(ms)), ProbeState::Started]);
    }

    let mut history = VitalsHistory::default();
    states
        .into_iter()
        .map(|state| history.observe(state, Duration::ZERO, 0))
        .collect()
}

/// Returns the verdicts that `verdict` passes through, without repeats.
fn verdicts(verdict: &mut DiskVerdict, own: &[Vitals], peers: &[PeerReading]) -> Vec<bool> {
    let peers = (2..).zip(peers.iter().copied()).collect();
    let mut verdicts: Vec<bool> = own.iter().map(|own| verdict.observe(own, &peers)).collect();
    verdicts.dedup();
    verdicts
}

fn beside_fast_peers(own: &[Vitals]) -> Vec<bool> {
    verdicts(&mut DiskVerdict::default(), own, &[measured(1), measured(1)])
}

#[test]
fn a_disk_is_slow_only_if_half_of_its_peers_are_known_to_be_much_faster() {
    let fast = measured(2);
    let slow = measured(500);

    for (peers, expected) in [
        (vec![], false),
        (vec![fast, fast], true),
        (vec![fast, slow], true),
        (vec![slow, slow], false),
        (vec![fast, fast, fast, slow], true),
        (vec![fast, slow, slow, slow], false),
        (vec![PeerReading::Unknown, slow], false),
    ] {
        let seen = verdicts(&mut DiskVerdict::default(), &samples([1_300; 20]), &peers);
        assert_eq!(seen.contains(&true), expected, "{peers:?}");
    }
}

#[test]
fn a_disk_that_hangs_is_slow_until_it_responds() {
    assert_eq!(beside_fast_peers(&samples([1, 60_000, 1])), [false, true, false]);
}

#[test]
fn a_disk_stays_slow_when_its_peers_become_slow_too() {
    let mut verdict = DiskVerdict::default();
    let own = [disk(1_300); 50];

    assert_eq!(verdicts(&mut verdict, &own, &[measured(1)]), [false, true]);
    assert_eq!(verdicts(&mut verdict, &own, &[measured(1_300)]), [true]);
}

#[test]
fn a_disk_is_well_once_it_matches_peers_that_were_never_fast() {
    let own = samples([[3_000; 20], [300; 20]].concat());
    let seen = verdicts(&mut DiskVerdict::default(), &own, &[measured(300)]);

    assert_eq!(seen, [false, true, false]);
}

proptest! {
    #[test]
    fn a_busy_disk_with_one_long_sync_is_neither_slow_nor_reported(
        mut probes_ms in prop::collection::vec(0..DISK_SLOW_MS, 40),
        at in 0..40_usize,
        long_ms in 0..10_000_u64,
    ) {
        probes_ms[at] = long_ms;
        let own = samples(probes_ms);

        prop_assert_eq!(beside_fast_peers(&own), [false]);
        prop_assert!(own.iter().all(|vitals| finding(vitals).is_none()));
    }

    #[test]
    fn a_disk_near_the_threshold_does_not_flap(probes_ms in prop::collection::vec(DISK_WELL_MS..400, 200)) {
        let own = samples([1_000; 20].into_iter().chain(probes_ms));

        prop_assert_eq!(beside_fast_peers(&own), [false, true]);
    }

    #[test]
    fn disks_that_slow_down_together_are_no_outliers(
        sync_ms in 50..5_000_u64,
        syncs_per_probe in prop::collection::vec((1..=3_u64, 1..=3_u64), 40),
        peer_lag in 0..4_usize,
    ) {
        let own = samples([1; 10].into_iter().chain(syncs_per_probe.iter().map(|(own, _)| own * sync_ms)));
        let peer = syncs_per_probe.iter().map(|(_, peer)| peer * sync_ms);
        let peer = samples(std::iter::repeat_n(1, 10 + peer_lag).chain(peer));

        let mut verdict = DiskVerdict::default();
        for (own, peer) in own.iter().zip(peer) {
            prop_assert!(!verdict.observe(own, &[(2, PeerReading::Measured(peer))].into()));
        }
    }
}

#[test]
fn slow_probes_are_blamed_on_the_cpu_if_timers_are_as_late() {
    for (disk_ms, cpu_delay_ms, expected) in [
        (100, 30, None),
        (1_300, 0, Some(Bottleneck::Disk)),
        (1_300, 100, Some(Bottleneck::Disk)),
        (600, 400, Some(Bottleneck::Cpu)),
        (1, 400, Some(Bottleneck::Cpu)),
    ] {
        let vitals = Vitals {
            cpu_delay_ms,
            ..disk(disk_ms)
        };
        assert_eq!(bottleneck(&vitals), expected, "{vitals:?}");
    }
}

#[test]
fn one_pause_of_the_process_blames_nothing() {
    let pause = Duration::from_hours(1);
    let vitals = VitalsHistory::default().observe(ProbeState::Finished(pause), pause, 0);

    assert_eq!(bottleneck(&vitals), None);
}

#[test]
fn work_goes_only_to_a_peer_that_is_known_to_lack_the_fault() {
    let lossy = Vitals {
        lost_leases: 2_000,
        ..disk(1)
    };

    for (health, vitals) in [
        (Health::StoreBehind, disk(1_300)),
        (Health::Stalled, disk(4_000)),
        (Health::LosingLeases, lossy),
        (Health::EgressBlocked, disk(1)),
    ] {
        let symptoms = Diagnosis {
            health,
            vitals,
            has_slow_disk: health == Health::StoreBehind,
            unblocked_peers: (health == Health::EgressBlocked).then(|| [2].into()),
        };

        assert!(symptoms.may_hand_over_to(2, &measured(1)), "{health:?}");
        assert!(
            !symptoms.may_hand_over_to(3, &PeerReading::Measured(vitals)),
            "{health:?}"
        );
        assert!(!symptoms.may_hand_over_to(4, &PeerReading::Unknown), "{health:?}");
    }
}

#[test]
fn the_bytes_of_vitals_are_frozen() {
    let vitals = Vitals {
        bottleneck: Some(Bottleneck::Disk),
        ..disk(7)
    };
    let json = r#"{"disk_typical_ms":7,"disk_latest_ms":7,"cpu_delay_ms":0,"lost_leases":0,"bottleneck":"disk"}"#;

    assert_eq!(serde_json::to_string(&vitals).expect("it encodes"), json);
    assert_eq!(*encode(&Request::Vitals), [1, 14]);
    assert_eq!(*encode(&Answer::Vitals("a".into())), [1, 14, 1, b'a']);
}
