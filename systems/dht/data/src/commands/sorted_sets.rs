//! The commands on sorted sets.

mod add;
mod algebra;
mod elements;
mod interval;
mod members;
mod ranges;

use crate::commands::row::*;
pub(super) use add::{AddOptions, add_elements};
use algebra::Operation::{Difference, Intersection, Union};
use algebra::{combine, store};
use interval::By::{Member, Rank, Score};
use interval::Order::{Ascending, Descending};
use members::zrank;
use ranges::{bzpop, zpop, zrange};

const COMBINES: &[KeySpec] = &[counted(1, "RO access")];
const COMBINES_AND_STORES: &[KeySpec] = &[key(1, "OW update"), counted_at(2, "RO access")];
const READS_AND_STORES: &[KeySpec] = &[key(1, "OW update"), key(2, "RO access")];

#[rustfmt::skip]
pub(super) const FAMILY: Family = Family { group: "sorted-set", categories: &["sortedset"], commands: &[
    blocking("bzmpop", -5, WRITE, &[counted_at(2, "RW access delete")], ranges::bzmpop, "Like ZMPOP, but waits for a member."),
    blocking("bzpopmax", -3, WRITE | FAST, POPS_ANY, |a, k, r, t| bzpop(a, k, r, t, Descending),
        "Removes and returns the member with the highest score, and waits if there is none."),
    blocking("bzpopmin", -3, WRITE | FAST, POPS_ANY, |a, k, r, t| bzpop(a, k, r, t, Ascending),
        "Removes and returns the member with the lowest score, and waits if there is none."),
    on_keys("zadd", -4, WRITE | DENYOOM | FAST | ON_FIELD | FIELD_IS_LAST, UPDATES, add::zadd, "Adds members or updates their scores."),
    on_keys("zcard", 2, READONLY | FAST, INSPECTS, members::zcard, "Returns the number of members of a sorted set."),
    on_keys("zcount", 4, READONLY | FAST, READS, |a, k, r| ranges::count(a, k, r, Score), "Counts the members in a range of scores."),
    on_keys("zdiff", -3, READONLY, COMBINES, |a, k, r| combine(a, k, r, Difference), "Returns the difference of sorted sets."),
    on_keys("zdiffstore", -4, WRITE | DENYOOM, COMBINES_AND_STORES, |a, k, r| store(a, k, r, Difference),
        "Stores the difference of sorted sets."),
    on_keys("zincrby", 4, WRITE | DENYOOM | FAST | ON_FIELD | FIELD_IS_LAST, READS_AND_UPDATES, add::zadd,
        "Adds a number to the score of a member."),
    on_keys("zinter", -3, READONLY, COMBINES, |a, k, r| combine(a, k, r, Intersection), "Returns the intersection of sorted sets."),
    on_keys("zintercard", -3, READONLY, COMBINES, algebra::zintercard, "Counts the members of the intersection of sorted sets."),
    on_keys("zinterstore", -4, WRITE | DENYOOM, COMBINES_AND_STORES, |a, k, r| store(a, k, r, Intersection),
        "Stores the intersection of sorted sets."),
    on_keys("zlexcount", 4, READONLY | FAST, READS, |a, k, r| ranges::count(a, k, r, Member),
        "Counts the members in a lexicographical range."),
    on_keys("zmpop", -4, WRITE, &[counted(1, "RW access delete")], ranges::zmpop,
        "Removes and returns members from one end of the first sorted set that exists."),
    on_keys("zmscore", -3, READONLY | FAST | ON_FIELD, READS, members::zmscore, "Returns the scores of several members."),
    on_keys("zpopmax", -2, WRITE | FAST, READS_AND_DELETES, |a, k, r| zpop(a, k, r, Descending),
        "Removes and returns the members with the highest scores."),
    on_keys("zpopmin", -2, WRITE | FAST, READS_AND_DELETES, |a, k, r| zpop(a, k, r, Ascending),
        "Removes and returns the members with the lowest scores."),
    on_keys("zrandmember", -2, READONLY, READS, members::zrandmember, "Returns random members of a sorted set."),
    on_keys("zrange", -4, READONLY, READS, |a, k, r| zrange(a, k, r, None),
        "Returns the members in a rank, score or lexicographical range."),
    on_keys("zrangebylex", -4, READONLY, READS, |a, k, r| zrange(a, k, r, Some((Member, Ascending))),
        "Returns the members in a lexicographical range."),
    on_keys("zrangebyscore", -4, READONLY, READS, |a, k, r| zrange(a, k, r, Some((Score, Ascending))),
        "Returns the members in a range of scores."),
    on_keys("zrangestore", -5, WRITE | DENYOOM, READS_AND_STORES, ranges::zrangestore, "Stores a range of a sorted set."),
    on_keys("zrank", -3, READONLY | FAST | ON_FIELD, READS, |a, k, r| zrank(a, k, r, Ascending), "Returns the rank of a member."),
    on_keys("zrem", -3, WRITE | FAST | ON_FIELD, DELETES, members::zrem, "Removes members from a sorted set."),
    on_keys("zremrangebylex", 4, WRITE, DELETES, |a, k, r| ranges::remove(a, k, r, Member),
        "Removes the members in a lexicographical range."),
    on_keys("zremrangebyrank", 4, WRITE, DELETES, |a, k, r| ranges::remove(a, k, r, Rank), "Removes the members in a range of ranks."),
    on_keys("zremrangebyscore", 4, WRITE, DELETES, |a, k, r| ranges::remove(a, k, r, Score), "Removes the members in a range of scores."),
    on_keys("zrevrange", -4, READONLY, READS, |a, k, r| zrange(a, k, r, Some((Rank, Descending))),
        "Returns the members in a range of ranks, in descending order."),
    on_keys("zrevrangebylex", -4, READONLY, READS, |a, k, r| zrange(a, k, r, Some((Member, Descending))),
        "Returns the members in a lexicographical range, in descending order."),
    on_keys("zrevrangebyscore", -4, READONLY, READS, |a, k, r| zrange(a, k, r, Some((Score, Descending))),
        "Returns the members in a range of scores, in descending order."),
    on_keys("zrevrank", -3, READONLY | FAST | ON_FIELD, READS, |a, k, r| zrank(a, k, r, Descending),
        "Returns the rank of a member in descending order."),
    on_keys("zscan", -3, READONLY, READS, members::zscan, "Iterates over the members and scores of a sorted set."),
    on_keys("zscore", 3, READONLY | FAST | ON_FIELD, READS, members::zscore, "Returns the score of a member."),
    on_keys("zunion", -3, READONLY, COMBINES, |a, k, r| combine(a, k, r, Union), "Returns the union of sorted sets."),
    on_keys("zunionstore", -4, WRITE | DENYOOM, COMBINES_AND_STORES, |a, k, r| store(a, k, r, Union), "Stores the union of sorted sets."),
]};
