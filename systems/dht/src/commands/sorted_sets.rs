//! The commands on sorted sets.

mod add;
mod score;

use crate::commands::row::*;
pub(super) use add::{AddOptions, add_elements};
pub(super) use score::parse_score;

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "sorted-set", categories: &["sortedset"], commands: &[
    on_keys("zadd", -4, WRITE | DENYOOM | FAST, UPDATES, add::zadd, "Adds members to a sorted set, or updates their scores."),
    on_keys("zincrby", 4, WRITE | DENYOOM | FAST, READS_AND_UPDATES, add::zadd, "Adds a number to the score of a member."),
]};
