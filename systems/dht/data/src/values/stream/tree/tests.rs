//! Tests the tree against a `BTreeSet` as the model.

use super::*;
use machine::Seed;
use std::collections::BTreeSet;

impl Item for u64 {
    type Key = Self;

    fn key(&self) -> &Self {
        self
    }

    fn heap_bytes(&self) -> usize {
        *self as usize
    }
}

/// Returns the bytes of a node and of everything below it.
fn measure(node: &Node<u64>) -> usize {
    let below = |child: &Child<u64>| {
        assert_eq!(Some(&child.first), child.node.first());
        measure(&child.node)
    };
    match node {
        Node::Leaf(items) => node.bytes() + items.iter().map(Item::heap_bytes).sum::<usize>(),
        Node::Branch(children) => node.bytes() + children.iter().map(below).sum::<usize>(),
    }
}

#[track_caller]
fn check(tree: &Tree<u64>, model: &BTreeSet<u64>, bound: u64) {
    assert_eq!((tree.len(), tree.get(&bound)), (model.len(), model.get(&bound)));
    assert!(tree.iter_from(|key| *key < bound).eq(model.range(bound..)));
    assert!(tree.iter_back(|key| *key < bound).eq(model.range(..bound).rev()));
    assert_eq!(tree.bytes(), tree.root.as_deref().map_or(0, measure));
}

#[test]
fn a_tree_matches_a_model_and_its_copies_do_not_change() {
    sim::for_seeds(4, |seed| {
        let mut random = Seed::new(seed).stream("changes");
        let mut tree = Tree::default();
        let mut model = BTreeSet::new();
        for step in 0..1000 {
            let copy = (random.below(10) == 0).then(|| (tree.clone(), model.clone()));
            let key = [random.below(300), step, 1000 - step][seed as usize % 3];
            assert_eq!(tree.insert(key), model.replace(key));
            let other = random.below(if step < 500 { 1000 } else { 300 });
            assert_eq!(tree.remove(&other), model.take(&other));
            check(&tree, &model, random.below(1000));
            copy.inspect(|(tree, model)| check(tree, model, other));
        }
        model.iter().for_each(|key| assert_eq!(tree.remove(key), Some(*key)));
        check(&tree, &BTreeSet::new(), 0);
    });
}

#[test]
fn a_tree_is_visited_and_freed_in_steps() {
    let mut tree = Tree::default();
    (0..1000).for_each(|key| _ = tree.insert(key));
    let mut visited = Vec::new();
    while !tree.visit_unshared(visited.len(), |key| {
        visited.push(*key);
        *key % 7 != 0
    }) {}
    assert!(visited.into_iter().eq(0..1000));

    let mut copy = tree.clone();
    assert!(copy.free(&mut 1), "a shared tree is dropped at once");
    let steps = (0..).take_while(|_| !tree.free(&mut 100)).count();
    assert!((10..20).contains(&steps), "{steps}");
}
