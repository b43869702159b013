//! Checks a history against a model by just-in-time linearization (Lowe, *Testing for linearizability*, 2017).
//!
//! The check keeps every [`Order`] that explains the replies so far. At each reply, it extends those orders by running operations, until
//! they include the one that has returned. An operation without a reply stays available forever, so two rules keep their number from
//! multiplying the orders: an order is dropped if another reaches the same state with fewer of them, and equal ones are used in sequence.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::Hash;

/// The check gives up if one reply needs more orders than this, which take a few hundred megabytes.
const ORDERS_MAX: usize = 1_000_000;
/// A violation lists at most this many states.
const STATES_SHOWN: usize = 8;

/// The number is the index of an operation.
#[derive(Clone, Copy)]
pub(super) enum Event {
    Begins(usize),
    Returns(usize),
}

pub(super) struct Violation<State> {
    /// The position of the first reply that no order explains.
    pub(super) position: usize,
    pub(super) states: Vec<State>,
}

/// The effect of a sequence of operations.
#[derive(Clone)]
struct Order<State> {
    state: State,
    /// The operations in the sequence whose replies are still to come.
    early: BTreeSet<usize>,
    /// The operations in the sequence that never get a reply.
    unknown: BTreeSet<usize>,
}

/// The sets of unknown operations with which each state has been reached.
struct Seen<State>(HashMap<(State, BTreeSet<usize>), Vec<BTreeSet<usize>>>);

impl Event {
    pub(super) fn index(self) -> usize {
        let (Self::Begins(index) | Self::Returns(index)) = self;
        index
    }
}

impl<State: Clone + Eq + Hash> Seen<State> {
    /// Returns false if an order that is at least as useful has been added.
    fn add(&mut self, order: &Order<State>) -> bool {
        let known = self.0.entry((order.state.clone(), order.early.clone())).or_default();
        let is_new = !known.iter().any(|unknown| unknown.is_subset(&order.unknown));
        known.extend(is_new.then(|| order.unknown.clone()));
        is_new
    }
}

/// `step` applies an operation to a state, and returns whether the model agrees with its result.
pub(super) fn check<State: Clone + Eq + Hash>(
    events: &[Event],
    initial: State,
    step: impl Fn(&mut State, usize) -> bool,
    are_equal: impl Fn(usize, usize) -> bool,
) -> Result<(), Violation<State>> {
    let answered = BTreeSet::from_iter(
        events.iter().filter(|event| matches!(event, Event::Returns(_))).map(|event| event.index()),
    );
    let mut orders = vec![Order { state: initial, early: BTreeSet::new(), unknown: BTreeSet::new() }];
    // Each operation that may run, with the unknown operation that equals it and must therefore run first.
    let mut running: Vec<(usize, Option<usize>)> = Vec::new();
    for (position, event) in events.iter().enumerate() {
        let index = event.index();
        if let Event::Begins(_) = event {
            let is_twin = |other: &usize| {
                !answered.contains(&index) && !answered.contains(other) && are_equal(index, *other)
            };
            running.push((index, running.iter().rev().map(|(other, _)| *other).find(is_twin)));
            continue;
        }
        let extend = |order: &Order<State>, (next, twin): (usize, Option<usize>)| {
            let is_used = order.early.contains(&next) || order.unknown.contains(&next);
            if is_used || twin.is_some_and(|twin| !order.unknown.contains(&twin)) {
                return None;
            }
            let mut longer = order.clone();
            if answered.contains(&next) {
                longer.early.insert(next)
            } else {
                longer.unknown.insert(next)
            };
            step(&mut longer.state, next).then_some(longer)
        };
        let complete = complete_with(index, &orders, |order| {
            running.iter().filter_map(|next| extend(order, *next)).collect()
        });
        if complete.is_empty() {
            let mut states = Vec::from_iter(orders.into_iter().map(|order| order.state).take(STATES_SHOWN));
            states.dedup();
            return Err(Violation { position, states });
        }
        orders = complete;
        running.retain(|(other, _)| *other != index);
    }
    Ok(())
}

/// Extends the orders, the shortest first, until they include the operation that has returned.
fn complete_with<State: Clone + Eq + Hash>(
    returned: usize,
    orders: &[Order<State>],
    extensions: impl Fn(&Order<State>) -> Vec<Order<State>>,
) -> Vec<Order<State>> {
    let mut seen = Seen(HashMap::default());
    let mut waiting = VecDeque::from_iter(orders.iter().filter(|order| seen.add(order)).cloned());
    let mut complete = Vec::new();
    let mut tried = 0;
    while let Some(mut order) = waiting.pop_front() {
        tried += 1;
        assert!(
            tried + waiting.len() <= ORDERS_MAX,
            "too many operations overlap or have an unknown outcome for a check of linearizability. Use fewer clients, or check each key by itself"
        );
        if order.early.remove(&returned) {
            complete.push(order);
        } else {
            waiting.extend(extensions(&order).into_iter().filter(|longer| seen.add(longer)));
        }
    }
    complete.sort_by_key(|order| order.unknown.len());
    complete
}
