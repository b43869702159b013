//! The names that released versions had, and what leads from them to today's. Nothing new is added here.

use crate::queue::Queue;
use crate::table::{EntryLocation, Table};
use machine::id::Key;

/// `table`.
pub(crate) mod table {
    pub use crate::table::{EntryLocation as Aim, PREFETCH_MAX as WARM_MAX};
}
/// `queue`.
pub(crate) mod queue {
    pub use crate::queue::RetryPolicy as Patience;
}

impl<H: Copy + Eq> Queue<H> {
    #[doc(hidden)]
    /// [`insert_dead`](Self::insert_dead).
    pub fn bury(&mut self, item: Key) {
        self.insert_dead(item);
    }
}

impl Table {
    #[doc(hidden)]
    /// [`prefetch`](Self::prefetch).
    pub fn warm(&self, aims: &[EntryLocation]) {
        self.prefetch(aims);
    }
}
