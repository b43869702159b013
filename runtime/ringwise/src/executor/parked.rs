//! Lets a `Send` value refer to one that is not.
//!
//! For example, the future of `block_on` need not be `Send`, but it reaches core 0 in the configuration of all cores. The value therefore
//! stays in a table of its thread, and the configuration holds only its number.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

thread_local! {
    static PARKED: RefCell<BTreeMap<u64, Box<dyn Any>>> = const { RefCell::new(BTreeMap::new()) };
}

/// The numbers are unique in the process, so that another thread cannot find the wrong value.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

/// The number of a parked value. If this is dropped on another thread, the value is freed only when its own thread ends.
#[derive(Debug)]
pub(crate) struct Parked(u64);

impl Parked {
    pub(crate) fn new(value: impl Any) -> Self {
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        PARKED.with_borrow_mut(|parked| parked.insert(number, Box::new(value)));
        Self(number)
    }

    /// Returns `None` if the value has been taken, or belongs to another thread.
    pub(crate) fn take(&self) -> Option<Box<dyn Any>> {
        PARKED.try_with(|parked| parked.borrow_mut().remove(&self.0)).ok()?
    }
}

impl Drop for Parked {
    fn drop(&mut self) {
        self.take();
    }
}
