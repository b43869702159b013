//! Records of log formats 1 and 2. They contain the new values of keys instead of commands, so the result of a replay does not depend on
//! when it runs. A record is a sequence of entries. The reader checks each length before it uses it.
//!
//! A transaction is a command that changes keys of several cores. Each of those cores logs its part, with the transaction's ID and the
//! number of parts; [recovery](crate::log::legacy::recovery) decides whether all parts are present.

use dht_data::config::DATABASES;
use machine::{CoreId, WallTime};
use state::Slot;

/// The size of a bitmap of all slots, in bytes.
pub(super) const SLOT_BYTES: usize = 16_384 / 8;

/// A change to one key, or to all keys of some slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyChange<'a> {
    /// The key has this value and this expiry.
    Put { key: &'a [u8], value: &'a [u8], expiry: Option<WallTime> },
    /// An existing key has a new value and keeps its expiry.
    Value { key: &'a [u8], value: &'a [u8] },
    /// These bytes were written into the value at `offset`. For an append, the offset is the value's previous length.
    Patch { key: &'a [u8], offset: u64, bytes: &'a [u8] },
    /// The key has this expiry.
    Expiry { key: &'a [u8], expiry: Option<WallTime> },
    /// The key is removed.
    Del { key: &'a [u8] },
    /// All keys of these slots are removed.
    Flush(Slots<'a>),
    /// The keys in these slots are swapped with those of another database.
    Swap { with: u8, slots: Slots<'a> },
}

/// A bitmap of slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Slots<'a>(pub(super) &'a [u8]);

impl Slots<'_> {
    pub(crate) fn iter(self) -> impl Iterator<Item = Slot> {
        let bytes = self.0.to_vec();
        (0..16_384u16)
            .filter(move |slot| bytes[usize::from(slot / 8)] & (1 << (slot % 8)) != 0)
            .filter_map(Slot::new)
    }
}

/// Identifies a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::log) struct TransactionId {
    /// A random number that the coordinating core chose at startup.
    pub(crate) incarnation: u64,
    /// The coordinating core.
    pub(super) core: u16,
    /// The command's sequence number on that core.
    pub(super) command: u64,
}

/// An entry of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LogEntry<'a> {
    /// A key has changed.
    Change(KeyChange<'a>),
    /// A core's part of a transaction.
    Part {
        /// The transaction.
        id: TransactionId,
        /// The number of parts. Each is in the log of a different core.
        parts: u16,
        /// The core that wrote this part.
        at: CoreId,
        /// The entries of the part.
        entries: &'a [u8],
    },
    /// A recovery found this transaction incomplete and undid it.
    Undone(TransactionId),
    /// Marks the point at which a snapshot began, simultaneously on all cores.
    SnapshotPoint {
        /// The snapshot's number.
        number: u64,
        /// The core that wrote this entry.
        core: CoreId,
    },
    /// Marks the start of a snapshot.
    Snapshot {
        /// The snapshot's number.
        number: u64,
    },
}

pub(super) const PUT: u8 = 1;
pub(super) const VALUE: u8 = 2;
pub(super) const PATCH: u8 = 3;
pub(super) const EXPIRY: u8 = 4;
pub(super) const DEL: u8 = 5;
pub(super) const FLUSH: u8 = 6;
pub(super) const PART: u8 = 7;
pub(super) const SNAPSHOT_POINT: u8 = 8;
pub(super) const SNAPSHOT: u8 = 9;
pub(super) const UNDONE: u8 = 10;
/// Since format 2: selects the database for the rest of the record. A record starts in database 0, the only one in
/// format 1.
pub(super) const DATABASE: u8 = 11;
pub(super) const SWAP: u8 = 12;

/// The number that stands for all databases.
pub(super) const ALL_DATABASES: u8 = u8::MAX;

/// The size of a snapshot's first entry, in bytes.
pub(crate) const SNAPSHOT_HEAD: usize = 1 + 8;

/// Reads the entries of a record in format 1 or 2. Iteration stops at a malformed entry, after which
/// [`is_whole`](Self::is_whole) returns `false`.
#[derive(Debug)]
pub(super) struct LogReader<'a> {
    rest: &'a [u8],
    database: u8,
    is_whole: bool,
}

impl<'a> LogReader<'a> {
    /// Creates a reader for a record, a part of a snapshot, or the entries of a transaction's part.
    #[must_use]
    pub(super) fn new(record: &'a [u8]) -> Self {
        Self { rest: record, database: 0, is_whole: true }
    }

    /// Whether all entries so far were well-formed.
    #[must_use]
    pub(super) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// The database of the change that was read last, or `None` if that change applies to all databases.
    #[must_use]
    pub(super) fn database(&self) -> Option<u8> {
        (self.database != ALL_DATABASES).then_some(self.database)
    }

    /// Whether `bytes` is the first part of a snapshot.
    pub(crate) fn begins_snapshot(bytes: &[u8]) -> bool {
        bytes.first() == Some(&SNAPSHOT)
    }

    fn read(&mut self) -> Option<LogEntry<'a>> {
        let mut kind = self.read_u8()?;
        while kind == DATABASE {
            self.database =
                self.read_u8().filter(|number| *number < DATABASES || *number == ALL_DATABASES)?;
            kind = self.read_u8()?;
        }
        Some(match kind {
            PUT => {
                let (key, expiry, value) = (self.read_bytes()?, self.read_expiry()?, self.read_bytes()?);
                LogEntry::Change(KeyChange::Put { key, value, expiry })
            }
            VALUE => {
                LogEntry::Change(KeyChange::Value { key: self.read_bytes()?, value: self.read_bytes()? })
            }
            PATCH => {
                let (key, offset, bytes) = (self.read_bytes()?, self.read_u64()?, self.read_bytes()?);
                LogEntry::Change(KeyChange::Patch { key, offset, bytes })
            }
            EXPIRY => {
                LogEntry::Change(KeyChange::Expiry { key: self.read_bytes()?, expiry: self.read_expiry()? })
            }
            DEL => LogEntry::Change(KeyChange::Del { key: self.read_bytes()? }),
            FLUSH => LogEntry::Change(KeyChange::Flush(Slots(self.take(SLOT_BYTES)?))),
            SWAP => {
                let with = self.read_u8().filter(|number| *number < DATABASES)?;
                LogEntry::Change(KeyChange::Swap { with, slots: Slots(self.take(SLOT_BYTES)?) })
            }
            PART => {
                let (id, parts, at) = (self.read_id()?, self.read_u16()?, CoreId(self.read_u16()?));
                LogEntry::Part { id, parts, at, entries: self.read_bytes()? }
            }
            UNDONE => LogEntry::Undone(self.read_id()?),
            SNAPSHOT_POINT => {
                LogEntry::SnapshotPoint { number: self.read_u64()?, core: CoreId(self.read_u16()?) }
            }
            SNAPSHOT => LogEntry::Snapshot { number: self.read_u64()? },
            _ => return None,
        })
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn read_u8(&mut self) -> Option<u8> {
        self.array().map(|[byte]| byte)
    }

    fn read_id(&mut self) -> Option<TransactionId> {
        Some(TransactionId {
            incarnation: self.read_u64()?,
            core: self.read_u16()?,
            command: self.read_u64()?,
        })
    }

    fn read_u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    fn read_u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn read_bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.array().map(u32::from_le_bytes)?;
        self.take(length as usize)
    }

    fn read_expiry(&mut self) -> Option<Option<WallTime>> {
        self.read_u64().map(|micros| (micros != u64::MAX).then(|| WallTime::from_micros(micros)))
    }
}

impl<'a> Iterator for LogReader<'a> {
    type Item = LogEntry<'a>;

    fn next(&mut self) -> Option<LogEntry<'a>> {
        if self.rest.is_empty() || !self.is_whole {
            return None;
        }
        let entry = self.read();
        self.is_whole = entry.is_some();
        entry
    }
}
