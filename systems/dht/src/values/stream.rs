//! The representation of streams.

use crate::values::{Collection, Type};
use state::table::Object;

#[derive(Clone, Copy, Debug)]
pub(crate) enum StreamRef<'a> {
    Packed(&'a [u8]),
}

impl StreamRef<'_> {
    /// The name that OBJECT ENCODING returns.
    pub(crate) fn encoding(self) -> &'static str {
        unimplemented!()
    }

    pub(crate) fn len(self) -> usize {
        unimplemented!()
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Stream;

impl Stream {
    pub(crate) fn as_ref(&self) -> StreamRef<'_> {
        unimplemented!()
    }
}

impl Collection for Stream {
    const TYPE: Type = Type::Stream;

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

impl Object for Stream {
    fn bytes(&self) -> usize {
        unimplemented!()
    }

    fn duplicate(&self) -> Box<dyn Object> {
        Box::new(self.clone())
    }
}
