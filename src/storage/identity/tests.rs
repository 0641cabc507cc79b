//! Tests of the identity and of the data directory.

use super::*;
use xcron_runtime::entropy::SystemEntropy;

fn groups() -> GroupCount {
    GroupCount::new(32).expect("a divisor")
}

fn founded(directory: &DataDirectory) -> Identity {
    let identity = Identity::founding(groups(), &SystemEntropy::default());
    directory.save(&identity).expect("writable");
    identity
}

fn refusal(directory: &DataDirectory) -> String {
    directory.identity().expect_err("damaged").to_string()
}

#[test]
fn an_identity_is_kept() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let directory = DataDirectory::open(temporary.path()).expect("free");
    assert_eq!(directory.identity().expect("undamaged"), None);
    let kept = founded(&directory);
    assert_eq!(directory.identity().expect("undamaged"), Some(kept.clone()));
    for directory in [directory.log(), directory.state()] {
        fs::create_dir(&directory).expect("free");
        fs::write(directory.join("file"), "").expect("writable");
    }
    let born = Identity {
        stage: Stage::Settled,
        ..kept
    };
    directory.save(&born).expect("writable");
    assert_eq!(directory.identity().expect("undamaged"), Some(born));
    fs::remove_file(directory.log().join("file")).expect("there");
    assert!(refusal(&directory).contains("the log is missing"));
}

#[test]
fn the_bytes_are_frozen_and_the_first_start_makes_the_key() {
    let old = Identity {
        stage: Stage::Settled,
        start: Start { counter: 3, nonce: 9 },
        ..Identity::joining(7, 5, groups())
    };
    let body = [7, 5, 32, 2, 3, 9];
    let no_key = [&[IDENTITY_V4], &body[..], &[0; 32]].concat();
    assert_eq!(stored::versioned(IDENTITY_V4, &old), no_key);
    let started = old.started(&SystemEntropy::default());
    assert_ne!(started.key, NodeKey::default());
    let again = started.clone().started(&SystemEntropy::default());
    assert_eq!(again.key, started.key, "it never changes");
}

#[test]
fn a_directory_of_another_release_is_not_taken_for_damaged() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let directory = DataDirectory::open(temporary.path()).expect("free");
    let bytes = with_checksum(&stored::versioned(3, &founded(&directory)));
    fs::write(temporary.path().join(IDENTITY_FILE), bytes).expect("writable");
    assert!(refusal(&directory).contains("another release") && !directory.may_be_set_aside());
}

#[test]
fn a_second_process_is_kept_out() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let _first = DataDirectory::open(temporary.path()).expect("free");
    assert!(matches!(
        DataDirectory::open(temporary.path()),
        Err(IdentityError::InUse(_))
    ));
}

#[test]
fn a_damaged_or_missing_identity_is_refused_and_can_be_set_aside() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let directory = DataDirectory::open(temporary.path()).expect("free");
    founded(&directory);
    let file = temporary.path().join(IDENTITY_FILE);
    let mut bytes = fs::read(&file).expect("there");
    bytes[3] ^= 1;
    fs::write(&file, bytes).expect("writable");
    assert!(refusal(&directory).contains("checksum"));
    fs::remove_file(&file).expect("there");
    fs::create_dir(directory.log()).expect("free");
    assert!(refusal(&directory).contains("--rejoin"));
    let aside = directory.set_aside(7).expect("works").expect("there was data");
    assert!(aside.join(LOG_DIRECTORY).exists() && !directory.log().exists());
    assert_eq!(
        directory.identity().expect("undamaged"),
        None,
        "the old id is not used again"
    );
}

#[test]
fn only_what_is_damaged_or_superseded_may_be_set_aside() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let directory = DataDirectory::open(temporary.path()).expect("free");
    assert!(directory.may_be_set_aside(), "an empty directory has no data to lose");
    let identity = founded(&directory);
    assert!(!directory.may_be_set_aside());
    DataDirectory::note_damage(temporary.path(), "the log is damaged").expect("writable");
    assert!(directory.may_be_set_aside());
    directory.note_sound().expect("removable");
    directory.note_sound().expect("it is already removed");
    assert!(!directory.may_be_set_aside());
    let superseded = Identity {
        stage: Stage::Superseded,
        ..identity
    };
    directory.save(&superseded).expect("writable");
    assert!(refusal(&directory).contains("--rejoin"));
    assert!(directory.may_be_set_aside());
}

#[tokio::test]
async fn remembered_peers_are_stored_and_damage_is_detected() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let directory = DataDirectory::open(temporary.path()).expect("free");
    assert_eq!(directory.peers().expect("undamaged"), []);
    let peer = peers::tests::sample();
    directory.keep_peers(vec![peer.clone()]).await.expect("writable");
    assert_eq!(directory.peers().expect("undamaged"), [peer]);
    let file = temporary.path().join(PEERS_FILE);
    let mut bytes = fs::read(&file).expect("there");
    bytes[2] ^= 1;
    fs::write(&file, bytes).expect("writable");
    assert!(directory.peers().expect_err("damaged").to_string().contains("--rejoin"));
}

#[test]
fn every_start_is_counted_and_has_its_own_nonce() {
    let entropy = SystemEntropy::default();
    let first = Identity::founding(groups(), &entropy).started(&entropy);
    let second = first.clone().started(&entropy);
    let again = first.clone().started(&entropy);
    assert_eq!(
        (first.start.counter, second.start.counter, again.start.counter),
        (1, 2, 2)
    );
    assert_ne!(second.start.nonce, again.start.nonce);
}

#[tokio::test]
async fn every_changed_bit_and_every_cut_of_the_identity_and_the_peers_is_detected() {
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let directory = DataDirectory::open(temporary.path()).expect("free");
    founded(&directory);
    directory
        .keep_peers(vec![peers::tests::sample()])
        .await
        .expect("writable");
    for name in [IDENTITY_FILE, PEERS_FILE] {
        let file = temporary.path().join(name);
        let whole = fs::read(&file).expect("there");
        let flipped = (0..whole.len() * 8).map(|bit| {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes
        });
        for bytes in flipped.chain((0..whole.len()).map(|end| whole[..end].to_vec())) {
            fs::write(&file, &bytes).expect("writable");
            let read = directory.identity().and_then(|_| directory.peers());
            assert!(matches!(read, Err(IdentityError::Damaged { .. })), "{name}: {bytes:?}");
        }
        fs::write(&file, whole).expect("writable");
    }
}
