//! Fields in one buffer. Each field is encoded as a [record](super::field), preceded by the record's length as a varint.

use crate::values::field::Field;
use crate::values::{compact_name, varint};
use core::ops::Range;

/// The maximum size of a buffer. The limit is low because a change may move all fields.
pub(super) const BYTES_MAX: usize = 8 * 1024;
/// Every field has at least a length and a head.
const LENGTH_MIN: usize = 2;

/// Returns the records in a part of `bytes`, with their ranges in `bytes`. Each range includes the varint.
#[inline]
fn records(bytes: &[u8], part: Range<usize>) -> impl Iterator<Item = (Range<usize>, &[u8])> {
    let end = part.end;
    let mut rest = &bytes[part];
    core::iter::from_fn(move || {
        let start = end - rest.len();
        let length = (!rest.is_empty()).then(|| varint::take(&mut rest))?;
        let record = rest.split_off(..length as usize)?;
        Some((start..end - rest.len(), record))
    })
}

#[inline]
pub(super) fn iter(bytes: &[u8]) -> impl Iterator<Item = Field<'_>> {
    records(bytes, 0..bytes.len()).map(|(_, record)| Field::from_record(record))
}

/// Searches a part of `bytes` for a field, and returns it with its range in `bytes`.
#[inline]
pub(super) fn find<'a>(
    bytes: &'a [u8],
    part: Range<usize>,
    name: &[u8],
) -> Option<(Range<usize>, Field<'a>)> {
    let (range, record) =
        records(bytes, part).find(|(_, record)| compact_name::is_same(Field::name_in(record), name))?;
    Some((range, Field::from_record(record)))
}

/// Searches a part of `bytes` for the field that has `offset` among its first [`LENGTH_MIN`] bytes.
pub(super) fn beginning_near(bytes: &[u8], part: Range<usize>, offset: usize) -> Option<Field<'_>> {
    let (range, record) = records(bytes, part).find(|(range, _)| offset < range.end)?;
    (offset < range.start + LENGTH_MIN).then(|| Field::from_record(record))
}

#[inline]
pub(super) fn length(field: Field<'_>) -> usize {
    varint::length(field.record_length() as u64) + field.record_length()
}

/// Fills `place`, which has the field's [`length`].
#[inline]
pub(super) fn write(field: Field<'_>, place: &mut [u8]) {
    let (prefix, length) = varint::encode(field.record_length() as u64);
    // A length below `BYTES_MAX` takes one or two bytes. In the former case, the record overwrites the second.
    place[..LENGTH_MIN].copy_from_slice(&prefix[..LENGTH_MIN]);
    field.write_record(&mut place[length..]);
}

/// Changes the length of a part of `bytes`, by moving the bytes that follow it.
#[inline]
pub(super) fn resize(bytes: &mut Vec<u8>, part: Range<usize>, length: usize) {
    let before = bytes.len();
    let after = before - part.len() + length;
    if after != before {
        bytes.resize(before.max(after), 0);
        bytes.copy_within(part.end..before, part.start + length);
        bytes.truncate(after);
    }
}
