//! The commands of the family bitmaps.

use crate::commands::row::*;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "bitmap", categories: &["bitmap"], commands: &[
]};
