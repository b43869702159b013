//! The commands of the family geo.

use crate::commands::row::*;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "geo", categories: &["geo"], commands: &[
]};
