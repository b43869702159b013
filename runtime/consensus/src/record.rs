//! The records that a group writes to its core's log and replays after a restart.
//!
//! A record is a format version byte followed by an rkyv archive. Older formats stay readable, and newer ones are
//! refused.

mod version_1;

use crate::identity::Identity;
use crate::message::{Entry, Meta};
use crate::payload::archive_in_parts;
use rkyv::rancor::Error;
use rkyv::util::AlignedVec;
use rkyv::{Archive, Deserialize, Serialize};

/// The current format version.
const VERSION: u8 = 2;

/// A log record of a group.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) enum Record {
    /// The hard state and the new entries from one `Ready` of the Raft library. The new entries replace all stored
    /// entries from the index of the first new entry onwards.
    Step { hard: Option<Hard>, entries: Vec<Entry> },
    /// A piece of a snapshot from the leader, starting at `offset`. Once all `total` bytes are present, the snapshot
    /// replaces all earlier entries.
    Piece { meta: Meta, offset: u64, total: u64, bytes: Vec<u8> },
    /// The group's complete state, which replaces all earlier records. The service stores its own state as of
    /// `meta.index` separately.
    Base { identity: Option<Identity>, hard: Hard, meta: Meta, entries: Vec<Entry> },
    /// The node's identity. It replaces any identity in an earlier record.
    Identity(Identity),
}

/// Raft's hard state: the latest term, this node's vote in that term, and the commit index.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct Hard {
    pub(crate) term: u64,
    pub(crate) vote: u64,
    pub(crate) commit: u64,
}

/// The reason why a stored record cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// The record has a newer format than this program supports. The value is the record's format version.
    Newer(u8),
    /// The record is malformed, or is inconsistent with the records before it.
    Malformed,
}

impl core::fmt::Display for Unreadable {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Newer(version) => write!(
                f,
                "the Raft log has format version {version}, but this program supports only up to {VERSION}: run a newer release"
            ),
            Self::Malformed => f.write_str("the Raft log contains a malformed record"),
        }
    }
}

impl Record {
    pub(crate) fn write(&self) -> Vec<u8> {
        self.write_parts(|parts| parts.concat())
    }

    /// Calls `write` with slices whose concatenation is the record. No entry is copied.
    pub(crate) fn write_parts<R>(&self, write: impl FnOnce(&[&[u8]]) -> R) -> R {
        let entries = match self {
            Self::Step { entries, .. } | Self::Base { entries, .. } => &entries[..],
            Self::Piece { .. } | Self::Identity(_) => &[],
        };
        archive_in_parts(&[&[VERSION]], self, entries.iter().filter_map(Entry::payload), write)
    }

    pub(crate) fn read(bytes: &[u8]) -> Result<Self, Unreadable> {
        let (version, archive) = bytes.split_first().ok_or(Unreadable::Malformed)?;
        let mut aligned: AlignedVec<16> = AlignedVec::with_capacity(archive.len());
        aligned.extend_from_slice(archive);
        let record = match *version {
            0 => return Err(Unreadable::Malformed),
            1 => rkyv::from_bytes::<version_1::Record, Error>(&aligned).map(Self::from),
            VERSION => rkyv::from_bytes::<Self, Error>(&aligned),
            newer => return Err(Unreadable::Newer(newer)),
        };
        record.map_err(|_| Unreadable::Malformed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::EntryKind;
    use crate::payload::Payload;

    fn step() -> Record {
        let entries = vec![
            Entry { term: 3, index: 7, kind: EntryKind::Bytes(Payload("seven".into())) },
            Entry { term: 4, index: 8, kind: EntryKind::Nothing },
        ];
        Record::Step { hard: Some(Hard { term: 4, vote: 1, commit: 6 }), entries }
    }

    #[test]
    fn record_round_trips_at_any_alignment() {
        let bytes = step().write();
        for shift in 0..16 {
            let mut shifted = vec![0; shift];
            shifted.extend_from_slice(&bytes);
            assert_eq!(Record::read(&shifted[shift..]), Ok(step()));
        }
    }

    #[test]
    fn refuses_truncated_and_newer_records() {
        let mut bytes = step().write();
        for cut in 0..bytes.len() {
            assert_eq!(Record::read(&bytes[..cut]), Err(Unreadable::Malformed), "cut at {cut}");
        }
        bytes[0] = 3;
        assert_eq!(Record::read(&bytes), Err(Unreadable::Newer(3)));
    }
}
