//! Times the public operations of the library beside those of tokio's `LocalRuntime`. Both compile the module `cases`.
//!
//! A request is the text `CASE COUNT`. The server performs `COUNT` operations of that case, and then replies. A wrong result ends the
//! process with a panic. The cases that call another core need two CPUs in the affinity mask.

#![allow(clippy::unit_arg, reason = "an operation in `Ok` keeps its case on one line")]
#![allow(clippy::duplicate_mod, reason = "each runtime has its own copy of the cases")]

/// Defines a function that returns the future of a case by its name. The bodies see the number of operations under the given name.
macro_rules! cases {
    ($count:ident; $($name:literal => $body:expr,)*) => {
        pub(super) fn find(name: &str, $count: u64) -> Option<crate::library::Case> {
            match name {
                $($name => Some(Box::pin(async move {
                    $body;
                    Ok(())
                })),)*
                _ => None,
            }
        }
    };
}

pub mod on_ringwise;
pub mod on_tokio;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;

type Case = Pin<Box<dyn Future<Output = ringwise::Result>>>;

/// The state of a shard.
type Counts = RefCell<BTreeMap<u64, u64>>;

/// The work of a call. It returns the new count.
fn increment(counts: &Counts, key: u64) -> u64 {
    *counts.borrow_mut().entry(key % 64).and_modify(|count| *count += 1).or_insert(1)
}
