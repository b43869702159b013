//! The commands of the family streams.

use crate::commands::row::*;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "stream", categories: &["stream"], commands: &[
]};
