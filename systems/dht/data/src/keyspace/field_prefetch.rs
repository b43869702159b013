//! Prefetches the fields of large hashes and the members of large sets for a batch of requests.
//!
//! A look-up in a large collection has three cache misses, like a look-up in the main table. The look-up is split into one step per miss,
//! and each step is done for all requests before the next step begins. The CPU then waits for the misses of different requests in parallel.

use crate::values::ValueRef;
use crate::values::hash::FieldSearch;
use crate::values::set::SetRef;
use crate::values::sorted_set::SortedSetRef;
use machine::WallTime;
use smallvec::SmallVec;
use state::Table;
use state::table::{EntryLocation, PREFETCH_MAX};

/// Prefetches the field that each request accesses. A request is given as the table and the location of its key, the key, and the field name.
#[inline(never)]
pub fn prefetch_fields<'r>(requests: impl Iterator<Item = ((&'r Table, EntryLocation), [&'r [u8]; 2])>) {
    let mut searches: SmallVec<FieldSearch<'_>, PREFETCH_MAX> = SmallVec::new();
    let mut previous = None;
    for ((table, location), [key, field]) in requests {
        let value = match previous {
            Some((previous, value)) if previous == key => value,
            _ => table
                .place_of(location, key)
                .map(|place| ValueRef::of(&table.entry_at(place, WallTime::default()))),
        };
        previous = Some((key, value));
        match value {
            Some(ValueRef::Hash(hash)) => {
                if let Some(search) = hash.prefetch(field) {
                    searches.push(search);
                }
            }
            Some(ValueRef::Set(SetRef::Table(fields))) => {
                searches.push(fields.prefetch_segment(field));
            }
            Some(ValueRef::SortedSet(SortedSetRef::Large(set))) => searches.push(set.prefetch(field)),
            _ => {}
        }
    }
    FieldSearch::prefetch_all(&searches);
}
