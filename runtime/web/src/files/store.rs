//! The memory behind the [file caches](super::cache) of all cores. They share it so that neither its size nor the work of compression grows
//! with their number. No I/O or compression happens under its lock.
//!
//! Change times have a coarse clock, so a second write within one tick would go unnoticed. A file is therefore not cached until its tick is
//! over. Entries also expire, because a write through `mmap`, or the rest of a slow `write`, does not update the change time.

use super::opening::Identity;
use crate::encoding::Encoding;
use machine::{Blob, Instant, Now};
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

/// The approximate memory of an entry without its content.
const ENTRY_BYTES: usize = 320;
/// The number of files that are compressed at a time. Each takes an encoder, and a thread for each core that waits for it.
const COMPRESSIONS_MAX: usize = 4;
/// An insertion or a sweep examines at most this many entries. If that frees too little, the file is not cached this time.
const EVICTION_STEPS_MAX: usize = 1024;
/// Twice the longest tick of the kernel's clock for files.
const TICK: Duration = Duration::from_millis(20);
/// The same for a file system that stores only seconds.
const COARSE_TICK: Duration = Duration::from_secs(2);
/// An entry lives for this multiple of its file's age, so a file that was still being written is soon read again.
const LIFETIME_PER_AGE: u32 = 20;
const LIFETIME_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) file: Identity,
    pub(super) encoding: Option<Encoding>,
}

impl Key {
    /// Returns the rounds of eviction that an entry survives after a hit. A compressed form costs more to restore.
    fn credit(self) -> u8 {
        if self.encoding.is_some() { 4 } else { 1 }
    }

    /// Returns `None` if the file has changed too recently to be cached.
    pub(super) fn expiry(self, now: Now) -> Option<Instant> {
        let changed = Duration::from_nanos(self.file.changed_nanos);
        let age = Duration::from_micros(now.wall.micros()).checked_sub(changed)?;
        let tick = if changed.subsec_nanos() == 0 { COARSE_TICK } else { TICK };
        (age >= tick).then(|| now.at + LIFETIME_MAX.min(age.saturating_mul(LIFETIME_PER_AGE)))
    }
}

#[derive(Debug)]
struct Entry {
    content: Blob,
    credit: u8,
}

/// The entries, which are evicted by the CLOCK algorithm.
#[derive(Debug, Default)]
pub(super) struct Store {
    pub(super) bytes_max: usize,
    pub(super) bytes: usize,
    /// The instant is the expiry. An expired entry stays beside its successor while a slow client holds it.
    entries: BTreeMap<(Key, Instant), Entry>,
    queue: VecDeque<(Key, Instant)>,
    compressions: Vec<(Key, Weak<Compression>)>,
}

impl Store {
    /// Returns the content and its expiry.
    pub(super) fn get(&mut self, key: Key, now: Instant) -> Option<(Blob, Instant)> {
        let ((_, expires_at), entry) =
            self.entries.range_mut((key, now)..).next().filter(|((found, _), _)| *found == key)?;
        entry.credit = key.credit();
        Some((entry.content.clone(), *expires_at))
    }

    /// Evicts entries until `bytes` more fit, and returns whether they do.
    fn make_room(&mut self, bytes: usize) -> bool {
        self.compressions.retain(|(_, compression)| compression.strong_count() > 0);
        let reserved: usize = self.compressions.iter().map(|(key, _)| key.file.size as usize).sum();
        let Some(target) = self.bytes_max.checked_sub(reserved + bytes + ENTRY_BYTES) else { return false };
        for _ in 0..EVICTION_STEPS_MAX {
            if self.bytes <= target {
                return true;
            }
            self.evict_next_if(|entry, _| {
                let is_spent = entry.credit == 0;
                entry.credit = entry.credit.saturating_sub(1);
                is_spent
            });
        }
        false
    }

    /// Evicts entries that have expired or exceed the capacity.
    pub(super) fn sweep(&mut self, now: Instant) {
        for _ in 0..EVICTION_STEPS_MAX.min(self.queue.len()) {
            let is_overfull = self.bytes > self.bytes_max;
            self.evict_next_if(|_, expires_at| is_overfull || expires_at < now);
        }
    }

    fn evict_next_if(&mut self, is_due: impl FnOnce(&mut Entry, Instant) -> bool) {
        let Some(id @ (_, expires_at)) = self.queue.pop_front() else { return };
        let Some(entry) = self.entries.get_mut(&id) else { return };
        // Evicting content that a core or a slow client still holds would free nothing.
        if is_due(entry, expires_at) && !entry.content.is_shared() {
            self.bytes -= entry.content.len() + ENTRY_BYTES;
            self.entries.remove(&id);
        } else {
            self.queue.push_back(id);
        }
    }

    pub(super) fn insert(&mut self, key: Key, content: Vec<u8>, expires_at: Instant) -> Option<Blob> {
        if let Some((newer, _)) = self.get(key, expires_at) {
            return Some(newer);
        }
        let content = self.make_room(content.len()).then(|| Blob::from(content))?;
        self.bytes += content.len() + ENTRY_BYTES;
        self.queue.push_back((key, expires_at));
        self.entries.insert((key, expires_at), Entry { content: content.clone(), credit: key.credit() - 1 });
        Some(content)
    }
}

/// A handle to the memory behind the [`FileCache`](super::FileCache) of each core.
#[derive(Clone, Debug, Default)]
pub struct FileStore(Arc<Mutex<Store>>);

impl FileStore {
    pub(super) fn lock(&self) -> MutexGuard<'_, Store> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn compress(
        &self,
        key: Key,
        file: Arc<File>,
        expires_at: Instant,
    ) -> Option<Arc<Compression>> {
        let mut store = self.lock();
        store.compressions.retain(|(_, compression)| compression.strong_count() > 0);
        if let Some((_, begun)) = store.compressions.iter().find(|(other, _)| *other == key) {
            return begun.upgrade();
        }
        if store.compressions.len() >= COMPRESSIONS_MAX || !store.make_room(key.file.size as usize) {
            return None;
        }
        let work =
            Arc::new(Compression { store: self.clone(), key, expires_at, file, result: OnceLock::new() });
        store.compressions.push((key, Arc::downgrade(&work)));
        Some(work)
    }
}

/// The compression of one file. The store reserves the file's size until it is done or dropped.
#[derive(Debug)]
pub struct Compression {
    store: FileStore,
    key: Key,
    expires_at: Instant,
    file: Arc<File>,
    result: OnceLock<Option<Blob>>,
}

impl Compression {
    /// Passes the encoding, the file and its size to `encode`, and caches the output. If another thread is already doing so, this call waits for it.
    pub fn run(&self, encode: impl FnOnce(Encoding, &mut dyn Read, u64) -> io::Result<Vec<u8>>) {
        self.result.get_or_init(|| {
            let size = self.key.file.size;
            let mut content =
                encode(self.key.encoding?, &mut Reader { file: &self.file, offset: 0 }.take(size), size)
                    .ok()?;
            content.shrink_to_fit();
            let is_unchanged = Identity::of(&self.file.metadata().ok()?) == self.key.file;
            let mut store = self.store.lock();
            store.compressions.retain(|(key, _)| *key != self.key);
            is_unchanged.then(|| store.insert(self.key, content, self.expires_at))?
        });
    }

    /// Returns the compressed form, unless [`run`](Self::run) has failed or the file has changed meanwhile.
    #[must_use]
    pub fn result(&self) -> Option<Blob> {
        self.result.get()?.clone()
    }
}

/// Reads a file without moving its shared position.
struct Reader<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for Reader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(into, self.offset).inspect(|length| self.offset += *length as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::WallTime;

    fn key(inode: u64, changed_nanos: u64) -> Key {
        Key { file: Identity { inode, changed_nanos, ..Identity::default() }, encoding: None }
    }

    #[test]
    fn content_counts_until_its_last_client_has_it() {
        let mut store = Store { bytes_max: 2 * (1000 + ENTRY_BYTES), ..Store::default() };
        let mut insert = |inode| store.insert(key(inode, 0), vec![0; 1000], Instant::ZERO);
        let [sent, _unsent] = [0, 1].map(|inode| insert(inode).unwrap());
        assert!(insert(2).is_none());
        drop(sent);
        assert!((2..10).all(|inode| insert(inode).is_some()));
        assert_eq!(store.entries.keys().map(|(key, _)| key.file.inode).collect::<Vec<_>>(), [1, 9]);
        assert_eq!(store.bytes, store.bytes_max);
        store.sweep(Instant::from_nanos(1));
        assert_eq!(store.bytes, store.bytes_max / 2);
    }

    #[test]
    fn a_file_is_not_cached_within_the_tick_of_its_last_change() {
        let now = Now { at: Instant::ZERO, wall: WallTime::from_millis(100_500) };
        let seconds =
            |changed_ms: u64| Some(key(1, changed_ms * 1_000_000).expiry(now)?.since(now.at).as_secs());
        assert_eq!(
            [100_501, 100_490, 100_400, 100_000, 1000].map(seconds),
            [None, None, Some(2), None, Some(600)]
        );
    }
}
