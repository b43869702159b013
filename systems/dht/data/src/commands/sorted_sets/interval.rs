//! An interval of ranks, scores or members, as a request states it, and its conversion to a range of ranks.

use crate::commands::args::Args;
use crate::commands::score::parse_limit;
use crate::protocol::errors::Result;
use crate::values::sorted_set::{SortedSetRef, StoredElement};
use core::ops::Range;

/// The property of the elements that an interval refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Member,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    Ascending,
    Descending,
}

/// One boundary of an interval. A boundary lies just before or just after a value, never on it. An inclusive minimum lies before its value,
/// and an inclusive maximum lies after its value.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(super) enum Cut<T> {
    Start,
    At(T, Side),
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(super) enum Side {
    Before,
    After,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Interval<'r> {
    /// The first and the last rank. A negative rank counts from the end.
    Ranks(i64, i64),
    Scores(Cut<f64>, Cut<f64>),
    Members(Cut<&'r [u8]>, Cut<&'r [u8]>),
}

impl Side {
    fn opposite(self) -> Self {
        if self == Self::Before { Self::After } else { Self::Before }
    }
}

/// Parses one boundary of a score interval. An inclusive boundary gets the side `inclusive`, and an exclusive one gets the opposite side.
fn parse_score_cut(word: &[u8], inclusive: Side) -> Option<Cut<f64>> {
    match word {
        [b'(', score @ ..] => Some(Cut::At(parse_limit(score)?, inclusive.opposite())),
        score => Some(Cut::At(parse_limit(score)?, inclusive)),
    }
}

fn parse_member_cut(word: &[u8], inclusive: Side) -> Option<Cut<&[u8]>> {
    match word {
        [b'-'] | [b'-', 0, ..] => Some(Cut::Start),
        [b'+'] | [b'+', 0, ..] => Some(Cut::End),
        [b'[', member @ ..] => Some(Cut::At(member, inclusive)),
        [b'(', member @ ..] => Some(Cut::At(member, inclusive.opposite())),
        _ => None,
    }
}

impl<'r> Interval<'r> {
    /// Parses the words at `index` and `index + 1`. For an interval of scores or members in descending order, the first word is the
    /// maximum.
    pub(super) fn parse(args: &Args<'r>, index: usize, by: By, order: Order) -> Result<Self> {
        let (first, second) = (args.at(index), args.at(index + 1));
        let (min, max) = if order == Order::Ascending { (first, second) } else { (second, first) };
        Ok(match by {
            By::Rank => Self::Ranks(args.integer(index)?, args.integer(index + 1)?),
            By::Score => {
                let cuts = parse_score_cut(min, Side::Before).zip(parse_score_cut(max, Side::After));
                let (min, max) = cuts.ok_or("ERR min or max is not a float")?;
                Self::Scores(min, max)
            }
            By::Member => {
                let cuts = parse_member_cut(min, Side::Before).zip(parse_member_cut(max, Side::After));
                let (min, max) = cuts.ok_or("ERR min or max not valid string range item")?;
                Self::Members(min, max)
            }
        })
    }

    /// Returns the positions of the interval's elements, skipping the first `offset` elements. If `order` is descending, position 0 is the
    /// last element of the set.
    pub(super) fn positions(self, set: SortedSetRef<'_>, order: Order, offset: usize) -> Range<usize> {
        let len = set.len();
        let in_order = |ranks| order.mirror(ranks, len);
        let positions = match (self, set) {
            (Self::Ranks(first, last), _) => {
                let resolve = |rank: i64| if rank < 0 { rank + len as i64 } else { rank };
                let clamp = |rank: i64| rank.clamp(0, len as i64) as usize;
                clamp(resolve(first))..clamp(resolve(last).saturating_add(1))
            }
            (Self::Scores(min, max), _) => in_order(rank_of_score(set, min)..rank_of_score(set, max)),
            (Self::Members(min, max), SortedSetRef::Large(_)) => {
                in_order(rank_of_member(set, min)..rank_of_member(set, max))
            }
            (Self::Members(min, max), SortedSetRef::Packed(_)) => {
                let is_above_min = |element: StoredElement<'_>| {
                    element.member.with_bytes(|member| min <= Cut::At(member, Side::Before))
                };
                let is_below_max = |element: StoredElement<'_>| {
                    element.member.with_bytes(|member| Cut::At(member, Side::After) <= max)
                };
                let found = match order {
                    Order::Ascending => search(set.iter(), is_above_min, is_below_max, offset),
                    Order::Descending => search(set.iter().rev(), is_below_max, is_above_min, offset),
                };
                return found.unwrap_or_default();
            }
        };
        positions.start.saturating_add(offset).min(positions.end)..positions.end
    }
}

impl Order {
    /// Converts positions in this order to ranks in ascending order, or the reverse.
    pub(super) fn mirror(self, range: Range<usize>, len: usize) -> Range<usize> {
        match self {
            Self::Ascending => range,
            Self::Descending => len - range.end..len - range.start,
        }
    }
}

fn rank_of_score(set: SortedSetRef<'_>, cut: Cut<f64>) -> usize {
    match cut {
        Cut::Start | Cut::At(f64::NEG_INFINITY, Side::Before) => 0,
        Cut::At(score, Side::Before) => set.count_below(score),
        Cut::At(score, Side::After) => set.count_up_to(score),
        Cut::End => set.len(),
    }
}

fn rank_of_member(set: SortedSetRef<'_>, cut: Cut<&[u8]>) -> usize {
    match cut {
        Cut::Start => 0,
        Cut::At(member, side) => {
            let rank = set.count_members_below(member);
            rank + usize::from(
                side == Side::After
                    && set.get(rank).is_some_and(|next| next.member.with_bytes(|next| next == member)),
            )
        }
        Cut::End => set.len(),
    }
}

/// Finds an interval of members by linear search. If the elements have different scores, the members are not in lexicographical order, and
/// Redis documents the result as unspecified. Even in that case, this search returns the same result as Redis does for a small set.
fn search<'a>(
    elements: impl DoubleEndedIterator<Item = StoredElement<'a>> + Clone,
    has_begun: impl Fn(StoredElement<'a>) -> bool,
    has_not_ended: impl Fn(StoredElement<'a>) -> bool,
    offset: usize,
) -> Option<Range<usize>> {
    let (first, last) = (elements.clone().next()?, elements.clone().next_back()?);
    let (position, found) = elements.clone().enumerate().find(|(_, element)| has_begun(*element))?;
    let start = position.saturating_add(offset);
    let count = elements.skip(start).take_while(|element| has_not_ended(*element)).count();
    (count > 0 && has_begun(last) && has_not_ended(first) && has_not_ended(found))
        .then(|| start..start + count)
}
