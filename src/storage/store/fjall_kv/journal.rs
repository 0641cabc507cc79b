//! Checks and clears fjall's journals. Only release 0.1.0 has written rows to them.
//!
//! They are checked before fjall opens them, because fjall can lose rows without an error. It ignores the rest
//! of a journal that it cannot read, and continues with the next one. And its checksums do not cover the sequence
//! number that orders the batches.
//!
//! A journal is synced completely before the next one starts, so every journal except the last one must be complete.
//! After a power failure, the last one may have lost sectors that were not synced. It is cut after its last complete
//! batch, and the Raft log is replayed from there. If that part of the log no longer exists, the group's position shows
//! it. The sequence numbers must increase from batch to batch. A wrong number is damage, because its rows would hide
//! newer rows or be hidden by older ones.
//!
//! Knows the journal format of the pinned fjall release (`N.jnl`): a batch is a start (count, sequence number), items,
//! and an end with a checksum of the items.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;

const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
/// Reserved space that was not written yet.
const UNWRITTEN: u8 = 0;
const TRAILER: [u8; 4] = *b"FJL\x03";
/// Largest allowed difference between the numbers of two batches. Other operations, such as flushes, use numbers too.
const GAP_MAX: u64 = 1 << 10;

/// Damage that was found in the journals.
#[derive(Debug, thiserror::Error)]
pub(super) enum JournalError {
    /// A file cannot be read or shortened.
    #[error("{}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    /// A batch has a wrong sequence number.
    #[error("{}: a batch has sequence number {found} after {before}", path.display())]
    OutOfLine {
        path: PathBuf,
        /// The number of the batch before it.
        before: u64,
        found: u64,
    },
    /// A journal is damaged although newer ones exist.
    #[error("{}: damaged at offset {offset}, and newer journals follow it", path.display())]
    Damaged {
        path: PathBuf,
        /// End of the last complete batch, in bytes.
        offset: u64,
    },
    /// A journal between two others is missing.
    #[error("{} is missing", path.display())]
    Missing { path: PathBuf },
}

/// What comes next in a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    /// A complete batch with this sequence number.
    Batch(u64),
    /// The end of the written part.
    End,
    /// Something that is not a complete batch.
    Broken,
}

/// Checks the journals in `state`, and cuts the last one after its last complete batch. Returns whether they have a batch.
pub(super) fn check(state: &Path) -> Result<bool, JournalError> {
    let journals = journals(state)?;
    let mut before: Option<u64> = None;
    for (at, (number, path)) in journals.iter().enumerate() {
        let failed = |error| JournalError::Io {
            path: path.clone(),
            error,
        };
        if at > 0 && journals[at - 1].0 + 1 != *number {
            let path = state.join(format!("{}.jnl", number - 1));
            return Err(JournalError::Missing { path });
        }
        let file = File::open(path).map_err(failed)?;
        let mut journal = Journal::new(BufReader::with_capacity(1 << 16, file));
        loop {
            match journal.next_batch().map_err(failed)? {
                Next::Batch(found) => {
                    if let Some(before) = before
                        && (found <= before || found - before > GAP_MAX)
                    {
                        let path = path.clone();
                        return Err(JournalError::OutOfLine { path, before, found });
                    }
                    before = Some(found);
                }
                Next::End => break,
                Next::Broken if at + 1 == journals.len() => {
                    cut(path, journal.whole_bytes).map_err(failed)?;
                    break;
                }
                Next::Broken => {
                    let (path, offset) = (path.clone(), journal.whole_bytes);
                    return Err(JournalError::Damaged { path, offset });
                }
            }
        }
    }
    Ok(before.is_some())
}

/// Leaves one empty journal. Their rows must be in the files of the tables. The oldest goes first, so that a crash leaves no gap.
pub(super) fn clear(state: &Path) -> Result<(), JournalError> {
    let journals = journals(state)?;
    for (at, (_, path)) in journals.iter().enumerate() {
        let cleared = if at + 1 == journals.len() {
            File::create(path).and_then(|file| file.sync_all())
        } else {
            fs::remove_file(path).and_then(|()| File::open(state)?.sync_all())
        };
        cleared.map_err(|error| JournalError::Io {
            path: path.clone(),
            error,
        })?;
    }
    Ok(())
}

/// The journals, sorted by number.
fn journals(state: &Path) -> Result<Vec<(u64, PathBuf)>, JournalError> {
    let failed = |error| JournalError::Io {
        path: state.to_owned(),
        error,
    };
    let files = match fs::read_dir(state) {
        Ok(files) => files,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(failed(error)),
    };
    let mut found = Vec::new();
    for file in files {
        let path = file.map_err(failed)?.path();
        let is_journal = path.extension().is_some_and(|extension| extension == "jnl");
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        found.extend(number.filter(|_| is_journal).map(|number| (number, path)));
    }
    found.sort();
    Ok(found)
}

fn cut(path: &Path, bytes: u64) -> io::Result<()> {
    tracing::warn!(
        journal = %path.display(),
        bytes,
        "truncating the unsynced tail of the store's journal and replaying the Raft log"
    );
    let file = OpenOptions::new().write(true).open(path)?;
    file.set_len(bytes)?;
    file.sync_all()
}

/// A journal that is being read.
struct Journal<R> {
    reader: R,
    /// Number of bytes read so far.
    bytes: u64,
    /// End of the last complete batch, in bytes.
    whole_bytes: u64,
}

impl<R: BufRead> Journal<R> {
    fn new(reader: R) -> Self {
        Self {
            reader,
            bytes: 0,
            whole_bytes: 0,
        }
    }

    fn next_batch(&mut self) -> io::Result<Next> {
        match self.take::<1>()? {
            None => return Ok(Next::End),
            Some([START]) => {}
            Some([UNWRITTEN]) => return self.unwritten(),
            Some(_) => return Ok(Next::Broken),
        }
        let (Some(items), Some(number)) = (self.take()?, self.take()?) else {
            return Ok(Next::Broken);
        };
        let mut checksum = Xxh3::new();
        for _ in 0..u32::from_le_bytes(items) {
            if !self.item(&mut checksum)? {
                return Ok(Next::Broken);
            }
        }
        let (Some([END]), Some(expected), Some(TRAILER)) = (self.take()?, self.take()?, self.take()?) else {
            return Ok(Next::Broken);
        };
        if checksum.digest() != u64::from_le_bytes(expected) {
            return Ok(Next::Broken);
        }
        self.whole_bytes = self.bytes;
        Ok(Next::Batch(u64::from_le_bytes(number)))
    }

    /// Reads one item: kind, compression and keyspace; the lengths of the key, of the value, and of the stored value;
    /// then the key and the value.
    fn item(&mut self, checksum: &mut Xxh3) -> io::Result<bool> {
        let (Some([ITEM]), Some(head)) = (self.take()?, self.take::<20>()?) else {
            return Ok(false);
        };
        checksum.update(&[ITEM]);
        checksum.update(&head);
        let key = u64::from(u16::from_le_bytes([head[10], head[11]]));
        let value = u64::from(u32::from_le_bytes([head[16], head[17], head[18], head[19]]));
        let mut left = key + value;
        while left > 0 {
            let there = self.reader.fill_buf()?;
            if there.is_empty() {
                return Ok(false);
            }
            let step = usize::try_from(left).unwrap_or(usize::MAX).min(there.len());
            checksum.update(&there[..step]);
            self.reader.consume(step);
            self.bytes += step as u64;
            left -= step as u64;
        }
        Ok(true)
    }

    /// Checks that only zeros follow the last batch.
    fn unwritten(&mut self) -> io::Result<Next> {
        // A new journal has 64 MiB of zeros. Comparing slices is many times faster than a loop over bytes.
        static ZEROS: [u8; 4096] = [0; 4096];

        loop {
            let there = self.reader.fill_buf()?;
            if there.is_empty() {
                return Ok(Next::End);
            }
            if there.chunks(ZEROS.len()).any(|chunk| *chunk != ZEROS[..chunk.len()]) {
                return Ok(Next::Broken);
            }
            let read = there.len();
            self.reader.consume(read);
        }
    }

    fn take<const N: usize>(&mut self) -> io::Result<Option<[u8; N]>> {
        let mut bytes = [0; N];
        match self.reader.read_exact(&mut bytes) {
            Ok(()) => {
                self.bytes += N as u64;
                Ok(Some(bytes))
            }
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::fjall_kv::FjallKv;
    use crate::store::fjall_kv::StoreMemory;
    use crate::store::fjall_kv::open::open_tables;
    use crate::store::key::Table;

    const BATCHES: u8 = 20;

    /// A store with some batches, and its journal without the reserved space at its end.
    fn written() -> (tempfile::TempDir, PathBuf) {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let (database, tables) = open_tables(directory.path(), true, 8 << 20, 900).expect("an empty store");
        for number in 0..BATCHES {
            let mut batch = database.batch();
            batch.insert(&tables[Table::State as usize], b"same", [number; 100]);
            batch.insert(&tables[Table::Due as usize], [number], [number; 100]);
            batch.commit().expect("there is room");
        }
        drop((database, tables));
        let journal = directory.path().join("0.jnl");
        let bytes = fs::read(&journal).expect("fjall's first journal");
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        fs::write(&journal, &bytes[..used]).expect("writable");
        (directory, journal)
    }

    /// Offsets of the batches' sequence numbers, and the end of the last batch.
    fn numbers(bytes: &[u8]) -> (Vec<usize>, usize) {
        let mut journal = Journal::new(bytes);
        let mut found = Vec::new();
        let whole = |journal: &Journal<&[u8]>| usize::try_from(journal.whole_bytes).expect("it is in memory");
        loop {
            let start = whole(&journal);
            match journal.next_batch().expect("memory is readable") {
                Next::Batch(_) => found.push(start + 5),
                Next::End | Next::Broken => return (found, whole(&journal)),
            }
        }
    }

    #[test]
    fn an_undamaged_journal_is_accepted() {
        let (directory, journal) = written();
        let bytes = fs::read(&journal).expect("just written");
        assert!(check(directory.path()).expect("undamaged"));
        assert_eq!(fs::read(&journal).expect("there"), bytes, "the journal is unchanged");
        let (numbers, end) = numbers(&bytes);
        assert!(numbers.len() >= usize::from(BATCHES), "every batch is found");
        assert_eq!(end, bytes.len());
    }

    #[test]
    fn every_flipped_bit_that_changes_the_order_is_found() {
        let (directory, journal) = written();
        let bytes = fs::read(&journal).expect("just written");
        let (numbers, _) = numbers(&bytes);
        // The last batch is not checked: a higher number there hides no other row.
        for at in &numbers[1..numbers.len() - 1] {
            for bit in 0..64 {
                let mut damaged = bytes.clone();
                damaged[at + bit / 8] ^= 1 << (bit % 8);
                fs::write(&journal, damaged).expect("writable");
                let error = check(directory.path()).expect_err("the sequence number is wrong");
                assert!(matches!(error, JournalError::OutOfLine { .. }), "{error}");
            }
        }
    }

    #[test]
    fn the_last_journal_is_cut_after_its_last_complete_batch() {
        let (directory, journal) = written();
        let bytes = fs::read(&journal).expect("just written");
        let (numbers, end) = numbers(&bytes);
        let tenth = numbers[10] - 5;
        let zeroed = |from: usize, to: usize| {
            let mut damaged = bytes.clone();
            damaged[from..to].fill(0);
            damaged
        };
        for (damaged, whole) in [
            (bytes[..tenth + 3].to_vec(), tenth),
            (bytes[..end - 1].to_vec(), numbers[numbers.len() - 1] - 5),
            (zeroed(tenth + 2, tenth + 60), tenth),
            (zeroed(tenth + 60, tenth + 61), tenth),
            (zeroed(tenth, tenth + 1), tenth),
        ] {
            fs::write(&journal, damaged).expect("writable");
            check(directory.path()).expect("an unsynced end");
            assert_eq!(fs::read(&journal).expect("there"), bytes[..whole]);
            FjallKv::open_sized(directory.path(), StoreMemory::of_cache(8 << 20), 900)
                .expect("fjall follows what is left");
        }
        assert!(check(&directory.path().join("missing")).is_ok());
    }

    #[test]
    fn a_journal_before_the_last_one_must_be_complete() {
        let (directory, journal) = written();
        let bytes = fs::read(&journal).expect("just written");
        let next = directory.path().join("1.jnl");
        fs::write(&next, []).expect("writable");
        assert!(check(directory.path()).is_ok());
        for at in [0, 4, 20, 40, bytes.len() / 2, bytes.len() - 1] {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x10;
            fs::write(&journal, damaged).expect("writable");
            assert!(check(directory.path()).is_err(), "flipped at {at}");
        }
        fs::write(&journal, &bytes[..bytes.len() - 1]).expect("writable");
        assert!(matches!(check(directory.path()), Err(JournalError::Damaged { .. })));
        fs::write(&journal, &bytes).expect("writable");
        fs::rename(&next, directory.path().join("2.jnl")).expect("there");
        assert!(matches!(check(directory.path()), Err(JournalError::Missing { .. })));
    }
}
