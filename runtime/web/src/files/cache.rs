//! Keeps the contents of small files, and the compressed forms of larger ones, in a bounded amount of memory.
//!
//! The cache knows no paths. Each request opens its file, and only then asks for the content of that inode with that change time. Links,
//! permissions and guards therefore work as they do without the cache, and nothing has to be invalidated.
//!
//! Change times have a coarse clock, so a second write within one tick would go unnoticed. A file is therefore not cached until its tick is
//! over. Entries also expire, because a write through `mmap`, or the rest of a slow `write`, does not update the change time.
//!
//! All cores share one cache, so that neither its size nor the work of compression grows with their number. No I/O or compression happens
//! under the lock.

use super::conditions::FileResponse;
use super::opening::Identity;
use crate::encoding::Encoding;
use machine::{Blob, Instant, Now};
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockWriteGuard, Weak};
use std::time::Duration;

/// A larger file is not kept uncompressed, because a core reads it in one step.
const PLAIN_BYTES_MAX: u64 = 256 * 1024;
/// A larger file is not kept compressed, because its first visitors wait until all of it is compressed.
const SOURCE_BYTES_MAX: u64 = 16 << 20;
/// The approximate memory of an entry without its content.
const ENTRY_BYTES: usize = 320;
/// The number of files that are compressed at a time. Each takes an encoder and a thread.
const COMPRESSIONS_MAX: usize = 4;
/// One insertion examines at most this many entries. If that frees too little, the file is not cached this time.
const EVICTION_STEPS_MAX: usize = 1024;
/// Twice the longest tick of the kernel's clock for files.
const TICK: Duration = Duration::from_millis(20);
/// The same for a file system that stores only seconds.
const COARSE_TICK: Duration = Duration::from_secs(2);
/// An entry lives for this multiple of its file's age, so a file that was still being written is soon read again.
const LIFETIME_PER_AGE: u32 = 20;
const LIFETIME_MAX: Duration = Duration::from_secs(600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    file: Identity,
    encoding: Option<Encoding>,
}

impl Key {
    /// Returns the rounds of eviction that an entry survives after a hit. A compressed form costs more to restore.
    fn credit(self) -> u8 {
        if self.encoding.is_some() { 4 } else { 1 }
    }

    /// Returns `None` if the file has changed too recently to be cached.
    fn expiry(self, now: Now) -> Option<Instant> {
        let changed = Duration::from_nanos(self.file.changed_nanos);
        let age = Duration::from_micros(now.wall.micros()).checked_sub(changed)?;
        let tick = if changed.subsec_nanos() == 0 { COARSE_TICK } else { TICK };
        (age >= tick).then(|| now.at + LIFETIME_MAX.min(age.saturating_mul(LIFETIME_PER_AGE)))
    }
}

#[derive(Debug)]
struct Entry {
    content: Blob,
    expires_at: Instant,
    credit: AtomicU8,
}

/// The entries, which are evicted by the CLOCK algorithm.
#[derive(Debug, Default)]
struct Store {
    bytes_max: usize,
    bytes: usize,
    entries: BTreeMap<Key, Arc<Entry>>,
    /// This also has the entries that were replaced in `entries`. They count until they are evicted.
    queue: VecDeque<(Key, Arc<Entry>)>,
    compressions: Vec<(Key, Weak<Compression>)>,
}

impl Store {
    /// Evicts entries until `bytes` more fit, and returns whether they do.
    fn make_room(&mut self, bytes: usize) -> bool {
        self.compressions.retain(|(_, compression)| compression.strong_count() > 0);
        let reserved: usize = self.compressions.iter().map(|(key, _)| key.file.size as usize).sum();
        let Some(target) = self.bytes_max.checked_sub(reserved + bytes + ENTRY_BYTES) else { return false };
        for _ in 0..EVICTION_STEPS_MAX {
            if self.bytes <= target {
                return true;
            }
            self.evict_or_age();
        }
        false
    }

    fn evict_or_age(&mut self) {
        let Some((key, entry)) = self.queue.pop_front() else { return };
        let credit = entry.credit.load(Relaxed);
        // Evicting content that a slow client still holds would free nothing.
        if credit > 0 || entry.content.is_shared() {
            entry.credit.store(credit.saturating_sub(1), Relaxed);
            return self.queue.push_back((key, entry));
        }
        self.bytes -= entry.content.len() + ENTRY_BYTES;
        if self.entries.get(&key).is_some_and(|current| Arc::ptr_eq(current, &entry)) {
            self.entries.remove(&key);
        }
    }

    fn insert(&mut self, key: Key, content: Vec<u8>, expires_at: Instant) -> Option<Blob> {
        let content = self.make_room(content.len()).then(|| Blob::from(content))?;
        self.bytes += content.len() + ENTRY_BYTES;
        let entry =
            Arc::new(Entry { content: content.clone(), expires_at, credit: (key.credit() - 1).into() });
        self.queue.push_back((key, entry.clone()));
        self.entries.insert(key, entry);
        Some(content)
    }
}

/// A handle to a cache. The default cache has no capacity.
#[derive(Clone, Debug, Default)]
pub struct FileCache(Arc<RwLock<Store>>);

impl FileCache {
    /// Sets the capacity in bytes. A change drops all content that is not being sent.
    pub fn resize(&self, bytes_max: usize) {
        let mut store = self.write();
        if core::mem::replace(&mut store.bytes_max, bytes_max) != bytes_max {
            store.entries.clear();
            store.queue.retain(|(_, entry)| entry.content.is_shared());
            store.bytes = store.queue.iter().map(|(_, entry)| entry.content.len() + ENTRY_BYTES).sum();
        }
    }

    /// Returns the bytes in use.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.read(|store| store.bytes)
    }

    fn read<T>(&self, read: impl FnOnce(&Store) -> T) -> T {
        read(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn write(&self) -> RwLockWriteGuard<'_, Store> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the body of a response with status 200, if it is cached in this encoding.
    #[must_use]
    pub fn get(&self, response: &FileResponse, encoding: Option<Encoding>, now: Instant) -> Option<Blob> {
        let key = key_of(response, encoding)?;
        self.read(|store| {
            let entry = store.entries.get(&key).filter(|entry| now < entry.expires_at)?;
            entry.credit.store(key.credit(), Relaxed);
            Some(entry.content.clone())
        })
    }

    /// Returns the key and the expiry for a new entry. No file may take more than half of the cache.
    fn admit(&self, response: &FileResponse, encoding: Option<Encoding>, now: Now) -> Option<(Key, Instant)> {
        let key = key_of(response, encoding)?;
        let fits = self.read(|store| response.size as usize <= store.bytes_max / 2);
        fits.then_some(key).zip(key.expiry(now))
    }

    /// Caches and returns the body of a response, if the file is small and can be read without waiting.
    pub fn load(&self, response: &mut FileResponse, now: Now) -> Option<Blob> {
        let (key, expires_at) = self.admit(response, None, now)?;
        let mut content = vec![0; response.size as usize];
        // A concurrent write changes the file's identity, so later requests do not find this entry.
        let is_read = response.body.read_cached(&mut content, 0, now.at);
        is_read.then(|| self.write().insert(key, content, expires_at))?
    }

    /// Returns the work that caches a compressed form, which another request may have begun. Returns `None` if it cannot be cached now.
    #[must_use]
    pub fn compress(
        &self,
        response: &FileResponse,
        encoding: Encoding,
        now: Now,
    ) -> Option<Arc<Compression>> {
        let (key, expires_at) = self.admit(response, Some(encoding), now)?;
        let mut store = self.write();
        store.compressions.retain(|(_, compression)| compression.strong_count() > 0);
        if let Some((_, begun)) = store.compressions.iter().find(|(other, _)| *other == key) {
            return begun.upgrade();
        }
        if store.compressions.len() >= COMPRESSIONS_MAX || !store.make_room(response.size as usize) {
            return None;
        }
        let file = response.body.file.clone();
        let work =
            Arc::new(Compression { cache: self.clone(), key, expires_at, file, result: OnceLock::new() });
        store.compressions.push((key, Arc::downgrade(&work)));
        Some(work)
    }
}

fn key_of(response: &FileResponse, encoding: Option<Encoding>) -> Option<Key> {
    let size_max = if encoding.is_some() { SOURCE_BYTES_MAX } else { PLAIN_BYTES_MAX };
    // NFS and FUSE take change times from another clock, or have none.
    let is_cacheable =
        response.status == 200 && response.body.is_local() && (1..=size_max).contains(&response.size);
    is_cacheable.then_some(Key { file: response.body.identity, encoding })
}

/// The compression of one file. The cache reserves the file's size until it is done or dropped.
#[derive(Debug)]
pub struct Compression {
    cache: FileCache,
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
            let mut store = self.cache.write();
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
        let [replaced, _current] = [1, 1].map(|inode| insert(inode).unwrap());
        assert!(insert(2).is_none());
        drop(replaced);
        assert!((2..10).all(|inode| insert(inode).is_some()));
        assert_eq!(store.entries.keys().map(|key| key.file.inode).collect::<Vec<_>>(), [1, 9]);
        assert_eq!(store.bytes, store.bytes_max);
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
