//! Remembers the imported jobs that a single node has started while its log could not be written.
//!
//! After a restart, the log shows their occurrences as still due, so a job that reboots the machine would run at every boot. The node
//! therefore stores a hash of each such attempt before it starts the program. The file is allocated in advance and overwritten in place,
//! which needs no free space. Each write changes only unused or old slots, so a power cut cannot damage the recent ones.
//!
//! If even that write fails, as it can on a copy-on-write file system, the job still starts, because it may free the disk. A node that
//! cannot write the file after a restart therefore assumes that all earlier occurrences have started.

use crate::config::Config;
use crate::job::Job;
use crate::state_machine::{Cause, JobStore};
use machine::{Context, Parcel, Ticket, Work};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

pub(crate) const UNLOGGED_STARTS: Ticket = Ticket(u64::from_be_bytes(*b"unlogged"));

/// The file is a ring of this many hashes. The first slot of zeros is the next to be used.
const SLOTS: usize = 8192;

type Hash = [u8; 8];
const UNUSED: Hash = [0; 8];

/// The hashes that the file had before an update, and whether the update is durable.
type Updated = (Vec<Hash>, bool);

#[derive(Default)]
pub(crate) struct UnloggedStarts {
    /// `None` if the node has no data directory, as in simulations.
    path: Option<PathBuf>,
    /// Identifies the machine's current boot.
    boot: String,
    /// The starts of earlier processes, or `None` until the file has been read.
    earlier: Option<BTreeSet<Hash>>,
    /// If the file could not be written when this process started, that time in Unix milliseconds.
    unknown_before_ms: u64,
    /// A start passes through these three sets. Each has at most one hash for each assignment.
    queued: BTreeSet<Hash>,
    writing: Option<BTreeSet<Hash>>,
    stored: BTreeSet<Hash>,
}

impl UnloggedStarts {
    pub(super) fn open(config: &Config, cx: &mut impl Context) -> Self {
        let path = config.storage.data_dir.as_ref().map(|directory| directory.join("unlogged-starts"));
        let mut starts =
            Self { path, boot: config.process.pid_space.clone().unwrap_or_default(), ..Self::default() };
        starts.write(cx);
        starts
    }

    /// Whether the file is still being read. No imported job may be assigned until then.
    pub(super) fn is_loading(&self) -> bool {
        self.path.is_some() && self.earlier.is_none()
    }

    /// Whether an earlier process may have started the job's next attempt.
    pub(super) fn has(&self, job: &Job, store: &JobStore) -> bool {
        let hash = self.hash(job, job.attempt + 1, store);
        let is_unknown = matches!(store.cause_of(job), Cause::Time(at_ms) if at_ms < self.unknown_before_ms);
        (is_unknown && job.attempt == 0) || self.earlier.as_ref().is_some_and(|all| all.contains(&hash))
    }

    /// Whether an earlier process has started the job with this full name for an occurrence.
    pub(super) fn has_occurrence(&self, name: &str, at_ms: u64) -> bool {
        self.earlier.as_ref().is_some_and(|all| all.contains(&hash_start(name, &at_ms.to_string(), 1)))
    }

    /// Stores the start of the job's current attempt. Returns whether that is done. Otherwise the caller must call again later.
    pub(super) fn record(&mut self, job: &Job, store: &JobStore, cx: &mut impl Context) -> bool {
        let hash = self.hash(job, job.attempt, store);
        if self.path.is_none() || self.stored.remove(&hash) {
            return true;
        }
        if !self.writing.as_ref().is_some_and(|writing| writing.contains(&hash)) {
            self.queued.insert(hash);
            self.write(cx);
        }
        false
    }

    /// The ID of a scheduled job depends on its position in the log, so the hash uses its name and occurrence instead.
    fn hash(&self, job: &Job, attempt: u32, store: &JobStore) -> Hash {
        let cause = match store.cause_of(job) {
            Cause::Time(at_ms) => at_ms.to_string(),
            Cause::Boot => self.boot.clone(),
            Cause::User => job.id.to_string(),
        };
        hash_start(&store.defined_name(job).unwrap_or_default(), &cause, attempt)
    }

    fn write(&mut self, cx: &mut impl Context) {
        let Some(path) = self.path.clone().filter(|_| self.writing.is_none()) else { return };
        let added = self.writing.insert(core::mem::take(&mut self.queued)).clone();
        let work = move || {
            Parcel::new::<Updated>(update(&path, added).unwrap_or_default(), SLOTS * size_of::<Hash>())
        };
        cx.run_blocking(UNLOGGED_STARTS, Work::new(work));
    }

    pub(crate) fn on_work_done(&mut self, result: Parcel, cx: &mut impl Context) {
        let (before, is_durable) = result.open::<Updated>().unwrap_or_default();
        if self.earlier.is_none() {
            self.earlier = Some(before.into_iter().filter(|hash| *hash != UNUSED).collect());
            self.unknown_before_ms = if is_durable { 0 } else { cx.clocks().wall.millis() };
        }
        self.stored.extend(self.writing.take().into_iter().flatten());
        if !self.queued.is_empty() {
            self.write(cx);
        }
    }
}

fn hash_start(name: &str, cause: &str, attempt: u32) -> Hash {
    state::hash::hash64(format!("{name} {cause} {attempt}").as_bytes(), 0).max(1).to_le_bytes()
}

/// Adds hashes to the file, and creates it if necessary. Any content is a valid ring. The call blocks.
fn update(path: &Path, added: BTreeSet<Hash>) -> io::Result<Updated> {
    let file = File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
    let mut bytes = Vec::new();
    (&file).take((SLOTS * size_of::<Hash>()) as u64).read_to_end(&mut bytes)?;
    let before: Vec<Hash> = bytes.as_chunks().0.to_vec();
    let mut ring = before.clone();
    ring.resize(SLOTS, UNUSED);
    let next = ring.iter().position(|slot| *slot == UNUSED).unwrap_or(0);
    for (index, hash) in (next..).zip(added.into_iter().chain([UNUSED])) {
        ring[index % SLOTS] = hash;
    }
    let written = file.write_all_at(ring.as_flattened(), 0).and_then(|()| file.sync_all());
    if let Some(directory) = path.parent().filter(|_| before.is_empty()) {
        File::open(directory)?.sync_all()?;
    }
    Ok((before, written.is_ok()))
}
