//! The disk format of logs and snapshots: a 64-byte header, followed by records that each have a length and a checksum.
//!
//! Recovery must distinguish two reasons for an invalid record. The first is a *torn tail*: the last write reached the disk only in part,
//! which is normal after a power cut. The second is damage to records that were already durable, which must never be ignored. In addition,
//! files are reused, so the end of the log may be followed by stale records.
//!
//! A record's checksum covers its position and the file's *salt*, a random number that clients cannot know. Neither
//! stale data nor a client's payload can therefore pass as a record.
//!
//! Records are written in groups. A group ends with a *notice*, a special record that holds the position up to which
//! the log was durable when the group was written. The notice is omitted if that position has not advanced. If recovery
//! finds an invalid record, and a later notice shows that this record was durable, the log is damaged and not merely
//! torn.
//!
//! There are two other kinds of notice, which differ from this durability notice in their length. One kind pads a group
//! to the end of a block. The other kind identifies a file that was abandoned after a failed write. Readers skip
//! notices that they do not understand. Padding that happens to be as long as a durability notice is read as position
//! 0, which is harmless.
//!
//! The library's log for tasks, `ringwise::wal`, has this format too.

use machine::ShardInfo;
use machine::file_io::BLOCK;

/// The size of a file header in bytes.
pub const HEADER: usize = 64;
/// The size of a record's prefix, which holds its length, kind and checksum.
pub const PREFIX: usize = 8;
/// The size of a durability notice, including its prefix.
pub const NOTICE: usize = PREFIX + 8;
/// The maximum size of a record or snapshot part in bytes. The upper two bits of the length field hold the kind.
pub const RECORD_MAX: usize = (1 << 30) - 1;

const MAGIC: [u8; 8] = *b"RINGWISE";
const FORMAT: u16 = 2;
/// The header stores at most this many bytes of the system's name.
pub(super) const NAME_MAX: usize = 16;

/// The upper half of every salt in a log that has a [watermark](super::watermark). It lets recovery distinguish a lost watermark from a
/// log that never had one. Earlier releases can still read such a log, and a 32-bit checksum needs only the lower half to be random.
const WATERMARKED: u64 = u32::from_le_bytes(*b"mark") as u64;

pub(super) fn watermarked(salt: u64) -> u64 {
    WATERMARKED << 32 | u64::from(salt as u32)
}

pub(super) fn is_watermarked(salt: u64) -> bool {
    salt >> 32 == WATERMARKED
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    Segment,
    Snapshot,
}

impl FileKind {
    const fn tag(self) -> [u8; 4] {
        match self {
            Self::Segment => *b"log\0",
            Self::Snapshot => *b"snap",
        }
    }
}

/// A file header, which identifies the file's owner and its place in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    pub kind: FileKind,
    pub system: String,
    pub version: u32,
    pub shard: ShardInfo,
    /// The log position of the first byte after the header. It is 0 in a snapshot.
    pub base: u64,
    /// The initial salt of the records' checksums.
    pub salt: u64,
    /// The segment's sequence number in the log; 0 in a snapshot.
    pub number: u32,
}

/// The result of parsing a file header.
#[derive(Debug, PartialEq, Eq)]
pub enum ReadHeader {
    Header(Header),
    /// The header is all zeros or truncated, as in a file whose first write has not completed.
    Torn,
    /// The header is valid, but belongs to another format or kind of file.
    Unsupported,
    /// The header is invalid. The text describes the file, and follows the words "it is" in the error message.
    Foreign(&'static str),
}

impl Header {
    #[must_use]
    pub fn write(&self) -> [u8; HEADER] {
        assert!(self.system.len() <= NAME_MAX, "a system's name has at most {NAME_MAX} bytes");
        let mut bytes = [0; HEADER];
        bytes[0..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&self.kind.tag());
        bytes[12..12 + self.system.len()].copy_from_slice(self.system.as_bytes());
        bytes[28..32].copy_from_slice(&self.version.to_le_bytes());
        bytes[32..34].copy_from_slice(&self.shard.node.0.to_le_bytes());
        bytes[34..36].copy_from_slice(&self.shard.core.0.to_le_bytes());
        bytes[36..38].copy_from_slice(&self.shard.cores.to_le_bytes());
        bytes[38..40].copy_from_slice(&FORMAT.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.base.to_le_bytes());
        bytes[48..56].copy_from_slice(&self.salt.to_le_bytes());
        bytes[56..60].copy_from_slice(&self.number.to_le_bytes());
        let checksum = crc32fast::hash(&bytes[..60]);
        bytes[60..64].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Parses a header from the first [`HEADER`] bytes of a file, or from the whole file if it is shorter.
    #[must_use]
    pub fn read(bytes: &[u8], kind: FileKind) -> ReadHeader {
        if bytes.len() < HEADER || bytes.iter().all(|byte| *byte == 0) {
            return ReadHeader::Torn;
        }
        if bytes[0..8] != MAGIC {
            return ReadHeader::Foreign("not a file of this program: it does not begin with RINGWISE");
        }
        if read_u32(bytes, 60) != crc32fast::hash(&bytes[..60]) {
            return ReadHeader::Foreign("damaged in its header");
        }
        if read_u16(bytes, 38) != FORMAT || bytes[8..12] != kind.tag() {
            return ReadHeader::Unsupported;
        }
        let name = bytes[12..28].split(|byte| *byte == 0).next().unwrap_or_default();
        let shard = ShardInfo {
            node: machine::NodeId(read_u16(bytes, 32)),
            core: machine::CoreId(read_u16(bytes, 34)),
            cores: read_u16(bytes, 36),
        };
        let system = String::from_utf8_lossy(name).into_owned();
        ReadHeader::Header(Self {
            kind,
            system,
            version: read_u32(bytes, 28),
            shard,
            base: read_u64(bytes, 40),
            salt: read_u64(bytes, 48),
            number: read_u32(bytes, 56),
        })
    }
}

/// The kinds of records, in the order of their codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A record or a part of a snapshot.
    Data,
    /// Marks where the log was reopened. When this record was written, everything before it was already durable. The
    /// payload is the salt for later records.
    Reopened,
    /// One of the three kinds of notice that the module's documentation describes.
    Notice,
    /// Ends a snapshot. Its payload is the position that the snapshot covers and the number of parts.
    SnapshotEnd,
}

impl Kind {
    const ALL: [Self; 4] = [Self::Data, Self::Reopened, Self::Notice, Self::SnapshotEnd];

    const fn bits(self) -> u32 {
        (self as u32) << 30
    }
}

/// A record's prefix, not yet checked.
#[derive(Clone, Copy, Debug)]
pub struct Prefix {
    pub kind: Kind,
    pub length: usize,
    checksum: u32,
}

impl Prefix {
    #[must_use]
    pub fn read(bytes: [u8; PREFIX]) -> Self {
        let first = read_u32(&bytes, 0);
        let kind = Kind::ALL[(first >> 30) as usize];
        Self { kind, length: (first as usize) & RECORD_MAX, checksum: read_u32(&bytes, 4) }
    }

    /// Whether the length and checksum match `payload` at this position of a file with this salt.
    #[must_use]
    pub fn fits(&self, salt: u64, position: u64, payload: &[u8]) -> bool {
        self.length == payload.len() && self.checksum == checksum(salt, position, self.kind, payload)
    }
}

/// Appends a record without its checksum, which depends on its position: see [`write_checksums`].
pub fn append(into: &mut Vec<u8>, kind: Kind, payload: &[u8]) {
    into.extend_from_slice(&prefix(kind, payload.len()));
    into.extend_from_slice(payload);
}

/// Returns the prefix of a record with a payload of `length` bytes, without the checksum.
#[must_use]
pub fn prefix(kind: Kind, length: usize) -> [u8; PREFIX] {
    assert!(length <= RECORD_MAX, "a record has at most {RECORD_MAX} bytes");
    u64::from(length as u32 | kind.bits()).to_le_bytes()
}

/// Fills in the checksums of `records`, which start at `position`. Returns the salt for the records that follow.
pub fn write_checksums(records: &mut [u8], position: u64, salt: u64) -> u64 {
    let (mut at, mut salt) = (0, salt);
    while let Some(first) = records[at..].first_chunk::<PREFIX>() {
        let prefix = Prefix::read(*first);
        let (begin, end) = (at + PREFIX, at + PREFIX + prefix.length);
        let payload = &records[begin..end];
        let sum = checksum(salt, position + at as u64, prefix.kind, payload);
        if prefix.kind == Kind::Reopened {
            salt = parse_u64(payload).expect("a `Reopened` record holds a salt");
        }
        records[at + 4..begin].copy_from_slice(&sum.to_le_bytes());
        at = end;
    }
    salt
}

/// Parses the payload of a durability notice or a [`Kind::Reopened`] record.
pub(super) fn parse_u64(payload: &[u8]) -> Option<u64> {
    payload.try_into().ok().map(u64::from_le_bytes)
}

/// Whether `bytes`, which begin at `position`, contain a notice that the log had been durable beyond `end`.
#[must_use]
pub fn proves_durable(bytes: &[u8], position: u64, salt: u64, end: u64) -> bool {
    let mut index = 0;
    while let Some(candidate) = bytes.get(index..index + NOTICE) {
        // Skip runs of zeros, which make up most of a segment and cannot contain a notice.
        if candidate[0] == 0 && bytes[index..].starts_with(&[0; BLOCK]) {
            index += BLOCK - NOTICE + 1;
        } else if durable_at(candidate, position + index as u64, salt).is_some_and(|durable| durable > end) {
            return true;
        } else {
            index += 1;
        }
    }
    false
}

/// If `bytes` is a valid notice or `Reopened` record at `position`, returns the position up to which the log was
/// durable when that record was written.
fn durable_at(bytes: &[u8], position: u64, salt: u64) -> Option<u64> {
    let (prefix, payload) = bytes.split_first_chunk::<PREFIX>()?;
    let prefix = Prefix::read(*prefix);
    if prefix.length != payload.len() {
        return None;
    }
    match prefix.kind {
        Kind::Data | Kind::SnapshotEnd => None,
        Kind::Notice | Kind::Reopened if !prefix.fits(salt, position, payload) => None,
        Kind::Notice => parse_u64(payload),
        Kind::Reopened => Some(position),
    }
}

/// The first bytes of the payload of a notice that marks a failed file as replaced.
const REPLACED: [u8; 8] = *b"replaced";

/// Returns the payload of a notice that marks the file with this serial number as failed and replaced. The failed
/// file's durable records have been copied to the current file, starting at the current file's base position.
pub(super) fn replaced(serial: u32) -> [u8; 12] {
    let mut payload = [0; 12];
    payload[..8].copy_from_slice(&REPLACED);
    payload[8..].copy_from_slice(&serial.to_le_bytes());
    payload
}

/// Parses the serial number from a payload created by [`replaced`].
pub(super) fn replaced_serial(payload: &[u8]) -> Option<u32> {
    let serial = payload.strip_prefix(&REPLACED)?;
    serial.try_into().ok().map(u32::from_le_bytes)
}

/// Returns the offset of the record that contains the byte at `index`, or `records.len()` if `index` is just past the
/// last record.
pub(super) fn record_at(records: &[u8], index: usize) -> usize {
    let mut begin = 0;
    while let Some(first) = records[begin..].first_chunk::<PREFIX>() {
        let end = begin + PREFIX + Prefix::read(*first).length;
        if end > index {
            break;
        }
        begin = end;
    }
    begin
}

/// Parses the position and the number of parts from the payload of a [`Kind::SnapshotEnd`].
#[must_use]
pub fn snapshot_end(payload: &[u8]) -> Option<(u64, u64)> {
    (payload.len() == 16).then(|| (read_u64(payload, 0), read_u64(payload, 8)))
}

fn checksum(salt: u64, position: u64, kind: Kind, payload: &[u8]) -> u32 {
    let mut head = [0; 20];
    head[..8].copy_from_slice(&salt.to_le_bytes());
    head[8..16].copy_from_slice(&position.to_le_bytes());
    head[16..].copy_from_slice(&(payload.len() as u32 | kind.bits()).to_le_bytes());
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&head);
    hasher.update(payload);
    hasher.finalize()
}

fn read_u16(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}

fn read_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from(read_u16(bytes, at)) | u32::from(read_u16(bytes, at + 2)) << 16
}

fn read_u64(bytes: &[u8], at: usize) -> u64 {
    u64::from(read_u32(bytes, at)) | u64::from(read_u32(bytes, at + 4)) << 32
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{CoreId, NodeId};

    fn header() -> Header {
        let shard = ShardInfo { node: NodeId(7), core: CoreId(2), cores: 9 };
        Header {
            kind: FileKind::Segment,
            system: "scheduler".into(),
            version: 3,
            shard,
            base: 1 << 40,
            salt: 99,
            number: 7,
        }
    }

    #[test]
    fn header_round_trips() {
        assert_eq!(Header::read(&header().write(), FileKind::Segment), ReadHeader::Header(header()));
    }

    #[test]
    fn missing_header_is_torn_and_corrupt_header_is_rejected() {
        let bytes = header().write();
        for cut in 0..HEADER {
            assert_eq!(Header::read(&bytes[..cut], FileKind::Segment), ReadHeader::Torn);
        }
        assert_eq!(Header::read(&[0; HEADER], FileKind::Segment), ReadHeader::Torn);
        for bit in 0..HEADER * 8 {
            let mut bytes = bytes;
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(matches!(Header::read(&bytes, FileKind::Segment), ReadHeader::Foreign(_)), "bit {bit}");
        }
        assert_eq!(Header::read(&bytes, FileKind::Snapshot), ReadHeader::Unsupported);
    }

    #[test]
    fn checksum_covers_payload_position_kind_and_salt() {
        let mut bytes = Vec::new();
        append(&mut bytes, Kind::Data, b"payload");
        assert_eq!(write_checksums(&mut bytes, 100, 5), 5);
        let prefix = |bytes: &[u8]| Prefix::read(bytes[..PREFIX].try_into().unwrap());
        assert!(prefix(&bytes).fits(5, 100, b"payload"));
        assert!(!prefix(&bytes).fits(5, 101, b"payload"));
        assert!(!prefix(&bytes).fits(6, 100, b"payload"));
        for bit in 0..bytes.len() * 8 {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(!prefix(&bytes).fits(5, 100, &bytes[PREFIX..]), "bit {bit}");
        }
    }

    #[test]
    fn reopening_changes_the_salt_of_later_records() {
        let mut bytes = Vec::new();
        append(&mut bytes, Kind::Data, b"");
        append(&mut bytes, Kind::Reopened, &9u64.to_le_bytes());
        let second = bytes.len();
        append(&mut bytes, Kind::Data, b"x");
        assert_eq!(write_checksums(&mut bytes, 0, 5), 9);
        let at = |at: usize| Prefix::read(*bytes[at..].first_chunk().unwrap());
        assert!(at(0).fits(5, 0, b"") && at(second).fits(9, second as u64, b"x"));
        assert!(at(PREFIX).fits(5, PREFIX as u64, &9u64.to_le_bytes()));
    }

    #[test]
    fn record_at_finds_the_record_that_contains_a_byte() {
        let mut bytes = Vec::new();
        append(&mut bytes, Kind::Data, b"");
        append(&mut bytes, Kind::Data, b"abc");
        append(&mut bytes, Kind::Notice, &replaced(7));
        let begins = [0, PREFIX, 2 * PREFIX + 3];
        for index in 0..bytes.len() {
            let expected = *begins.iter().rfind(|begin| **begin <= index).unwrap();
            assert_eq!(record_at(&bytes, index), expected, "{index}");
        }
        assert_eq!(record_at(&bytes, bytes.len()), bytes.len());
        assert_eq!(replaced_serial(&bytes[3 * PREFIX + 3..]), Some(7));
        assert_eq!(replaced_serial(&[0; 12]), None, "padding should not parse as a replacement notice");
    }

    #[test]
    fn zeros_are_not_a_valid_record() {
        assert!(!Prefix::read([0; PREFIX]).fits(0, 0, b""));
    }
}
