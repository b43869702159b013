//! Builds a table from many fields at once. Each segment is written once, whereas insertions would grow and split it repeatedly.

use super::{FieldTable, PAGE_MAX, Page, Position};
use crate::values::field::{Field, Record};
use crate::values::field_segment::{FIELDS_MAX, INLINE_MAX, RECORD_BYTES_MAX, Segment};
use std::sync::Arc;

/// Segments are filled to these limits, which leave room for insertions.
const FILLED_FIELDS: usize = FIELDS_MAX * 3 / 4;
const FILLED_BYTES: usize = RECORD_BYTES_MAX * 3 / 4;

#[derive(Debug)]
pub(crate) struct TableBuilder {
    table: FieldTable,
    fields: Vec<Pending>,
    inline: Vec<u8>,
    long: Vec<Arc<[u8]>>,
}

#[derive(Clone, Copy, Debug)]
struct Pending {
    hash: u32,
    tag: u8,
    /// The length of the record, or 0 if it is long.
    length: u8,
    /// The position of the record in `TableBuilder::inline`, or else in `TableBuilder::long`.
    start: usize,
}

impl TableBuilder {
    pub(crate) fn new(seed: u64, capacity: usize) -> Self {
        Self {
            table: FieldTable::new(seed),
            fields: Vec::with_capacity(capacity),
            inline: Vec::new(),
            long: Vec::new(),
        }
    }

    /// Adds a field, which must have a new name and no expiry.
    #[inline]
    pub(crate) fn push(&mut self, field: Field<'_>) {
        debug_assert!(field.expiry.is_none(), "the builder records no due times");
        let (hash, tag) = self.table.hash(field.name);
        let (start, length) = (self.inline.len(), field.record_length());
        self.inline.resize(start + length, 0);
        field.write_record(&mut self.inline[start..]);
        if length <= INLINE_MAX {
            self.fields.push(Pending { hash, tag, length: length as u8, start });
        } else {
            self.fields.push(Pending { hash, tag, length: 0, start: self.long.len() });
            self.long.push(self.inline.drain(start..).as_slice().into());
        }
    }

    pub(crate) fn finish(self) -> FieldTable {
        let Self { mut table, mut fields, inline, long } = self;
        fields.sort_unstable_by_key(|field| field.hash);
        let record = |&Pending { tag, length, start, .. }: &Pending| match usize::from(length) {
            0 => Record::Long(tag, &long[start]),
            length => Record::Inline { tag, head: inline[start], body: &inline[start + 1..start + length] },
        };
        let mut rest = &fields[..];
        while let Some(group @ [first, ..]) = rest.split_off(..segment_len(rest)) {
            table.append_segment(first.hash, Segment::gather(group.iter().map(record)));
        }
        table.block.update(table.totals.bytes, table.totals.blocks);
        table
    }
}

/// Returns how many of the sorted `fields` belong into the next segment. Fields with equal hashes must share a segment.
fn segment_len(fields: &[Pending]) -> usize {
    let mut bytes = 0;
    let is_end = |len: &usize| {
        bytes += usize::from(fields[len - 1].length);
        (*len >= FILLED_FIELDS || bytes >= FILLED_BYTES) && fields[len - 1].hash != fields[*len].hash
    };
    (1..fields.len()).find(is_end).unwrap_or(fields.len())
}

impl FieldTable {
    /// Adds a segment for the hashes from `start` on, which is above the hashes of all fields in the table.
    fn append_segment(&mut self, start: u32, segment: Segment) {
        if self.len() == 0 {
            return self.edit(Position { page: 0, segment: 0 }, |empty| *empty = segment);
        }
        self.totals.add(&segment);
        let last = self.root.len() - 1;
        let page = self.page_mut(last);
        if page.len() < PAGE_MAX * 3 / 4 {
            page.insert_after(page.len() - 1, start, segment);
        } else {
            self.root.insert_after(last, start, Arc::new(Page { starts: vec![start], ..Page::new(segment) }));
        }
    }
}
