//! DATA frames. Large arguments and results are sent in pieces, separately from the tasks and reports that refer to
//! them.

use super::frame_writer::FrameWriter;
use super::{FrameKind, PART_MAX};
use crate::encoding::{BodyReader, InvalidBody};

/// The size of the fields that precede the data in a piece's body, in bytes.
pub(super) const HEAD: usize = 48;

/// A piece of one large argument or result. Pieces arrive in order, and pieces of different data are never interleaved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataPiece<'a> {
    /// The SHA-256 of the complete data.
    pub id: [u8; 32],
    /// The length of the complete data, in bytes.
    pub length: u64,
    /// The offset of this piece within the data.
    pub offset: u64,
    /// The piece's bytes: at most [`PART_MAX`], and empty only if the complete data is empty.
    pub bytes: &'a [u8],
}

impl<'a> DataPiece<'a> {
    pub(super) fn read(mut body: BodyReader<'a>) -> Result<Self, InvalidBody> {
        let piece = Self { id: body.array()?, length: body.u64()?, offset: body.u64()?, bytes: body.0 };
        let end = piece.offset.checked_add(piece.bytes.len() as u64);
        let is_within = end.is_some_and(|end| end <= piece.length);
        if !is_within || (piece.bytes.is_empty() && piece.length > 0) || piece.bytes.len() > PART_MAX {
            return Err("a piece of data has an invalid length");
        }
        Ok(piece)
    }
}

/// Appends the head of a DATA frame. The caller must send the piece's bytes next.
pub fn write_data_head(into: &mut Vec<u8>, piece: &DataPiece<'_>) {
    let mut frame = FrameWriter::begin(into, FrameKind::Data);
    frame.put(&piece.id).u64(piece.length).u64(piece.offset).end_before(piece.bytes.len());
}
