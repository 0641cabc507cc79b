//! Remembers whether a backup store supports conditional writes.

use std::sync::atomic::Ordering;

use object_store::PutMode;

use crate::location::Backend;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteMode {
    /// The store refuses the write if the file exists.
    Conditional,
    /// The store overwrites an existing file.
    Plain,
}

impl WriteMode {
    pub(super) fn to_put_mode(self) -> PutMode {
        match self {
            Self::Conditional => PutMode::Create,
            Self::Plain => PutMode::Overwrite,
        }
    }
}

impl Backend {
    /// The mode in which the last new file was written. Before the first one, conditional writes are assumed to work.
    pub(super) fn supported_write_mode(&self) -> WriteMode {
        if self.lacks_conditional_writes.load(Ordering::Relaxed) {
            WriteMode::Plain
        } else {
            WriteMode::Conditional
        }
    }

    pub(super) fn remember_write_mode(&self, mode: WriteMode) {
        let needed_plain_write = mode == WriteMode::Plain;
        self.lacks_conditional_writes
            .store(needed_plain_write, Ordering::Relaxed);
    }
}
