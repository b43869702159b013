//! The commands of the family dump.

use crate::commands::row::*;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "generic", categories: &["keyspace"], commands: &[
]};
