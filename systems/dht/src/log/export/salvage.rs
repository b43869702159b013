//! The parts of `dht salvage` that need the store: ending the replay before a flush, and encoding the keys as a snapshot.

use super::Restored;
use crate::log::flushes::{Flush, Flushes};
use crate::log::import::{Loaded, LoadedLibrary, SnapshotWriter};

impl Restored {
    /// Returns an empty node that lists the flushes in its log. It ignores the flush with the number `stop_before`, counting from 1, and
    /// everything after that flush.
    #[must_use]
    pub fn listing_flushes(stop_before: Option<usize>) -> Self {
        let mut restored = Self::default();
        restored.loader.flushes = Some(Flushes { stop_before, ..Flushes::default() });
        restored
    }

    /// Returns the replayed flushes, oldest first. Call this only after [`end`](Self::end).
    #[must_use]
    pub fn flushes(&self) -> &[Flush] {
        &self.flushes.replayed
    }

    /// Whether the replay has reached the chosen flush. Call this only after [`end`](Self::end).
    #[must_use]
    pub fn has_stopped_at_flush(&self) -> bool {
        self.flushes.has_stopped
    }

    /// Passes the keys and function libraries to `write`, as the parts of a snapshot.
    ///
    /// # Errors
    /// The first error of `write`.
    pub fn write_snapshot<E>(&self, mut write: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let mut result = Ok(());
        let mut write_part = |part: &[u8]| {
            if result.is_ok() {
                result = write(part);
            }
        };
        let mut writer = SnapshotWriter::default();
        for library in self.store[0].programs.libraries.iter() {
            writer.add_library(&LoadedLibrary(library.clone()));
        }
        self.each_entry(|database, entry| {
            if let Loaded::Key(key) = Loaded::of(database.into(), *entry, None) {
                writer.add(&key, &mut write_part);
            }
            true
        });
        writer.flush(write_part);
        result
    }
}
