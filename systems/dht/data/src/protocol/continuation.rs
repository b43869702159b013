//! The unwritten rest of a long reply.
//!
//! Writing millions of elements at once would stall the core, and the reply would need as much memory as the collection. So a command
//! writes only the start of such a reply, and adds a continuation that owns a copy-on-write copy of the collection. The client's core
//! writes the rest in steps, whenever the connection has room.

use core::fmt;
use core::panic::{RefUnwindSafe, UnwindSafe};
use state::table::Object;
use wire::resp::{Version, Writer};

/// One step writes about this many bytes.
pub(crate) const STEP_BYTES: usize = 64 * 1024;
/// One continuation counts as at most this many bytes towards the limits on unread replies. Counting the full size of the reply would
/// greatly overstate the memory in use, because the continuation's copy shares memory with the stored collection until the collection
/// changes.
const CHARGE_MAX: usize = 16 * 1024 * 1024;

/// The output of one step.
pub(crate) struct Output<'a> {
    bytes: &'a mut Vec<u8>,
    version: Version,
    length_max: usize,
}

impl<'a> Output<'a> {
    #[inline]
    pub(super) fn new(bytes: &'a mut Vec<u8>, version: Version) -> Self {
        Self { length_max: bytes.len() + STEP_BYTES, bytes, version }
    }

    #[inline]
    pub(crate) fn resp(&mut self) -> Writer<'_> {
        Writer::new(self.bytes, self.version)
    }

    /// Whether the step should end.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.bytes.len() >= self.length_max
    }

    /// Writes elements until the iterator ends or the step is full. Returns the number of elements written.
    #[inline]
    pub(crate) fn fill<T>(
        &mut self,
        elements: impl Iterator<Item = T>,
        mut write: impl FnMut(T, &mut Writer<'_>),
    ) -> usize {
        let mut count = 0;
        for element in elements {
            write(element, &mut self.resp());
            count += 1;
            if self.is_full() {
                break;
            }
        }
        count
    }
}

/// The trait bounds that the service requires of any data that it stores.
pub(crate) trait Portable: Send + Sync + UnwindSafe + RefUnwindSafe + 'static {}

impl<T: Send + Sync + UnwindSafe + RefUnwindSafe + 'static> Portable for T {}

/// A closure that writes the next elements of a value, and returns whether the reply is complete. It may free the written elements, because
/// the value is a copy that belongs to the continuation.
pub(crate) trait Step: FnMut(&mut dyn Object, &mut Output<'_>) -> bool + Portable {
    fn duplicate(&self) -> Box<dyn Step>;
}

impl<F: FnMut(&mut dyn Object, &mut Output<'_>) -> bool + Clone + Portable> Step for F {
    fn duplicate(&self) -> Box<dyn Step> {
        Box::new(self.clone())
    }
}

pub struct Continuation {
    value: Box<dyn Object>,
    step: Box<dyn Step>,
    version: Version,
    charge: usize,
}

impl Continuation {
    /// Creates a continuation. `bytes` is the estimated size of the unwritten part of the reply.
    pub(super) fn new(value: Box<dyn Object>, step: Box<dyn Step>, version: Version, bytes: usize) -> Self {
        Self { charge: bytes.min(CHARGE_MAX), value, step, version }
    }

    pub(super) fn duplicate(&self) -> Self {
        Self::new(self.value.duplicate(), Step::duplicate(&*self.step), self.version, self.charge)
    }

    /// The bytes that count towards the limits on unread replies.
    pub fn charge(&self) -> usize {
        self.charge
    }

    /// Returns the next bytes of the reply, and whether they are the last.
    pub fn write_some(&mut self) -> (Vec<u8>, bool) {
        let mut bytes = Vec::with_capacity(STEP_BYTES + STEP_BYTES / 8);
        let is_complete = (self.step)(&mut *self.value, &mut Output::new(&mut bytes, self.version));
        (bytes, is_complete)
    }

    /// Appends the whole rest of the reply.
    pub(super) fn write_all(&mut self, into: &mut Vec<u8>) {
        while !(self.step)(&mut *self.value, &mut Output::new(into, self.version)) {}
    }

    /// Returns the copy of the collection. The caller must free the copy in steps. If the key has been deleted, the copy is the only owner
    /// of the elements, and freeing them all at once would stall the core.
    pub fn into_value(self) -> Box<dyn Object> {
        self.value
    }
}

impl fmt::Debug for Continuation {
    fn fmt(&self, into: &mut fmt::Formatter<'_>) -> fmt::Result {
        into.debug_struct("Continuation").finish_non_exhaustive()
    }
}
