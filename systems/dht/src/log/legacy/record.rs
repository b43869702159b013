//! Records of formats 1 and 2. They contain the new values of keys and not the commands, so that replaying them gives
//! the same table at any time. A record is a sequence of entries. The reader checks each length before it uses it.
//!
//! A transaction is a command that changes keys of several cores. Each of them logs its part, with the same id and the
//! number of parts; [recovery](crate::log::legacy::recovery) decides whether all of them are there.

use crate::config::DATABASES;
use machine::{CoreId, WallTime};
use state::Slot;

/// The number of slots, as bytes of one bit each.
pub(super) const SLOT_BYTES: usize = 16_384 / 8;

/// A change to one key, or to all keys of some slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyChange<'a> {
    /// The key has this value and this expiry.
    Put { key: &'a [u8], value: &'a [u8], expiry: Option<WallTime> },
    /// The key, which existed, has another value and the same expiry.
    Value { key: &'a [u8], value: &'a [u8] },
    /// These bytes were written into its value from an offset on, which is the value's length where they were appended.
    Patch { key: &'a [u8], offset: u64, bytes: &'a [u8] },
    /// The key has this expiry.
    Expiry { key: &'a [u8], expiry: Option<WallTime> },
    /// The key is removed.
    Del { key: &'a [u8] },
    /// All keys of these slots are removed.
    Flush(Slots<'a>),
    /// The keys of these slots are exchanged with those that another database has there.
    Swap { with: u8, slots: Slots<'a> },
}

/// Slots, a bit for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slots<'a>(pub(super) &'a [u8]);

impl Slots<'_> {
    pub(crate) fn iter(self) -> impl Iterator<Item = Slot> {
        let bytes = self.0.to_vec();
        (0..16_384u16)
            .filter(move |slot| bytes[usize::from(slot / 8)] & (1 << (slot % 8)) != 0)
            .filter_map(Slot::new)
    }
}

/// Which transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionId {
    /// A number that the coordinating core drew when it started.
    pub incarnation: u64,
    /// That core.
    pub core: u16,
    /// The command, as that core numbers it.
    pub command: u64,
}

/// An entry of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEntry<'a> {
    /// A key has changed.
    Change(KeyChange<'a>),
    /// A core's part of a transaction.
    Part {
        /// Which.
        id: TransactionId,
        /// How many parts there are, each in the log of another core.
        parts: u16,
        /// Whose log this is.
        at: CoreId,
        /// The entries of the part.
        entries: &'a [u8],
    },
    /// A recovery found this transaction incomplete and undid it.
    Undone(TransactionId),
    /// A snapshot with this number began here, on all cores at one moment.
    SnapshotPoint {
        /// Its number.
        number: u64,
        /// Whose log this is.
        core: CoreId,
    },
    /// Marks the start of a snapshot.
    Snapshot {
        /// Its number.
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
/// Version 2: what follows in the record concerns this database. A record begins with 0, the only one of version 1.
pub(super) const DATABASE: u8 = 11;
pub(super) const SWAP: u8 = 12;

/// The number that stands for all databases.
pub(super) const ALL_DATABASES: u8 = u8::MAX;

/// Bytes of the entry that a snapshot begins with.
pub(crate) const SNAPSHOT_HEAD: usize = 1 + 8;

/// Reads the entries of a record of format 1 or 2. It ends at what is no entry, and [`is_whole`](Self::is_whole) is false then.
#[derive(Debug)]
pub struct LogReader<'a> {
    rest: &'a [u8],
    database: u8,
    is_whole: bool,
}

impl<'a> LogReader<'a> {
    /// Of a record, a part of a snapshot, or the entries of a transaction's part.
    #[must_use]
    pub fn new(record: &'a [u8]) -> Self {
        Self { rest: record, database: 0, is_whole: true }
    }

    /// Whether everything so far was an entry.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// The database of the last change, or None for all of them.
    #[must_use]
    pub fn database(&self) -> Option<u8> {
        (self.database != ALL_DATABASES).then_some(self.database)
    }

    /// Whether a snapshot begins with these bytes.
    pub(crate) fn begins_snapshot(bytes: &[u8]) -> bool {
        bytes.first() == Some(&SNAPSHOT)
    }

    fn read(&mut self) -> Option<LogEntry<'a>> {
        let mut kind = self.byte()?;
        while kind == DATABASE {
            self.database = self.byte().filter(|number| *number < DATABASES || *number == ALL_DATABASES)?;
            kind = self.byte()?;
        }
        Some(match kind {
            PUT => {
                let (key, expiry, value) = (self.text()?, self.time()?, self.text()?);
                LogEntry::Change(KeyChange::Put { key, value, expiry })
            }
            VALUE => LogEntry::Change(KeyChange::Value { key: self.text()?, value: self.text()? }),
            PATCH => {
                let (key, offset, bytes) = (self.text()?, self.number()?, self.text()?);
                LogEntry::Change(KeyChange::Patch { key, offset, bytes })
            }
            EXPIRY => LogEntry::Change(KeyChange::Expiry { key: self.text()?, expiry: self.time()? }),
            DEL => LogEntry::Change(KeyChange::Del { key: self.text()? }),
            FLUSH => LogEntry::Change(KeyChange::Flush(Slots(self.take(SLOT_BYTES)?))),
            SWAP => {
                let with = self.byte().filter(|number| *number < DATABASES)?;
                LogEntry::Change(KeyChange::Swap { with, slots: Slots(self.take(SLOT_BYTES)?) })
            }
            PART => {
                let (id, parts, at) = (self.id()?, self.half()?, CoreId(self.half()?));
                LogEntry::Part { id, parts, at, entries: self.text()? }
            }
            UNDONE => LogEntry::Undone(self.id()?),
            SNAPSHOT_POINT => LogEntry::SnapshotPoint { number: self.number()?, core: CoreId(self.half()?) },
            SNAPSHOT => LogEntry::Snapshot { number: self.number()? },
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

    fn byte(&mut self) -> Option<u8> {
        self.array().map(|[byte]| byte)
    }

    fn id(&mut self) -> Option<TransactionId> {
        Some(TransactionId { incarnation: self.number()?, core: self.half()?, command: self.number()? })
    }

    fn half(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    fn number(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn text(&mut self) -> Option<&'a [u8]> {
        let length = self.array().map(u32::from_le_bytes)?;
        self.take(length as usize)
    }

    fn time(&mut self) -> Option<Option<WallTime>> {
        self.number().map(|micros| (micros != u64::MAX).then(|| WallTime::from_micros(micros)))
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
