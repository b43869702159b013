//! Spills large arguments and results (*data*) to files. When the data in memory exceeds `data_memory_max`, core 0 moves bytes to the blob
//! store, and reads them back on demand.
//!
//! Data is logged first, so nothing is lost if a file cannot be written. The log refers to a file only once the file is
//! durable, and from then on snapshots contain only the reference.
//!
//! A core may start to use data while core 0 is removing it. Normally the core that uses the data sends its copy of the
//! bytes back to core 0, but there is no such copy if the data is in a file. The file is therefore kept until every
//! core has confirmed the removal.

use super::record::Record;
use super::{DATA_CORE, Store};
use crate::data::DataId;
use crate::message::Message;
use core::time::Duration;
use machine::{Blob, BlobError, BlobEvent, BlobRequest, Context, CoreId, Instant};
use std::collections::{BTreeMap, BTreeSet};

/// The delay before the next write after a file could not be written.
const RETRY_AFTER: Duration = Duration::from_secs(30);

/// How often core 0 checks whether the data that it has read from files is still in use. Unused data is dropped from memory.
const RELEASE_EVERY: Duration = Duration::from_secs(1);

/// The bytes of a piece of data, or an error message.
pub(crate) type Loaded = Result<Blob, Box<str>>;

/// This core's pending requests to core 0 for data.
#[derive(Debug, Default)]
pub(super) struct Loads {
    asked: BTreeSet<DataId>,
    /// Core 0's reply to a request, if it arrived in the current event. It is dropped at the end of the event, so the waiting requests must
    /// use it before then.
    pub(super) answer: Option<(DataId, Loaded)>,
}

/// Core 0's state for data files.
#[derive(Debug, Default)]
pub(super) struct DataFiles {
    writer: Writer,
    /// The files that are being read, each with the cores that have requested its data.
    reading: BTreeMap<DataId, Vec<CoreId>>,
    /// A cache of the data that was read from files. An entry stays while its bytes are in use, so that many slow
    /// clients share one copy.
    read: BTreeMap<DataId, Blob>,
    removed: BTreeMap<DataId, RemovedFile>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Writer {
    /// Writing is disabled until the existing files have been listed at startup. Otherwise a new file could appear in
    /// the listing and be deleted as a leftover. Without a disk, writing stays disabled.
    #[default]
    Off,
    /// The next file may be written at or after this time.
    Idle(Instant),
    Writing(DataId),
}

/// The file of data that was removed.
#[derive(Debug)]
struct RemovedFile {
    length: usize,
    answers_missing: u16,
}

impl Store {
    /// Returns the bytes of the data. If they must be read first, returns `None`, and a later event delivers them.
    pub(crate) fn load_data(&mut self, id: DataId) -> Option<Loaded> {
        let answer = || self.loads.answer.clone().filter(|(of, _)| *of == id).map(|(_, loaded)| loaded);
        let loaded = self.data.get(&id).map(Ok).or_else(answer);
        if loaded.is_none() && self.loads.asked.insert(id) {
            self.data.outbox.push_back((Some(DATA_CORE), Message::LoadData { id: id.0 }, None));
        }
        loaded
    }

    /// Records core 0's reply to a load request.
    pub(crate) fn on_data_loaded(&mut self, id: DataId, loaded: Loaded) {
        self.loads.asked.remove(&id);
        self.loads.answer = Some((id, loaded));
    }

    /// Handles a load request on core 0.
    pub(crate) fn on_load_data(&mut self, from: CoreId, id: DataId, cx: &mut impl Context) {
        if let Some(bytes) = self.data.get(&id).or_else(|| self.files.read.get(&id).cloned()) {
            return self.send_loaded(from, id, &Ok(bytes));
        }
        let cores = self.files.reading.entry(id).or_default();
        if cores.is_empty() {
            cx.blob_store(BlobRequest::Load(id));
        }
        cores.push(from);
    }

    fn send_loaded(&mut self, to: CoreId, id: DataId, loaded: &Result<Blob, BlobError>) {
        let error = loaded.as_ref().err().map(|error| unreadable(id, error));
        self.data.outbox.push_back((Some(to), Message::DataLoaded { id: id.0, error }, loaded.clone().ok()));
    }

    pub(crate) fn on_blob_store(&mut self, event: BlobEvent, cx: &mut impl Context) {
        match event {
            BlobEvent::Listed(listed) => self.on_files_listed(listed, cx),
            BlobEvent::Stored(id, Ok(())) => self.on_file_written(id, cx),
            BlobEvent::Stored(_, Err(error)) => {
                (self.config.log_line)(&format!(
                    "large data stays in memory, because no file can be written: {error}"
                ));
                self.files.writer = Writer::Idle(cx.now() + RETRY_AFTER);
            }
            BlobEvent::Loaded(id, loaded) => self.on_file_read(id, loaded, cx),
        }
    }

    /// Reconciles the files with the log. The previous process may have stopped between changing a file and logging it.
    fn on_files_listed(&mut self, listed: Result<Vec<DataId>, BlobError>, cx: &mut impl Context) {
        self.files.writer = Writer::Idle(cx.now());
        let files = match listed {
            Ok(files) => files,
            Err(error) => {
                return (self.config.log_line)(&format!("the files of large data cannot be listed: {error}"));
            }
        };
        for id in self.data.ids().filter(|id| files.binary_search(id).is_err()).collect::<Vec<_>>() {
            self.lose_file(id, &BlobError::Missing, cx);
        }
        files.into_iter().for_each(|id| self.remove_file_if_unused(id, cx));
    }

    fn on_file_written(&mut self, id: DataId, cx: &mut impl Context) {
        self.files.writer = Writer::Idle(cx.now());
        match self.data.get(&id) {
            Some(bytes) => self.set_in_file(id, bytes.len(), cx),
            None => self.remove_file_if_unused(id, cx),
        }
    }

    fn set_in_file(&mut self, id: DataId, length: usize, cx: &mut impl Context) {
        self.data.set_in_file(id, length, cx.now());
        self.log.append(&Record::DataInFile { id, length: length as u64 }, None, cx);
        self.send_data(None, id);
    }

    fn on_file_read(&mut self, id: DataId, loaded: Result<Blob, BlobError>, cx: &mut impl Context) {
        match &loaded {
            Ok(bytes) => drop(self.files.read.insert(id, bytes.clone())),
            Err(error @ (BlobError::Missing | BlobError::Damaged)) => self.lose_file(id, error, cx),
            Err(BlobError::Io(_)) => {}
        }
        for core in self.files.reading.remove(&id).unwrap_or_default() {
            self.send_loaded(core, id, &loaded);
        }
    }

    /// Handles a missing or damaged file by removing its data from all cores. A client that refers to the data is then
    /// asked to upload it again.
    fn lose_file(&mut self, id: DataId, error: &BlobError, cx: &mut impl Context) {
        if self.data.file_length(&id).is_some() {
            (self.config.log_line)(&unreadable(id, error));
            self.data.remove(&id);
            self.log.append(&Record::DataRemoved { id }, None, cx);
            self.data.outbox.push_back((None, Message::DataLost { id: id.0 }, None));
            self.remove_file_if_unused(id, cx);
        }
    }

    /// Keeps the file of removed data until every core has confirmed the removal.
    pub(super) fn retire_file(&mut self, id: DataId, length: usize, cx: &mut impl Context) {
        let file = self.files.removed.entry(id).or_insert(RemovedFile { length, answers_missing: 0 });
        file.answers_missing += cx.shard().cores;
        self.on_file_released(id, cx);
    }

    /// Restores data that was just removed, because a core has started to use it.
    pub(super) fn restore_file(&mut self, id: DataId, cx: &mut impl Context) {
        if let Some(file) = self.files.removed.get(&id).filter(|_| !self.data.contains(&id)) {
            self.set_in_file(id, file.length, cx);
        }
    }

    /// Counts a core's confirmation of a removal, and deletes the file after the last one. This is safe because a core
    /// that still needs the data reports its need before it confirms.
    pub(crate) fn on_file_released(&mut self, id: DataId, cx: &mut impl Context) {
        let Some(file) = self.files.removed.get_mut(&id) else { return };
        file.answers_missing -= 1;
        if file.answers_missing == 0 {
            self.files.removed.remove(&id);
            self.remove_file_if_unused(id, cx);
        }
    }

    fn remove_file_if_unused(&self, id: DataId, cx: &mut impl Context) {
        let DataFiles { writer, removed, .. } = &self.files;
        if self.data.file_length(&id).is_none()
            && *writer != Writer::Writing(id)
            && !removed.contains_key(&id)
        {
            cx.blob_store(BlobRequest::Remove(id));
        }
    }

    /// Runs after each event. Frees memory by moving data to files. Returns when to call this again.
    pub(super) fn poll_files(&mut self, cx: &mut impl Context) -> Option<Instant> {
        self.files.read.retain(|_, bytes| bytes.is_shared());
        let release_at = (!self.files.read.is_empty()).then(|| cx.now() + RELEASE_EVERY);
        match self.files.writer {
            Writer::Idle(from) if from > cx.now() => return release_at.or(Some(from)),
            Writer::Idle(_) if self.log.takes_records() => {
                if let Some((id, bytes)) = self.data.next_for_file(self.config.limits.data_memory_max) {
                    self.files.writer = Writer::Writing(id);
                    cx.blob_store(BlobRequest::Store(id, bytes));
                }
            }
            Writer::Off | Writer::Idle(_) | Writer::Writing(_) => {}
        }
        release_at
    }
}

fn unreadable(id: DataId, error: &BlobError) -> String {
    format!("data {id} cannot be read: {error}")
}
