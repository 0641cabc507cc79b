//! Creates the directory of the store, and starts again after an interrupted creation, because fjall cannot open an
//! incomplete store.
//!
//! A mark file beside the directory exists until the creation is finished. Until then nothing from the directory was
//! acknowledged, so its content can be deleted.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const UNFINISHED: &str = "unfinished";

/// A creation in progress. If it is dropped before [`Self::finish`], the next start creates the store again.
#[derive(Debug)]
pub(super) struct Creation {
    mark: PathBuf,
}

impl Creation {
    /// Starts to create the store in `path`, after removing the rest of an interrupted creation. Returns `None` if
    /// there is a complete store.
    pub(super) fn begin(path: &Path) -> io::Result<Option<Self>> {
        let mark = path.with_extension(UNFINISHED);
        if mark.try_exists()? {
            tracing::info!(path = %path.display(), "store creation was interrupted; starting over");
            match fs::remove_dir_all(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => return Ok(Some(Self { mark })),
            }
        }
        let has_files = match fs::read_dir(path) {
            Ok(mut files) => files.next().is_some(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(error),
        };
        if has_files {
            return Ok(None);
        }
        // The mark must be durable before the first file. Without it, an incomplete store would be treated as complete.
        File::create(&mark)?.sync_all()?;
        sync_parent(&mark)?;
        Ok(Some(Self { mark }))
    }

    /// Ends the creation. The store is complete and on disk.
    pub(super) fn finish(self) -> io::Result<()> {
        fs::remove_file(&self.mark)?;
        // If the mark reappeared after a crash, the store would be deleted. So its removal must be durable before
        // anything is acknowledged.
        sync_parent(&self.mark)
    }
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}
