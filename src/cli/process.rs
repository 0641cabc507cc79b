//! Settings of the process that a node needs first: the limit of open files, and the permissions of new files.
//! `open_files.rs` divides the open files among the parts of the node.

use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};
use tracing::warn;

use crate::platform::PLATFORM;
use xcron_runtime::open_files::{self, TooFew, Wanted};
use xcron_server::config::Config;

/// More than the default settings need. Each takes eight bytes.
const FILES_RESERVED: u64 = 16_384;

/// Raises the soft limit of open files as far as the system allows, and returns it.
pub(super) fn raise_open_files() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = PLATFORM.open_files_limit(maximum);
    if current == wanted {
        return current.unwrap_or(u64::MAX);
    }
    let raised = Rlimit {
        current: wanted,
        maximum,
    };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => wanted.unwrap_or(u64::MAX),
        // An unlimited number is divided too.
        Err(_) => current.unwrap_or(u64::MAX),
    }
}

/// Makes the kernel's table of open files large enough for the usual load. Must be called before any thread starts: with threads, Linux
/// stops the process for tens of milliseconds whenever the table doubles, which is in the middle of the first bursts.
pub(super) fn reserve_open_files() {
    let highest = raise_open_files().min(FILES_RESERVED).saturating_sub(1);
    // The table never shrinks. If this fails, it grows later.
    drop(rustix::io::fcntl_dupfd_cloexec(
        std::io::stderr(),
        i32::try_from(highest).unwrap_or(0),
    ));
}

/// Sets the umask, so that only the user of the process can read new files: tasks contain data of clients.
pub(super) fn make_files_private() {
    umask(Mode::RWXG | Mode::RWXO);
}

/// Lowers settings that need more than `limit` open files, with a warning for each.
pub(super) fn fit(config: &mut Config, limit: u64) -> Result<(), TooFew> {
    let shares = open_files::divide(
        limit,
        &Wanted {
            connections: config.connections_max,
            in_flight: config.fire.in_flight_max,
            has_peers: config.peer_listen.0.is_some(),
        },
    )?;
    let (fire, in_flight) = (&mut config.fire, shares.connected());
    for (setting, value, share) in [
        ("connections_max", &mut config.connections_max, shares.connections),
        ("fire.in_flight_max", &mut fire.in_flight_max, in_flight),
        (
            "fire.in_flight_per_target_max",
            &mut fire.in_flight_per_target_max,
            in_flight,
        ),
    ] {
        if *value > share {
            warn!(
                setting,
                from = *value,
                to = share,
                open_files = limit,
                "setting lowered to fit the open file limit; raise the hard limit \
                 (LimitNOFILE= in a systemd unit, ulimit -Hn in a shell), or lower the setting"
            );
            *value = share;
        }
    }
    config.files = shares;
    Ok(())
}
