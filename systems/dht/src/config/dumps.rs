//! The settings of *dumps*, the RDB files that a server in Redis's place keeps current. The service encodes a dump, and the program
//! stores it, because the service touches no files.

use core::fmt::{self, Debug, Display};
use core::ops::RangeInclusive;
use core::panic::{RefUnwindSafe, UnwindSafe};
use machine::WallTime;
use std::io;
use std::sync::Arc;

/// Where and when a server writes its dumps.
#[derive(Clone, Debug)]
pub struct DumpSettings {
    /// The program's side of a dump.
    pub directory: Arc<dyn DumpDirectory>,
    /// The intervals at start-up.
    pub intervals: SaveIntervals,
    /// Whether Redis would load the append-only files, so that each dump also replaces them.
    pub is_append_only: bool,
    /// If the log may have writes that the existing dump lacks, the time of that dump.
    pub outdated_since: Option<WallTime>,
    /// Whether the append-only files are known to have the data with which the server starts.
    pub has_current_append_only_files: bool,
    /// The paths that CONFIG GET reports.
    pub parameters: Vec<(&'static str, String)>,
}

/// The place where dumps are stored.
pub trait DumpDirectory: Debug + Send + Sync + RefUnwindSafe {
    /// Begins a dump under a temporary name. The service calls this method and [`DumpFile`] on a pool thread, for one dump at a time.
    fn create(self: Arc<Self>, plan: DumpPlan) -> io::Result<Box<dyn DumpFile>>;

    /// Appends Redis's commands to the append-only files. The commands continue every dump whose number is in `dumps`, so they are also
    /// kept for such a dump if it is still being written. Returns `None` if the files do not have the commands.
    ///
    /// The service calls this method on a pool thread, possibly while another one writes a dump.
    ///
    /// # Errors
    /// After an error, nothing more is appended to these files.
    fn append(&self, commands: &[u8], dumps: RangeInclusive<u64>) -> io::Result<Option<AppendOnlySizes>>;

    /// Returns the choice of `shutdown-on-sigterm` or `shutdown-on-sigint` for the signal that has stopped the server, if it makes one.
    fn saves_at_signal(&self) -> Option<bool>;

    /// Notes that the stop needs a dump, so that the program fails unless one is committed.
    fn expect_last_dump(&self);
}

/// The sizes of the append-only files, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct AppendOnlySizes {
    /// The size after the last rewrite.
    pub rewritten: u64,
    /// The size with the commands that have been appended since.
    pub current: u64,
}

/// An unfinished dump. Dropping it keeps the previous dump.
pub trait DumpFile: Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Appends the next bytes of the RDB file, which hold `data_bytes` bytes of uncompressed keys.
    fn write(&mut self, bytes: &[u8], data_bytes: usize) -> io::Result<()>;

    /// Replaces written bytes, beginning `distance` bytes before the end of the file.
    fn overwrite(&mut self, distance: u64, bytes: &[u8]) -> io::Result<()>;

    /// Whether the dump would also fit without compression.
    fn has_ample_room(&self) -> bool;

    /// Replaces the previous dump atomically and durably.
    fn commit(self: Box<Self>) -> io::Result<()>;
}

/// The circumstances of one dump.
#[derive(Clone, Copy, Debug, Default)]
pub struct DumpPlan {
    /// A later dump of this process has a greater number.
    pub number: u64,
    /// The place in the log whose state the dump has. A replicated node has none.
    pub mark: Option<LogMark>,
    /// The process exits after this dump.
    pub is_last: bool,
    /// This is the dump of SHUTDOWN SAVE, which the last dump follows if it succeeds.
    pub precedes_stop: bool,
    /// The dump replaces the append-only files.
    pub is_append_only: bool,
    /// Only the append-only files are replaced, because Redis would not write the RDB file now.
    pub keeps_rdb_file: bool,
    /// The dump is a rewrite that no client has requested.
    pub is_automatic_rewrite: bool,
    /// The node follows a Redis server, which may be running in the same directory.
    pub follows_primary: bool,
}

/// A place in the log of an unreplicated node. Unlike a position in the log's files, it does not depend on the number of cores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogMark {
    /// The number of the preceding snapshot, or 0.
    pub snapshot: u64,
    /// The bytes of effects since that snapshot.
    pub bytes: u64,
}

/// The setting `save`. For each pair of seconds and changes, a dump is due once both have accumulated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SaveIntervals(Vec<[u64; 2]>);

impl SaveIntervals {
    /// Parses pairs of numbers, such as `3600 1 300 100`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let words = text.split([' ', ',']).filter(|word| !word.is_empty());
        let numbers: Vec<u64> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
        let (pairs, rest) = numbers.as_chunks();
        rest.is_empty().then(|| Self(pairs.to_vec()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns how many seconds after the last dump the next one is due, with this many unsaved changes.
    pub(crate) fn seconds_for(&self, unsaved: u64) -> Option<u64> {
        self.0.iter().filter(|[_, changes]| unsaved >= *changes).map(|[seconds, _]| *seconds.max(&1)).min()
    }
}

impl Display for SaveIntervals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.as_flattened().iter().map(u64::to_string).collect::<Vec<_>>().join(" "))
    }
}
