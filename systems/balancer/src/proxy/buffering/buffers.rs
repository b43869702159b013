//! The state that the buffered responses of one core share: their limits, and their turns on the thread pool.

use super::backlog::{Backlog, Ending, Usage};
use super::block_file::{BLOCK_BYTES, BlockFile};
use crate::config::Config;
use crate::message::Context;
use crate::proxy::plan::{RequestKey, SpoolDisk};
use machine::{BufferPressure, ConnId, Instant, Metrics, Parcel, RuntimeStatus, ShardInfo, Ticket, Work};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// Distinguishes this work from the proxy's other jobs. Those are refused under load, whereas a response must wait for its turn.
pub(crate) const BUFFER_WORK: Ticket = Ticket(2);

/// Further slow responses keep their replicas until a backlog has ended. Each backlog may have a file descriptor.
const BACKLOGS_MAX: usize = 4096;
/// The backlogs of all cores share one part in this many of the buffer budget.
const MEMORY_SHARE: usize = 16;
/// Further jobs wait. Most only copy to or from the page cache, so more threads would merely cost memory.
const JOBS_MAX: usize = 2;
/// The length of a read for a fast client while the buffer budget is under high pressure. Other reads under pressure take one block.
const THROTTLED_READ_BLOCKS: usize = 2;
/// A client counts as fast after this many prompt reads, which is more than its socket absorbs.
const PROMPT_READS_MIN: u8 = 8;
/// A client that reads from a file is charged this much for its queue in the kernel. A crowd of throttled clients would otherwise hold so
/// little that the pressure ends, and all their queues would grow again.
const SOCKET_CHARGE: usize = 32 * 1024;
/// Those charges add up to at most this many memory shares. That is enough to sustain pressure, but not to cause it.
const SOCKET_SHARES_MAX: usize = 3;

/// The bounds of [`ResponseBuffers::patience`]. The upper one covers a fast client that briefly waits for a CPU.
const PATIENCE_MAX: Duration = Duration::from_millis(50);
const PATIENCE_MIN: Duration = Duration::from_micros(500);
/// The patience is restored after this long without a new backlog.
const CALM_AFTER: Duration = Duration::from_secs(1);
/// A backlog was needless if its response is complete within this time.
const NEEDLESS_WITHIN: Duration = Duration::from_millis(200);

/// A finished read or write.
#[derive(Debug)]
pub(crate) struct DiskJob {
    pub(crate) key: RequestKey,
    pub(super) file: BlockFile,
    pub(super) outcome: Outcome,
}

#[derive(Debug)]
pub(super) enum Outcome {
    Read(io::Result<Vec<u8>>),
    Written { result: io::Result<()>, unwritten: VecDeque<Vec<u8>> },
}

#[derive(Debug, Default)]
pub(crate) struct ResponseBuffers {
    count: usize,
    /// The number of backlogs since the start.
    total: u64,
    /// The memory of the backlogs of all cores.
    memory_bytes: Arc<AtomicUsize>,
    memory_max: usize,
    socket_charges: usize,
    /// This core's part is enough, because the charges matter only in a crowd, which reaches all cores.
    socket_charges_max: usize,
    jobs: usize,
    /// The files of ended responses. They take the next turn on the thread pool together.
    closing: Vec<BlockFile>,
    /// The clients whose backlogs wait for the thread pool, each at most once.
    waiting: VecDeque<ConnId>,
    patience: Duration,
    calm_at: Instant,
}

impl ResponseBuffers {
    pub(crate) fn new(config: &Config, shard: ShardInfo) -> Self {
        let mut buffers =
            Self { memory_bytes: config.buffers.response_memory_used.clone(), ..Self::default() };
        buffers.reload(config, shard);
        buffers
    }

    pub(crate) fn reload(&mut self, config: &Config, shard: ShardInfo) {
        self.memory_max = config.buffers.memory / MEMORY_SHARE;
        self.socket_charges_max = self.memory_max * SOCKET_SHARES_MAX / usize::from(shard.cores);
    }

    /// Returns how long a replica waits for a blocked client before buffering begins. Each new backlog halves the time, so that the
    /// waits for a crowd of slow clients do not add up. A needless backlog raises it.
    pub(super) fn patience(&self, now: Instant) -> Duration {
        if now >= self.calm_at { PATIENCE_MAX } else { self.patience }
    }

    /// Returns `None` if the core has too many backlogs.
    pub(super) fn create(&mut self, conn: ConnId, disk: &SpoolDisk, now: Instant) -> Option<Box<Backlog>> {
        if self.count >= BACKLOGS_MAX {
            return None;
        }
        self.count += 1;
        self.total += 1;
        self.patience = (self.patience(now) / 2).max(PATIENCE_MIN);
        self.calm_at = now + CALM_AFTER;
        let key = RequestKey { conn, ticket: self.total };
        Some(Backlog::new(key, BlockFile::new(disk.new_response_reservation()), now).into())
    }

    pub(super) fn release(&mut self, backlog: Backlog, cx: &mut impl Context) {
        self.count -= 1;
        self.memory_bytes.fetch_sub(backlog.charged, Relaxed);
        self.socket_charges -= backlog.socket_charge;
        cx.charge_buffers(backlog.key.conn, backlog.charged + backlog.socket_charge, 0);
        if backlog.is_waiting {
            self.waiting.retain(|conn| *conn != backlog.key.conn);
        }
        if backlog.is_empty()
            && backlog.ending == Some(Ending::Complete)
            && cx.now().since(backlog.created_at) < NEEDLESS_WITHIN
        {
            self.patience = (self.patience * 4).min(PATIENCE_MAX);
        }
        if let Some(file) = backlog.file {
            self.close(file, cx);
        }
    }

    /// Disposes of a job whose response has ended.
    pub(crate) fn abandon(&mut self, job: DiskJob, cx: &mut impl Context) {
        self.close(job.file, cx);
    }

    /// Closes a file on the thread pool, because that takes long if the file is large.
    fn close(&mut self, file: BlockFile, cx: &mut impl Context) {
        if file.is_open() {
            self.closing.push(file);
            self.start_closing(cx);
        }
    }

    fn start_closing(&mut self, cx: &mut impl Context) {
        if self.jobs < JOBS_MAX && !self.closing.is_empty() {
            let files = core::mem::take(&mut self.closing);
            let close = move || {
                drop(files);
                None
            };
            self.run(close, cx);
        }
    }

    /// Updates a backlog's charge to the buffer budget.
    pub(super) fn recount(&mut self, backlog: &mut Backlog, cx: &mut impl Context) {
        let bytes = (backlog.memory.len() + backlog.writing) * BLOCK_BYTES;
        let before = core::mem::replace(&mut backlog.charged, bytes);
        cx.charge_buffers(backlog.key.conn, before, bytes);
        if bytes != before {
            self.memory_bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
        backlog.usage = match self.memory_bytes.load(Relaxed) {
            used if used > self.memory_max => Usage::Full,
            used if used > self.memory_max / 2 => Usage::OverHalf,
            _ => Usage::Low,
        };
    }

    /// Starts the read that the client waits for, or else the write that frees memory.
    pub(super) fn start_job(&mut self, backlog: &mut Backlog, disk: &SpoolDisk, cx: &mut impl Context) {
        let key = backlog.key;
        let pressure = cx.runtime_status().buffer_pressure();
        let wanted = cx.writable_bytes(key.conn).div_ceil(BLOCK_BYTES);
        let excess = backlog.excess_blocks();
        let (Some(file), Some(host)) = (&mut backlog.file, &disk.host) else { return };
        if wanted > 0 && !file.is_empty() {
            self.observe_reader(backlog, cx);
            let Some(mut file) = self.take_turn(backlog) else { return };
            let count = match pressure {
                BufferPressure::Low => wanted,
                BufferPressure::High if backlog.prompt_reads >= PROMPT_READS_MIN => {
                    wanted.min(THROTTLED_READ_BLOCKS)
                }
                _ => 1,
            };
            // The core allocates, so that the pool's threads need no large heaps of their own.
            let bytes = Vec::with_capacity(count.next_power_of_two() * BLOCK_BYTES);
            self.run(
                move || Some(DiskJob { key, outcome: Outcome::Read(file.read(count, bytes)), file }),
                cx,
            );
        } else if let count @ 1.. = file.reserve(excess, disk.response_bytes_max()) {
            let Some(mut file) = self.take_turn(backlog) else { return };
            let mut unwritten = backlog.memory.drain(..count).collect();
            backlog.writing = count;
            let host = host.clone();
            let write = move || {
                let result = file.write(&mut unwritten, &*host);
                Some(DiskJob { key, file, outcome: Outcome::Written { result, unwritten } })
            };
            self.run(write, cx);
        }
    }

    /// Records that a client has room for the next part of its file.
    fn observe_reader(&mut self, backlog: &mut Backlog, cx: &mut impl Context) {
        let Some(read_at) = backlog.read_at.take() else { return };
        let is_prompt = cx.now().since(read_at) < PATIENCE_MAX;
        backlog.prompt_reads = if is_prompt { backlog.prompt_reads.saturating_add(1) } else { 0 };
        if backlog.socket_charge == 0 && self.socket_charges < self.socket_charges_max {
            backlog.socket_charge = SOCKET_CHARGE;
            self.socket_charges += SOCKET_CHARGE;
            cx.charge_buffers(backlog.key.conn, 0, SOCKET_CHARGE);
        }
    }

    /// Returns the backlog's file if a job may start, and otherwise queues the backlog.
    fn take_turn(&mut self, backlog: &mut Backlog) -> Option<BlockFile> {
        if self.jobs < JOBS_MAX {
            return backlog.file.take();
        }
        if !core::mem::replace(&mut backlog.is_waiting, true) {
            self.waiting.push_back(backlog.key.conn);
        }
        None
    }

    /// Returns a waiting client whose turn has come.
    pub(crate) fn next_turn(&mut self) -> Option<ConnId> {
        if self.jobs < JOBS_MAX { self.waiting.pop_front() } else { None }
    }

    fn run(&mut self, work: impl FnOnce() -> Option<DiskJob> + Send + 'static, cx: &mut impl Context) {
        self.jobs += 1;
        cx.run_blocking(BUFFER_WORK, Work::new(|| Parcel::new(work(), size_of::<DiskJob>())));
    }

    /// Returns `None` if the work has only closed a file.
    pub(crate) fn on_work_done(&mut self, result: Parcel, cx: &mut impl Context) -> Option<DiskJob> {
        self.jobs -= 1;
        self.start_closing(cx);
        result.open().expect("the ticket belongs to response buffers")
    }

    pub(crate) fn write_metrics(&self, into: &mut Metrics) {
        into.gauge(
            "balancer_response_buffers",
            "responses that are buffered for slow clients",
            self.count as i64,
        );
        into.counter(
            "balancer_buffered_responses_total",
            "responses whose clients fell behind their replicas",
            self.total,
        );
    }
}
