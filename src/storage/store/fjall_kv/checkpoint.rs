//! The checkpoint: one file with the rows that the files of the tables may lack.
//!
//! fjall takes new files for one table at a time, so a crash could part the tables. Therefore the rows are written here first, for all
//! tables at once. A start reads them, and they hide whatever the tables have of them. Written by `flusher.rs`, read by `open.rs`.
//!
//! The bytes: a version; the [`Base`]; for each row `table u8 | key length u32 | value length u32 | key | value`; the CRC-32 of all that.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use fjall::{AbstractTree, Keyspace};

use crate::store::fjall_kv::errors::{damaged, refused};
use crate::store::fjall_kv::memtable::{Memtable, RowKey, RowRef};
use crate::store::fjall_kv::verify::{ManifestVersions, directory};
use crate::store::key::Table;
use crate::store::kv::KvError;

const NAME: &str = "checkpoint";
/// Its name until it is complete.
const UNFINISHED: &str = "checkpoint.new";
const VERSION: u8 = 1;
/// The value length of a removed row.
const REMOVED: u32 = u32::MAX;
const BUFFER_BYTES: usize = 128 << 10;
/// The log's syncs wait behind whatever the disk writes or discards at once, and so does every create.
const STEP_BYTES: usize = 2 << 20;

/// For each table, how often its list of files had changed when the checkpoint was written. The checkpoint hides the rows by which
/// `store/commits.rs` finds a table that has lost files, so such a table is found by this.
type Base = [u64; Table::ALL.len()];
type Tables = [Keyspace; Table::ALL.len()];

fn base_of(tables: &Tables) -> Base {
    tables.each_ref().map(|table| table.tree.current_version().id())
}

/// Replaces the checkpoint in the directory `state`, wholly or not at all. It is on disk when this returns.
pub(super) fn write<'a>(
    state: &Path,
    tables: &Tables,
    rows: impl Iterator<Item = (Table, RowRef<'a>)>,
) -> io::Result<()> {
    let mut file = Paced(File::create(state.join(UNFINISHED))?, 0);
    encode(base_of(tables), rows, &mut file)?;
    file.0.sync_all()?;
    fs::rename(state.join(UNFINISHED), state.join(NAME))?;
    File::open(state)?.sync_all()
}

/// The rows of the checkpoint, if there is one. Needs no open table.
pub(super) fn read(state: &Path, lists: &ManifestVersions) -> Result<Option<Memtable>, KvError> {
    let path = state.join(NAME);
    let (base, rows) = match fs::read(&path) {
        Ok(bytes) => decode(&bytes).map_err(|what| damaged(&path, &what))?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(refused(&path, &error)),
    };
    // The tables are created in their order, and their directories are numbered from 1.
    let is_older = |(table, needed): &(u64, u64)| lists.get(table).is_some_and(|list| list < needed);
    match (1..).zip(base).find(is_older) {
        Some((table, _)) => Err(damaged(
            &directory(state, table),
            &"it is older than the checkpoint requires",
        )),
        None => Ok(Some(rows)),
    }
}

/// Removes it for good, if there is one.
pub(super) fn remove(state: &Path) -> io::Result<()> {
    let file = match File::options().write(true).open(state.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    fs::remove_file(state.join(NAME))?;
    File::open(state)?.sync_all()?;
    // A copy of the directory may consist of hard links.
    let mut bytes = Some(file.metadata()?)
        .filter(|left| left.nlink() == 0)
        .map_or(0, |left| left.len());
    while bytes > STEP_BYTES as u64 && file.set_len(bytes).is_ok() {
        bytes -= STEP_BYTES as u64;
    }
    Ok(())
}

/// A file that is synced as it grows, and its bytes since the last sync.
struct Paced(File, usize);

impl Write for Paced {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.1 >= STEP_BYTES {
            self.0.sync_data()?;
            self.1 = 0;
        }
        self.0.write(bytes).inspect(|written| self.1 += written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// Computes the checksum of what passes through it.
struct Summing<W>(W, crc32fast::Hasher);

impl<W: Write> Write for Summing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.0.write(bytes)?;
        self.1.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn encode<'a>(base: Base, rows: impl Iterator<Item = (Table, RowRef<'a>)>, into: impl Write) -> io::Result<()> {
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("a row is much shorter than 4 GiB");
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, Summing(into, crc32fast::Hasher::new()));
    out.write_all(&[VERSION])?;
    out.write_all(base.map(u64::to_be_bytes).as_flattened())?;
    for (table, (key, value)) in rows {
        out.write_all(&[table as u8])?;
        out.write_all(&length(&key.bytes).to_be_bytes())?;
        out.write_all(&value.as_deref().map_or(REMOVED, length).to_be_bytes())?;
        out.write_all(&key.bytes)?;
        out.write_all(value.as_deref().unwrap_or_default())?;
    }
    let Summing(mut into, sum) = out.into_inner()?;
    into.write_all(&sum.finalize().to_be_bytes())
}

fn decode(bytes: &[u8]) -> Result<(Base, Memtable), &'static str> {
    let whole = bytes.split_last_chunk();
    let whole = whole.filter(|(content, sum)| crc32fast::hash(content).to_be_bytes() == **sum);
    let (content, _) = whole.ok_or("checksum mismatch")?;
    let mut rest = content
        .strip_prefix(&[VERSION])
        .ok_or("it was written by another release")?;
    let (numbers, _) = rest
        .split_off(..size_of::<Base>())
        .ok_or("it is too short")?
        .as_chunks();
    let base = std::array::from_fn(|table| u64::from_be_bytes(numbers[table]));
    let mut rows = Memtable::default();
    while !rest.is_empty() {
        take_row(&mut rest, &mut rows).ok_or("it contains a row with an unexpected layout")?;
    }
    Ok((base, rows))
}

fn take_row(rest: &mut &[u8], rows: &mut Memtable) -> Option<()> {
    let table = *Table::ALL.get(usize::from(*rest.split_off_first()?))?;
    let mut length = || Some(u32::from_be_bytes(rest.split_off(..4)?.try_into().ok()?));
    let (key_bytes, value_bytes) = (length()?, length()?);
    let key = RowKey::new(rest.split_off(..key_bytes as usize)?);
    let value = match value_bytes {
        REMOVED => None,
        _ => Some(rest.split_off(..value_bytes as usize)?.into()),
    };
    rows.put(table, key, value);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: Base = [0, 1, 2, 3, 0x104];

    fn frozen() -> Vec<u8> {
        let base = [[0, 0], [0, 1], [0, 2], [0, 3], [1, 4]].map(|[high, low]| [0, 0, 0, 0, 0, 0, high, low]);
        let task = [0, 0, 0, 0, 1, 0, 0, 0, 2, b'k', 7, 8];
        let due = [2, 0, 0, 0, 1, 255, 255, 255, 255, b'd'];
        let content = [&[1], base.as_flattened(), &task, &due].concat();
        [&content[..], &crc32fast::hash(&content).to_be_bytes()].concat()
    }

    #[test]
    fn the_stored_bytes_are_frozen() {
        let (task, due) = (RowKey::new(b"k"), RowKey::new(b"d"));
        let (value, mut bytes) = (Some([7, 8].into()), Vec::new());
        let rows = [(Table::Task, (&task, &value)), (Table::Due, (&due, &None))];
        encode(BASE, rows.into_iter(), &mut bytes).expect("memory");
        assert_eq!(bytes, frozen());
        let (base, read) = decode(&bytes).expect("undamaged");
        assert_eq!(base, BASE);
        assert_eq!(read.get(Table::Task, &task), Some(&value));
        assert_eq!(read.get(Table::Due, &due), Some(&None));
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_found() {
        for bit in 0..frozen().len() * 8 {
            let mut bytes = frozen();
            assert!(decode(&bytes[..bit / 8]).is_err(), "cut at {}", bit / 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&bytes).is_err(), "bit {bit}");
        }
    }
}
