//! The representation of sorted sets.

use crate::values::{Collection, Type};
use state::table::Object;

#[derive(Clone, Copy, Debug)]
pub(crate) enum SortedSetRef<'a> {
    Packed(&'a [u8]),
}

impl SortedSetRef<'_> {
    /// The name that OBJECT ENCODING returns.
    pub(crate) fn encoding(self) -> &'static str {
        unimplemented!()
    }

    pub(crate) fn len(self) -> usize {
        unimplemented!()
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct SortedSet;

impl SortedSet {
    pub(crate) fn as_ref(&self) -> SortedSetRef<'_> {
        unimplemented!()
    }
}

impl Collection for SortedSet {
    const TYPE: Type = Type::SortedSet;

    fn unpack(_: &[u8]) -> Self {
        unimplemented!()
    }

    fn packed(&self) -> Option<&[u8]> {
        unimplemented!()
    }

    fn is_empty(&self) -> bool {
        unimplemented!()
    }

    fn free_some(&mut self) -> bool {
        unimplemented!()
    }
}

impl Object for SortedSet {
    fn bytes(&self) -> usize {
        unimplemented!()
    }

    fn duplicate(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }
}
