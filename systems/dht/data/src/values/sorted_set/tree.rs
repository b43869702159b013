//! A copy-on-write B+ tree with subtree counts, which keeps the elements of a large sorted set in order.
//!
//! A leaf is one buffer (a [run](super::packed_run)) of scores and [aliases](super::members). An alias is the member itself or, for a long
//! member, a hash that stands for it. For each child, a branch stores a lower bound and the number of elements. A single descent from the
//! root therefore finds the rank of an element. Leaves are not linked, because linked leaves could not be shared between copies of the
//! tree.

mod builder;

use super::leaf::{LEAF_BYTES_MAX, new_leaf, prefetched, remove_from_leaf, resize_leaf};
use super::members::Members;
use super::packed_run::{self, Element, Run};
use super::score::EncodedScore;
use crate::values::block_size::ARC_OVERHEAD;
use core::ops::Range;
use state::table::Relocator;
use std::sync::Arc;

/// A branch with more children than this is split.
const CHILDREN_MAX: usize = 32;
/// A node that is less full than this is merged with a neighbour, unless the result would be fuller than `MERGED_PERCENT_MAX`.
const SPARSE_PERCENT: usize = 35;
const MERGED_PERCENT_MAX: usize = 90;
/// The number of branches that one call of `free_some` frees, together with their leaves.
const FREE_BRANCHES: usize = 16;

#[derive(Clone, Debug)]
pub(super) struct Tree {
    root: Subtree,
    /// The sum of [`Subtree::own_bytes`] over all nodes.
    bytes: usize,
}

#[derive(Clone, Debug)]
struct Subtree {
    bound: Bound,
    len: usize,
    node: Node,
}

/// Separates a subtree from the previous child of its parent. The bound of a first child is unused and has no prefix.
#[derive(Clone, Debug, Default)]
struct Bound {
    score: f64,
    /// Set only if the two elements next to the bound have equal scores, so that the score cannot separate them. It is the shortest prefix
    /// of the upper member that is greater than the lower member.
    prefix: Option<Arc<[u8]>>,
}

#[derive(Clone, Debug)]
enum Node {
    Leaf(Arc<[u8]>),
    /// The vector has no spare capacity, and none of the children is empty.
    Branch(Arc<Vec<Subtree>>),
}

/// The element that a descent looks for.
#[derive(Clone, Copy)]
struct Target<'a> {
    element: Element<'a>,
    members: &'a Members,
}

impl Target<'_> {
    /// Returns the index of the child that the element belongs to, and the number of elements in the children before it.
    #[inline]
    fn child_in(self, children: &[Subtree]) -> (usize, usize) {
        let Element { score, member } = self.element;
        let (mut index, mut before) = (0, 0);
        while let Some(Subtree { bound, .. }) = children.get(index + 1)
            && (bound.score < score
                || (bound.score == score && bound.prefix.as_deref().is_none_or(|prefix| prefix <= member)))
        {
            before += children[index].len;
            index += 1;
        }
        (index, before)
    }

    /// Returns the number of elements in `leaf` that are less than the target.
    #[inline]
    fn index_in(self, leaf: &[u8]) -> usize {
        let Element { score, member } = self.element;
        prefetched(leaf).partition_point(|other| {
            other.score < score || (other.score == score && self.members.resolve(other.member) < member)
        })
    }
}

impl Bound {
    fn between(lower: Element<'_>, upper: Element<'_>, members: &Members) -> Self {
        let prefix = (lower.score == upper.score).then(|| {
            let [lower, upper] = [lower, upper].map(|element| members.resolve(element.member));
            let common = lower.iter().zip(upper).take_while(|(one, other)| one == other).count();
            Arc::from(&upper[..=common])
        });
        Self { score: upper.score, prefix }
    }

    fn bytes(&self) -> usize {
        self.prefix.as_ref().map_or(0, |prefix| ARC_OVERHEAD + prefix.len())
    }
}

impl Node {
    fn branch(children: Vec<Subtree>) -> Self {
        Self::Branch(Arc::new(children))
    }

    /// The bytes of this node and of the `Subtree` that points to it. The node's children are not counted.
    fn bytes(&self) -> usize {
        let content = match self {
            Self::Leaf(leaf) => leaf.len(),
            Self::Branch(_) => size_of::<Vec<Subtree>>(),
        };
        size_of::<Subtree>() + ARC_OVERHEAD + content
    }

    /// How full the node is, as a percentage that is rounded up. A node above 100 percent must be split.
    #[inline]
    fn percent_full(&self) -> usize {
        match self {
            Self::Leaf(leaf) => (100 * Run::new(leaf).size()).div_ceil(LEAF_BYTES_MAX),
            Self::Branch(children) => (100 * children.len()).div_ceil(CHILDREN_MAX),
        }
    }
}

impl Subtree {
    fn own_bytes(&self) -> usize {
        self.bound.bytes() + self.node.bytes()
    }

    fn total_bytes(&self) -> usize {
        match &self.node {
            Node::Leaf(_) => self.own_bytes(),
            Node::Branch(children) => {
                self.own_bytes() + children.iter().map(Self::total_bytes).sum::<usize>()
            }
        }
    }

    /// Inserts an element. If this node has to be split as a result, returns its upper half.
    fn insert(
        &mut self,
        target: Target<'_>,
        score: &EncodedScore,
        alias: &[u8],
        bytes: &mut usize,
    ) -> Option<Self> {
        self.len += 1;
        match &mut self.node {
            Node::Leaf(leaf) => {
                let index = target.index_in(leaf);
                let size = Run::new(leaf).size_with(score, alias);
                if size > leaf.len() {
                    resize_leaf(leaf, size, bytes);
                }
                packed_run::insert(Arc::make_mut(leaf), index, score, alias);
            }
            Node::Branch(children) => {
                let children = Arc::make_mut(children);
                let (index, _) = target.child_in(children);
                let upper = children[index].insert(target, score, alias, bytes)?;
                children.reserve_exact(1);
                children.insert(index + 1, upper);
            }
        }
        (self.node.percent_full() > 100).then(|| self.split(target.members, bytes))
    }

    fn split(&mut self, members: &Members, bytes: &mut usize) -> Self {
        let upper = match &mut self.node {
            Node::Leaf(leaf) => {
                let (run, middle) = (Run::new(leaf), self.len / 2);
                let bound = Bound::between(run.get(middle - 1), run.get(middle), members);
                let mut upper = Arc::clone(leaf);
                *bytes += bound.bytes() + Node::Leaf(Arc::clone(leaf)).bytes();
                remove_from_leaf(&mut upper, 0..middle, bytes);
                remove_from_leaf(leaf, middle..self.len, bytes);
                Self { bound, len: self.len - middle, node: Node::Leaf(upper) }
            }
            Node::Branch(children) => {
                let children = Arc::make_mut(children);
                let mut upper = children.split_off(children.len() / 2);
                children.shrink_to_fit();
                *bytes += self.node.bytes();
                let bound = core::mem::take(&mut upper[0].bound);
                Self { bound, len: upper.iter().map(|child| child.len).sum(), node: Node::branch(upper) }
            }
        };
        self.len -= upper.len;
        upper
    }

    /// Removes some, but not all, of the elements.
    fn remove(&mut self, ranks: Range<usize>, bytes: &mut usize) {
        self.len -= ranks.len();
        let children = match &mut self.node {
            Node::Leaf(leaf) => return remove_from_leaf(leaf, ranks, bytes),
            Node::Branch(children) => Arc::make_mut(children),
        };
        let (first, mut start) = child_at(children, ranks.start);
        let (mut index, mut left) = (first, ranks.len());
        while left > 0 {
            let count = left.min(children[index].len - start);
            if count == children[index].len {
                *bytes -= children.remove(index).total_bytes();
            } else {
                children[index].remove(start..start + count, bytes);
                index += 1;
            }
            (start, left) = (0, left - count);
        }
        if children[0].bound.prefix.is_some() {
            *bytes -= core::mem::take(&mut children[0].bound).bytes();
        }
        (first..index).rev().for_each(|shrunk| merge_if_sparse(children, shrunk, bytes));
        children.shrink_to_fit();
    }

    /// Takes over the elements of the next sibling.
    fn absorb(&mut self, next: Self, bytes: &mut usize) {
        self.len += next.len;
        *bytes -= next.node.bytes();
        match (&mut self.node, next.node) {
            (Node::Leaf(leaf), Node::Leaf(other)) => {
                *bytes -= next.bound.bytes();
                let size = Run::new(leaf).size() + Run::new(&other).size();
                resize_leaf(leaf, size, bytes);
                packed_run::append(Arc::make_mut(leaf), Run::new(&other));
            }
            (Node::Branch(children), Node::Branch(others)) => {
                let mut others = Arc::unwrap_or_clone(others);
                others[0].bound = next.bound;
                let children = Arc::make_mut(children);
                children.reserve_exact(others.len());
                children.append(&mut others);
            }
            _ => unreachable!("all leaves have the same depth"),
        }
    }

    /// Follows the last child of each node down to a branch whose children are leaves, and frees that branch with its leaves. Returns false
    /// if this node has no branch below it or is shared with a copy of the tree. The caller then drops this node.
    fn free_last(&mut self) -> bool {
        let Node::Branch(children) = &mut self.node else { return false };
        let Some(children) = Arc::get_mut(children) else { return false };
        let Some(last @ Self { node: Node::Branch(_), .. }) = children.last_mut() else { return false };
        if !last.free_last() {
            children.pop();
        }
        true
    }

    /// Moves nodes to new allocations to defragment the heap, starting at rank `from`. Nodes that are shared with a copy of the tree are
    /// skipped. Returns the rank at which to continue.
    fn relocate(&mut self, from: usize, relocator: &mut Relocator) -> Option<usize> {
        match &mut self.node {
            Node::Leaf(leaf) => relocator.counted(leaf),
            Node::Branch(children) => {
                let children = Arc::get_mut(children)?;
                relocator.vec(children);
                let mut start = 0;
                for child in children {
                    if start + child.len > from
                        && let Some(next) = child.relocate(from.saturating_sub(start), relocator)
                    {
                        return Some(start + next);
                    }
                    start += child.len;
                }
            }
        }
        relocator.is_exhausted().then_some(self.len)
    }
}

/// Returns the index of the child that contains the element at `rank`, and the rank within that child.
#[inline]
fn child_at(children: &[Subtree], mut rank: usize) -> (usize, usize) {
    let mut index = 0;
    while rank >= children[index].len {
        rank -= children[index].len;
        index += 1;
    }
    (index, rank)
}

fn merge_if_sparse(children: &mut Vec<Subtree>, index: usize, bytes: &mut usize) {
    if children[index].node.percent_full() >= SPARSE_PERCENT {
        return;
    }
    let fits = |pair: &[Subtree]| {
        pair.iter().map(|child| child.node.percent_full()).sum::<usize>() <= MERGED_PERCENT_MAX
    };
    let mut pairs = index.saturating_sub(1)..=index;
    if let Some(first) = pairs.find(|first| children.get(*first..first + 2).is_some_and(fits)) {
        let next = children.remove(first + 1);
        children[first].absorb(next, bytes);
    }
}

impl Default for Tree {
    fn default() -> Self {
        let root =
            Subtree { bound: Bound::default(), len: 0, node: Node::Leaf(new_leaf(packed_run::EMPTY, 1)) };
        Self { bytes: root.own_bytes(), root }
    }
}

impl Tree {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.root.len
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of elements that are less than `element`.
    #[inline]
    pub(super) fn count_below(&self, element: Element<'_>, members: &Members) -> usize {
        let target = Target { element, members };
        let (mut node, mut count) = (&self.root.node, 0);
        loop {
            match node {
                Node::Leaf(leaf) => return count + target.index_in(leaf),
                Node::Branch(children) => {
                    let (index, before) = target.child_in(children);
                    (node, count) = (&children[index].node, count + before);
                }
            }
        }
    }

    /// Returns the leaf that contains the element at `rank`, and the rank of the leaf's first element.
    pub(super) fn leaf_at(&self, rank: usize) -> (Run<'_>, usize) {
        let (mut node, mut within) = (&self.root.node, rank);
        loop {
            match node {
                Node::Leaf(leaf) => return (prefetched(leaf), rank - within),
                Node::Branch(children) => {
                    let (index, rest) = child_at(children, within);
                    (node, within) = (&children[index].node, rest);
                }
            }
        }
    }

    /// Inserts an element that is not in the tree. The element's alias must already be in `members`.
    #[inline]
    pub(super) fn insert(
        &mut self,
        element: Element<'_>,
        score: &EncodedScore,
        alias: &[u8],
        members: &Members,
    ) {
        if let Some(upper) = self.root.insert(Target { element, members }, score, alias, &mut self.bytes) {
            let len = self.root.len + upper.len;
            self.root =
                Subtree { bound: Bound::default(), len, node: Node::branch(vec![self.root.clone(), upper]) };
            self.bytes += self.root.own_bytes();
        }
    }

    /// Removes the elements with these ranks, which must exist.
    pub(super) fn remove(&mut self, ranks: Range<usize>) {
        if ranks.len() == self.len() {
            *self = Self::default();
            return;
        }
        if ranks.is_empty() {
            return;
        }
        self.root.remove(ranks, &mut self.bytes);
        while let Node::Branch(children) = &self.root.node
            && let [only] = &children[..]
        {
            self.bytes -= self.root.own_bytes();
            self.root = only.clone();
        }
    }

    /// Frees some nodes of a tree that is no longer used. Returns whether more are left.
    pub(super) fn free_some(&mut self) -> bool {
        (0..FREE_BRANCHES).all(|_| self.root.free_last())
    }

    pub(super) fn relocate(&mut self, from: usize, relocator: &mut Relocator) -> Option<usize> {
        self.root.relocate(from, relocator).filter(|next| *next < self.len())
    }

    /// Counts the memory again, for comparison with [`bytes`](Self::bytes).
    #[cfg(test)]
    pub(super) fn counted_bytes(&self) -> usize {
        self.root.total_bytes()
    }
}
