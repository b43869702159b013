//! A cache of large arguments (*data*) from the service, kept in files that slots map into memory. The same data is stored only once, no
//! matter how many tasks use it. When the cache exceeds its size limit, the least recently used data that no task needs
//! is evicted. The service resends evicted data on demand.

use crate::data::DataId;
use crate::dispatch::protocol::DataPiece;
use core::fmt;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Access to the worker's directory. The worker's state machine never opens files itself, so tests need no file system.
pub trait Files: fmt::Debug + Send + Sync {
    /// Appends bytes to a file, and creates the file if necessary.
    ///
    /// # Errors
    /// Returns a human-readable message if the file cannot be written.
    fn append(&self, path: &str, bytes: &[u8]) -> Result<(), String>;

    /// Renames a complete file to its final path, and gives all slots read-only access to it.
    ///
    /// # Errors
    /// Returns a human-readable message if the file cannot be published.
    fn publish(&self, from: &str, to: &str) -> Result<(), String>;

    /// Reads and then removes a file that a slot has written. Only a regular file is read, because user code may have put something else,
    /// such as a symbolic link, at that path. `SlotLimits` bounds the file's size.
    ///
    /// # Errors
    /// Returns a human-readable message if the path is not a regular file or cannot be read.
    fn take(&self, path: &str) -> Result<Vec<u8>, String>;

    /// Removes a file, if there is one.
    fn remove(&self, path: &str);
}

#[derive(Debug)]
pub(super) struct DataFiles {
    files: Arc<dyn Files>,
    directory: Box<str>,
    /// The size limit of the cache in bytes, or 0 for no limit.
    bytes_max: u64,
    entries: BTreeMap<DataId, Entry>,
    bytes: u64,
    uses: u64,
    /// The data that is being received, and the number of bytes so far.
    incoming: Option<(DataId, u64)>,
    /// The most recent data that could not be stored, and the error.
    failed: Option<(DataId, String)>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    length: u64,
    /// The sequence number of the last use, or `None` if no task has used the data yet.
    used: Option<u64>,
}

impl DataFiles {
    /// Creates a cache in the existing `data` subdirectory of `directory`.
    pub(super) fn new(files: Arc<dyn Files>, directory: &str, bytes_max: u64) -> Self {
        Self {
            files,
            directory: format!("{directory}/data").into(),
            bytes_max,
            entries: BTreeMap::new(),
            bytes: 0,
            uses: 0,
            incoming: None,
            failed: None,
        }
    }

    fn path(&self, id: DataId) -> String {
        format!("{}/{id}", self.directory)
    }

    /// Stores the next piece of the data that is being received. An out-of-order piece is dropped.
    pub(super) fn add_piece(&mut self, piece: &DataPiece<'_>) {
        let id = DataId(piece.id);
        if self.entries.contains_key(&id) {
            return;
        }
        if piece.offset == 0 {
            self.drop_incoming();
            self.incoming = Some((id, 0));
        }
        if self.incoming != Some((id, piece.offset)) {
            return;
        }
        let end = piece.offset + piece.bytes.len() as u64;
        self.incoming = Some((id, end));
        let part = self.path(id) + ".part";
        let mut stored = self.files.append(&part, piece.bytes);
        if stored.is_ok() && end == piece.length {
            stored = self.files.publish(&part, &self.path(id));
            if stored.is_ok() {
                self.incoming = None;
                self.bytes += piece.length;
                self.entries.insert(id, Entry { length: piece.length, used: None });
            }
        }
        if let Err(why) = stored {
            self.drop_incoming();
            self.failed = Some((id, why));
        }
    }

    fn drop_incoming(&mut self) {
        if let Some((id, _)) = self.incoming.take() {
            self.files.remove(&(self.path(id) + ".part"));
        }
    }

    /// Marks the data as used by a task. Returns `false` if it is not cached.
    pub(super) fn mark_used(&mut self, id: DataId) -> bool {
        self.uses += 1;
        let entry = self.entries.get_mut(&id);
        entry.map(|entry| entry.used = Some(self.uses)).is_some()
    }

    /// Returns the error if the most recent failure to store data was for `id`.
    pub(super) fn failure(&self, id: DataId) -> Option<&str> {
        self.failed.as_ref().filter(|(failed, _)| *failed == id).map(|(_, why)| &**why)
    }

    /// Evicts data until the cache is within its limit. Data that was never used is kept, because the service sends
    /// data ahead of the task that needs it, and that task has yet to arrive.
    pub(super) fn trim(&mut self, is_needed: impl Fn(DataId) -> bool) {
        while self.bytes_max > 0 && self.bytes > self.bytes_max {
            let unneeded = self.entries.iter().filter(|(id, entry)| entry.used.is_some() && !is_needed(**id));
            let Some((id, entry)) = unneeded.min_by_key(|(_, entry)| entry.used) else { return };
            let (id, length) = (*id, entry.length);
            self.entries.remove(&id);
            self.bytes -= length;
            self.files.remove(&self.path(id));
        }
    }

    /// Handles a lost connection to the service. Tasks that were still on their way will never arrive, so the data that was sent ahead of
    /// them becomes evictable.
    pub(super) fn on_service_lost(&mut self) {
        self.drop_incoming();
        self.entries.values_mut().for_each(|entry| entry.used = entry.used.or(Some(0)));
    }

    /// Reads and removes result data from a slot's directory. `launch` is the number that identifies the slot's process.
    pub(super) fn take_result(&self, base: &str, launch: u64, id: DataId) -> Result<Vec<u8>, String> {
        self.files.take(&format!("{base}/{launch}/data-out/{id}"))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    /// An in-memory file system in which an append fails once a file exceeds 10 bytes.
    #[derive(Debug, Default)]
    struct InMemory(Mutex<BTreeMap<String, Vec<u8>>>);

    impl Files for InMemory {
        fn append(&self, path: &str, bytes: &[u8]) -> Result<(), String> {
            let mut files = self.0.lock().expect("the mutex is poisoned");
            let file = files.entry(path.to_owned()).or_default();
            file.extend_from_slice(bytes);
            if file.len() <= 10 { Ok(()) } else { Err("the disk is full".to_owned()) }
        }

        fn publish(&self, from: &str, to: &str) -> Result<(), String> {
            let mut files = self.0.lock().expect("the mutex is poisoned");
            let bytes = files.remove(from).expect("the file should exist");
            files.insert(to.to_owned(), bytes);
            Ok(())
        }

        fn take(&self, path: &str) -> Result<Vec<u8>, String> {
            self.0
                .lock()
                .expect("the mutex is poisoned")
                .remove(path)
                .ok_or_else(|| "there is none".to_owned())
        }

        fn remove(&self, path: &str) {
            self.0.lock().expect("the mutex is poisoned").remove(path);
        }
    }

    fn start(bytes_max: u64) -> (DataFiles, Arc<InMemory>) {
        let files = Arc::new(InMemory::default());
        (DataFiles::new(files.clone(), "/worker", bytes_max), files)
    }

    const fn id(byte: u8) -> DataId {
        DataId([byte; 32])
    }

    fn add(data: &mut DataFiles, number: u8, pieces: &[&[u8]]) {
        let length = pieces.concat().len() as u64;
        let mut offset = 0;
        for bytes in pieces {
            data.add_piece(&DataPiece { id: id(number).0, length, offset, bytes });
            offset += bytes.len() as u64;
        }
    }

    fn names(files: &InMemory) -> usize {
        files.0.lock().expect("the mutex is poisoned").len()
    }

    #[test]
    fn data_is_available_once_complete() {
        let (mut data, files) = start(100);
        data.add_piece(&DataPiece { id: id(1).0, length: 4, offset: 0, bytes: b"ab" });
        assert!(!data.mark_used(id(1)));
        data.add_piece(&DataPiece { id: id(1).0, length: 4, offset: 3, bytes: b"d" });
        data.add_piece(&DataPiece { id: id(1).0, length: 4, offset: 2, bytes: b"cd" });
        assert!(data.mark_used(id(1)));
        let path = format!("/worker/data/{}", id(1));
        assert_eq!(files.0.lock().expect("the mutex is poisoned").get(&path), Some(&b"abcd".to_vec()));
        data.add_piece(&DataPiece { id: id(2).0, length: 4, offset: 0, bytes: b"ab" });
        data.on_service_lost();
        assert_eq!(names(&files), 1, "the partial file is removed");
    }

    #[test]
    fn trim_evicts_only_unneeded_data() {
        let (mut data, files) = start(10);
        for number in 1..=4 {
            add(&mut data, number, &[b"abc", b"def"]);
            assert!(number == 4 || data.mark_used(id(number)));
        }
        data.mark_used(id(1));
        data.trim(|needed| needed == id(2));
        assert_eq!((data.mark_used(id(2)), data.mark_used(id(4)), names(&files)), (true, true, 2));
        let (mut data, files) = start(0);
        add(&mut data, 1, &[b"abc"]);
        data.mark_used(id(1));
        data.trim(|_| false);
        assert_eq!(names(&files), 1, "nothing should be evicted without a limit");
    }

    #[test]
    fn remembers_why_data_could_not_be_stored() {
        let (mut data, files) = start(100);
        add(&mut data, 1, &[b"12345678", b"12345678", b"12345678"]);
        assert_eq!((data.mark_used(id(1)), data.failure(id(1))), (false, Some("the disk is full")));
        assert_eq!((data.failure(id(2)), names(&files)), (None, 0));
    }
}
