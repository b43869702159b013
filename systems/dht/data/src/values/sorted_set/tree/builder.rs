//! Builds a tree from sorted elements, one level at a time.

use super::{Bound, CHILDREN_MAX, Node, Subtree, Tree};
use crate::values::sorted_set::leaf::{FILLED_LEAF_BYTES, new_leaf};
use crate::values::sorted_set::members::Members;
use crate::values::sorted_set::packed_run::{self, Element, Run};

/// Branches get at most this many children, which leaves room for splits.
const FILLED_CHILDREN: usize = CHILDREN_MAX * 3 / 4;

impl Tree {
    /// `elements` must be in ascending order, and must have aliases in place of their members.
    pub(in crate::values::sorted_set) fn from_ascending(elements: &[Element<'_>], members: &Members) -> Self {
        let mut level = Vec::new();
        let mut first = 0;
        while first < elements.len() {
            let run = packed_run::encode(&elements[first..], FILLED_LEAF_BYTES);
            let len = Run::new(&run).len();
            let bound =
                elements[..first].last().map(|lower| Bound::between(*lower, elements[first], members));
            level.push(Subtree {
                bound: bound.unwrap_or_default(),
                len,
                node: Node::Leaf(new_leaf(&run, run.len())),
            });
            first += len;
        }
        while level.len() > 1 {
            let width = level.len().div_ceil(level.len().div_ceil(FILLED_CHILDREN));
            level = level.chunks(width).map(|children| parent_of(children.to_vec())).collect();
        }
        level.pop().map_or_else(Self::default, |root| Self { bytes: root.total_bytes(), root })
    }
}

fn parent_of(mut children: Vec<Subtree>) -> Subtree {
    let bound = core::mem::take(&mut children[0].bound);
    Subtree { bound, len: children.iter().map(|child| child.len).sum(), node: Node::branch(children) }
}
