//! The framing of log format 3. A record, or a part of a snapshot, is one byte for its kind followed by [effects](dht_data::keyspace::effect).
//!
//! In formats 1 and 2 the first byte of a record is below 128, and in format 3 it is at least 128. Effects that are too long for one record
//! are split into pieces. Recovery applies the pieces only if it finds the last one.

use smallvec::SmallVec;

const WHOLE: u8 = 128;
const FIRST_PIECE: u8 = 129;
const MIDDLE_PIECE: u8 = 130;
const LAST_PIECE: u8 = 131;
/// This kind is followed by the number of the snapshot in eight bytes, and no effects.
const SNAPSHOT_START: u8 = 132;
/// The next four kinds exist only on a [replicated](super::replicated) node. `GROUP` is followed by a record of the Raft group.
pub(crate) const GROUP: u8 = 133;
pub(crate) const MEMBERSHIP: u8 = 134;
/// These two kinds appear only inside an entry of the Raft group.
pub(crate) const MEMBER_LIST: u8 = 135;
pub(crate) const CHECK: u8 = 136;
/// A shard map inside an entry of the Raft group, or in a snapshot transfer.
pub(crate) const PLACEMENT: u8 = 137;
/// This kind replaces `MEMBERSHIP` once the node has a shard map.
pub(crate) const PLACED_MEMBERSHIP: u8 = 138;

/// A record without effects.
pub(crate) const EMPTY: &[u8] = &[WHOLE];

/// A record holds at most this many bytes of effects. Longer effects are split into pieces.
pub(super) const PIECE_MAX: usize = 16 * 1024 * 1024;

/// Passes the record with these effects to `write`, in pieces if the effects exceed `piece_max` bytes. The record, or each piece, is the
/// concatenation of the slices in one call.
pub(crate) fn write_pieces(effects: &[impl AsRef<[u8]>], piece_max: usize, mut write: impl FnMut(&[&[u8]])) {
    let mut parts: SmallVec<&[u8], 8> = SmallVec::from([EMPTY]);
    let mut room = piece_max;
    for mut batch in effects.iter().map(AsRef::as_ref) {
        while batch.len() > room {
            parts[0] = if parts[0] == [WHOLE] { &[FIRST_PIECE] } else { &[MIDDLE_PIECE] };
            parts.extend(batch.split_off(..room));
            write(&parts);
            parts = SmallVec::from([&[LAST_PIECE][..]]);
            room = piece_max;
        }
        parts.push(batch);
        room -= batch.len();
    }
    write(&parts);
}

/// The first part of a snapshot.
pub(crate) fn snapshot_start(number: u64) -> Vec<u8> {
    [&[SNAPSHOT_START][..], &number.to_le_bytes()].concat()
}

/// Returns the number of the snapshot that begins with this part.
pub(super) fn snapshot_number(part: &[u8]) -> Option<u64> {
    part.strip_prefix(&[SNAPSHOT_START])?.try_into().ok().map(u64::from_le_bytes)
}

pub(super) fn has_effects(record: &[u8]) -> bool {
    matches!(record, [WHOLE..=LAST_PIECE, ..])
}

pub(crate) fn is_legacy(record: &[u8]) -> bool {
    record.first().is_none_or(|kind| *kind < WHOLE)
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Record<'a> {
    Effects(&'a [u8]),
    /// More pieces are needed.
    Incomplete,
    /// The following parts replace all earlier data.
    SnapshotStart(u64),
}

/// Joins the pieces of records.
#[derive(Debug, Default)]
pub(crate) struct RecordReader {
    pieces: Vec<u8>,
}

impl RecordReader {
    /// Returns the buffered part of an incomplete record as pieces. If another reader reads these pieces, it can then continue with the
    /// remaining pieces of the record.
    pub(crate) fn buffered_pieces(&self, piece_max: usize) -> Vec<Vec<u8>> {
        let kinds = core::iter::once(FIRST_PIECE).chain(core::iter::repeat(MIDDLE_PIECE));
        kinds.zip(self.pieces.chunks(piece_max)).map(|(kind, piece)| [&[kind][..], piece].concat()).collect()
    }

    /// Returns `None` if the record is not valid in format 3.
    pub(crate) fn read<'a>(&'a mut self, record: &'a [u8]) -> Option<Record<'a>> {
        let (kind, rest) = record.split_first()?;
        if !matches!(*kind, MIDDLE_PIECE | LAST_PIECE) {
            // Any buffered pieces have already been applied, or their last piece was lost in a crash.
            self.pieces = Vec::new();
        }
        match *kind {
            WHOLE => Some(Record::Effects(rest)),
            SNAPSHOT_START => Some(Record::SnapshotStart(u64::from_le_bytes(rest.try_into().ok()?))),
            FIRST_PIECE | MIDDLE_PIECE | LAST_PIECE => {
                self.pieces.extend_from_slice(rest);
                Some(if *kind == LAST_PIECE { Record::Effects(&self.pieces) } else { Record::Incomplete })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_record_is_returned_only_after_its_last_piece() {
        for (length, batch) in (0..10).flat_map(|length| (1..8).map(move |batch| (length, batch))) {
            let effects: Vec<u8> = (0..length).collect();
            let mut records = Vec::new();
            write_pieces(&Vec::from_iter(effects.chunks(batch)), 3, |parts| records.push(parts.concat()));
            assert_eq!(records.len(), effects.len().div_ceil(3).max(1));
            let (last, earlier) = records.split_last().expect("there is a record");
            let mut reader = RecordReader::default();
            // A crash cuts off the first attempt before its last piece.
            for record in earlier.iter().chain(earlier) {
                assert_eq!(reader.read(record), Some(Record::Incomplete));
            }
            assert_eq!(reader.read(last), Some(Record::Effects(&effects)));
        }
    }
}
