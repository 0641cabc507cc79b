//! Verifies fjall's files before fjall opens them. Changes nothing.
//!
//! fjall stores a checksum of each manifest (a table's list of files) and of each file, but verifies neither. On
//! opening, it deletes every file that is not in a manifest, and every table that is not in its own table 0. So this
//! module follows the chain first: `current` names the manifest `vN` with its checksum, and the manifest names the
//! files in `tables/` with theirs.
//!
//! The formats are those of the pinned fjall release. Numbers are little-endian.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::store::fjall_kv::errors::{damaged, translate, unreadable};
use crate::store::kv::KvError;

/// Total bytes of table files that are fully checksummed at startup, smallest files first. For the remaining files,
/// only the trailer and table of contents are checked. The rest of a file consists of blocks, which fjall verifies on
/// every read.
pub(super) const WHOLE_BYTES_MAX: u64 = 256 << 20;
/// Maximum size of a manifest, in bytes: enough for half a million files.
const MANIFEST_BYTES_MAX: u64 = 16 << 20;
/// Maximum size of a file's table of contents, in bytes. It normally has about ten entries.
const CONTENTS_BYTES_MAX: u64 = 4 << 10;
const BUFFER_BYTES: usize = 128 << 10;

const MARKER: &[u8] = b"FJL\x03";
/// The table in which fjall keeps the names and settings of the others.
const METADATA_TABLE: u64 = 0;
/// The magic bytes of the trailer that ends each manifest and table file. They are followed by `checksum u128 |
/// position u64 | length u64` of the table of contents.
const TRAILER_START: &[u8] = b"SFA!\x01\x00";
const TRAILER_BYTES: usize = TRAILER_START.len() + 32;
/// The type byte for XXH3, which is fjall's only checksum algorithm.
const XXH3: u8 = 0;
const MISMATCH: &str = "checksum mismatch";

/// Number of attempts to lock the store. Retries are needed because a newly forked process briefly holds its parent's
/// locks.
const LOCK_TRIES: u32 = 3;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Maps each table's directory number to the version number of its current manifest.
pub(super) type ManifestVersions = BTreeMap<u64, u64>;

/// A table file that is listed in a manifest, with its expected checksum.
struct TableFile {
    path: PathBuf,
    bytes: u64,
    checksum: u128,
}

/// Verifies the store in the directory `state`, fully checksumming up to `whole_bytes_max` of table files. Returns each
/// table's manifest version.
pub(super) fn check(state: &Path, whole_bytes_max: u64) -> Result<ManifestVersions, KvError> {
    // Take the store's lock, because the files of a running store would change during the check.
    let lock = lock(state)?;
    let checked = verify_store_files(state, whole_bytes_max);
    lock.unlock().map_err(unreadable(state))?;
    checked
}

pub(super) fn directory(state: &Path, table: u64) -> PathBuf {
    state.join(format!("keyspaces/{table}"))
}

fn lock(state: &Path) -> Result<File, KvError> {
    let path = state.join("lock");
    let file = File::open(&path).map_err(unreadable(&path))?;
    for _ in 0..LOCK_TRIES {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_RETRY_DELAY),
            Err(TryLockError::Error(error)) => return Err(unreadable(&path)(error)),
        }
    }
    Err(translate(state, fjall::Error::Locked))
}

/// Verifies the format marker and the tables of the store in `store_dir`. Each table has data files, and a manifest
/// that lists them. Returns each table's manifest version. The caller holds the store's lock.
///
/// The smallest files are checksummed in full, up to a total of `whole_bytes_max`. Of the other files, only the table
/// of contents is verified.
fn verify_store_files(store_dir: &Path, whole_bytes_max: u64) -> Result<ManifestVersions, KvError> {
    let marker = store_dir.join("version");
    if read_small(&marker)? != MARKER {
        return Err(damaged(&marker, &"it is not a valid store format marker"));
    }

    // Always checksum the metadata table in full: it lists the other tables, and fjall deletes any that it omits.
    let (meta_version, meta_files) = read_manifest(&directory(store_dir, METADATA_TABLE))?;
    meta_files.iter().try_for_each(verify_checksum)?;

    let mut versions = ManifestVersions::new();
    versions.insert(METADATA_TABLE, meta_version);
    let mut files = Vec::new();
    for table in table_numbers(store_dir)? {
        if table != METADATA_TABLE {
            let (version, table_files) = read_manifest(&directory(store_dir, table))?;
            versions.insert(table, version);
            files.extend(table_files);
        }
    }

    verify_files(files, whole_bytes_max)?;
    Ok(versions)
}

/// Lists the store's tables. Each has a directory in `keyspaces`, whose name is just the table's number.
fn table_numbers(store_dir: &Path) -> Result<Vec<u64>, KvError> {
    entry_numbers(&store_dir.join("keyspaces"), "")
}

/// Checksums the smallest files in full, up to a total of `whole_bytes_max`. For the other files, verifies only the
/// table of contents.
fn verify_files(mut files: Vec<TableFile>, whole_bytes_max: u64) -> Result<(), KvError> {
    files.sort_by_key(|file| file.bytes);

    let mut total_bytes = 0;
    for file in &files {
        total_bytes += file.bytes;
        if total_bytes <= whole_bytes_max {
            verify_checksum(file)?;
        } else {
            verified_table_of_contents(&file.path)?;
        }
    }
    Ok(())
}

/// Verifies the current manifest in the directory of a fjall keyspace, and returns its version number and the files
/// that it lists. fjall lays the directory out like this:
///
/// ```text
/// current     the version and checksum of the current manifest
/// v7          manifest version 7, whose section "tables" lists the data files
/// tables/42   data file number 42
/// ```
fn read_manifest(keyspace: &Path) -> Result<(u64, Vec<TableFile>), KvError> {
    let current = keyspace.join("current");
    let Some((version, checksum)) = parse_current(&read_small(&current)?) else {
        return Err(damaged(&current, &"it does not refer to a manifest"));
    };

    let manifest_path = keyspace.join(format!("v{version}"));
    let stored_versions = entry_numbers(keyspace, "v")?;
    if !stored_versions.contains(&version) {
        let reason = format!("it refers to {}, which is missing", manifest_path.display());
        return Err(damaged(&current, &reason));
    }

    // A manifest is written before `current` points to it, so a crash can leave one newer manifest, but not two.
    if let Some(newer) = stored_versions.iter().find(|other| other.saturating_sub(version) > 1) {
        let reason = format!("it is older than manifest v{newer} in the same directory");
        return Err(damaged(&current, &reason));
    }

    let manifest = read_small(&manifest_path)?;
    if xxh3_128(&manifest) != checksum {
        let reason = format!("its checksum does not match the one in {}", current.display());
        return Err(damaged(&manifest_path, &reason));
    }

    let contents = verified_table_of_contents(&manifest_path)?;
    let Some(entries) = section(&manifest, &contents, b"tables").and_then(parse_files) else {
        return Err(damaged(&manifest_path, &"it has an unexpected layout"));
    };

    let mut files = Vec::new();
    for (number, checksum) in entries {
        let path = keyspace.join(format!("tables/{number}"));
        let bytes = fs::metadata(&path).map_err(unreadable(&path))?.len();
        files.push(TableFile { path, bytes, checksum });
    }
    Ok((version, files))
}

/// Returns the number of each directory entry whose name is `prefix` followed by a number.
fn entry_numbers(directory: &Path, prefix: &str) -> Result<Vec<u64>, KvError> {
    let mut entry_numbers = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable(directory))? {
        let name = entry.map_err(unreadable(directory))?.file_name();
        if let Some(digits) = name.to_str().and_then(|name| name.strip_prefix(prefix))
            && let Ok(number) = digits.parse::<u64>()
        {
            entry_numbers.push(number);
        }
    }
    Ok(entry_numbers)
}

fn read_small(path: &Path) -> Result<Vec<u8>, KvError> {
    if fs::metadata(path).map_err(unreadable(path))?.len() > MANIFEST_BYTES_MAX {
        return Err(damaged(path, &"it is too long"));
    }
    fs::read(path).map_err(unreadable(path))
}

fn verify_checksum(file: &TableFile) -> Result<(), KvError> {
    let checksum = checksum_of(&file.path).map_err(unreadable(&file.path))?;
    if checksum != file.checksum {
        return Err(damaged(&file.path, &MISMATCH));
    }
    Ok(())
}

/// Computes the XXH3 checksum of a whole file, without loading all of it into memory.
fn checksum_of(path: &Path) -> io::Result<u128> {
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, File::open(path)?);
    let mut hasher = Xxh3::new();

    loop {
        let chunk = reader.fill_buf()?;
        if chunk.is_empty() {
            return Ok(hasher.digest128());
        }

        hasher.update(chunk);
        let length = chunk.len();
        reader.consume(length);
    }
}

/// Reads and verifies the table of contents of a manifest or table file. This must happen before fjall opens the file,
/// because fjall allocates memory from a count in the table of contents before it verifies the checksum.
fn verified_table_of_contents(path: &Path) -> Result<Vec<u8>, KvError> {
    let (tail_offset, tail) = read_tail(path).map_err(unreadable(path))?;
    verified_contents(&tail, tail_offset).ok_or_else(|| damaged(path, &"checksum mismatch in its table of contents"))
}

/// Reads the last [`CONTENTS_BYTES_MAX`] bytes of a file. Returns their offset in the file, and the bytes.
fn read_tail(path: &Path) -> io::Result<(u64, Vec<u8>)> {
    let file = File::open(path)?;
    let file_bytes = file.metadata()?.len();
    let offset = file_bytes.saturating_sub(CONTENTS_BYTES_MAX);

    let mut tail = vec![0; usize::try_from(file_bytes - offset).expect("the bound fits")];
    file.read_exact_at(&mut tail, offset)?;
    Ok((offset, tail))
}

/// Extracts the table of contents from the tail of a file. Returns `None` if it does not match the file's trailer.
fn verified_contents(tail: &[u8], tail_offset: u64) -> Option<Vec<u8>> {
    let (before_trailer, trailer) = tail.split_last_chunk::<TRAILER_BYTES>()?;
    let fields = &mut trailer.strip_prefix(TRAILER_START)?;
    let checksum = u128::from_le_bytes(take_bytes(fields)?);
    let position = u64::from_le_bytes(take_bytes(fields)?);
    let length = u64::from_le_bytes(take_bytes(fields)?);

    let start = usize::try_from(position.checked_sub(tail_offset)?).ok()?;
    let contents = before_trailer.get(start..)?;
    if contents.len() as u64 != length || xxh3_128(contents) != checksum {
        return None;
    }
    Some(contents.to_vec())
}

/// Removes the first `N` bytes from `rest`, and returns them. Returns `None` if there are fewer.
fn take_bytes<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

/// Parses the file `current`: `manifest version u64 | manifest checksum u128 | XXH3`.
fn parse_current(mut rest: &[u8]) -> Option<(u64, u128)> {
    let version = u64::from_le_bytes(take_bytes(&mut rest)?);
    let checksum = u128::from_le_bytes(take_bytes(&mut rest)?);
    (rest == [XXH3]).then_some((version, checksum))
}

/// Returns the section of `file` that is named `wanted`. The table of contents, `contents`, is `TOC! | count u32`, and
/// then for each section `position u64 | length u64 | length of the name u16 | name`.
fn section<'a>(file: &'a [u8], contents: &[u8], wanted: &[u8]) -> Option<&'a [u8]> {
    let rest = &mut contents.get(8..)?;
    loop {
        let position = usize::try_from(u64::from_le_bytes(take_bytes(rest)?)).ok()?;
        let length = usize::try_from(u64::from_le_bytes(take_bytes(rest)?)).ok()?;
        let name_bytes = usize::from(u16::from_le_bytes(take_bytes(rest)?));
        let name = rest.split_off(..name_bytes)?;

        if name == wanted {
            return file.get(position..)?.get(..length);
        }
    }
}

/// Parses a manifest's `tables` section into file numbers and checksums. Returns `None` if it is malformed.
///
/// The section lists the levels of the LSM tree. Each level lists its sorted runs, and each run its files.
fn parse_files(mut rest: &[u8]) -> Option<Vec<(u64, u128)>> {
    let rest = &mut rest;
    let mut files = Vec::new();

    let level_count = u8::from_le_bytes(take_bytes(rest)?);
    for _ in 0..level_count {
        let run_count = u8::from_le_bytes(take_bytes(rest)?);
        for _ in 0..run_count {
            let file_count = u32::from_le_bytes(take_bytes(rest)?);
            for _ in 0..file_count {
                let number = u64::from_le_bytes(take_bytes(rest)?);
                let _checksum_kind = u8::from_le_bytes(take_bytes(rest)?);
                let checksum = u128::from_le_bytes(take_bytes(rest)?);
                let _sequence_number = u64::from_le_bytes(take_bytes(rest)?);
                files.push((number, checksum));
            }
        }
    }

    rest.is_empty().then_some(files)
}
