//! The representation of sets.

use crate::values::{Collection, Type};
use state::table::Object;

#[derive(Clone, Copy, Debug)]
pub(crate) enum SetRef<'a> {
    Packed(&'a [u8]),
}

impl SetRef<'_> {
    /// The name that OBJECT ENCODING returns.
    pub(crate) fn encoding(self) -> &'static str {
        unimplemented!()
    }

    pub(crate) fn len(self) -> usize {
        unimplemented!()
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Set;

impl Set {
    pub(crate) fn as_ref(&self) -> SetRef<'_> {
        unimplemented!()
    }
}

impl Collection for Set {
    const TYPE: Type = Type::Set;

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

impl Object for Set {
    fn bytes(&self) -> usize {
        unimplemented!()
    }

    fn duplicate(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }
}
