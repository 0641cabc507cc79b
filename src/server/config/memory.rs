//! Determines how much memory the node may use, and divides that budget among its caches and buffers.

use std::path::Path;

use crate::config::{Config, Store};
use xcron_storage::store::fjall_kv::StoreMemory;

const MIB: u64 = 1 << 20;
/// The memory budget if neither a cgroup limit nor the machine's memory size can be read.
const BUDGET_DEFAULT: u64 = 1_024 * MIB;
/// cgroups v1 reports "no limit" as a number above this one.
const UNLIMITED: u64 = 1 << 50;
/// Memory that is set aside before the caches are sized: for the program itself, the in-memory due times, and the
/// outcomes of a burst.
const FIXED_BYTES: u64 = 256 * MIB;

/// Returns the bytes of memory that the node may use: the lowest limit of its cgroups, or else a quarter of the
/// machine's memory, since other programs need some too.
pub fn memory_budget() -> u64 {
    budget(|path| std::fs::read_to_string(path).ok())
}

/// Returns the bytes of memory that the node may use. `read` supplies the files of `/proc` and `/sys`.
///
/// A cgroup's limit is taken to be meant for this node alone. Without one, the node shares the machine with other
/// programs, and takes only a quarter of its memory.
fn budget(read: impl Fn(&Path) -> Option<String>) -> u64 {
    let meminfo = read(Path::new("/proc/meminfo"));
    let machine_bytes = meminfo.as_deref().and_then(total_bytes_in);

    // A limit that the machine cannot reach counts as no limit.
    if let Some(limit) = lowest_cgroup_limit(read)
        && limit < machine_bytes.unwrap_or(UNLIMITED)
    {
        return limit;
    }

    match machine_bytes {
        Some(bytes) => bytes / 4,
        None => BUDGET_DEFAULT,
    }
}

fn total_bytes_in(meminfo: &str) -> Option<u64> {
    let number = meminfo.strip_prefix("MemTotal:")?.split_whitespace().next()?;
    let kib: u64 = number.parse().ok()?;
    Some(kib << 10)
}

/// Returns the lowest memory limit among this process's cgroups (v1 and v2) and their ancestors. `None` if no
/// limit can be read.
fn lowest_cgroup_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let memberships = read(Path::new("/proc/self/cgroup"))?;

    let mut limits = Vec::new();
    for line in memberships.lines() {
        let Some((controllers, relative_path)) = parse_cgroup_line(line) else {
            continue;
        };
        let Some((root, limit_files)) = memory_limit_files(controllers) else {
            continue;
        };

        // Check every ancestor up to the root, because a container may see its own cgroup mounted as the root.
        for cgroup in Path::new(relative_path).ancestors() {
            let directory = Path::new(root).join(cgroup);
            for file in limit_files {
                let text = read(&directory.join(file));
                limits.extend(text.as_deref().and_then(parse_limit));
            }
        }
    }
    limits.into_iter().min()
}

/// Splits a line of `/proc/self/cgroup`, which has the form `id:controllers:/path`, into its controllers and its path.
fn parse_cgroup_line(line: &str) -> Option<(&str, &str)> {
    let (_id, rest) = line.split_once(':')?;
    rest.split_once(":/")
}

/// Returns the mount point of the cgroup hierarchy with these `controllers`, and the names of the files that hold
/// memory limits in it. Returns `None` if the hierarchy does not control memory.
fn memory_limit_files(controllers: &str) -> Option<(&'static str, [&'static str; 2])> {
    let is_cgroups_v2 = controllers.is_empty();
    if is_cgroups_v2 {
        // Treat `memory.high` as a limit too. Above it the kernel throttles the process, and a throttled Raft leader
        // cannot renew its leadership lease in time.
        Some(("/sys/fs/cgroup", ["memory.max", "memory.high"]))
    } else if controllers.split(',').any(|name| name == "memory") {
        // `memory.stat` includes the limit inherited from ancestors, whose directories a container cannot see.
        Some(("/sys/fs/cgroup/memory", ["memory.limit_in_bytes", "memory.stat"]))
    } else {
        None
    }
}

/// Parses the limit in a cgroup file: the inherited limit in `memory.stat`, or the single number in any other file.
fn parse_limit(text: &str) -> Option<u64> {
    let inherited = text
        .lines()
        .find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    inherited.unwrap_or(text).trim().parse().ok()
}

impl Config {
    /// Derives the cache and buffer sizes from `memory_bytes`, except those that the operator has chosen. `is_default`
    /// returns whether the operator has left the setting with a given key unset.
    ///
    /// The cache (1/16), three memtables (1/12 each) and the tasks that are loaded ahead of their due time (1/5) take
    /// about half of the available memory. The rest is left for the allocator and for compactions.
    pub fn divide_memory(&mut self, is_default: impl Fn(&str) -> bool) {
        // `memory_bytes` and `memtable_bytes` need no `is_default`, because their value 0 means "choose automatically".
        if self.memory_bytes == 0 {
            self.memory_bytes = memory_budget();
        }
        // Set aside the memory that the node needs anyway, for example for the program itself.
        let available = self.memory_bytes.saturating_sub(FIXED_BYTES);

        // The memtables are sized here only along with the cache. If the operator has sized the cache, `memtable_bytes`
        // can stay 0, and the store derives it from the cache's size.
        if is_default("store.cache_bytes") {
            self.store.cache_bytes = (available / 16).clamp(16 * MIB, 128 * MIB);
            if self.store.memtable_bytes == 0 {
                self.store.memtable_bytes = (available / 12).clamp(16 * MIB, 512 * MIB);
            }
        }

        if is_default("fire.prepared_bytes") {
            self.fire.prepared_bytes = (available / 5).clamp(16 * MIB, 1_024 * MIB);
        }
    }
}

impl Store {
    pub(crate) fn memory(&self) -> StoreMemory {
        match self.memtable_bytes {
            0 => StoreMemory::of_cache(self.cache_bytes),
            bytes => StoreMemory {
                cache_bytes: self.cache_bytes,
                memtable_bytes: bytes.max(MIB),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_the_cgroups_is_the_budget() {
        let of = |own: &str, file: &str, limit: &str| {
            let files = [
                ("/proc/meminfo", "MemTotal:  4 kB\n"),
                ("/proc/self/cgroup", own),
                (&format!("/sys/fs/cgroup/{file}"), limit),
            ];
            budget(|path| {
                files
                    .iter()
                    .find(|(name, _)| path == Path::new(name))
                    .map(|(_, text)| (*text).to_owned())
            })
        };
        assert_eq!(of("0::/a/b\n", "a/memory.max", "2000\n"), 2_000);
        assert_eq!(
            of("4:memory:/docker/a\n0::/\n", "memory/memory.limit_in_bytes", "3000\n"),
            3_000
        );
        assert_eq!(of("0::/a/b\n", "a/b/memory.high", "500\n"), 500);
        assert_eq!(of("0::/a/b\n", "a/memory.high", "600\n"), 600);
        let stat = "cache 1\nhierarchical_memory_limit 700\nhierarchical_memsw_limit 900\n";
        assert_eq!(of("4:memory:/docker/a\n", "memory/memory.stat", stat), 700);
        assert_eq!(of("0::/\n", "memory.max", "max\n"), 1_024);
    }

    #[test]
    fn what_is_set_stays() {
        let mut config = Config {
            memory_bytes: 512 * MIB,
            ..Config::default()
        };
        config.divide_memory(|key| key != "store.cache_bytes");
        assert_eq!(
            (config.store.memory(), config.fire.prepared_bytes / MIB),
            (StoreMemory::of_cache(64 * MIB), 51)
        );
    }
}
