//! The effects on sets. The kind bytes 16..=19 are reserved for them. Each effect has one member as its only field.

use super::encoding::{Reader, write};
use crate::values::set::{Set, SetRef};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetEffect<'a> {
    Add(&'a [u8]),
    Remove(&'a [u8]),
    /// Creates a set with this first member. The set keeps its members in insertion order, even if they are all integers.
    BeginSequence(&'a [u8]),
}

// These numbers are stored on disk, so they never change.
const ADD: u8 = 16;
const REMOVE: u8 = 17;
const BEGIN_SEQUENCE: u8 = 18;

impl<'a> SetEffect<'a> {
    #[inline]
    pub(super) fn write(&self, into: &mut Vec<u8>) {
        let (kind, member) = match *self {
            Self::Add(member) => (ADD, member),
            Self::Remove(member) => (REMOVE, member),
            Self::BeginSequence(member) => (BEGIN_SEQUENCE, member),
        };
        write(&[kind], &[], &[member], into);
    }

    pub(super) fn read(kind: u8, reader: &mut Reader<'a>) -> Option<Self> {
        match kind {
            ADD => reader.bytes().map(Self::Add),
            REMOVE => reader.bytes().map(Self::Remove),
            BEGIN_SEQUENCE => reader.bytes().map(Self::BeginSequence),
            _ => None,
        }
    }
}

/// Visits the effects that recreate a value.
pub(crate) fn recreate(value: SetRef<'_>, mut visit: impl FnMut(SetEffect<'_>)) {
    let mut begins_sequence = value.is_sequence();
    value.for_each(|member| {
        let is_first = core::mem::take(&mut begins_sequence);
        visit(if is_first { SetEffect::BeginSequence(member) } else { SetEffect::Add(member) });
    });
}

/// Writes a large set to a snapshot in steps. `copy` is the snapshot's own copy of the set. Each call appends effects until `into` has
/// about `length_max` bytes. `cursor` is 0 in the first call. Returns whether the value is complete.
pub(crate) fn write_some(copy: &mut Set, cursor: &mut u64, length_max: usize, into: &mut Vec<u8>) -> bool {
    copy.drain_some(cursor, |member| {
        SetEffect::Add(member).write(into);
        into.len() < length_max
    })
}
