//! The effects on sets. Their kinds are 16..=19.

use super::encoding::Reader;
use crate::values::set::{Set, SetRef};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SetEffect<'a>(&'a [u8]);

impl<'a> SetEffect<'a> {
    pub(super) fn write(&self, _into: &mut Vec<u8>) {
        unimplemented!()
    }

    pub(super) fn read(_kind: u8, _reader: &mut Reader<'a>) -> Option<Self> {
        None
    }
}

/// Writes the effects that recreate a value.
pub(super) fn write_all(_value: SetRef<'_>, _into: &mut Vec<u8>) {
    unimplemented!()
}

/// Writes the next effects of a snapshot's own copy of a value, until `into` has about `length_max` bytes. `cursor` is 0 in the first
/// call. Returns whether the value is complete.
pub(crate) fn write_some(
    _copy: &mut Set,
    _cursor: &mut u64,
    _length_max: usize,
    _into: &mut Vec<u8>,
) -> bool {
    unimplemented!()
}
