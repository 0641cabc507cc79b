//! The errors of the log: when it is opened ([`OpenError`]) and afterwards ([`WalError`]).
//!
//! Owns the texts about the log that an operator reads.

use std::io;

/// Why a log could not be opened. No file has been changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Acknowledged data is missing or was changed.
    #[error(
        "the log is damaged: {file} at byte {offset}: {what}. Affected groups: {}. This node must not vote, because \
         acknowledged entries are missing from its log. Start it with `xcron serve --rejoin`, which sets this \
         directory aside and joins the cluster as a new node",
        listed(.groups)
    )]
    Damaged {
        /// Name of the file, relative to the log's directory.
        file: String,
        /// Position of the first bad or missing byte in the file, as far as known.
        offset: u64,
        /// The groups with records in the damaged part, as far as known, in ascending order.
        groups: Vec<u16>,
        /// What was found, and what was expected.
        what: String,
    },
    /// A file was written by a later version of xcron.
    #[error(
        "{file} has log format {version}, but this version of xcron supports up to {known}: start the newer version \
         again"
    )]
    Version {
        /// Name of the file, relative to the log's directory.
        file: String,
        version: u32,
        /// Highest format version that this program can read.
        known: u32,
    },
    /// A value of `Options` is not valid.
    #[error("log option {name}: {what}")]
    Option {
        /// Field of `Options`.
        name: &'static str,
        /// What is wrong with the value, and which values are valid.
        what: String,
    },
    /// A disk operation failed.
    #[error("log: cannot {action} {file}: {source}")]
    Io {
        action: &'static str,
        /// Name of the file, relative to the log's directory.
        file: String,
        source: io::Error,
    },
    /// The log was readable, but the first write to it failed.
    #[error(transparent)]
    Failed(#[from] WalError),
}

impl OpenError {
    pub(super) fn io(action: &'static str, file: &str) -> impl FnOnce(io::Error) -> Self {
        let file = file.to_owned();
        move |source| Self::Io { action, file, source }
    }
}

/// Why an operation on an open log failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WalError {
    /// A write, a sync or an allocation failed. This is final: the log does not retry and acknowledges nothing more.
    #[error("the log has failed and accepts no writes until xcron is restarted: cannot {action} {file}: {message}")]
    Failed {
        action: &'static str,
        /// Name of the file, relative to the log's directory.
        file: String,
        message: String,
    },
    /// The writer has ended, but a handle still submits jobs.
    #[error("cannot write to the log: its writer has stopped")]
    Stopped,
    /// The appended entries do not follow the last entry. The log is unchanged.
    #[error(
        "group {group}: the appended entries start at index {first_index}, but the next index of its log is {expected}"
    )]
    Gap {
        group: u16,
        /// First index that was appended.
        first_index: u64,
        /// The index at which an append must start.
        expected: u64,
    },
    /// A value is too large. The log is unchanged.
    #[error("group {group}: {what} of {bytes} bytes exceeds the limit of {bytes_max} bytes")]
    TooLarge {
        group: u16,
        what: &'static str,
        bytes: usize,
        /// The largest allowed size.
        bytes_max: usize,
    },
    /// An entry that was read from the disk differs from the entry that was written.
    #[error(
        "the log is damaged: entry {index} of group {group} in {file} at byte {offset} differs from what was written. \
         Stop this node and start it with `xcron serve --rejoin`"
    )]
    Damaged {
        group: u16,
        index: u64,
        /// Name of the file, relative to the log's directory.
        file: String,
        offset: u64,
    },
    /// A read from the disk failed.
    #[error("log: cannot read entry {index} of group {group} from {file}: {message}")]
    Read {
        group: u16,
        index: u64,
        /// Name of the file, relative to the log's directory.
        file: String,
        message: String,
    },
}

impl WalError {
    pub(super) fn failed(action: &'static str, file: &str) -> impl FnOnce(io::Error) -> Self {
        let file = file.to_owned();
        move |error| Self::Failed {
            action,
            file,
            message: error.to_string(),
        }
    }
}

/// The groups for a message: up to 16 numbers, then the count of the others.
fn listed(groups: &[u16]) -> String {
    const SHOWN: usize = 16;
    if groups.is_empty() {
        return "unknown, possibly all".to_owned();
    }
    let shown: Vec<String> = groups.iter().take(SHOWN).map(u16::to_string).collect();
    let more = match groups.len().saturating_sub(SHOWN) {
        0 => String::new(),
        rest => format!(" and {rest} more"),
    };
    format!("{}{more}", shown.join(", "))
}
