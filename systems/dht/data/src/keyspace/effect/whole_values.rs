//! Writes the effects that recreate a value and its expiry under a key that does not exist yet.

use super::sorted_sets::SortedSetEffect;
use super::{Effect, sets, streams};
use crate::values::ValueRef;
use crate::values::list::End;
use machine::WallTime;

/// Appends all effects of a value.
pub(crate) fn write_value(value: ValueRef<'_>, expiry: Option<WallTime>, into: &mut Vec<u8>) {
    write_value_in_parts(value, expiry, usize::MAX, into, |_| {});
}

/// Like [`write_value`], but calls `take_part` between two effects whenever `into` has reached `part_bytes`. A string of at most
/// `part_bytes` is a single effect, which also replaces an existing key.
pub fn write_value_in_parts(
    value: ValueRef<'_>,
    expiry: Option<WallTime>,
    part_bytes: usize,
    into: &mut Vec<u8>,
    mut take_part: impl FnMut(&mut Vec<u8>),
) {
    let mut write = |effect: Effect<'_>| {
        if into.len() >= part_bytes {
            take_part(into);
        }
        effect.write(into);
    };
    match value {
        ValueRef::String(value) if value.as_bytes().len() <= part_bytes => {
            return Effect::Set { value: value.as_bytes(), expiry }.write(into);
        }
        // The end comes first, so that recovery allocates the string only once.
        ValueRef::String(value) => {
            for (index, bytes) in value.as_bytes().chunks(part_bytes).enumerate().rev() {
                write(Effect::Patch { offset: (index * part_bytes) as u64, bytes });
            }
        }
        ValueRef::Hash(hash) => {
            hash.iter().for_each(|field| field.with_text(|field| write(Effect::SetField(field))))
        }
        ValueRef::List(list) => list.for_each(|element| write(Effect::Push(End::Back, element))),
        ValueRef::Set(set) => sets::recreate(set, |effect| write(Effect::OnSet(effect))),
        ValueRef::SortedSet(set) => set.iter().for_each(|element| {
            element.with_text(|element| write(Effect::OnSortedSet(SortedSetEffect::Insert(element))))
        }),
        ValueRef::Stream(stream) => {
            let mut copy = stream.clone();
            let mut cursor = 0;
            while !streams::write_some(&mut copy, &mut cursor, part_bytes, into) {
                take_part(into);
            }
        }
    }
    if expiry.is_some() {
        Effect::Expiry(expiry).write(into);
    }
}
