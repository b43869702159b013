//! The commands of the family sort.

use crate::commands::row::*;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "generic", categories: &["dangerous"], commands: &[
]};
