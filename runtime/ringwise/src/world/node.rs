//! The handle with which a test stops, starts and disturbs a node.

use super::state::{NodeState, Simulation, State};
use crate::signal::SimSignals;
use crate::signal::unix::SignalKind;
use crate::time::{Duration, sleep};
use machine::NodeId;
use std::fmt;
use std::path::Path;
use std::rc::Rc;

/// [`Node::exited`] looks at the node this often.
const EXIT_CHECK_PERIOD: Duration = Duration::from_millis(10);

/// A simulated machine from [`World::node`](super::World::node), with its own cores, clock and disk. Dropping the handle leaves it running.
#[derive(Clone)]
pub struct Node {
    world: Rc<State>,
    id: NodeId,
}

impl Node {
    #[track_caller]
    pub(super) fn start(world: Rc<State>, state: NodeState) -> Self {
        assert!(world.find(&state.name).is_none(), "there is already a node named {}", state.name);
        let state = Rc::new(state);
        world.nodes.borrow_mut().push(state.clone());
        let node = Self { id: world.id_of(&state.name), world };
        drop(node.world.act(move |sim| {
            let id = sim.add_named_node(&state.name);
            sim.set_cores(id, state.first_cores.get().unwrap_or(sim.cores()));
            sim.restart(id);
        }));
        node
    }

    /// Sets the number of cores for the node's next start. That is its first start if the test has not waited since it added the node.
    ///
    /// # Panics
    /// Panics if `count` is 0.
    #[track_caller]
    pub fn set_cores(&self, count: u16) {
        assert!(count > 0, "a node needs at least one core");
        self.world.node(self.id).first_cores.set(Some(count));
        let id = self.id;
        drop(self.world.act(move |sim| sim.set_cores(id, count)));
    }

    /// Lets the node's `main` return an error without failing the test, for example when its disk is full. The node then stays down until
    /// it is restarted.
    pub fn allow_errors(&self) {
        self.world.node(self.id).may_fail.set(true);
    }

    /// Kills the process, as `kill -9` does. Its connections are reset, and its files keep all completed writes, even
    /// unsynced ones.
    pub async fn kill(&self) {
        self.act(Simulation::kill).await;
    }

    /// Cuts the power. The disk loses a random part of everything that was not synced. The node's peers receive nothing, not even a reset,
    /// so they need a timeout.
    pub async fn power_cut(&self) {
        self.act(Simulation::power_cut).await;
    }

    /// Sends SIGTERM, and waits until the process has exited. As on a real machine, that signal kills a program that does not
    /// [handle it](crate::signal).
    pub async fn terminate(&self) {
        self.wait_for_exit(|sim, id| sim.send_signal(id, SignalKind::terminate())).await;
    }

    /// Starts `main` again, with the files that the disk has kept. A process that still runs is killed first.
    pub async fn restart(&self) {
        self.act(restart).await;
    }

    /// Freezes the process for this long, as SIGSTOP or a stalled virtual machine does, and returns at once. Its clock keeps running.
    pub async fn pause(&self, duration: Duration) {
        self.act(move |sim, id| sim.pause(id, duration)).await;
    }

    /// Waits until the current process has ended. Returns at once if the node is down.
    pub async fn exited(&self) {
        self.wait_for_exit(|_, _| ()).await;
    }

    /// Fills the node's disk, or makes room on it again.
    pub async fn set_disk_full(&self, is_full: bool) {
        self.act(if is_full { Simulation::fill_disk } else { Simulation::free_disk }).await;
    }

    /// Makes each request to the node's disk take this much longer.
    pub async fn set_disk_delay(&self, delay: Duration) {
        self.act(move |sim, id| sim.set_disk_delay(id, delay)).await;
    }

    /// Returns the contents of a file on the node's disk, including its unsynced writes.
    pub async fn read_file(&self, path: impl AsRef<Path>) -> Option<Vec<u8>> {
        let path = path.as_ref().to_owned();
        self.act(|sim, id| sim.read_file(id, path)).await
    }

    /// Creates or replaces a durable file on the node's disk, for example to damage it.
    pub async fn write_file(&self, path: impl AsRef<Path>, bytes: impl Into<Vec<u8>>) {
        let (path, bytes) = (path.as_ref().to_owned(), bytes.into());
        self.act(|sim, id| sim.write_file(id, path, bytes)).await;
    }

    /// A random fault or another task may restart the node between two checks, so a later process must not count.
    async fn wait_for_exit(&self, cause: fn(&mut Simulation, NodeId)) {
        let state = self.world.node(self.id);
        let own = state.clone();
        let act = move |sim: &mut Simulation, id| {
            cause(sim, id);
            own.starts.get()
        };
        let process = self.act(act).await;
        while self.act(|sim, id| sim.is_alive(id)).await && state.starts.get() == process {
            sleep(EXIT_CHECK_PERIOD).await;
        }
    }

    async fn act<R: 'static>(&self, action: impl FnOnce(&mut Simulation, NodeId) -> R + 'static) -> R {
        let id = self.id;
        self.world.act(move |sim| action(sim, id)).await
    }
}

fn restart(sim: &mut Simulation, id: NodeId) {
    if sim.is_alive(id) {
        sim.kill(id);
    }
    sim.restart(id);
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Node").field(&self.world.node(self.id).name).finish()
    }
}
