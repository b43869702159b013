//! A large sorted set, which consists of a map from each member to its score, and a tree that keeps the elements in order. This module
//! keeps the two consistent.

use super::members::Members;
use super::packed_run::Element;
use super::score::EncodedScore;
use super::tree::Tree;
use crate::values::field_table::FieldSearch;
use core::ops::Range;
use state::table::Relocator;

/// `relocate` moves the set's allocations to defragment the heap. It works in steps, and returns the position at which the next step
/// resumes. If this bit of the position is set, the other bits are a rank in the tree. Otherwise they are a position in the map.
const IN_TREE: u64 = 1 << 63;

#[derive(Clone, Debug)]
pub struct Large {
    pub(super) members: Members,
    pub(super) tree: Tree,
}

impl Large {
    /// `elements` must be in ascending order, and must have distinct members.
    pub(super) fn from_ascending(elements: &[Element<'_>], seed: u64) -> Self {
        let (members, aliases) = Members::of(elements, seed);
        let stored = elements
            .iter()
            .zip(&aliases)
            .map(|(element, alias)| Element { member: alias.as_bytes(), ..*element });
        Self { tree: Tree::from_ascending(&stored.collect::<Vec<_>>(), &members), members }
    }

    /// Begins to prefetch the memory that a look-up of this member will read in the map.
    #[inline]
    pub(crate) fn prefetch(&self, member: &[u8]) -> FieldSearch<'_> {
        self.members.prefetch(member)
    }

    #[inline]
    pub(super) fn count_below(&self, element: Element<'_>) -> usize {
        self.tree.count_below(element, &self.members)
    }

    /// Sets the score of a member, and returns its previous score.
    pub(super) fn insert(&mut self, element: Element<'_>) -> Option<f64> {
        let found = self.members.get(element.member);
        let alias = match found {
            Some((_, score)) if score == element.score => return Some(score),
            Some((alias, score)) => {
                self.remove_from_tree(Element { score, ..element });
                alias
            }
            None => self.members.new_alias(element.member),
        };
        let score = EncodedScore::new(element.score);
        self.members.set(alias, &score, element.member);
        self.tree.insert(element, &score, alias.as_bytes(), &self.members);
        found.map(|(_, score)| score)
    }

    /// Returns whether the member existed.
    pub(super) fn remove(&mut self, member: &[u8]) -> bool {
        let Some((alias, score)) = self.members.get(member) else { return false };
        self.remove_from_tree(Element { score, member });
        self.members.table.remove(alias.as_bytes())
    }

    fn remove_from_tree(&mut self, element: Element<'_>) {
        let rank = self.count_below(element);
        self.tree.remove(rank..rank + 1);
    }

    pub(super) fn remove_range(&mut self, ranks: Range<usize>) {
        let mut next = ranks.start;
        while next < ranks.end {
            let (leaf, first) = self.tree.leaf_at(next);
            let end = ranks.end.min(first + leaf.len());
            for rank in next..end {
                self.members.table.remove(leaf.get(rank - first).member);
            }
            next = end;
        }
        self.tree.remove(ranks);
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.members.table.bytes() + self.tree.bytes()
    }

    pub(super) fn free_some(&mut self) -> bool {
        self.tree.free_some() || self.members.table.free_some()
    }

    pub(super) fn relocate(&mut self, from: u64, relocator: &mut Relocator) -> Option<u64> {
        if from < IN_TREE {
            return Some(
                self.members.table.relocate(from as usize, relocator).map_or(IN_TREE, |next| next as u64),
            );
        }
        self.tree.relocate((from - IN_TREE) as usize, relocator).map(|next| IN_TREE + next as u64)
    }
}
