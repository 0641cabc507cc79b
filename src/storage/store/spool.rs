//! Stores a snapshot that another node sends until it is installed. Each group has one spool.
//!
//! A spool is a sequence of pieces; this module does not know their content. `snapshot.rs` writes and reads them. A
//! simulator replaces [`DirSpools`] by its own [`Spools`].

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use xcron_types::id::GroupId;
use xcron_types::limits::PEER_PARTS_BYTES_MAX;

/// Largest piece, in bytes: one chunk of a snapshot. The directory is a single row, so a chunk can be as large as any message.
pub(crate) const PIECE_BYTES_MAX: usize = PEER_PARTS_BYTES_MAX;

/// The pieces of a spool, in order.
pub type Pieces = Box<dyn Iterator<Item = io::Result<Bytes>> + Send>;

/// The spools of a node. All calls block.
pub trait Spools: Debug + Send + Sync + 'static {
    /// Starts an empty spool for the group, and replaces an existing one.
    fn begin(&self, group: GroupId) -> io::Result<()>;
    /// Appends a piece.
    fn add(&self, group: GroupId, piece: &[u8]) -> io::Result<()>;
    /// Syncs the spool. All pieces are on disk when this returns.
    fn sync(&self, group: GroupId) -> io::Result<()>;
    /// The pieces, in order. `None` if the group has no spool.
    fn read(&self, group: GroupId) -> io::Result<Option<Pieces>>;
    /// Removes the spool, if there is one.
    fn remove(&self, group: GroupId) -> io::Result<()>;
}

/// Spools as files in a directory. Each piece has its length in front.
#[derive(Debug)]
pub struct DirSpools {
    path: PathBuf,
    /// The spools that are being written. They are not read during that time.
    open: Mutex<BTreeMap<GroupId, Arc<File>>>,
}

impl DirSpools {
    /// Opens the spools in `path`, and creates the directory if it does not exist.
    pub fn open(path: &Path) -> io::Result<Self> {
        use std::os::unix::fs::DirBuilderExt;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        Ok(Self {
            path: path.to_owned(),
            open: Mutex::default(),
        })
    }

    fn file(&self, group: GroupId) -> PathBuf {
        self.path.join(format!("group-{group}"))
    }

    /// The file of the spool that is being written. It is returned without the lock, so that one group does not wait
    /// for the sync of another.
    fn begun(&self, group: GroupId) -> io::Result<Arc<File>> {
        let file = self.open.lock().get(&group).cloned();
        file.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "no spool was started"))
    }
}

impl Spools for DirSpools {
    fn begin(&self, group: GroupId) -> io::Result<()> {
        use std::os::unix::fs::OpenOptionsExt;
        let mut options = OpenOptions::new();
        let file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(self.file(group))?;
        self.open.lock().insert(group, Arc::new(file));
        Ok(())
    }

    fn add(&self, group: GroupId, piece: &[u8]) -> io::Result<()> {
        let length = u32::try_from(piece.len()).map_err(|_| io::Error::other("a piece is too long"))?;
        let mut file: &File = &*self.begun(group)?;
        file.write_all(&length.to_be_bytes())?;
        file.write_all(piece)
    }

    fn sync(&self, group: GroupId) -> io::Result<()> {
        self.begun(group)?.sync_all()?;
        self.open.lock().remove(&group);
        File::open(&self.path)?.sync_all()
    }

    fn read(&self, group: GroupId) -> io::Result<Option<Pieces>> {
        match File::open(self.file(group)) {
            Ok(file) => Ok(Some(Box::new(FilePieces(BufReader::new(file))))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn remove(&self, group: GroupId) -> io::Result<()> {
        self.open.lock().remove(&group);
        match fs::remove_file(self.file(group)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

struct FilePieces(BufReader<File>);

impl FilePieces {
    fn piece(&mut self) -> io::Result<Option<Bytes>> {
        let mut length = [0; 4];
        match self.0.read_exact(&mut length) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            Err(error) => return Err(error),
        }
        let length = u32::from_be_bytes(length) as usize;
        if length > PIECE_BYTES_MAX {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a piece is longer than allowed",
            ));
        }
        let mut piece = vec![0; length];
        self.0.read_exact(&mut piece)?;
        Ok(Some(piece.into()))
    }
}

impl Iterator for FilePieces {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        self.piece().transpose()
    }
}
