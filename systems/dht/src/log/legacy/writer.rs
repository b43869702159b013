//! Writes records of format 2, so that tests can check how they are read.

use crate::log::legacy::record::*;
use machine::{CoreId, WallTime};
use state::Slot;

/// The size in bytes of the header of a `PART` entry, which holds one core's part of a transaction.
const PART_HEAD: usize = 1 + 8 + 2 + 8 + 2 + 2 + 4;

/// Writes entries.
#[derive(Debug, Default)]
pub(crate) struct LogWriter {
    pub(super) bytes: Vec<u8>,
    /// The database that the next changes apply to.
    database: u8,
    /// The offset of the current part, and the database that was selected before it.
    part: Option<(usize, u8)>,
}

impl LogWriter {
    pub(crate) fn change(&mut self, database: u8, change: &KeyChange<'_>) {
        if database != self.database {
            self.database = database;
            self.bytes.extend_from_slice(&[DATABASE, database]);
        }
        match *change {
            KeyChange::Put { key, value, expiry } => {
                self.write_head(PUT, key);
                self.write_expiry(expiry);
                self.write_bytes(value);
            }
            KeyChange::Value { key, value } => {
                self.write_head(VALUE, key);
                self.write_bytes(value);
            }
            KeyChange::Patch { key, offset, bytes } => {
                self.write_head(PATCH, key);
                self.write_u64(offset);
                self.write_bytes(bytes);
            }
            KeyChange::Expiry { key, expiry } => {
                self.write_head(EXPIRY, key);
                self.write_expiry(expiry);
            }
            KeyChange::Del { key } => self.write_head(DEL, key),
            KeyChange::Flush(Slots(bits)) => {
                self.bytes.push(FLUSH);
                self.bytes.extend_from_slice(bits);
            }
            KeyChange::Swap { with, slots: Slots(bits) } => {
                self.bytes.extend_from_slice(&[SWAP, with]);
                self.bytes.extend_from_slice(bits);
            }
        }
    }

    /// Writes an entry that removes the keys in these slots from one database, or from all.
    pub(crate) fn flush(&mut self, database: Option<u8>, slots: impl Iterator<Item = Slot>) {
        self.change(database.unwrap_or(ALL_DATABASES), &KeyChange::Flush(Slots(&slot_bits(slots))));
    }

    /// Writes an entry that swaps the keys in these slots between two databases.
    pub(crate) fn swap(&mut self, one: u8, other: u8, slots: impl Iterator<Item = Slot>) {
        self.change(one, &KeyChange::Swap { with: other, slots: Slots(&slot_bits(slots)) });
    }

    /// Begins a part of a transaction, which lasts until [`end_part`](Self::end_part).
    pub(crate) fn begin_part(&mut self, id: TransactionId, parts: u16, at: CoreId) {
        self.part = Some((self.bytes.len(), core::mem::take(&mut self.database)));
        self.bytes.push(PART);
        self.write_id(id);
        self.bytes.extend_from_slice(&parts.to_le_bytes());
        self.bytes.extend_from_slice(&at.0.to_le_bytes());
        self.bytes.extend_from_slice(&[0; 4]);
    }

    pub(crate) fn end_part(&mut self) {
        let Some((begin, database)) = self.part.take() else { return };
        self.database = database;
        let entries = begin + PART_HEAD;
        let length = (self.bytes.len() - entries) as u32;
        self.bytes[entries - 4..entries].copy_from_slice(&length.to_le_bytes());
    }

    pub(crate) fn undone(&mut self, id: TransactionId) {
        self.bytes.push(UNDONE);
        self.write_id(id);
    }

    pub(crate) fn begin_snapshot(&mut self, number: u64, core: CoreId) {
        self.bytes.push(SNAPSHOT_POINT);
        self.write_u64(number);
        self.bytes.extend_from_slice(&core.0.to_le_bytes());
        self.database = 0;
    }

    /// Writes the first entry of a snapshot.
    pub(crate) fn snapshot(&mut self, number: u64) {
        self.bytes.push(SNAPSHOT);
        self.write_u64(number);
    }

    fn write_head(&mut self, kind: u8, key: &[u8]) {
        self.bytes.push(kind);
        self.write_bytes(key);
    }

    fn write_bytes(&mut self, text: &[u8]) {
        self.bytes.extend_from_slice(&(text.len() as u32).to_le_bytes());
        self.bytes.extend_from_slice(text);
    }

    fn write_id(&mut self, id: TransactionId) {
        self.write_u64(id.incarnation);
        self.bytes.extend_from_slice(&id.core.to_le_bytes());
        self.write_u64(id.command);
    }

    fn write_u64(&mut self, number: u64) {
        self.bytes.extend_from_slice(&number.to_le_bytes());
    }

    /// Writes an expiry in microseconds, or `u64::MAX` for none.
    fn write_expiry(&mut self, expiry: Option<WallTime>) {
        self.write_u64(expiry.map_or(u64::MAX, WallTime::micros));
    }
}

fn slot_bits(slots: impl Iterator<Item = Slot>) -> [u8; SLOT_BYTES] {
    let mut bits = [0; SLOT_BYTES];
    for slot in slots {
        bits[usize::from(slot.number() / 8)] |= 1 << (slot.number() % 8);
    }
    bits
}

mod tests {
    use super::*;

    fn all() -> LogWriter {
        let mut entries = LogWriter::default();
        let expiry = Some(WallTime::from_micros(77));
        entries.change(0, &KeyChange::Put { key: b"k", value: b"value", expiry });
        entries.change(0, &KeyChange::Put { key: b"", value: b"", expiry: None });
        entries.change(0, &KeyChange::Value { key: b"k", value: b"v" });
        entries.begin_part(TransactionId { incarnation: 1, core: 2, command: 3 }, 4, CoreId(5));
        entries.change(0, &KeyChange::Patch { key: b"k", offset: 9, bytes: b"x" });
        entries.change(0, &KeyChange::Expiry { key: b"k", expiry: None });
        entries.end_part();
        entries.change(0, &KeyChange::Del { key: b"k" });
        entries.flush(Some(3), [0, 7, 8, 16_383].into_iter().filter_map(Slot::new));
        entries.swap(3, 0, [5].into_iter().filter_map(Slot::new));
        entries.begin_snapshot(5, CoreId(1));
        entries.undone(TransactionId { incarnation: 4, core: 5, command: 6 });
        entries.snapshot(6);
        entries
    }

    #[test]
    fn entries_round_trip() {
        let entries = all();
        let mut reader = LogReader::new(&entries.bytes);
        let (mut read, mut databases) = (Vec::new(), Vec::new());
        while let Some(entry) = reader.next() {
            read.push(entry);
            databases.push(reader.database());
        }
        assert!(reader.is_whole());
        assert_eq!(databases, [0, 0, 0, 0, 0, 3, 3, 3, 3, 3].map(Some));
        let LogEntry::Part { id, parts: 4, at: CoreId(5), entries: inside } = &read[3] else {
            panic!("{read:?}")
        };
        assert_eq!(*id, TransactionId { incarnation: 1, core: 2, command: 3 });
        assert_eq!(LogReader::new(inside).count(), 2);
        let LogEntry::Change(KeyChange::Flush(slots)) = &read[5] else { panic!("{read:?}") };
        assert_eq!(slots.iter().map(Slot::number).collect::<Vec<_>>(), [0, 7, 8, 16_383]);
        assert_eq!(read[9], LogEntry::Snapshot { number: 6 });
    }

    #[test]
    fn a_truncated_record_yields_a_prefix_of_its_entries() {
        let entries = all();
        let whole: Vec<LogEntry<'_>> = LogReader::new(&entries.bytes).collect();
        for cut in 0..entries.bytes.len() {
            let mut reader = LogReader::new(&entries.bytes[..cut]);
            let read: Vec<LogEntry<'_>> = reader.by_ref().collect();
            assert_eq!(read, whole[..read.len()], "cut at {cut}");
            assert!(read.len() < whole.len());
        }
    }

    #[test]
    fn corrupt_records_are_read_without_panicking() {
        let entries = all();
        for byte in 0..entries.bytes.len().min(200) {
            for value in [0, 1, 127, 128, 255] {
                let mut changed = entries.bytes.clone();
                changed[byte] = value;
                let mut reader = LogReader::new(&changed);
                assert!(reader.by_ref().count() <= changed.len());
            }
        }
    }
}
