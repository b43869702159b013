//! The requests of a test's clients and their outcomes.

use super::linearizability::{self, Event};
use crate::time::Instant;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::hash::Hash;
use std::rc::Rc;

/// The message of a failed check lists this many of the operations that began before the wrong reply.
const OPERATIONS_SHOWN: usize = 12;

/// Records operations of the type `Op` with results of the type `Out`, and checks them against a model. Clones refer to the same history.
///
/// ```
/// use ringwise::world::History;
///
/// let history = History::new();
/// history.begin(5).acknowledge(5);
/// // This request has timed out, so it may take effect at any later time, or never.
/// drop(history.begin(2));
/// history.begin(1).acknowledge(8);
/// history.assert_linearizable(0, |sum: &mut u32, added| {
///     *sum += added;
///     *sum
/// });
/// ```
pub struct History<Op, Out>(Rc<RefCell<Records<Op, Out>>>);

/// An operation that has begun. If you drop this value, its outcome is unknown.
#[must_use = "the outcome is unknown unless you record it"]
pub struct Call<Op, Out> {
    history: History<Op, Out>,
    index: usize,
}

struct Records<Op, Out> {
    operations: Vec<Record<Op, Out>>,
    events: Vec<Event>,
}

struct Record<Op, Out> {
    operation: Op,
    began: machine::Instant,
    outcome: Outcome<Out>,
}

enum Outcome<Out> {
    Unknown,
    Refused,
    Acknowledged(Out, machine::Instant),
}

impl<Op, Out> History<Op, Out> {
    /// Creates an empty history.
    #[must_use]
    pub fn new() -> Self {
        Self(Rc::new(RefCell::new(Records { operations: Vec::new(), events: Vec::new() })))
    }

    /// Records the start of an operation. Call it before you send the request.
    pub fn begin(&self, operation: Op) -> Call<Op, Out> {
        let mut records = self.0.borrow_mut();
        let index = records.operations.len();
        records.operations.push(Record {
            operation,
            began: Instant::now().into(),
            outcome: Outcome::Unknown,
        });
        records.events.push(Event::Begins(index));
        Call { history: self.clone(), index }
    }

    /// Returns the number of acknowledged operations. A history without any passes every check.
    #[must_use]
    pub fn acknowledged(&self) -> usize {
        self.0.borrow().events.iter().filter(|event| matches!(event, Event::Returns(_))).count()
    }
}

impl<Op: Debug + PartialEq, Out: Debug + PartialEq> History<Op, Out> {
    /// Checks that each operation can have taken effect at one instant between its start and its reply. The model starts in the state
    /// `initial`, and `apply` executes one operation on it.
    ///
    /// # Panics
    /// Panics if no such order explains the results, or if too many operations overlap.
    #[track_caller]
    pub fn assert_linearizable<State: Clone + Eq + Hash + Debug>(
        &self,
        initial: State,
        apply: impl Fn(&mut State, &Op) -> Out,
    ) {
        self.assert_linearizable_by_key(|_| (), initial, apply);
    }

    /// Like [`assert_linearizable`](Self::assert_linearizable), but the operations of each key have a model of their own. That is much
    /// faster.
    ///
    /// # Panics
    /// Panics if the check of any key fails.
    #[track_caller]
    pub fn assert_linearizable_by_key<Key: Ord, State: Clone + Eq + Hash + Debug>(
        &self,
        key: impl Fn(&Op) -> Key,
        initial: State,
        apply: impl Fn(&mut State, &Op) -> Out,
    ) {
        let Records { operations, events } = &*self.0.borrow();
        let mut by_key = BTreeMap::<_, Vec<Event>>::new();
        for event in
            events.iter().filter(|event| !matches!(operations[event.index()].outcome, Outcome::Refused))
        {
            by_key.entry(key(&operations[event.index()].operation)).or_default().push(*event);
        }
        let step = |state: &mut State, index: usize| {
            let output = apply(state, &operations[index].operation);
            !matches!(&operations[index].outcome, Outcome::Acknowledged(result, _) if *result != output)
        };
        let are_equal = |one: usize, other: usize| operations[one].operation == operations[other].operation;
        for events in by_key.into_values() {
            let check = || linearizability::check(&events, initial.clone(), step, are_equal);
            if let Err(violation) = sim::host::unwatched(check) {
                let began =
                    events[..violation.position].iter().filter(|event| matches!(event, Event::Begins(_)));
                let lines = Vec::from_iter(began.map(|event| format!("\n  {}", operations[event.index()])));
                let wrong = &operations[events[violation.position].index()];
                if let Outcome::Acknowledged(_, at) = wrong.outcome {
                    sim::host::blame(at);
                }
                panic!(
                    "the history is not linearizable: no order explains\n  {wrong}\nBefore it, the model was in one of the states {:?}. The latest operations were:{}",
                    violation.states,
                    lines[lines.len().saturating_sub(OPERATIONS_SHOWN)..].concat(),
                );
            }
        }
    }
}

impl<Op, Out> Call<Op, Out> {
    /// Records that the operation has taken effect with this result.
    pub fn acknowledge(self, result: Out) {
        let mut records = self.history.0.borrow_mut();
        records.operations[self.index].outcome = Outcome::Acknowledged(result, Instant::now().into());
        records.events.push(Event::Returns(self.index));
    }

    /// Records that the operation has certainly had no effect. After a timeout or a broken connection, that is not certain.
    pub fn refuse(self) {
        self.history.0.borrow_mut().operations[self.index].outcome = Outcome::Refused;
    }
}

impl<Op: Debug, Out: Debug> fmt::Display for Record<Op, Out> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.began, self.operation)?;
        match &self.outcome {
            Outcome::Unknown => write!(f, ", whose outcome is unknown"),
            Outcome::Refused => write!(f, ", which was refused"),
            Outcome::Acknowledged(result, at) => write!(f, ", which returned {result:?} at {at:?}"),
        }
    }
}

impl<Op, Out> Clone for History<Op, Out> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<Op, Out> Default for History<Op, Out> {
    fn default() -> Self {
        Self::new()
    }
}

impl<Op, Out> Debug for History<Op, Out> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("History").field("operations", &self.0.borrow().operations.len()).finish()
    }
}

impl<Op, Out> Debug for Call<Op, Out> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Call").field(&self.index).finish()
    }
}
