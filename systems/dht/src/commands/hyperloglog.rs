//! The commands of the family hyperloglog.

use crate::commands::row::*;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "hyperloglog", categories: &["hyperloglog"], commands: &[
]};
