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
const LIST_BYTES_MAX: u64 = 16 << 20;
/// Maximum size of a file's table of contents, in bytes. It normally has about ten entries.
const CONTENTS_BYTES_MAX: u64 = 4 << 10;
const BUFFER_BYTES: usize = 128 << 10;

const MARKER: &[u8] = b"FJL\x03";
/// The table in which fjall keeps the names and settings of the others.
const META: u64 = 0;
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
pub(super) type Lists = BTreeMap<u64, u64>;

/// A table file that is listed in a manifest, with its expected checksum.
struct Listed {
    path: PathBuf,
    bytes: u64,
    checksum: u128,
}

/// Verifies the store in the directory `state`, fully checksumming up to `whole_bytes_max` of table files. Returns each
/// table's manifest version.
pub(super) fn check(state: &Path, whole_bytes_max: u64) -> Result<Lists, KvError> {
    // Take the store's lock, because the files of a running store would change during the check.
    let lock = lock(state)?;
    let checked = check_locked(state, whole_bytes_max);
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

fn check_locked(state: &Path, whole_bytes_max: u64) -> Result<Lists, KvError> {
    let marker = state.join("version");
    if read_small(&marker)? != MARKER {
        return Err(damaged(&marker, &"it is not a valid store format marker"));
    }
    let (mut lists, mut files) = (Lists::new(), Vec::new());
    let (number, own) = read_list(&directory(state, META))?;
    own.iter().try_for_each(check_whole)?;
    lists.insert(META, number);
    for table in numbers(&state.join("keyspaces"), "")? {
        if table != META {
            let (number, listed) = read_list(&directory(state, table))?;
            lists.insert(table, number);
            files.extend(listed);
        }
    }
    files.sort_by_key(|file| file.bytes);
    let mut bytes = 0;
    for file in &files {
        bytes += file.bytes;
        if bytes <= whole_bytes_max {
            check_whole(file)?;
        } else {
            table_of_contents(&file.path)?;
        }
    }
    Ok(lists)
}

/// Verifies a table's current manifest, and returns its version number and the files that it lists.
fn read_list(table: &Path) -> Result<(u64, Vec<Listed>), KvError> {
    let current = table.join("current");
    let (number, checksum) =
        parse_current(&read_small(&current)?).ok_or_else(|| damaged(&current, &"it does not refer to a manifest"))?;
    let (path, stored) = (table.join(format!("v{number}")), numbers(table, "v")?);
    if !stored.contains(&number) {
        return Err(damaged(
            &current,
            &format!("it refers to {}, which is missing", path.display()),
        ));
    }
    // A manifest is written before `current` points to it, so a crash can leave one newer manifest, but not two.
    if let Some(newer) = stored.iter().find(|other| other.saturating_sub(number) > 1) {
        return Err(damaged(
            &current,
            &format!("it is older than manifest v{newer} in the same directory"),
        ));
    }
    let list = read_small(&path)?;
    if xxh3_128(&list) != checksum {
        return Err(damaged(
            &path,
            &format!("its checksum does not match the one in {}", current.display()),
        ));
    }
    let files = section(&list, &table_of_contents(&path)?, b"tables").and_then(parse_files);
    let listed = |(file, checksum): (u64, u128)| {
        let path = table.join(format!("tables/{file}"));
        let bytes = fs::metadata(&path).map_err(unreadable(&path))?.len();
        Ok(Listed { path, bytes, checksum })
    };
    let files = files.ok_or_else(|| damaged(&path, &"it has an unexpected layout"))?;
    Ok((number, files.into_iter().map(listed).collect::<Result<_, _>>()?))
}

/// Returns the number of each directory entry whose name is `prefix` followed by a number.
fn numbers(directory: &Path, prefix: &str) -> Result<Vec<u64>, KvError> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable(directory))? {
        let name = entry.map_err(unreadable(directory))?.file_name();
        found.extend(
            name.to_str()
                .and_then(|name| name.strip_prefix(prefix)?.parse::<u64>().ok()),
        );
    }
    Ok(found)
}

fn read_small(path: &Path) -> Result<Vec<u8>, KvError> {
    if fs::metadata(path).map_err(unreadable(path))?.len() > LIST_BYTES_MAX {
        return Err(damaged(path, &"it is too long"));
    }
    fs::read(path).map_err(unreadable(path))
}

fn check_whole(file: &Listed) -> Result<(), KvError> {
    let sum = || -> io::Result<u128> {
        let (mut reader, mut sum) = (
            BufReader::with_capacity(BUFFER_BYTES, File::open(&file.path)?),
            Xxh3::new(),
        );
        while let piece @ [_, ..] = reader.fill_buf()? {
            sum.update(piece);
            let read = piece.len();
            reader.consume(read);
        }
        Ok(sum.digest128())
    };
    let is_whole = sum().map_err(unreadable(&file.path))? == file.checksum;
    is_whole.then_some(()).ok_or_else(|| damaged(&file.path, &MISMATCH))
}

/// Reads and verifies the table of contents of a manifest or table file. This must happen before fjall opens the file,
/// because fjall allocates memory from a count in the table of contents before it verifies the checksum.
fn table_of_contents(path: &Path) -> Result<Vec<u8>, KvError> {
    let read_end = || -> io::Result<(u64, Vec<u8>)> {
        let file = File::open(path)?;
        let bytes = file.metadata()?.len();
        let from = bytes.saturating_sub(CONTENTS_BYTES_MAX);
        let mut end = vec![0; usize::try_from(bytes - from).expect("the bound fits")];
        file.read_exact_at(&mut end, from)?;
        Ok((from, end))
    };
    let (from, end) = read_end().map_err(unreadable(path))?;
    let checked = || {
        let (before, trailer) = end.split_last_chunk::<TRAILER_BYTES>()?;
        let rest = &mut trailer.strip_prefix(TRAILER_START)?;
        let checksum = u128::from_le_bytes(take(rest)?);
        let (position, length) = (u64::from_le_bytes(take(rest)?), u64::from_le_bytes(take(rest)?));
        let contents = before.get(usize::try_from(position.checked_sub(from)?).ok()?..)?;
        (contents.len() as u64 == length && xxh3_128(contents) == checksum).then(|| contents.to_vec())
    };
    checked().ok_or_else(|| damaged(path, &"checksum mismatch in its table of contents"))
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

/// Parses the file `current`: `manifest version u64 | manifest checksum u128 | XXH3`.
fn parse_current(mut rest: &[u8]) -> Option<(u64, u128)> {
    let named = (
        u64::from_le_bytes(take(&mut rest)?),
        u128::from_le_bytes(take(&mut rest)?),
    );
    (rest == [XXH3]).then_some(named)
}

/// Returns the section of `file` that is named `wanted`. The table of contents, `contents`, is `TOC! | count u32`, and
/// then for each section `position u64 | length u64 | length of the name u16 | name`.
fn section<'a>(file: &'a [u8], contents: &[u8], wanted: &[u8]) -> Option<&'a [u8]> {
    let rest = &mut contents.get(8..)?;
    loop {
        let mut number = || usize::try_from(u64::from_le_bytes(take(rest)?)).ok();
        let (position, length) = (number()?, number()?);
        let name_bytes = usize::from(u16::from_le_bytes(take(rest)?));
        if rest.split_off(..name_bytes)? == wanted {
            return file.get(position..)?.get(..length);
        }
    }
}

/// Parses a manifest's `tables` section into file numbers and checksums. Levels contain runs, which contain files; each
/// list starts with its count (`u8`, `u8` and `u32`). A file is `number u64 | XXH3 | checksum u128 | u64`.
fn parse_files(mut rest: &[u8]) -> Option<Vec<(u64, u128)>> {
    let (rest, mut files) = (&mut rest, Vec::new());
    for _level in 0..u8::from_le_bytes(take(rest)?) {
        for _run in 0..u8::from_le_bytes(take(rest)?) {
            for _file in 0..u32::from_le_bytes(take(rest)?) {
                let (number, _kind, checksum, _order) = (take(rest)?, take::<1>(rest)?, take(rest)?, take::<8>(rest)?);
                files.push((u64::from_le_bytes(number), u128::from_le_bytes(checksum)));
            }
        }
    }
    rest.is_empty().then_some(files)
}
