//! Writes elements of sorted sets into a reply.

use crate::protocol::reply::Reply;
use crate::values::sorted_set::StoredElement;
use wire::resp::{Version, Writer};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    Members,
    /// Members and scores alternate in one array.
    Flat,
    /// Each element is an array of its member and its score.
    Pairs,
}

impl Layout {
    /// The layout of a command that has the option WITHSCORES.
    pub(super) fn new(with_scores: bool, reply: &Reply<'_>) -> Self {
        match reply.version() {
            _ if !with_scores => Self::Members,
            Version::Two => Self::Flat,
            Version::Three => Self::Pairs,
        }
    }

    /// Writes an array of elements.
    pub(super) fn write_all<'a>(
        self,
        elements: impl ExactSizeIterator<Item = impl Into<StoredElement<'a>>>,
        reply: &mut Reply<'_>,
    ) {
        self.begin(elements.len(), reply);
        elements.for_each(|element| self.write(element.into(), &mut reply.resp()));
    }

    /// Starts an array of `count` elements.
    pub(super) fn begin(self, count: usize, reply: &mut Reply<'_>) {
        reply.array(if self == Self::Flat { 2 * count } else { count });
    }

    #[inline(always)]
    pub(super) fn write(self, element: StoredElement<'_>, into: &mut Writer<'_>) {
        if self == Self::Pairs {
            into.array(2);
        }
        element.member.with_bytes(|member| into.bulk(member));
        if self != Self::Members {
            into.double(element.score);
        }
    }
}
