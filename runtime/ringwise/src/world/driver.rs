//! Runs the simulation of a test, and executes the test's actions between its events.

use super::state::{Simulation, State, TEST_NAME, TEST_NODE};
use crate::executor::entered::{Entered, Variable};
use crate::executor::{BoxFuture, LocalCore, Name, Operation, Program, join_handle, main_task};
use crate::macro_support::{EVENTS_MAX, check_outcome, stuck_message};
use crate::runtime::block_on::PlainConfig;
use crate::task::JoinHandle;
use machine::{CoreId, NodeId};
use sim::Runs;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

thread_local! {
    /// The configuration of a node must be `Send`, but its `main` need not be. The node therefore finds that function here.
    static RUN: Variable<Rc<Run>> = const { Variable::new() };
}

/// The run of one seed.
struct Run {
    state: Rc<State>,
    test: Cell<Option<BoxFuture<bool>>>,
    outcome: RefCell<Option<JoinHandle<bool>>>,
}

type Test<'a> = dyn Fn(Rc<State>) -> BoxFuture<bool> + 'a;

pub(super) fn run_here(runs: Runs, test: &Test<'_>) {
    runs.nodes(1)
        .stopped()
        .run_here(&|| with_first_task(PlainConfig::default()), &mut |sim| run_seed(sim, test));
}

pub(super) fn run_on_threads(runs: Runs, test: &(dyn Fn(Rc<State>) -> BoxFuture<bool> + Sync)) {
    runs.nodes(1)
        .stopped()
        .run_on_threads(&|| with_first_task(PlainConfig::default()), &|sim| run_seed(sim, test));
}

pub(super) fn with_first_task(mut config: PlainConfig) -> PlainConfig {
    config.setup().first_task = Some(Arc::new(|| Box::pin(start_node())));
    config
}

fn run_seed(sim: &mut Simulation, test: &Test<'_>) {
    let state = Rc::new(State { seed: sim.seed(), ..State::default() });
    let run = Rc::new(Run { test: Cell::new(Some(test(state.clone()))), state, outcome: RefCell::default() });
    let _entered = Entered::new(&RUN, Some(run.clone()));
    sim.list_work_with(|sim, node| list_tasks(sim, |other| other == node));
    sim.spare_node(TEST_NODE, TEST_NAME);
    sim.set_cores(TEST_NODE, 1);
    sim.restart(TEST_NODE);
    let outcome = run.outcome.take().expect("a node runs its first task at once");
    drive(sim, &run.state, &outcome);
    check_outcome(&outcome);
}

async fn start_node() {
    let run = RUN.with(|run| run.read(Rc::clone)).expect("nodes start only during a run");
    let core = LocalCore::current();
    if let Some(test) = run.test.take() {
        core.process.keep_default_actions();
        let (completion, outcome) = join_handle::channel();
        core.queue(Operation::Spawn(completion.into_task(test).named(Name::Fixed("the test"))));
        run.outcome.replace(Some(outcome));
        return;
    }
    let node = run.state.node(core.shard.node);
    node.starts.update(|count| count + 1);
    let seed = run.state.seed;
    drop(run);
    node.has_failed.set(false);
    let Some(main) = node.main.as_ref().map(|main| main()) else { return };
    core.process.keep_default_actions();
    let main = async move {
        if main.await {
            return;
        }
        if node.may_fail.get() {
            node.has_failed.set(true);
            eprintln!("  (seed {seed}: the test allows this error of the node {})", node.name);
        } else {
            let why = format!("`main` of the node {} has returned an error", node.name);
            LocalCore::current().queue(Operation::Fail(why));
        }
    };
    main_task::run(main, true).await;
}

/// Runs the simulation until the test has ended.
fn drive(sim: &mut Simulation, state: &State, outcome: &JoinHandle<bool>) {
    let deadline = sim.now() + sim.patience();
    let mut events = 0..EVENTS_MAX;
    while !outcome.is_finished() {
        let needs_attention = |sim: &Simulation| {
            let has_actions = !state.actions.borrow().is_empty();
            outcome.is_finished() || has_actions || exiting_node(sim).is_some() || events.next().is_none()
        };
        let is_in_time = sim.run_within(deadline.since(sim.now()), needs_attention);
        if !is_in_time || events.next().is_none() {
            panic!(
                "{}. These tasks have not ended:\n{}",
                stuck_message(!is_in_time, sim.patience()),
                list_tasks(sim, |node| sim.is_alive(node))
            );
        }
        match exiting_node(sim) {
            Some(node) if state.node(node).has_failed.get() => sim.end_failed_process(node),
            Some(node) => sim.kill(node),
            None => {}
        }
        let action = state.actions.borrow_mut().pop_front();
        action.into_iter().for_each(|action| action(sim));
    }
}

/// Returns a node that has completed its shutdown. The simulator leaves it to the test to end such a process.
fn exiting_node(sim: &Simulation) -> Option<NodeId> {
    (1..sim.nodes()).map(NodeId).find(|node| sim.is_alive(*node) && sim.drained(*node))
}

/// Returns a line for each kind of task on each of the chosen nodes.
fn list_tasks(sim: &Simulation, is_chosen: impl Fn(NodeId) -> bool) -> String {
    let mut counts = BTreeMap::<_, usize>::new();
    for (node, name) in (0..).map(NodeId).zip(sim.node_names()).filter(|(node, _)| is_chosen(*node)) {
        let cores = sim.shard(node, CoreId(0)).executor().core().shard.all_cores();
        for task in cores.flat_map(|core| sim.shard(node, core).executor().task_names()) {
            *counts.entry((name, task)).or_default() += 1;
        }
    }
    counts.iter().map(|((node, task), count)| format!("  {node}: {count} × {task}\n")).collect()
}

impl Drop for Run {
    /// A node's `main` and an action may hold a `World`, which would keep the state alive.
    fn drop(&mut self) {
        drop((self.state.nodes.take(), self.state.actions.take()));
    }
}
