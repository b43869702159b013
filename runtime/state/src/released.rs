//! Aliases for the names that earlier releases used, so that existing programs still compile. Do not add new API here.

use crate::queue::Queue;
use crate::table::{EntryLocation, Table};
use machine::id::Key;

/// Former names in the `table` module.
pub(crate) mod table {
    pub use crate::table::{EntryLocation as Aim, PREFETCH_MAX as WARM_MAX};
}
/// Former names in the `queue` module.
pub(crate) mod queue {
    pub use crate::queue::RetryPolicy as Patience;
}

impl<H: Copy + Eq> Queue<H> {
    #[doc(hidden)]
    /// The former name of [`insert_dead`](Self::insert_dead).
    pub fn bury(&mut self, item: Key) {
        self.insert_dead(item);
    }
}

impl Table {
    #[doc(hidden)]
    /// The former name of [`prefetch`](Self::prefetch).
    pub fn warm(&self, aims: &[EntryLocation]) {
        self.prefetch(aims);
    }
}
