//! The commands of the family sets.

use crate::commands::row::*;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "set", categories: &["set"], commands: &[
]};
