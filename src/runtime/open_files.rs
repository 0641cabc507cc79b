//! Divides the open files that the process may have among the store, peers, API connections and callbacks.
//!
//! If the store cannot open a file, the node stops. So every other part has a limit and cannot use the last file. Pure:
//! `cli/process.rs` reads and raises the limit of the process. The shares are part of the settings.

use xcron_types::limits::CONNECTIONS_LEAVING_MAX;

/// Files that belong to no share: standard streams, pollers, listeners, sockets of gossip, locks, and connections that
/// are being refused or closed.
const FIXED: u64 = 48 + CONNECTIONS_LEAVING_MAX as u64;
/// Maximum number of files of one callback in flight: its connection, a parallel attempt with a second address, and a
/// name lookup.
const PER_CALLBACK: u64 = 3;
/// Files of the store besides tables: the checkpoint, a journal, segments of the log, compactions, and received snapshots.
const STORE_FILES: u64 = 96;
/// Minimum number of open tables of the store. fjall does not accept fewer.
const TABLES_MIN: u64 = 16;
/// Number of open tables if there are enough files.
const TABLES_WANTED: u64 = 900;
/// Minimum number of connections with peers. It is enough for a small cluster whose nodes reconnect before the old
/// connections have ended.
const PEERS_MIN: u64 = 24;
/// Connections with peers if there are enough files: a thousand peers in both directions, and all unauthenticated
/// connections that `net` allows.
const PEERS_WANTED: u64 = 2_304;
/// Minimum number of API connections.
const CONNECTIONS_MIN: u64 = 16;
/// Minimum number of callbacks in flight.
const IN_FLIGHT_MIN: u64 = 8;
/// Connections of slow callbacks beyond the limit in flight, if there are enough files.
const SLOW_WANTED: u64 = 8_192;

/// The limits of all parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shares {
    /// Open tables of the store.
    pub tables: u32,
    /// Connections with other nodes in both directions, authenticated or not.
    pub peers: u32,
    /// Connections to the API.
    pub connections: u32,
    /// Callbacks that connect at the same time, and name lookups.
    pub in_flight: u32,
    /// Idle connections to all targets of callbacks together.
    pub idle: u32,
    /// Connections of slow callbacks beyond `in_flight`. They get only the files that no other part wants.
    pub slow: u32,
}

/// The numbers that the settings ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Connections to the API.
    pub connections: u32,
    /// Callbacks in flight.
    pub in_flight: u32,
    /// Whether the node has peers.
    pub has_peers: bool,
}

/// The process may open fewer files than the smallest node needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the open file limit is {limit}, but a node needs at least {needed}: raise the hard limit (LimitNOFILE= in a \
     systemd unit, ulimit -Hn in a shell, nofile in /etc/security/limits.conf)"
)]
pub struct TooFew {
    /// The limit of the process.
    pub limit: u64,
    /// The number that the smallest node needs.
    pub needed: u64,
}

/// The share of one part.
#[derive(Clone, Copy)]
struct Part {
    got: u64,
    wanted: u64,
    /// Number of files per unit.
    cost: u64,
    /// Its share of the remaining files, relative to the other parts.
    weight: u64,
}

impl Shares {
    /// Callbacks in flight that have their connections: they do not need the file for a second address.
    pub fn connected(&self) -> u32 {
        self.in_flight.saturating_mul(2)
    }
}

impl Default for Shares {
    /// The shares if there are enough files.
    fn default() -> Self {
        Self {
            tables: count(TABLES_WANTED),
            peers: count(PEERS_WANTED),
            connections: u32::MAX,
            in_flight: u32::MAX,
            idle: u32::MAX,
            slow: count(SLOW_WANTED),
        }
    }
}

/// Divides `limit` files. Every part first gets its minimum. The rest is divided by weight, but no part gets more than
/// it wants.
pub fn divide(limit: u64, wanted: &Wanted) -> Result<Shares, TooFew> {
    let part = |least: u64, wanted: u64, cost, weight| Part {
        got: least.min(wanted),
        wanted,
        cost,
        weight,
    };
    let peers = if wanted.has_peers { PEERS_WANTED } else { 0 };
    let mut parts = [
        part(TABLES_MIN, TABLES_WANTED, 1, 4),
        part(PEERS_MIN, peers, 1, 2),
        part(CONNECTIONS_MIN, wanted.connections.into(), 1, 8),
        part(IN_FLIGHT_MIN, wanted.in_flight.into(), PER_CALLBACK, 6),
        // Idle connections: as many as attempts that end at the same time can leave.
        part(0, wanted.in_flight.into(), 1, 2),
    ];
    let needed = FIXED + STORE_FILES + parts.iter().map(|part| part.got * part.cost).sum::<u64>();
    let Some(mut left) = limit.checked_sub(needed) else {
        return Err(TooFew { limit, needed });
    };
    // In each round, either a part gets everything it wants, or all parts get a share of the remaining files.
    for _ in 0..=parts.len() {
        let weights: u64 = parts
            .iter()
            .filter(|part| part.got < part.wanted)
            .map(|part| part.weight)
            .sum();
        let Some(of_one) = left.checked_div(weights) else { break };
        for part in &mut parts {
            let more = (of_one * part.weight / part.cost).min(part.wanted - part.got);
            part.got += more;
            left -= more * part.cost;
        }
    }
    let [tables, peers, connections, in_flight, idle] = parts.map(|part| count(part.got));
    Ok(Shares {
        tables,
        peers,
        connections,
        in_flight,
        idle,
        slow: count(left.min(SLOW_WANTED)),
    })
}

fn count(files: u64) -> u32 {
    u32::try_from(files).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DEFAULTS: Wanted = Wanted {
        connections: 10_000,
        in_flight: 1_024,
        has_peers: true,
    };

    fn files(shares: &Shares) -> u64 {
        let of = |count: u32| u64::from(count);
        FIXED
            + STORE_FILES
            + of(shares.tables)
            + of(shares.peers)
            + of(shares.connections)
            + of(shares.in_flight) * PER_CALLBACK
            + of(shares.idle)
            + of(shares.slow)
    }

    #[test]
    fn a_usual_hard_limit_is_enough_for_the_default_settings() {
        let shares = divide(20_000, &DEFAULTS).expect("it fits");
        assert_eq!((shares.connections, shares.in_flight), (10_000, 1_024));
        assert_eq!((shares.tables, shares.peers, shares.idle), (900, 2_304, 1_024));
    }

    #[test]
    fn a_small_limit_is_enough_and_a_tiny_one_is_refused() {
        for limit in [256, 1_024] {
            let shares = divide(limit, &DEFAULTS).expect("it serves");
            assert!(shares.connections >= 16 && shares.in_flight >= 8, "{limit}: {shares:?}");
        }
        let refused = divide(200, &DEFAULTS).expect_err("too few");
        assert!(refused.to_string().contains("limit is 200,") && refused.to_string().contains("LimitNOFILE"));
        let alone = Wanted {
            has_peers: false,
            ..DEFAULTS
        };
        assert_eq!(divide(1_024, &alone).expect("it serves").peers, 0);
    }

    proptest! {
        #[test]
        fn the_shares_fit_and_no_part_gets_more_than_it_wants(
            limit in 0..100_000_u64, connections in 1..50_000_u32, in_flight in 1..50_000_u32, has_peers: bool,
        ) {
            let wanted = Wanted { connections, in_flight, has_peers };
            let Ok(shares) = divide(limit, &wanted) else {
                prop_assert!(limit < 256);
                return Ok(());
            };
            prop_assert!(files(&shares) <= limit);
            prop_assert!((1..=connections).contains(&shares.connections));
            prop_assert!((1..=in_flight).contains(&shares.in_flight));
            prop_assert!(shares.idle <= in_flight && u64::from(shares.tables) >= TABLES_MIN);
            // With a higher limit, the total is never smaller.
            let more = divide(limit + 1_000, &wanted).expect("it fitted with less");
            prop_assert!(files(&more) >= files(&shares));
        }
    }
}
