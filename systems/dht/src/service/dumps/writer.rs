//! Writes one dump. Core 0 pulls the parts of an export from the cores, and a pool thread compresses, checksums and writes them.
//!
//! Compression must not make clients wait for the dump. It is therefore skipped while old values pile up, unless the disk is so small that
//! the dump might then fail.
//!
//! The log takes precedence over the dump at the next start. A dump is therefore committed only when the log is durable up to the dump's
//! state, because a crash could otherwise lose writes that SAVE has confirmed.

use crate::config::dumps::{DumpDirectory, DumpFile, DumpPlan};
use crate::execution::engine::Engine;
use crate::execution::feed::Reader;
use crate::execution::outbox::ExportPart;
use crate::execution::transaction::Transaction;
use crate::log::sequencer::Awaited;
use crate::message::{DhtContext, ExportRequest, Message};
use crate::timer::Timer;
use core::time::Duration;
use dht_data::keyspace::export::{Chunk, ExportId, Pressure};
use dht_data::rdb::write::compression::{Compressed, Compressor};
use dht_data::rdb::write::file::FileWriter;
use machine::{CoreId, Parcel, StorageEvent, Ticket, Work};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

pub(in crate::service) const DUMP_WORK: Ticket = Ticket(3);

/// Keys are pulled until this many bytes are queued, and are then written together. That takes about a millisecond, for which the pool
/// thread may keep a core from its CPU.
const WRITE_BYTES: usize = 256 * 1024;
/// The dump is abandoned if one write takes this long while clients wait for the dump.
const STALL_MAX: Duration = Duration::from_secs(5);

const LOG_UNWRITABLE: &str = "the log cannot be written, because the disk is full or has failed";

/// The RDB version of a committed dump, or the cause of its failure.
pub(super) type Outcome = Result<u16, String>;

#[derive(Debug)]
pub(in crate::service) struct Writer {
    id: ExportId,
    directory: Arc<dyn DumpDirectory>,
    plan: DumpPlan,
    compresses: bool,
    /// The RDB version is known once the cores have begun their copies.
    version: Option<u16>,
    /// The cores that still have keys. The next part is pulled from the first one.
    cores: VecDeque<CoreId>,
    is_pulling: bool,
    queue: Vec<Chunk>,
    awaited: Option<Awaited>,
    /// This is `None` while a pool thread has the file, and when there is no file.
    output: Option<Output>,
    is_working: bool,
    failure: Option<String>,
    has_ended_export: bool,
}

#[derive(Debug)]
struct Output {
    file: Box<dyn DumpFile>,
    framing: FileWriter,
    compressor: Option<Compressor>,
    pressure: Pressure,
}

impl Output {
    fn write(&mut self, Chunk { database, bytes: keys }: Chunk) -> io::Result<()> {
        let data_bytes = keys.len();
        let Compressed { patches, bytes } = match &mut self.compressor {
            Some(compressor) => compressor.add(&keys, self.pressure.is_high() && self.file.has_ample_room()),
            None => Compressed { patches: Vec::new(), bytes: keys },
        };
        for patch in &patches {
            self.framing.patch(patch);
            self.file.overwrite(patch.distance, &patch.bytes)?;
        }
        self.file.write(&self.framing.add(database, &bytes), 0)?;
        self.file.write(&bytes, data_bytes)
    }
}

/// The result of a pool thread. It has no file after a commit.
type WorkResult = io::Result<Option<Output>>;

impl Writer {
    pub(super) fn begin(
        id: ExportId,
        directory: Arc<dyn DumpDirectory>,
        plan: DumpPlan,
        engine: &mut Engine,
    ) -> Self {
        let failure = incompleteness(engine).map(str::to_owned);
        if plan.is_append_only && !plan.is_last {
            engine.export_with_feed(Reader::AppendOnly, id);
        } else {
            engine.submit(Transaction::for_export(id, None, &engine.cluster));
        }
        Self {
            id,
            directory,
            plan: DumpPlan { number: id.number, follows_primary: engine.following.follows_primary(), ..plan },
            compresses: engine.settings.current().compresses_dumps,
            version: None,
            cores: VecDeque::new(),
            is_pulling: false,
            queue: Vec::new(),
            awaited: None,
            output: None,
            is_working: false,
            failure,
            has_ended_export: false,
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.version.is_some()
    }

    pub(super) fn is_last(&self) -> bool {
        self.plan.is_last
    }

    pub(super) fn fail(&mut self, cause: &str) {
        self.failure.get_or_insert_with(|| cause.to_owned());
    }

    pub(in crate::service) fn on_part(
        &mut self,
        id: ExportId,
        part: ExportPart,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) {
        match part {
            // An abandoned dump may have had a part in flight.
            _ if id != self.id => {}
            ExportPart::Began { version, libraries, holders, pressure } => {
                self.version = Some(version);
                self.cores = holders;
                self.mark_log(engine, cx);
                incompleteness(engine).inspect(|cause| self.fail(cause));
                self.create(version, &libraries, pressure, cx);
            }
            ExportPart::Keys { chunks, remaining } => {
                self.is_pulling = false;
                self.queue.extend(chunks);
                remaining.advance(&mut self.cores);
            }
            ExportPart::Overflowed => self.fail("keys changed faster than the disk could write them"),
            ExportPart::Refused => unreachable!("the limit on exports does not apply to dumps"),
        }
    }

    fn mark_log(&mut self, engine: &mut Engine, cx: &mut impl DhtContext) {
        if !engine.role.is_replicated() {
            match engine.role.sequencer().persist(cx) {
                Ok((mark, awaited)) => (self.plan.mark, self.awaited) = (Some(mark), awaited),
                Err(_) => self.fail(LOG_UNWRITABLE),
            }
        }
    }

    fn create(&mut self, version: u16, libraries: &[u8], pressure: Pressure, cx: &mut impl DhtContext) {
        let (directory, plan) = (self.directory.clone(), self.plan);
        let compressor = self.compresses.then(Compressor::default);
        let mut framing = FileWriter::for_dump();
        let header = framing.begin(version, libraries, cx.wall_time());
        self.run(cx, move || {
            let mut file = directory.create(plan)?;
            file.write(&header, header.len())?;
            Ok(Some(Output { file, framing, compressor, pressure }))
        });
    }

    pub(in crate::service) fn on_storage(&mut self, event: StorageEvent) {
        let Some(Awaited::Log(position)) = self.awaited else { return };
        match event {
            StorageEvent::LogDurable(durable) if durable >= position => self.awaited = None,
            StorageEvent::DiskFull | StorageEvent::DiskFailed => self.fail(LOG_UNWRITABLE),
            StorageEvent::LogDurable(_)
            | StorageEvent::SnapshotCommitted(_)
            | StorageEvent::SnapshotAborted => {}
        }
    }

    pub(in crate::service) fn on_snapshot_ended(&mut self, number: u64, has_failed: bool) {
        if self.awaited.take_if(|awaited| *awaited == Awaited::Snapshot(number)).is_some() && has_failed {
            self.fail(LOG_UNWRITABLE);
        }
    }

    pub(in crate::service) fn on_work_done(&mut self, result: Parcel) {
        self.is_working = false;
        match result.open::<WorkResult>().expect("the work returns the file") {
            Ok(output) => self.output = output,
            Err(error) => self.fail(&error.to_string()),
        }
    }

    pub(in crate::service) fn on_stall_timer(&mut self, holds_clients: bool, cx: &mut impl DhtContext) {
        if self.is_working && holds_clients {
            self.fail("the disk is too slow, and clients were waiting for it");
        } else if self.is_working {
            cx.set_timer(Timer::DumpStall.id(), STALL_MAX);
        }
    }

    /// Takes the steps that have become possible. Returns the outcome once the file has been committed or removed.
    pub(super) fn advance(&mut self, cx: &mut impl DhtContext) -> Option<Outcome> {
        let version = self.version?;
        let number = self.id.number;
        if let Some(output) = self.output.take() {
            self.use_file(output, cx);
        }
        if self.failure.is_some() || self.cores.is_empty() {
            if !core::mem::replace(&mut self.has_ended_export, true) {
                cx.send_to_all_cores(Message::Export { number, request: ExportRequest::End });
            }
        } else if !self.is_queue_full() && !core::mem::replace(&mut self.is_pulling, true) {
            cx.send_to_core(self.cores[0], Message::Export { number, request: ExportRequest::Pull });
        }
        (!self.is_working && self.output.is_none()).then(|| self.failure.take().map_or(Ok(version), Err))
    }

    fn use_file(&mut self, mut output: Output, cx: &mut impl DhtContext) {
        let is_complete = self.cores.is_empty() && self.awaited.is_none();
        if self.failure.is_some() {
            // Removing a large file takes too long for a core.
            self.run(cx, || {
                drop(output);
                Ok(None)
            });
        } else if is_complete || self.is_queue_full() {
            let chunks = core::mem::take(&mut self.queue);
            self.run(cx, move || {
                chunks.into_iter().try_for_each(|chunk| output.write(chunk))?;
                if !is_complete {
                    return Ok(Some(output));
                }
                output.file.write(&output.framing.end(), 0)?;
                output.file.commit().map(|()| None)
            });
        } else {
            self.output = Some(output);
        }
    }

    fn is_queue_full(&self) -> bool {
        self.queue.iter().map(|chunk| chunk.bytes.len()).sum::<usize>() >= WRITE_BYTES
    }

    fn run(&mut self, cx: &mut impl DhtContext, work: impl FnOnce() -> WorkResult + Send + 'static) {
        self.is_working = true;
        cx.set_timer(Timer::DumpStall.id(), STALL_MAX);
        cx.run_blocking(DUMP_WORK, Work::new(|| Parcel::new(work(), 0)));
    }
}

/// Returns the reason if the node has only a part of its data, which must not replace a whole dump.
pub(super) fn incompleteness(engine: &Engine) -> Option<&'static str> {
    let is_loading = engine.common.upstream.is_loading()
        || engine.role.replica().is_some_and(|replica| !replica.has_data());
    is_loading.then_some("this node has not received all its data yet")
}
