//! Logging, snapshots and replication of large data across cores. *Data* means a large part of an argument or result, which is stored
//! separately under its SHA-256 hash.
//!
//! The core that receives data sends it to core 0, which logs it. Once the data is durable, core 0 sends it to all cores. No core is left
//! out, because even a core that had the data may have just removed it. The other cores therefore hold only durable data, and every core
//! eventually has all of it. The data must be durable before its upload is acknowledged, and before a task can end with a result that
//! refers to it. If core 0 removes data that another core has just started to use, that core sends the data back to core 0.

use super::record::Record;
use super::{AfterCommit, DATA_CORE, Store};
use crate::data::{DataId, DataNeed, add_piece};
use crate::functions::requested_delay;
use crate::message::{Cx, Message};
use crate::tasks::AttemptResult;
use machine::{Blob, BlobRequest, Context, CoreId, Instant, Peer};
use sha2::{Digest as _, Sha256};

/// A result of at least this many bytes is stored as data, so that it can be moved to a file.
const LARGE_RESULT_BYTES: usize = 1024 * 1024;

/// The maximum bytes of data per record. The log writes each record in one piece, so large data is split to let other
/// records be written in between.
const RECORD_BYTES: usize = 1024 * 1024;

/// Once this many messages from the outbox have been sent in one event, the rest wait for the next event. The value is a quarter of the
/// runtime's limit on messages per event.
const SENT_MAX: usize = machine::FANOUT_MAX / 4;

impl Store {
    /// Adds data that a client or worker has sent to this core, and tracks it in `awaited` until it is durable.
    pub(crate) fn add_data(&mut self, id: DataId, bytes: Blob, cx: &mut impl Context) {
        self.data.awaited.entry(id).or_default();
        if self.core == DATA_CORE {
            self.log_data(DATA_CORE, id, bytes, cx);
        } else {
            self.data.outbox.push_back((Some(DATA_CORE), Message::AddData { id: id.0 }, Some(bytes)));
        }
    }

    /// If the result's value is large, stores it as data and replaces it with a reference. See
    /// [`TaskResult::value_data`](crate::tasks::TaskResult::value_data).
    pub(crate) fn detach_value(&mut self, result: &mut AttemptResult, cx: &mut impl Context) {
        let lengths = LARGE_RESULT_BYTES..=self.config.limits.data_length_max();
        // The value of a requested retry holds the task's next payload, which the task's owner reads.
        let is_retry = requested_delay(&result.classes).is_some();
        if self.config.is_durable() && !is_retry && lengths.contains(&result.value.len()) {
            let value = core::mem::replace(&mut result.value, Blob::from(Vec::new()));
            let id = DataId(Sha256::digest(&value).into());
            result.data = result.data.iter().copied().chain([id]).collect();
            self.add_data(id, value, cx);
        }
    }

    /// Handles data from another core. Core 0 receives data to log, and the other cores receive data that is durable.
    pub(crate) fn on_data(&mut self, from: CoreId, id: DataId, bytes: Option<Blob>, cx: &mut impl Context) {
        // Empty data has no blob.
        let bytes = bytes.unwrap_or_else(|| Blob::from(Vec::new()));
        if self.core == DATA_CORE {
            self.log_data(from, id, bytes, cx);
        } else {
            self.data.add(id, bytes, cx.now());
            self.data.set_stored(&id);
        }
    }

    fn log_data(&mut self, from: CoreId, id: DataId, bytes: Blob, cx: &mut impl Context) {
        if self.data.add(id, bytes.clone(), cx.now()) {
            for piece in pieces(id, &bytes, 0) {
                self.log.append(&piece, None, cx);
            }
        }
        self.log.after_all(AfterCommit::DataStored(id, from));
    }

    /// Distributes newly durable data to all cores, and notifies the core that received it.
    pub(super) fn on_data_stored(&mut self, id: DataId, from: CoreId) {
        let to = if self.data.set_stored(&id) { None } else { Some(from) };
        if to != Some(DATA_CORE) {
            self.send_data(to, id);
        }
        if from == DATA_CORE {
            self.data.awaited.remove(&id);
        } else {
            self.data.outbox.push_back((Some(from), Message::DataAdded { id: id.0 }, None));
        }
    }

    /// Sends data to the core `to`, or to all other cores if `to` is `None`. If the data is in a file, only its length is sent.
    pub(super) fn send_data(&mut self, to: Option<CoreId>, id: DataId) {
        if let Some(bytes) = self.data.get(&id) {
            self.data.outbox.push_back((to, Message::AddData { id: id.0 }, Some(bytes)));
        } else if let Some(length) = self.data.file_length(&id) {
            self.data.outbox.push_back((to, Message::DataInFile { id: id.0, length: length as u64 }, None));
        }
    }

    /// Handles core 0's removal of data. If this core has started to use the data in the meantime, it sends the data
    /// back to core 0.
    pub(crate) fn on_data_removed(&mut self, id: DataId, has_file: bool, cx: &mut impl Context) {
        let need = self.tasks.data_uses.need(&id);
        if need == DataNeed::None {
            self.data.remove(&id);
        } else {
            if let Some(bytes) = self.data.get(&id) {
                self.add_data(id, bytes, cx);
            }
            self.report_need(id, need, cx);
        }
        if has_file {
            self.data.outbox.push_back((Some(DATA_CORE), Message::FileReleased { id: id.0 }, None));
        }
    }

    /// Evicts the results that refer to this data, unless an unfinished task also needs it.
    pub(crate) fn expire_data(&mut self, id: DataId, cx: &mut impl Context) {
        for id in self.tasks.data_uses.only_results(&id) {
            if self.recovering_cores > 0 || self.watches.contains(id) {
                continue;
            }
            self.tasks.evicted += 1;
            self.tasks.remove(id);
            self.log.append(&Record::Removed { id }, None, cx);
        }
    }

    /// Records a change in a core's need for data.
    pub(crate) fn on_data_use(&mut self, core: CoreId, id: DataId, need: u8, cx: &mut impl Context) {
        let need = DataNeed::from_byte(need);
        if !matches!(need, DataNeed::None | DataNeed::Withdrawn) {
            self.restore_file(id, cx);
        }
        self.data.set_need(&id, core, need, cx.now());
    }

    fn report_need(&mut self, id: DataId, need: DataNeed, cx: &impl Context) {
        if self.core == DATA_CORE {
            self.data.set_need(&id, DATA_CORE, need, cx.now());
        } else {
            let message = Message::UseData { id: id.0, need: need as u8 };
            self.data.outbox.push_back((Some(DATA_CORE), message, None));
        }
    }

    fn report_needs(&mut self, cx: &impl Context) {
        for (id, need) in self.tasks.data_uses.take_changes() {
            self.report_need(id, need, cx);
        }
    }

    /// Runs after each event. Reports each changed [`DataNeed`] to core 0, and removes unneeded data. Returns when to
    /// call this again.
    pub(crate) fn poll_data(&mut self, cx: &mut impl Cx) -> Option<Instant> {
        self.report_needs(cx);
        self.loads.answer = None;
        let due = if self.core == DATA_CORE { [self.trim_data(cx), self.poll_files(cx)] } else { [None; 2] };
        let mut sent = 0;
        while sent < SENT_MAX
            && let Some((to, message, blob)) = self.data.outbox.pop_front()
        {
            for core in cx.shard().all_cores().filter(|core| to.map_or(*core != self.core, |to| to == *core))
            {
                cx.send_with_blob(Peer::Core(core), &message, blob.clone());
                sent += 1;
            }
        }
        if self.data.outbox.is_empty() { due.into_iter().flatten().min() } else { Some(cx.now()) }
    }

    /// Removes unneeded data, and evicts results if necessary, so that there is always space for one more argument of
    /// the maximum size.
    fn trim_data(&mut self, cx: &mut impl Context) -> Option<Instant> {
        if self.watches.postpones_eviction {
            return None;
        }
        let limits = self.config.limits;
        let bytes_max = limits.data_bytes_max - limits.data_length_max();
        while self.data.check_at().is_some_and(|at| at <= cx.now()) {
            if let Some(id) = self.data.next_removal(cx.now(), limits.result_ttl, bytes_max) {
                self.remove_data(id, cx);
            } else if let Some((id, cores)) = self.data.next_expiry(cx.now(), bytes_max) {
                for core in cores {
                    if core == DATA_CORE {
                        self.expire_data(id, cx);
                        self.report_needs(cx);
                    } else {
                        self.data.outbox.push_back((Some(core), Message::ExpireData { id: id.0 }, None));
                    }
                }
            }
        }
        self.data.check_at()
    }

    fn remove_data(&mut self, id: DataId, cx: &mut impl Context) {
        let file_length = self.data.file_length(&id);
        self.data.remove(&id);
        self.log.append(&Record::DataRemoved { id }, None, cx);
        self.data.outbox.push_back((
            None,
            Message::RemoveData { id: id.0, has_file: file_length.is_some() },
            None,
        ));
        if let Some(length) = file_length {
            self.retire_file(id, length, cx);
        }
    }

    /// Recovers a piece of data on core 0. The other cores do not recover data from the log. They get it from core 0,
    /// so that there is only one copy in memory.
    pub(super) fn recover_data(&mut self, id: DataId, length: u64, offset: u64, bytes: &[u8]) {
        if self.core == DATA_CORE
            && let Some(bytes) = add_piece(&mut self.data.recovering, id, (length, offset), bytes)
        {
            self.data.add(id, bytes, Instant::ZERO);
            self.data.set_stored(&id);
        }
    }

    /// At startup, sends the data that core 0 has recovered to all cores. No core has reported a need for the data yet,
    /// so it is treated as newly uploaded to protect it from immediate eviction.
    pub(crate) fn distribute_data(&mut self, cx: &mut impl Cx) {
        self.data.recovering = None;
        for id in self.data.ids().collect::<Vec<_>>() {
            self.data.renew(&id, cx.now());
            self.send_data(None, id);
        }
        if self.core == DATA_CORE && self.config.is_durable() {
            cx.blob_store(BlobRequest::List);
        }
    }

    /// Returns the number of bytes of large data in this core's log.
    pub(super) fn logged_data_bytes(&self) -> usize {
        if self.core == DATA_CORE { self.data.memory_bytes() } else { 0 }
    }

    /// Lists the data that a new snapshot must contain.
    pub(super) fn begin_data_snapshot(&mut self) {
        let all = if self.core == DATA_CORE { self.data.ids().collect() } else { Vec::new() };
        self.data.unsaved = (all, 0);
    }

    /// Writes data to the snapshot while its buffer has space. Returns whether all data has been written.
    pub(super) fn continue_data_snapshot(&mut self, cx: &mut impl Context) -> bool {
        let Self { data, snapshot, .. } = self;
        let (mut left, mut written) = core::mem::take(&mut data.unsaved);
        while let Some(id) = left.last().copied() {
            // Data may be removed or moved to a file when only some of its pieces have been written. This is harmless, because recovery
            // discards incomplete data.
            let bytes = data.get(&id);
            let file = data.file_length(&id).map(|length| Record::DataInFile { id, length: length as u64 });
            for piece in bytes.iter().flat_map(move |bytes| pieces(id, bytes, written)).chain(file) {
                if cx.snapshot_bytes_free() == 0 {
                    data.unsaved = (left, written);
                    return false;
                }
                snapshot.write(&piece, cx);
                written += RECORD_BYTES;
            }
            left.pop();
            written = 0;
        }
        true
    }
}

/// Returns the log records for the data, starting at offset `from`.
fn pieces(id: DataId, bytes: &[u8], from: usize) -> impl Iterator<Item = Record<'_>> {
    let length = bytes.len() as u64;
    // Empty data still needs one record.
    let ends = (from..bytes.len().max(1)).step_by(RECORD_BYTES);
    ends.map(move |offset| {
        let piece = &bytes[offset..bytes.len().min(offset + RECORD_BYTES)];
        Record::Data { id, length, offset: offset as u64, bytes: piece }
    })
}
