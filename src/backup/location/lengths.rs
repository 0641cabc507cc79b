//! Records the length of a series' log, because missing files at the end of the log leave no gap in its numbers.
//!
//! Each record is an empty file that is named after the length. No file is overwritten, so a store with a retention
//! policy accepts them. The folder's name sorts before `log`, so that a tool that copies a live backup in alphabetical
//! order finds every log file that the copied records promise.

use bytes::Bytes;

use crate::location::Location;

pub(super) const LENGTHS: &str = "lengths";

impl Location {
    /// Records that the log files up to number `length` have been written.
    pub(crate) async fn record_log_length(&self, length: u64) -> anyhow::Result<()> {
        self.put_new(&length_record_name(length), &Bytes::new()).await
    }

    /// The number of the last log file that is known to have been written, even if it is missing now. Log files are
    /// numbered from 1.
    pub(crate) async fn log_length(&self) -> anyhow::Result<u64> {
        let recorded = self.file_numbers(LENGTHS).await?.pop_last();
        let listed = self.file_numbers("log").await?.pop_last();
        Ok(recorded.max(listed).unwrap_or(0))
    }
}

pub(crate) fn length_record_name(length: u64) -> String {
    format!("{LENGTHS}/{length:08}")
}
