//! The bytes of a backup, and what its check finds.

use super::*;
use crate::target::Target;
use crate::task::TaskState;

fn part(group: GroupId, digest: u64, rows: Vec<BackupRow>) -> BackupPart {
    let state = GroupState {
        digest,
        ..GroupState::default()
    };
    let groups = GroupCount::new(1).expect("a divisor");
    BackupPart {
        head: BackupHead {
            groups,
            group,
            log_index: 9,
            state,
        },
        from: Vec::new(),
        next: None,
        rows,
    }
}

/// One group in two parts, and the directory.
fn parts() -> Vec<BackupPart> {
    let (key, state) = (
        TaskKey([1; 16]),
        stored::encode_state(&TaskState::new(5, Target::default())),
    );
    let digest = digest_of_row(key, &state);
    vec![
        BackupPart {
            next: Some(vec![7]),
            ..part(GroupId(0), digest, Vec::new())
        },
        BackupPart {
            from: vec![7],
            ..part(GroupId(0), digest, vec![BackupRow::State(key, state.into())])
        },
        part(GroupId::DIRECTORY, 0, Vec::new()),
    ]
}

fn checked(change: impl FnOnce(&mut Vec<BackupPart>)) -> Result<Inventory, BrokenBackup> {
    let (mut parts, mut check) = (parts(), BackupCheck::default());
    change(&mut parts);
    parts.iter().try_for_each(|part| check.add(part))?;
    check.finish()
}

#[test]
fn only_all_parts_of_one_moment_are_a_backup() {
    assert!(checked(|_| ()).is_ok());
    for at in 0..3 {
        assert_eq!(checked(|parts| drop(parts.remove(at))), Err(BrokenBackup::Gap));
        assert_eq!(
            checked(|parts| parts.insert(at, parts[at].clone())),
            Err(BrokenBackup::Gap)
        );
    }
    assert_eq!(checked(|parts| parts[1].head.log_index += 1), Err(BrokenBackup::Gap));
    assert_eq!(
        checked(|parts| parts[1].rows.clear()),
        Err(BrokenBackup::Digest(GroupId(0)))
    );
}

#[test]
fn the_bytes_are_frozen() {
    let (key, value) = (TaskKey([8; 16]), || Bytes::from_static(&[6]));
    let rows = vec![
        BackupRow::Task(key, value()),
        BackupRow::State(key, value()),
        BackupRow::History(key, 5, value()),
        BackupRow::Directory(value()),
    ];
    let part = BackupPart {
        next: Some(vec![7]),
        ..part(GroupId(2), 3, rows)
    };
    let around_keys: [&[u8]; 4] = [
        &[1, 1, 2, 9, 0, 0, 0, 3, 0, 1, 1, 7, 4, 0],
        &[1, 6, 1],
        &[1, 6, 2],
        &[5, 1, 6, 3, 1, 6],
    ];
    let bytes = around_keys.join(&key.0[..]);
    assert_eq!(part.encode(), bytes);
    assert_eq!(BackupPart::decode(&bytes), Ok(part));
}

#[test]
fn each_restore_begins_above_all_earlier_ones() {
    const NOW_MS: u64 = 1_798_000_000_000;
    // Each cluster has three elections in the second that it lives. Its own backup or the first one is restored next.
    let (first, mut seen) = (7, 7);
    for (second, takes_first) in (0..).zip([true, true, false, false, true, false]) {
        let begins = restored_generation(if takes_first { first } else { seen }, NOW_MS + second * 1_000);
        assert!(begins > seen, "restore {second}: {begins} after {seen}");
        seen = begins + 3;
    }
    assert!(
        restored_generation(seen, 0) > seen + 1_000,
        "with a clock that is behind"
    );
}
