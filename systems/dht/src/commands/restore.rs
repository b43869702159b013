//! The commands of the family restore.

use crate::commands::row::*;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "generic", categories: &["keyspace"], commands: &[
]};
