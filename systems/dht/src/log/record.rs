//! The framing of log format 3. A record, or a part of a snapshot, is one byte for its kind followed by [effects](dht_data::keyspace::effect).
//!
//! In formats 1 and 2 the first byte of a record is below 128, and in format 3 it is at least 128. Effects that are too long for one record
//! are split into pieces. Recovery applies the pieces only if it finds the last one.

use super::piece_filter::PieceFilter;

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
const PIECE_MAX: usize = 16 * 1024 * 1024;

/// Effects that are gathered for one record.
#[derive(Debug)]
pub(crate) struct RecordWriter {
    /// The first byte is reserved for the kind.
    bytes: Vec<u8>,
}

impl Default for RecordWriter {
    fn default() -> Self {
        Self { bytes: vec![WHOLE] }
    }
}

impl RecordWriter {
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() - 1
    }

    pub(crate) fn add(&mut self, effects: &[u8]) {
        self.bytes.extend_from_slice(effects);
    }

    /// Passes the record, or its pieces, to `write`, and starts the next record.
    pub(crate) fn finish(&mut self, write: impl FnMut(&[u8])) {
        self.finish_in_pieces(PIECE_MAX, write);
    }

    pub(crate) fn finish_in_pieces(&mut self, piece_max: usize, mut write: impl FnMut(&[u8])) {
        let length = self.len();
        for start in (0..length.max(1)).step_by(piece_max) {
            let end = length.min(start + piece_max);
            // The byte for this piece's kind overwrites the last byte of the previous piece, which has already been written.
            self.bytes[start] = match (start == 0, end == length) {
                (true, true) => WHOLE,
                (true, false) => FIRST_PIECE,
                (false, false) => MIDDLE_PIECE,
                (false, true) => LAST_PIECE,
            };
            write(&self.bytes[start..=end]);
        }
        self.bytes.truncate(1);
        self.bytes.shrink_to(2 * 1024 * 1024);
    }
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
    pub(super) filter: Option<PieceFilter>,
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
            self.filter.iter_mut().for_each(PieceFilter::begin_record);
        }
        match *kind {
            WHOLE => Some(Record::Effects(rest)),
            SNAPSHOT_START => Some(Record::SnapshotStart(u64::from_le_bytes(rest.try_into().ok()?))),
            FIRST_PIECE | MIDDLE_PIECE | LAST_PIECE => {
                self.pieces.extend_from_slice(rest);
                self.filter.iter_mut().for_each(|filter| filter.apply(&mut self.pieces));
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
        for length in 0..10 {
            let effects: Vec<u8> = (0..length).collect();
            let mut writer = RecordWriter::default();
            let mut records = Vec::new();
            writer.add(&effects);
            writer.finish_in_pieces(3, |record| records.push(record.to_vec()));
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
