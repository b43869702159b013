//! Lets a node's data directory survive changes in the number of cores.
//!
//! A *generation* is a directory of logs written by a fixed number of cores, such as `era-0003-of-8`. A new generation
//! begins when the node starts with a different number of cores or a newer log version. With [`RecoveryScope::All`],
//! each core recovers all logs: first the logs of earlier generations, then the other cores' logs, and finally its own
//! log. A service may instead have one [shared reader](super::shared_reading), which reads them in the order of core 0.
//! Earlier generations are removed once every core has written a snapshot in the current one.
//!
//! Cores recover concurrently, and a log must not be modified while another core is reading it. After reading, each core therefore waits at
//! a barrier until all cores have finished reading or any core has failed.

pub(crate) mod first_snapshot;

use super::directory::{drop_page_cache, has_snapshot};
use super::disk_format::{FileKind, HEADER, Header, ReadHeader};
use super::errors::{LogError, damaged, unusable};
use super::file_names::segment_names;
use super::recovery::{Scans, Source};
use super::watermark::Watermark;
use super::{Log, Opening, Preparation, Replayed, WalOptions};
use crate::cores::barrier::Barrier;
use crate::files::{create_private_folder, make_files_private, retry_lock};
use crate::lifecycle::fatal::ExitError;
use crate::thread_pool::SYSTEM_CALLS;
use machine::{CoreId, NodeId, Recovered, ShardInfo};
use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Which logs a core recovers at startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecoveryScope {
    /// Each core recovers only its own log. Startup fails if the number of cores has changed.
    #[default]
    Own,
    /// Each core recovers the logs of all cores of the node, and reads its own log last.
    All,
}

pub(crate) struct Generations {
    data: PathBuf,
    /// The generations before the current one, oldest first.
    earlier: Vec<Generation>,
    current: PathBuf,
    scope: RecoveryScope,
    scans: Mutex<BTreeMap<(PathBuf, CoreId), Arc<Scans>>>,
    /// Each core waits here after reading its logs.
    all_have_read: Barrier,
    /// Each core waits here after creating its files, so that one core's watermark proves that all cores had files.
    all_have_opened: Barrier,
    /// The number of cores that append records. It is complete when all cores have read their logs.
    writers: AtomicUsize,
    /// The number of cores that have yet to write a snapshot in this generation.
    without_snapshot: AtomicUsize,
    /// Prevents another process from starting its own generation in this directory.
    _lock: Option<File>,
}

impl Generations {
    /// Lists a node's generations, and starts a new generation if the latest one has a different number of cores or an older log version.
    /// Generations are recovered oldest first, so a service reads all records of an older version before any record of a newer version.
    ///
    /// # Errors
    /// Returns exit status 5 if the directory cannot be read or written.
    pub(crate) fn open(
        data: &Path,
        cores: u16,
        version: u32,
        scope: RecoveryScope,
    ) -> Result<Arc<Self>, LogError> {
        let wrong = |error: io::Error| unusable(data, error);
        let (mut earlier, mut current, mut lock) = (Vec::new(), data.to_owned(), None);
        if scope == RecoveryScope::All {
            create_private_folder(data).map_err(wrong)?;
            lock = Some(lock_directory(data)?);
            let mut generations = list(data).map_err(wrong)?;
            // Check the locks of every generation. If another process is running with a different number of cores, its locks are not in the
            // generation that this process will use.
            generations.iter().try_for_each(Generation::refuse_if_in_use)?;
            remove_superseded(&mut generations, data).map_err(wrong)?;
            for (index, generation) in generations.iter().enumerate() {
                generation.refuse_if_detached(generations[..index].last())?;
                generation.refuse_if_core_is_missing()?;
            }
            if generations.last().is_none_or(|last| last.cores != cores || last.is_older_than(version)) {
                generations.last().map_or(Ok(()), Generation::sync_names).map_err(wrong)?;
                let number = generations.last().map_or(1, Generation::next_number);
                let path = data.join(directory_name(number, cores));
                create_private_folder(&path).map_err(wrong)?;
                File::open(data).and_then(|directory| directory.sync_all()).map_err(wrong)?;
                generations.push(Generation { number, path, cores });
            }
            current = generations.pop().map_or(current, |last| last.path);
            earlier = generations;
        }
        for path in earlier.iter().map(|generation| &generation.path).chain([&current]) {
            make_files_private(path);
            drop_page_cache(path);
        }
        Ok(Arc::new(Self {
            data: data.to_owned(),
            earlier,
            current,
            scope,
            scans: Mutex::default(),
            all_have_read: Barrier::new(usize::from(cores)),
            all_have_opened: Barrier::new(usize::from(cores)),
            writers: AtomicUsize::new(0),
            without_snapshot: AtomicUsize::new(usize::from(cores)),
            _lock: lock,
        }))
    }

    /// Waits until all cores have read their logs, and opens this core's log.
    ///
    /// # Errors
    /// Returns the first error that any core encountered.
    pub(crate) fn open_log(
        &self,
        opening: Result<Opening, ExitError>,
        options: &WalOptions,
        preparation: Preparation,
    ) -> Result<(Log, Replayed), ExitError> {
        self.writers.fetch_add(usize::from(options.segment_bytes > 0), Ordering::Relaxed);
        let mut opening = self.all_have_read.pass(opening)?;
        let writers = self.writers.load(Ordering::Relaxed).max(1);
        opening.share(writers as u64, self.earlier.iter().map(Generation::bytes).sum());
        opening.set_preparation(preparation);
        self.all_have_opened.pass(opening.finish())
    }

    /// Passes the data that a core recovers to `on_recovered`. The result must be passed to [`open_log`](Self::open_log).
    /// `is_shared` is true if the caller reads for all cores.
    pub(crate) fn read(
        &self,
        shard: ShardInfo,
        system: &str,
        version: u32,
        options: &WalOptions,
        is_shared: bool,
        on_recovered: &mut dyn FnMut(Recovered<'_>),
    ) -> Result<Opening, LogError> {
        let on_recovered = &mut |recovered: Recovered<'_>| {
            on_recovered(recovered);
            if self.all_have_read.is_given_up() {
                return Err(ExitError::machine("startup was aborted").into());
            }
            Ok(())
        };
        let source = |path, core, cores| Source {
            is_shared,
            ..self.source(path, ShardInfo { core, cores, ..shard }, system, version)
        };
        for generation in &self.earlier {
            for core in (0..generation.cores).map(CoreId) {
                source(&generation.path, core, generation.cores).read(on_recovered)?;
            }
        }
        if self.scope == RecoveryScope::All {
            for core in shard.other_cores() {
                source(&self.current, core, shard.cores).read(on_recovered)?;
            }
        }
        Opening::of(source(&self.current, shard.core, shard.cores), options, on_recovered)
    }

    /// Like [`read`](Self::read), but only finds the end of the core's own log, whose records a shared reader delivers.
    pub(crate) fn find_end(
        &self,
        shard: ShardInfo,
        system: &str,
        version: u32,
        options: &WalOptions,
    ) -> Result<Opening, LogError> {
        Opening::of(self.source(&self.current, shard, system, version), options, &mut |_| Ok(()))
    }

    fn source(&self, path: &Path, shard: ShardInfo, system: &str, version: u32) -> Source {
        let mut all = self.scans.lock().unwrap_or_else(PoisonError::into_inner);
        let scans = all.entry((path.to_owned(), shard.core)).or_default().clone();
        Source { scans, ..Source::new(path, shard, system, version) }
    }

    /// Aborts recovery on all cores. It is called when a core cannot start or when the process is exiting. Returns false if all cores have
    /// already opened their logs.
    pub(crate) fn give_up(&self, why: &str) -> bool {
        self.all_have_read.give_up(ExitError::machine(why));
        self.all_have_opened.give_up(ExitError::machine(why)).is_some()
    }

    /// Called when a core has written its first snapshot since startup. Once every core has written a snapshot, the earlier generations are
    /// removed. They may hold gigabytes, so the removal runs on a separate thread. If the process is killed meanwhile, the removal is
    /// finished at the next startup.
    pub(super) fn core_has_snapshot(self: Arc<Self>) {
        if self.without_snapshot.fetch_sub(1, Ordering::AcqRel) == 1 {
            let _ = SYSTEM_CALLS.try_run(move || remove(&self.earlier, &self.data));
        }
    }

    pub(super) fn has_earlier(&self) -> bool {
        !self.earlier.is_empty()
    }
}

/// A summary of one core's log.
#[derive(Debug)]
pub struct LogSummary {
    /// The directory name of the log's generation.
    pub era: String,
    /// The core that wrote the log.
    pub core: u16,
    /// The amount of data that was read.
    pub replayed: Replayed,
}

/// Reads all logs of a node that ran with [`RecoveryScope::All`], oldest generation first, without modifying them.
/// Passes each snapshot part and record to `on_recovered`, with the core that wrote it. The node must not be running.
///
/// # Errors
/// Returns exit status 5 if a log is unreadable, damaged or in use.
pub fn inspect_logs(
    data: &Path,
    node: NodeId,
    system: &str,
    version: u32,
    on_recovered: &mut dyn FnMut(u16, Recovered<'_>),
) -> Result<Vec<LogSummary>, ExitError> {
    Ok(read_logs(data, node, system, version, on_recovered)?)
}

/// Like [`inspect_logs`], for a caller that acts on the kind of the error.
///
/// # Errors
/// Fails if a log is unreadable, damaged or in use.
pub fn read_logs(
    data: &Path,
    node: NodeId,
    system: &str,
    version: u32,
    on_recovered: &mut dyn FnMut(u16, Recovered<'_>),
) -> Result<Vec<LogSummary>, LogError> {
    let mut summaries = Vec::new();
    let mut generations = list(data).map_err(|error| unusable(data, error))?;
    generations.drain(..superseded(&generations));
    generations.iter().try_for_each(Generation::refuse_if_in_use)?;
    for (index, generation) in generations.iter().enumerate() {
        let attached = generation.refuse_if_detached(generations[..index].last());
        let Generation { number, ref path, cores } = *generation;
        drop_page_cache(path);
        for core in 0..cores {
            // A log that begins with a snapshot needs no earlier generation, so its data precede the damage.
            if !has_snapshot(path, core) {
                attached.clone()?;
            }
            let shard = ShardInfo { node, core: CoreId(core), cores };
            let replayed = Source::new(path, shard, system, version).read(&mut |recovered| {
                on_recovered(core, recovered);
                Ok(())
            })?;
            summaries.push(LogSummary { era: directory_name(number, cores), core, replayed });
        }
        generation.refuse_if_core_is_missing()?;
    }
    Ok(summaries)
}

const IN_USE: &str = "another process is using this data directory; stop it first";

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Generation {
    number: u32,
    path: PathBuf,
    cores: u16,
}

fn directory_name(number: u32, cores: u16) -> String {
    format!("era-{number:04}-of-{cores}")
}

impl Generation {
    /// The number 1 is reserved for a generation without a predecessor, so that the loss of generation 0 is noticed too.
    fn next_number(&self) -> u32 {
        self.number.max(1) + 1
    }

    /// Fails if a process has a log of this generation open. That process's unfinished writes would look like damage to
    /// a reader, and a second writer would cause real damage.
    fn refuse_if_in_use(&self) -> Result<(), ExitError> {
        (0..self.cores).try_for_each(|core| {
            let Ok(lock) = File::open(self.path.join(format!("core-{core}.lock"))) else { return Ok(()) };
            match retry_lock(|| lock.try_lock_shared()) {
                Err(TryLockError::WouldBlock) => Err(unusable(&self.path, IN_USE)),
                // If the file system does not support locks, no lock can be held.
                Ok(()) | Err(TryLockError::Error(_)) => Ok(()),
            }
        })
    }

    /// Fails if this generation continues one that is missing. `previous` is the newest of the older generations that exist.
    fn refuse_if_detached(&self, previous: Option<&Self>) -> Result<(), LogError> {
        if self.number > previous.map_or(1, Self::next_number) && !self.has_all_snapshots() {
            let problem = "one of its snapshots, or the era-* directory before it, is missing";
            return Err(damaged(&self.path, problem));
        }
        Ok(())
    }

    /// Fails if a core has lost its segments together with the watermark that would reveal that.
    fn refuse_if_core_is_missing(&self) -> Result<(), LogError> {
        let has_watermark = |core: &u16| matches!(Watermark::read(&self.path, *core, false), Ok(Some(_)));
        let (marked, unmarked): (Vec<_>, Vec<_>) = (0..self.cores).partition(has_watermark);
        unmarked.into_iter().try_for_each(|core| {
            let has_no_segments = segment_names(&self.path, core).is_ok_and(|names| names.is_empty());
            Watermark::read(&self.path, core, has_no_segments && !marked.is_empty()).map(drop)
        })
    }

    /// Syncs the names of segments that a killed process may have left unsynced. The next generation builds on these logs, but only reads
    /// them. Their contents are synced when they are dropped from the page cache.
    fn sync_names(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }

    fn bytes(&self) -> u64 {
        let entries = fs::read_dir(&self.path).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.metadata().ok()).map(|file| file.len()).sum()
    }

    /// Whether any file has an older log version. Files that cannot be read are skipped here, because recovery reports them later.
    fn is_older_than(&self, version: u32) -> bool {
        fs::read_dir(&self.path).into_iter().flatten().flatten().any(|entry| {
            let mut bytes = [0; HEADER];
            File::open(entry.path()).and_then(|mut file| file.read_exact(&mut bytes)).is_ok()
                && [FileKind::Segment, FileKind::Snapshot].into_iter().any(|kind| {
                    matches!(Header::read(&bytes, kind), ReadHeader::Header(header) if header.version < version)
                })
        })
    }

    fn has_all_snapshots(&self) -> bool {
        (0..self.cores).all(|core| has_snapshot(&self.path, core))
    }
}

/// Locks the data directory. Each log also has a lock, but a core takes that lock only after reading all other logs, which can take
/// minutes. Without the directory's lock, a second process could start during that time.
///
/// # Errors
/// Returns exit status 5 if the directory cannot be opened, or if another process uses it.
pub fn lock_directory(data: &Path) -> Result<File, ExitError> {
    let directory = File::open(data).map_err(|error| unusable(data, error))?;
    match retry_lock(|| directory.try_lock()) {
        Err(TryLockError::WouldBlock) => Err(unusable(data, IN_USE)),
        Ok(()) | Err(TryLockError::Error(_)) => Ok(directory),
    }
}

/// The generations in a directory, oldest first.
fn list(data: &Path) -> io::Result<Vec<Generation>> {
    let mut generations = Vec::new();
    for entry in fs::read_dir(data)? {
        let entry = entry?;
        let name = entry.file_name();
        let words = name.to_str().and_then(|name| name.strip_prefix("era-")?.split_once("-of-"));
        if let Some((number, cores)) = words
            && let (Ok(number), Ok(cores)) = (number.parse(), cores.parse())
        {
            generations.push(Generation { number, path: entry.path(), cores });
        }
    }
    generations.sort();
    Ok(generations)
}

/// Returns how many of the oldest generations are obsolete. A generation is obsolete once every core of a later generation has written a
/// snapshot. Obsolete generations must not be read, because a process that was killed while removing them may have left them incomplete.
fn superseded(generations: &[Generation]) -> usize {
    generations.iter().rposition(Generation::has_all_snapshots).unwrap_or(0)
}

/// Removes obsolete generations, and also the files that an interrupted removal has left behind.
fn remove_superseded(generations: &mut Vec<Generation>, data: &Path) -> io::Result<()> {
    let superseded: Vec<_> = generations.drain(..superseded(generations)).collect();
    if let Some(first) = generations.first().filter(|_| !superseded.is_empty()) {
        // The snapshots in `first` replace the obsolete generations. The snapshots' directory entries might not be durable yet, so sync
        // `first.path` before anything is removed.
        File::open(&first.path)?.sync_all()?;
    }
    remove(&superseded, data);
    Ok(())
}

/// The extension that a generation's directory gets during removal, so that a partly removed generation is not mistaken
/// for a complete one.
const REMOVED: &str = "removed";

/// Removes generations. Any that cannot be removed now are removed at the next startup.
fn remove(generations: &[Generation], data: &Path) {
    for Generation { path, .. } in generations {
        drop(fs::rename(path, path.with_extension(REMOVED)));
    }
    let entries = fs::read_dir(data).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_generation =
        |path: &Path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"era-"));
    let removed: Vec<_> = entries
        .filter(|path| is_generation(path) && path.extension().is_some_and(|extension| extension == REMOVED))
        .collect();
    if !removed.is_empty() {
        let _ = File::open(data).and_then(|directory| directory.sync_all());
        removed.iter().for_each(|path| drop(fs::remove_dir_all(path)));
    }
}

#[cfg(test)]
mod tests;
