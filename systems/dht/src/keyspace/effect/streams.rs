//! The effects on streams. Their kinds are 32..=63.

use super::encoding::Reader;
use crate::values::stream::{Stream, StreamRef};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StreamEffect<'a>(&'a [u8]);

impl<'a> StreamEffect<'a> {
    pub(super) fn write(&self, _into: &mut Vec<u8>) {
        unimplemented!()
    }

    pub(super) fn read(_kind: u8, _reader: &mut Reader<'a>) -> Option<Self> {
        None
    }
}

/// Writes the effects that recreate a value.
pub(super) fn write_all(_value: StreamRef<'_>, _into: &mut Vec<u8>) {
    unimplemented!()
}

/// Writes the next effects of a snapshot's own copy of a value, until `into` has about `length_max` bytes. `cursor` is 0 in the first
/// call. Returns whether the value is complete.
pub(crate) fn write_some(
    _copy: &mut Stream,
    _cursor: &mut u64,
    _length_max: usize,
    _into: &mut Vec<u8>,
) -> bool {
    unimplemented!()
}
