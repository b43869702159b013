//! Keeps the contents of small files, and the compressed forms of larger ones, in a bounded amount of memory.
//!
//! The cache knows no paths. Each request opens its file, and only then asks for the content of that inode with that change time. Links,
//! permissions and guards therefore work as they do without the cache, and nothing has to be invalidated.
//!
//! A hit takes no lock and writes to nothing that another core uses. A core *leases* content from the common [`FileStore`], and finds it in
//! its own table until the next [`sweep`](FileCache::sweep).

use super::conditions::FileResponse;
use super::store::{Compression, FileStore, Key};
use crate::encoding::Encoding;
use machine::blob::BLOB_MIN;
use machine::{Blob, Instant, Now};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// A core reads or copies at most this much in one step, so a larger file is not kept uncompressed.
const STEP_BYTES_MAX: usize = 256 * 1024;
/// A larger file is not kept compressed, because its first visitors wait until all of it is compressed.
const SOURCE_BYTES_MAX: usize = 16 << 20;
/// A core asks the store each time for further files. The leases of a core take less than 1 MB.
const LEASES_MAX: usize = 4096;
/// One of this many parts of the capacity is divided among the cores, for their own copies.
const CAPACITY_PARTS: usize = 4;

/// A whole body. Clones share only a reference count that belongs to one core.
#[derive(Clone, Debug)]
pub struct Content {
    bytes: Arc<Blob>,
    /// Whether the blob, and so its reference count, belongs to that core too.
    is_own: bool,
}

impl From<Blob> for Content {
    fn from(stored: Blob) -> Self {
        Self { bytes: stored.into(), is_own: false }
    }
}

impl Content {
    /// Returns the body.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns a range as a blob, unless the caller should copy it.
    #[must_use]
    pub fn blob(&self, range: Range<usize>) -> Option<Blob> {
        (self.is_own && range.len() >= BLOB_MIN).then(|| self.bytes.slice(range))
    }
}

/// One core's cache.
#[derive(Debug, Default)]
pub struct FileCache {
    store: FileStore,
    /// The capacity over all cores.
    bytes_max: usize,
    /// The instant is the expiry.
    leases: BTreeMap<Key, (Content, Instant)>,
    /// The core's own copies, which it can send as blobs. Each counts until its last client has it.
    copies: Vec<Blob>,
    copied_bytes: usize,
    copied_bytes_max: usize,
    /// Whether the store has refused a file since the last sweep. Further files would be read in vain.
    is_full: bool,
}

impl FileCache {
    /// Creates a cache without capacity.
    #[must_use]
    pub fn new(store: FileStore) -> Self {
        Self { store, ..Self::default() }
    }

    /// Sets the capacity in bytes over all cores. The following sweeps free any excess.
    pub fn resize(&mut self, bytes_max: usize, cores: usize) {
        self.bytes_max = bytes_max;
        self.copied_bytes_max = bytes_max / CAPACITY_PARTS / cores;
        self.store.lock().bytes_max = bytes_max - bytes_max / CAPACITY_PARTS;
    }

    /// Ends all leases and frees expired content. Call it every few seconds, because the store cannot evict leased content.
    pub fn sweep(&mut self, now: Instant) {
        self.leases.clear();
        self.copies.retain(Blob::is_shared);
        self.copied_bytes = self.copies.iter().map(|copy| copy.len()).sum();
        self.is_full = false;
        self.store.lock().sweep(now);
    }

    /// Returns the bytes that this core uses, with or without those of the store.
    #[must_use]
    pub fn bytes(&self, includes_store: bool) -> usize {
        self.copied_bytes + if includes_store { self.store.lock().bytes } else { 0 }
    }

    /// Returns the body of a response with status 200, if it is cached in this encoding.
    pub fn get(
        &mut self,
        response: &FileResponse,
        encoding: Option<Encoding>,
        now: Instant,
    ) -> Option<Content> {
        self.find(self.key_of(response, encoding)?, now)
    }

    fn find(&mut self, key: Key, now: Instant) -> Option<Content> {
        if let Some((content, _)) = self.leases.get(&key).filter(|(_, expires_at)| now <= *expires_at) {
            return Some(content.clone());
        }
        let (stored, expires_at) = self.store.lock().get(key, now)?;
        if self.leases.len() >= LEASES_MAX {
            return Some(stored.into());
        }
        let content = self.copy(&stored).unwrap_or_else(|| stored.into());
        self.leases.insert(key, (content.clone(), expires_at));
        Some(content)
    }

    fn copy(&mut self, stored: &[u8]) -> Option<Content> {
        let room = self.copied_bytes_max.saturating_sub(self.copied_bytes).min(STEP_BYTES_MAX);
        let copy = (BLOB_MIN..=room).contains(&stored.len()).then(|| Blob::from(stored.to_vec()))?;
        self.copied_bytes += copy.len();
        self.copies.push(copy.clone());
        Some(Content { bytes: copy.into(), is_own: true })
    }

    /// Caches and returns the body of a response, if the file is small and can be read without waiting.
    pub fn load(&mut self, response: &mut FileResponse, now: Now) -> Option<Content> {
        if self.is_full {
            return None;
        }
        let key = self.key_of(response, None)?;
        let expires_at = key.expiry(now)?;
        let mut bytes = vec![0; response.size as usize];
        // A concurrent write changes the file's identity, so later requests do not find this entry.
        if !response.body.read_cached(&mut bytes, 0, now.at) {
            return None;
        }
        let stored = self.store.lock().insert(key, bytes, expires_at);
        self.is_full = stored.is_none();
        stored.map(Content::from)
    }

    /// Returns the work that caches a compressed form, which another request may have begun. Returns `None` if it cannot be cached now.
    #[must_use]
    pub fn compress(
        &self,
        response: &FileResponse,
        encoding: Encoding,
        now: Now,
    ) -> Option<Arc<Compression>> {
        let key = self.key_of(response, Some(encoding))?;
        self.store.compress(key, response.body.file.clone(), key.expiry(now)?)
    }

    fn key_of(&self, response: &FileResponse, encoding: Option<Encoding>) -> Option<Key> {
        let size_max = if encoding.is_some() { SOURCE_BYTES_MAX } else { STEP_BYTES_MAX };
        let fits = (1..=size_max.min(self.bytes_max / 2) as u64).contains(&response.size);
        // NFS and FUSE take change times from another clock, or have none.
        (fits && response.status == 200 && response.body.is_local())
            .then_some(Key { file: response.body.identity, encoding })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::opening::Identity;

    #[test]
    fn hits_need_no_store_and_copies_count_until_they_are_sent() {
        let now = Instant::ZERO;
        let mut cache = FileCache::default();
        cache.resize(64 * CAPACITY_PARTS * BLOB_MIN, 64);
        let keys =
            [1, 2].map(|inode| Key { file: Identity { inode, ..Identity::default() }, encoding: None });
        let [first, second] = keys.map(|key| {
            cache.store.lock().insert(key, vec![0; BLOB_MIN], now);
            cache.find(key, now).unwrap().blob(0..BLOB_MIN)
        });
        assert!(first.is_some() && second.is_none());
        cache.store = FileStore::default();
        assert!(keys.iter().all(|key| cache.find(*key, now).is_some()));
        assert!(cache.find(keys[0], Instant::from_nanos(1)).is_none());
        cache.sweep(now);
        assert_eq!(cache.bytes(false), BLOB_MIN);
        drop(first);
        cache.sweep(now);
        assert_eq!(cache.bytes(false), 0);
    }
}
