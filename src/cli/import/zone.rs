//! Finds the IANA name of the time zone that `date` uses on this machine: that of `TZ`, or else of `/etc/localtime`.
//!
//! A name counts only if the zone file has that zone's rules. In a container, mounting the host's file on
//! `/etc/localtime` replaces the content of the link's target, so a file named `UTC` can hold the rules of Shanghai.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use crate::exit::usage;

const UTC: &str = "UTC";
/// Values of `TZ` that mean UTC even on a machine without zone files.
const UTC_SPELLINGS: [&str; 6] = ["", UTC, "UTC0", "Etc/UTC", "GMT", "GMT0"];
/// Real zone files have a few kilobytes.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// A year covers both changes of daylight saving time.
const COMPARED_HOURS: usize = 366 * 24;

/// Returns this machine's zone, or an error that asks for `--timezone`.
pub(super) fn of_machine(now_ms: u64) -> anyhow::Result<String> {
    let now = Timestamp::from_millisecond(now_ms.try_into()?)?;
    let zone = match std::env::var_os("TZ") {
        Some(value) => of_variable(&value.to_string_lossy(), now),
        None => of_localtime(now),
    };

    zone.map_err(|reason| {
        usage(format!(
            "cannot determine this machine's time zone, because {reason}: pass --timezone, such as Europe/Berlin"
        ))
    })
}

/// Whether this machine is known to show UTC throughout the coming year. London does so only in winter.
pub(crate) fn is_machine_on_utc(now_ms: u64) -> bool {
    let now = i64::try_from(now_ms)
        .ok()
        .and_then(|ms| Timestamp::from_millisecond(ms).ok());
    match (of_machine(now_ms), now) {
        (Ok(name), Some(now)) => has_rules(&name, &TimeZone::UTC, now),
        _ => false,
    }
}

fn of_variable(value: &str, now: Timestamp) -> Result<String, String> {
    let name = value.strip_prefix(':').unwrap_or(value);
    let directory = std::env::var_os("TZDIR").filter(|directory| !directory.is_empty());
    let path = PathBuf::from(directory.unwrap_or_else(|| "/usr/share/zoneinfo".into())).join(name);

    match read_rules(&path) {
        Ok(rules) if has_rules(name, &rules, now) => Ok(name.to_owned()),
        Ok(rules) => name_of_file(&path, &rules, now),
        Err(_) if UTC_SPELLINGS.contains(&name) => Ok(UTC.to_owned()),
        Err(_) => Err(format!("TZ={value:?} names no installed zone")),
    }
}

fn of_localtime(now: Timestamp) -> Result<String, String> {
    let path = Path::new("/etc/localtime");
    match read_rules(path) {
        Ok(rules) => name_of_file(path, &rules, now),
        // Without the file, the C library uses UTC.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(UTC.to_owned()),
        Err(error) => Err(format!("{} cannot be read ({error})", path.display())),
    }
}

fn read_rules(path: &Path) -> io::Result<TimeZone> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    TimeZone::tzif("local", &bytes).map_err(io::Error::other)
}

/// Finds the IANA name of the zone file at `path`, whose content is `rules`.
///
/// A zone file does not contain its name. So this tries a few likely names. It returns the first whose zone shows the
/// same time as `rules` throughout the year after `now`.
fn name_of_file(path: &Path, rules: &TimeZone, now: Timestamp) -> Result<String, String> {
    // The file is usually a link to a path such as `/usr/share/zoneinfo/Europe/Berlin`.
    let link_target = fs::canonicalize(path).unwrap_or_default();
    let link_target = link_target.to_string_lossy();
    let name_in_link = match link_target.split_once("/zoneinfo/") {
        Some((_, name)) => name.trim_start_matches("posix/"),
        None => "",
    };
    // Debian stores the name in `/etc/timezone`, next to `/etc/localtime`.
    let debian_name = fs::read_to_string(path.with_file_name("timezone")).unwrap_or_default();

    for name in [name_in_link, debian_name.trim(), UTC] {
        if has_rules(name, rules, now) {
            return Ok(name.to_owned());
        }
    }

    let offset = rules.to_offset(now);
    Err(format!(
        "{} has the rules of an unnamed zone, now at UTC{offset}",
        path.display()
    ))
}

/// Whether xcron's zone `name` shows the same time as `rules` throughout the coming year.
fn has_rules(name: &str, rules: &TimeZone, now: Timestamp) -> bool {
    let Ok(named) = TimeZone::get(name) else {
        return false;
    };

    let hours = std::iter::successors(Some(now), |at| at.checked_add(SignedDuration::from_hours(1)).ok());
    hours
        .take(COMPARED_HOURS)
        .all(|at| named.to_offset(at) == rules.to_offset(at))
}
