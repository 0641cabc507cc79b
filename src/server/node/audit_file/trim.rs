//! Rotates a full audit log file by merging it into the previous one. To fit the size limit, the callers (shares) that
//! use the most space lose their oldest entries.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;

use crate::node::audit_file::share_of;

/// Rotates the log at `path`: merges its entries into the `.1` file, which is trimmed to `bytes_max`, and removes
/// `path`.
pub(super) fn rotate(path: &Path, bytes_max: u64) -> io::Result<()> {
    let older = path.with_extension("log.1");
    if !older.exists() {
        return fs::rename(path, older);
    }

    let merged = path.with_extension("log.tmp");
    if let Err(error) = merge([&older, path], &merged, bytes_max) {
        // Fall back on overwriting the older file. That loses its entries, but a full disk must not stop the audit log.
        drop(fs::remove_file(&merged));
        tracing::warn!(%error, path = %older.display(), "cannot trim this audit log file; dropping all of it");
        return fs::rename(path, older);
    }

    fs::rename(merged, older)?;
    fs::remove_file(path)
}

/// Concatenates the audit log `files` into `merged`, and drops enough entries to fit into `bytes_max`.
///
/// Each entry belongs to a share, which stands for a group of callers. Only the largest shares lose entries, oldest
/// first, so that a busy caller cannot push out the entries of the others.
fn merge(files: [&Path; 2], merged: &Path, bytes_max: u64) -> io::Result<()> {
    let share_sizes = bytes_per_share(files)?;
    // All shares get the same cap. For example, to fit shares of 10, 50 and 90 bytes into 100, the cap is 45.
    let share_bytes_max = fair_cap(share_sizes.values().copied().collect(), bytes_max);
    let largest_share = name_of_largest_share(&share_sizes);

    let dropped = copy_newest_entries(files, merged, share_sizes, share_bytes_max)?;

    tracing::info!(
        path = %files[0].display(),
        dropped,
        largest = largest_share,
        "the audit log is full: dropped the oldest entries of the largest shares"
    );
    Ok(())
}

fn name_of_largest_share(share_sizes: &BTreeMap<String, u64>) -> Option<String> {
    let (name, _bytes) = share_sizes.iter().max_by_key(|(_name, bytes)| **bytes)?;
    Some(name.clone())
}

/// Copies the newest `share_bytes_max` bytes of each share (a group of callers) from the audit log `files` to `merged`.
/// Returns the number of entries that were left out.
///
/// `share_sizes` gives the total size of each share's entries in `files`.
fn copy_newest_entries(
    files: [&Path; 2],
    merged: &Path,
    share_sizes: BTreeMap<String, u64>,
    share_bytes_max: u64,
) -> io::Result<u64> {
    let mut output = BufWriter::new(File::create(merged)?);
    let mut unread_bytes_by_share = share_sizes;
    let mut dropped = 0_u64;

    for_each_line(files, |line| {
        let Some(unread_bytes) = unread_bytes_by_share.get_mut(&*share_of(line)) else {
            // A share is unknown only if the files have changed since they were measured.
            return Ok(());
        };

        // Entries come oldest first, so this one is kept if it fits together with all later ones of its share.
        if *unread_bytes <= share_bytes_max {
            output.write_all(line)?;
            output.write_all(b"\n")?;
        } else {
            dropped += 1;
        }
        *unread_bytes = unread_bytes.saturating_sub(size_with_newline(line));
        Ok(())
    })?;

    output.into_inner()?.sync_all()?;
    Ok(dropped)
}

/// Sums the sizes of the entries in `files` by the name of their share.
fn bytes_per_share(files: [&Path; 2]) -> io::Result<BTreeMap<String, u64>> {
    let mut sizes = BTreeMap::<String, u64>::new();
    for_each_line(files, |line| {
        *sizes.entry(share_of(line).into_owned()).or_default() += size_with_newline(line);
        Ok(())
    })?;
    Ok(sizes)
}

fn size_with_newline(line: &[u8]) -> u64 {
    line.len() as u64 + 1
}

fn for_each_line(files: [&Path; 2], mut visit: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    for path in files {
        for line in BufReader::new(File::open(path)?).split(b'\n') {
            visit(&line?)?;
        }
    }
    Ok(())
}

/// Returns the highest cap that, applied to each of `sizes`, makes their sum fit into `room`. So only the largest
/// shares of the audit log are trimmed. Returns `u64::MAX` if everything fits.
fn fair_cap(mut sizes: Vec<u64>, mut room: u64) -> u64 {
    sizes.sort_unstable();
    for (size, sharing) in sizes.iter().zip((1..=sizes.len() as u64).rev()) {
        if *size > room / sharing {
            return room / sharing;
        }
        room -= size;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_pushes_out_only_its_own_entries() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("audit.log");
        let line = |share: &str, number: u32| format!("{{\"share\":\"{share}\",\"n\":{number}}}\n");
        let quiet = format!("{{\"who\":\"names no share\"}}\n{}", line("b", 1_000));
        let bytes_max = (quiet.len() + 10 * line("a", 1_000).len()) as u64;
        fs::write(&path, &quiet).expect("writable");
        rotate(&path, bytes_max).expect("renamed");
        for round in 10..20 {
            let flood: String = (0..12).map(|n| line("a", round * 100 + n)).collect();
            fs::write(&path, flood).expect("writable");
            rotate(&path, bytes_max).expect("joined");
        }
        let newest: String = (1_902..1_912).map(|n| line("a", n)).collect();
        let kept = fs::read_to_string(path.with_extension("log.1")).expect("it is there");
        assert_eq!(kept, quiet + &newest);
        assert_eq!(fs::read_dir(directory.path()).expect("readable").count(), 1);
    }

    #[test]
    fn small_shares_stay_whole_and_large_ones_divide_the_rest() {
        assert_eq!(fair_cap(vec![500, 10, 80, 20], 130), 50);
        assert_eq!(fair_cap(vec![100, 30], 130), u64::MAX);
    }
}
