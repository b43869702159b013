//! An ordered set of items in a copy-on-write B+ tree.
//!
//! A clone shares all nodes, and a change copies only the shared nodes on the path from the root to the changed item. Streams mostly add at
//! the end and remove at the front, so nodes are never merged: a sparse node releases its unused capacity, and an empty node is removed.

use crate::values::block_size::ARC_OVERHEAD;
use core::borrow::Borrow;
use core::fmt::Debug;
use core::iter::successors;
use std::sync::Arc;

/// The maximum number of items or children of a node. Tests use a small number to get deep trees.
const WIDTH: usize = if cfg!(test) { 4 } else { 64 };

pub(super) trait Item: Clone + Debug {
    type Key: Ord + Clone + Debug;

    fn key(&self) -> &Self::Key;

    /// The bytes that the item owns outside its node.
    fn heap_bytes(&self) -> usize {
        0
    }

    /// Calls [`Tree::free`] for the trees that the item owns. Returns whether they are empty.
    fn free(&mut self, _budget: &mut usize) -> bool {
        true
    }
}

#[derive(Clone, Debug)]
pub(super) struct Tree<T: Item> {
    root: Option<Arc<Node<T>>>,
    len: usize,
    bytes: usize,
}

/// No node is empty.
#[derive(Debug)]
enum Node<T: Item> {
    Leaf(Vec<T>),
    Branch(Vec<Child<T>>),
}

#[derive(Clone, Debug)]
struct Child<T: Item> {
    /// The least key in the node.
    first: T::Key,
    node: Arc<Node<T>>,
}

impl<T: Item> Default for Tree<T> {
    fn default() -> Self {
        Self { root: None, len: 0, bytes: 0 }
    }
}

impl<T: Item> Tree<T> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The bytes of all nodes and items.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&T>
    where
        T::Key: Borrow<Q>,
    {
        let item = self.root.as_ref()?.run_before(&|other| other.borrow() <= key)?.last()?;
        (item.key().borrow() == key).then_some(item)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> + Clone {
        self.iter_from(|_| false)
    }

    /// Iterates over the items for which `is_before` is false. As with `partition_point`, `is_before` must be true for all keys below some
    /// bound and false for all others.
    pub(super) fn iter_from<'a, F: Fn(&T::Key) -> bool>(
        &'a self,
        is_before: F,
    ) -> impl Iterator<Item = &'a T> + Clone + use<'a, T, F> {
        let root = self.root.as_deref();
        Runs {
            run: root.and_then(|root| root.run_from(&is_before)).unwrap_or_default().iter(),
            last: None,
            root,
        }
    }

    /// Iterates over the items for which `is_before` is true, from the last to the first.
    pub(super) fn iter_back<'a, F: Fn(&T::Key) -> bool>(
        &'a self,
        is_before: F,
    ) -> impl Iterator<Item = &'a T> + Clone + use<'a, T, F> {
        let root = self.root.as_deref();
        let previous = move |run: &&'a [T]| root?.run_before(&|key| key < run[0].key());
        successors(root.and_then(|root| root.run_before(&is_before)), previous)
            .flat_map(|run| run.iter().rev())
    }

    /// Lets `edit` change an item, but not its key.
    pub(super) fn edit<Q: Ord + ?Sized, R>(&mut self, key: &Q, edit: impl FnOnce(&mut T) -> R) -> Option<R>
    where
        T::Key: Borrow<Q>,
    {
        let mut node = self.root.as_mut()?;
        let items = loop {
            match Arc::make_mut(node) {
                Node::Leaf(items) => break items,
                Node::Branch(children) => {
                    let index = child_for(children, key);
                    node = &mut children[index].node;
                }
            }
        };
        let index = search(items, key).ok()?;
        let item = &mut items[index];
        self.bytes -= item.heap_bytes();
        let result = edit(item);
        self.bytes += item.heap_bytes();
        Some(result)
    }

    /// Adds an item. If an item with the same key exists, that item is replaced and returned.
    pub(super) fn insert(&mut self, item: T) -> Option<T> {
        self.bytes += item.heap_bytes();
        let root =
            self.root.get_or_insert_with(|| Node::Leaf(Vec::with_capacity(1)).allocate(&mut self.bytes));
        let (replaced, sibling) = Arc::make_mut(root).insert(item, true, &mut self.bytes);
        if let Some(sibling) = sibling {
            *root = Node::Branch(vec![Child::new(Arc::clone(root)), sibling]).allocate(&mut self.bytes);
        }
        match &replaced {
            Some(replaced) => self.bytes -= replaced.heap_bytes(),
            None => self.len += 1,
        }
        replaced
    }

    pub(super) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<T>
    where
        T::Key: Borrow<Q>,
    {
        let root = self.root.as_mut()?;
        let item = Arc::make_mut(root).remove(key, &mut self.bytes)?;
        self.bytes -= item.heap_bytes();
        self.len -= 1;
        while let Node::Branch(children) = &**root
            && let [only] = &children[..]
        {
            self.bytes -= root.bytes();
            *root = Arc::clone(&only.node);
        }
        if self.len == 0 {
            self.bytes -= root.bytes();
            self.root = None;
        }
        Some(item)
    }

    /// Drops up to `budget` items of a tree that is no longer used, and subtracts their number from `budget`. Returns whether the tree is
    /// now empty.
    pub(super) fn free(&mut self, budget: &mut usize) -> bool {
        self.root.take_if(|root| free(root, budget));
        self.root.is_none()
    }

    /// Visits the items that are not shared with a clone of the tree, except for the first `skip` of them. Stops when `visit` returns
    /// false. Returns whether the end of the tree was reached.
    pub(super) fn visit_unshared(&mut self, mut skip: usize, mut visit: impl FnMut(&mut T) -> bool) -> bool {
        self.root.as_mut().is_none_or(|root| visit_unshared(root, &mut skip, &mut visit))
    }
}

/// Iterates forwards. It searches for the next leaf only when an item beyond the current leaf is requested.
#[derive(Clone)]
struct Runs<'a, T: Item> {
    root: Option<&'a Node<T>>,
    run: core::slice::Iter<'a, T>,
    last: Option<&'a T>,
}

impl<'a, T: Item> Iterator for Runs<'a, T> {
    type Item = &'a T;

    #[inline]
    fn next(&mut self) -> Option<&'a T> {
        if self.run.len() == 0 {
            let last = self.last.take()?.key();
            self.run = self.root?.run_from(&|key| key <= last)?.iter();
        }
        self.last = self.run.next();
        self.last
    }
}

impl<T: Item> Child<T> {
    fn new(node: Arc<Node<T>>) -> Self {
        Self { first: node.first().expect("the node is not empty").clone(), node }
    }
}

/// A copy has the same capacity as the original, so `Tree::bytes` stays correct when a shared node is copied.
impl<T: Item> Clone for Node<T> {
    fn clone(&self) -> Self {
        fn copy<E: Clone>(elements: &[E], capacity: usize) -> Vec<E> {
            let mut copy = Vec::with_capacity(capacity);
            copy.extend_from_slice(elements);
            copy
        }
        match self {
            Self::Leaf(items) => Self::Leaf(copy(items, items.capacity())),
            Self::Branch(children) => Self::Branch(copy(children, children.capacity())),
        }
    }
}

impl<T: Item> Node<T> {
    fn bytes(&self) -> usize {
        let elements = match self {
            Self::Leaf(items) => capacity_bytes(items),
            Self::Branch(children) => capacity_bytes(children),
        };
        ARC_OVERHEAD + size_of::<Self>() + elements
    }

    fn allocate(self, bytes: &mut usize) -> Arc<Self> {
        *bytes += self.bytes();
        Arc::new(self)
    }

    fn first(&self) -> Option<&T::Key> {
        match self {
            Self::Leaf(items) => items.first().map(T::key),
            Self::Branch(children) => children.first().map(|child| &child.first),
        }
    }

    /// Returns the first item for which `is_before` is false, with the rest of its leaf.
    fn run_from(&self, is_before: &impl Fn(&T::Key) -> bool) -> Option<&[T]> {
        match self {
            Self::Leaf(items) => Some(&items[items.partition_point(|item| is_before(item.key()))..])
                .filter(|run| !run.is_empty()),
            Self::Branch(children) => {
                let index = children.partition_point(|child| is_before(&child.first)).saturating_sub(1);
                children[index..].iter().find_map(|child| child.node.run_from(is_before))
            }
        }
    }

    /// Returns the last item for which `is_before` is true, with the items that precede it in its leaf.
    fn run_before(&self, is_before: &impl Fn(&T::Key) -> bool) -> Option<&[T]> {
        match self {
            Self::Leaf(items) => Some(&items[..items.partition_point(|item| is_before(item.key()))])
                .filter(|run| !run.is_empty()),
            Self::Branch(children) => {
                let index = children.partition_point(|child| is_before(&child.first)).checked_sub(1)?;
                children[index].node.run_before(is_before)
            }
        }
    }

    /// Returns the item that was replaced, and the new right sibling if the node was split. `is_last` is true if this node is the rightmost
    /// node of its level.
    fn insert(&mut self, item: T, is_last: bool, bytes: &mut usize) -> (Option<T>, Option<Child<T>>) {
        let (replaced, sibling) = match self {
            Self::Leaf(items) => match search(items, item.key()) {
                Ok(index) => (Some(core::mem::replace(&mut items[index], item)), None),
                Err(index) => (None, insert_or_split(items, index, item, is_last, bytes).map(Self::Leaf)),
            },
            Self::Branch(children) => {
                let index = child_for(children, item.key());
                let is_last_child = is_last && index + 1 == children.len();
                let child = &mut children[index];
                if *item.key() < child.first {
                    child.first = item.key().clone();
                }
                let (replaced, sibling) = Arc::make_mut(&mut child.node).insert(item, is_last_child, bytes);
                let right =
                    sibling.and_then(|sibling| insert_or_split(children, index + 1, sibling, is_last, bytes));
                (replaced, right.map(Self::Branch))
            }
        };
        (replaced, sibling.map(|sibling| Child::new(sibling.allocate(bytes))))
    }

    fn remove<Q: Ord + ?Sized>(&mut self, key: &Q, bytes: &mut usize) -> Option<T>
    where
        T::Key: Borrow<Q>,
    {
        match self {
            Self::Leaf(items) => search(items, key).ok().map(|index| remove_and_shrink(items, index, bytes)),
            Self::Branch(children) => {
                let index = child_for(children, key);
                let child = &mut children[index];
                let item = Arc::make_mut(&mut child.node).remove(key, bytes)?;
                match child.node.first() {
                    Some(first) => child.first = first.clone(),
                    None => *bytes -= remove_and_shrink(children, index, bytes).node.bytes(),
                }
                Some(item)
            }
        }
    }
}

fn search<T: Item<Key: Borrow<Q>>, Q: Ord + ?Sized>(items: &[T], key: &Q) -> Result<usize, usize> {
    items.binary_search_by(|item| item.key().borrow().cmp(key))
}

fn child_for<T: Item<Key: Borrow<Q>>, Q: Ord + ?Sized>(children: &[Child<T>], key: &Q) -> usize {
    children.partition_point(|child| child.first.borrow() <= key).saturating_sub(1)
}

fn capacity_bytes<E>(elements: &Vec<E>) -> usize {
    elements.capacity() * size_of::<E>()
}

/// Inserts an element. If the node is full, returns the elements of its new right sibling.
fn insert_or_split<E>(
    elements: &mut Vec<E>,
    index: usize,
    element: E,
    is_last: bool,
    bytes: &mut usize,
) -> Option<Vec<E>> {
    if elements.len() < WIDTH {
        if elements.len() == elements.capacity() {
            *bytes -= capacity_bytes(elements);
            elements.reserve_exact(elements.len().min(WIDTH - elements.len()));
            *bytes += capacity_bytes(elements);
        }
        elements.insert(index, element);
        return None;
    }
    // When an item is appended at the end of the tree, the old node stays full instead of being split in half.
    let middle = if is_last && index == WIDTH { WIDTH } else { WIDTH / 2 };
    let mut right = Vec::with_capacity(WIDTH);
    right.extend(elements.drain(middle..));
    match index.checked_sub(middle) {
        Some(index) => right.insert(index, element),
        None => elements.insert(index, element),
    }
    Some(right)
}

fn remove_and_shrink<E>(elements: &mut Vec<E>, index: usize, bytes: &mut usize) -> E {
    let element = elements.remove(index);
    if (1..=elements.capacity() / 4).contains(&elements.len()) {
        *bytes -= capacity_bytes(elements);
        elements.shrink_to_fit();
        *bytes += capacity_bytes(elements);
    }
    element
}

/// Drops up to `budget` items below `node`. Returns true if the node is then cheap to drop, which means that it is empty or shared.
fn free<T: Item>(node: &mut Arc<Node<T>>, budget: &mut usize) -> bool {
    fn pop_all<E>(elements: &mut Vec<E>, budget: &mut usize, free: fn(&mut E, &mut usize) -> bool) -> bool {
        while *budget > 0 && elements.pop_if(|element| free(element, budget)).is_some() {
            *budget = budget.saturating_sub(1);
        }
        elements.is_empty()
    }
    match Arc::get_mut(node) {
        Some(Node::Leaf(items)) => pop_all(items, budget, T::free),
        Some(Node::Branch(children)) => {
            pop_all(children, budget, |child, budget| free(&mut child.node, budget))
        }
        None => true,
    }
}

fn visit_unshared<T: Item>(
    node: &mut Arc<Node<T>>,
    skip: &mut usize,
    visit: &mut impl FnMut(&mut T) -> bool,
) -> bool {
    match Arc::get_mut(node) {
        Some(Node::Leaf(items)) => {
            let skipped = items.len().min(*skip);
            *skip -= skipped;
            items[skipped..].iter_mut().all(visit)
        }
        Some(Node::Branch(children)) => {
            children.iter_mut().all(|child| visit_unshared(&mut child.node, skip, visit))
        }
        None => true,
    }
}

#[cfg(test)]
mod tests;
