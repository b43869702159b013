//! The state that a test shares with the loop that runs its simulation. The test is a task within that simulation, so it can only queue
//! actions, which the loop executes between two events.

use crate::executor::{BoxFuture, oneshot};
use crate::runtime::block_on::PlainService;
use machine::NodeId;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

pub(super) type Simulation = sim::Simulation<PlainService>;

pub(super) const TEST_NODE: NodeId = NodeId(0);
pub(super) const TEST_NAME: &str = "test";

#[derive(Default)]
pub(super) struct State {
    pub(super) seed: u64,
    /// The node at index `i` has the id `i + 1`.
    pub(super) nodes: RefCell<Vec<Rc<NodeState>>>,
    pub(super) actions: RefCell<VecDeque<Box<dyn FnOnce(&mut Simulation)>>>,
}

pub(super) struct NodeState {
    pub(super) name: Box<str>,
    /// Its future returns whether the program has succeeded. An app has no such function.
    pub(super) main: Option<Box<dyn Fn() -> BoxFuture<bool>>>,
    /// The number of cores for the first start. `None` stands for the test's option `cores`.
    pub(super) first_cores: Cell<Option<u16>>,
    pub(super) may_fail: Cell<bool>,
    /// Whether the current process has returned an error that the test allows.
    pub(super) has_failed: Cell<bool>,
    /// The number of processes that have started on the node.
    pub(super) starts: Cell<u64>,
}

impl NodeState {
    pub(super) fn new(name: &str, main: Option<Box<dyn Fn() -> BoxFuture<bool>>>) -> Self {
        Self {
            name: name.into(),
            main,
            first_cores: Cell::new(None),
            may_fail: Cell::new(false),
            has_failed: Cell::new(false),
            starts: Cell::new(0),
        }
    }
}

impl State {
    /// Queues an action at once, and returns the future of its result.
    pub(super) fn act<R: 'static, F>(&self, action: F) -> oneshot::Receiver<R>
    where
        F: FnOnce(&mut Simulation) -> R + 'static,
    {
        let (sender, result) = oneshot::channel();
        self.actions.borrow_mut().push_back(Box::new(|sim| sender.send(action(sim))));
        result
    }

    pub(super) fn node(&self, id: NodeId) -> Rc<NodeState> {
        self.nodes.borrow()[usize::from(id.0) - 1].clone()
    }

    pub(super) fn find(&self, name: &str) -> Option<NodeId> {
        let nodes = self.nodes.borrow();
        let mut names = [TEST_NAME].into_iter().chain(nodes.iter().map(|node| &*node.name));
        names.position(|known| known == name).map(|index| NodeId(index as u16))
    }

    pub(super) fn id_of(&self, name: &str) -> NodeId {
        self.find(name).unwrap_or_else(|| panic!("there is no node named {name}"))
    }
}
