//! The commands of the family sorted_sets.

use crate::commands::row::*;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "sorted-set", categories: &["sortedset"], commands: &[
]};
