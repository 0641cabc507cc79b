//! Reads the entries that a node has recorded before its start, so that they are listed again.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Take};
use std::path::Path;
use std::sync::Arc;

use crate::auth::audit::kind_of;
use crate::auth::audit::listed::Listed;
use crate::node::audit_file::{DONE, REFUSED};
use xcron_types::audit::{AuditEntry, AuditKind};

/// The files of the audit log as they were when they were opened. They can be read while they grow or are rotated.
pub(super) struct EarlierFiles(Vec<EarlierFile>);

struct EarlierFile {
    content: Take<File>,
    has_refusals: bool,
}

impl EarlierFiles {
    pub(super) fn open(data: &Path) -> io::Result<Self> {
        let mut files = Vec::new();
        for name in [DONE, REFUSED] {
            for path in [data.join(format!("{name}.1")), data.join(name)] {
                let file = match File::open(path) {
                    Ok(file) => file,
                    Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                    Err(error) => return Err(error),
                };
                let length = file.metadata()?.len();
                files.push(EarlierFile {
                    content: file.take(length),
                    has_refusals: name == REFUSED,
                });
            }
        }
        Ok(Self(files))
    }

    pub(super) fn read(self) -> io::Result<Listed> {
        let mut listed = Listed::default();
        for EarlierFile { content, has_refusals } in self.0 {
            for line in BufReader::new(content).split(b'\n') {
                let line = line?;
                // A crash can leave part of a line.
                let Ok(mut entry) = serde_json::from_slice::<AuditEntry>(&line) else {
                    continue;
                };

                // A stored entry may have no kind.
                entry.kind = if has_refusals {
                    AuditKind::Refused
                } else {
                    kind_of(&entry)
                };
                listed.add(Arc::new(entry), line.len());
            }
        }
        Ok(listed)
    }
}
