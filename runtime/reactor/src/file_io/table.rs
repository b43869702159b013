//! The open files of a core. Its tasks share the table, so that they can open and close a [known](super::known_paths) file within a poll.

use super::known_paths::KnownPaths;
use super::open_file::OpenFile;
use crate::timers::clock;
use machine::file_io::{CachedReads, FileId, KnownFiles};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

#[derive(Default)]
pub(crate) struct FileTable {
    pub(super) open: RefCell<BTreeMap<FileId, Arc<OpenFile>>>,
    pub(super) known_paths: RefCell<KnownPaths>,
}

impl FileTable {
    /// Returns the file again if it can be read from the page cache.
    pub(super) fn insert(&self, id: FileId, file: OpenFile) -> Option<Arc<dyn CachedReads>> {
        let file = Arc::new(file);
        self.open.borrow_mut().insert(id, file.clone());
        (file.volume.is_some() && !file.is_direct).then_some(file)
    }
}

impl KnownFiles for FileTable {
    fn open(&self, id: FileId, path: &Path) -> Option<Arc<dyn CachedReads>> {
        let (file, _) = self.known_paths.borrow().open(path, clock::instant())?;
        Some(self.insert(id, file).expect("a known path is on a local file system"))
    }

    fn close(&self, id: FileId) -> bool {
        let mut open = self.open.borrow_mut();
        let Some(file) = open.get(&id) else { return false };
        file.release_lock();
        file.closes_quickly(clock::instant()) && open.remove(&id).is_some()
    }
}
