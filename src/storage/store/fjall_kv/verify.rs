//! Checks fjall's files before fjall sees them. Changes nothing.
//!
//! fjall stores a checksum of each list of files and of each file, but compares neither. It deletes every file that a list does not
//! name, and every table that its own table 0 does not name. So the chain is followed here: `current` names the list `vN` with its
//! checksum, and the list names the files in `tables/` with theirs. Knows these formats of the pinned release; numbers are little-endian.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::store::fjall_kv::errors::{damaged, translate, unreadable};
use crate::store::kv::KvError;

/// So many bytes of files are read as a whole at a start, the smallest files first. Of the others only the trailer and the table of
/// contents are checked here. Everything else in them is a block, whose checksum fjall compares whenever it reads it.
pub(super) const WHOLE_BYTES_MAX: u64 = 256 << 20;
/// Longest list of files, in bytes: enough for half a million files.
const LIST_BYTES_MAX: u64 = 16 << 20;
/// Longest table of contents of a file, in bytes. It has about ten entries.
const CONTENTS_BYTES_MAX: u64 = 4 << 10;
const BUFFER_BYTES: usize = 128 << 10;

const MARKER: &[u8] = b"FJL\x03";
/// The table in which fjall keeps the names and settings of the others.
const META: u64 = 0;
/// `TRAILER_START | checksum u128 | position u64 | length u64` of the table of contents ends each list and each file.
const TRAILER_START: &[u8] = b"SFA!\x01\x00";
const TRAILER_BYTES: usize = TRAILER_START.len() + 32;
/// The only kind of checksum.
const XXH3: u8 = 0;
const MISMATCH: &str = "checksum mismatch";

/// A process that has just been forked holds the locks of its parent for a moment.
const LOCK_TRIES: u32 = 3;
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The number of the current list of files, by the number of the table's directory.
pub(super) type Lists = BTreeMap<u64, u64>;

/// A file that a list names.
struct Listed {
    path: PathBuf,
    bytes: u64,
    checksum: u128,
}

/// Checks the directory `state`, and reads up to `whole_bytes_max` of its tables' files as a whole.
pub(super) fn check(state: &Path, whole_bytes_max: u64) -> Result<Lists, KvError> {
    // The files of a running store change all the time.
    let lock = lock(state)?;
    let checked = check_locked(state, whole_bytes_max);
    lock.unlock().map_err(unreadable(state))?;
    checked
}

/// The directory of a table.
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

/// The number of a table's current list, and the files in it.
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
    // A list is written before `current` names it, so a crash leaves at most one that is newer.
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

/// The numbers in the names of a directory that consist of `prefix` and a number.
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

/// The checked table of contents of a list or a file. fjall reserves memory by a number in it before it looks at the checksum.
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

/// `number of the list u64 | its checksum u128 | XXH3`.
fn parse_current(mut rest: &[u8]) -> Option<(u64, u128)> {
    let named = (
        u64::from_le_bytes(take(&mut rest)?),
        u128::from_le_bytes(take(&mut rest)?),
    );
    (rest == [XXH3]).then_some(named)
}

/// A table of contents is `TOC! | count u32`, and for each section `position u64 | length u64 | length of the name u16 | name`.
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

/// Levels (`u8`) of runs (`u8`) of files (`u32`), each after their count. A file is `number u64 | XXH3 | checksum u128 | u64`.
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
