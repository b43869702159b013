//! The handle with which a test stops, starts and disturbs a node.

use super::state::{NodeState, Simulation, State};
use crate::app::App;
use crate::signal::SimSignals;
use crate::signal::unix::SignalKind;
use crate::time::{Duration, sleep};
use machine::{CoreId, Metrics, NodeId};
use sim::DiskImage;
use std::fmt;
use std::net::IpAddr;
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
    pub(super) fn start(world: Rc<State>, state: NodeState, app: Option<App>) -> Self {
        assert!(world.find(&state.name).is_none(), "there is already a node named {}", state.name);
        let state = Rc::new(state);
        world.nodes.borrow_mut().push(state.clone());
        let node = Self { id: world.id_of(&state.name), world };
        drop(node.world.act(move |sim| {
            let id = sim.add_named_node(&state.name);
            sim.set_cores(id, state.first_cores.get().unwrap_or(sim.cores()));
            app.into_iter().for_each(|app| sim.set_config(id, app));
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

    /// Lets the node's `main` return an error without failing the test, for example when its disk is full, and lets its shutdown time
    /// out. After an error, the node stays down until it is restarted. Random faults that include crashes restart it by themselves.
    pub fn allow_errors(&self) {
        self.world.node(self.id).may_fail.set(true);
        let id = self.id;
        drop(self.world.act(move |sim| sim.allow_failures_of(id)));
    }

    /// Kills the process, as `kill -9` does. Its files keep all completed writes, even unsynced ones. As on Linux, each peer sees a normal
    /// end of its stream, or a reset if the process had unread input.
    pub async fn kill(&self) {
        self.act(Simulation::kill).await;
    }

    /// Cuts the power. The disk loses a random part of everything that was not synced. The node's peers receive nothing, not even a reset,
    /// so they need a timeout.
    pub async fn power_cut(&self) {
        self.act(Simulation::power_cut).await;
    }

    /// Sends SIGTERM, and waits until the process has exited. As on a real machine, that signal kills a program that does not
    /// [handle it](crate::signal). A shutdown that times out fails the test, unless the node [may fail](Self::allow_errors) or a fault has
    /// delayed it.
    pub async fn terminate(&self) {
        let terminate = |sim: &mut Simulation, id| {
            sim.keep_down(id);
            sim.send_signal(id, SignalKind::terminate());
        };
        self.wait_for_exit(terminate).await;
    }

    /// Sends a signal, and returns at once.
    pub async fn signal(&self, kind: SignalKind) {
        self.act(move |sim, id| sim.send_signal(id, kind)).await;
    }

    /// Starts `main` again, with the files that the disk has kept. A process that still runs is killed first.
    pub async fn restart(&self) {
        self.act(restart).await;
    }

    /// Freezes the process for this long, as SIGSTOP or a stalled virtual machine does, and returns at once. Its clock keeps running.
    pub async fn pause(&self, duration: Duration) {
        self.act(move |sim, id| sim.pause(id, duration)).await;
    }

    /// Keeps one core busy for this long, as a long computation does, and returns at once. It does nothing if the node is down.
    ///
    /// # Panics
    /// Panics if the node has no such core.
    pub async fn stall_core(&self, core: CoreId, duration: Duration) {
        self.act(move |sim, id| sim.is_alive(id).then(|| sim.stall_core(id, core, duration))).await;
    }

    /// Returns whether a process is running on the node.
    pub async fn is_running(&self) -> bool {
        self.act(|sim, id| sim.is_alive(id)).await
    }

    /// Returns the address to which the node's name resolves.
    pub async fn ip_address(&self) -> IpAddr {
        self.act(|sim, id| sim.ip_address(id)).await
    }

    /// Returns the sum of the metrics of the node's cores.
    pub async fn metrics(&self) -> Metrics {
        self.act(|sim, id| sim.metrics(id)).await
    }

    /// Makes the node's monotonic clock run fast (positive) or slow (negative) from now on.
    ///
    /// # Panics
    /// Panics if the drift exceeds 100,000 parts per million (10%).
    pub async fn set_clock_drift(&self, parts_per_million: i32) {
        self.act(move |sim, id| sim.set_clock_drift(id, parts_per_million)).await;
    }

    /// Sets the node's wall clock forward (positive) or back (negative).
    pub async fn move_wall_clock(&self, millis: i64) {
        self.act(move |sim, id| sim.move_wall(id, millis.saturating_mul(1000))).await;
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

    /// Sets whether the node's disk hangs, like a detached volume. A hung disk completes no request, even after a restart.
    pub async fn set_disk_hung(&self, is_hung: bool) {
        self.act(move |sim, id| sim.set_disk_hung(id, is_hung)).await;
    }

    /// Makes all writes and syncs fail with `EIO` until the node restarts.
    pub async fn fail_disk(&self) {
        self.act(Simulation::fail_writes).await;
    }

    /// Kills the process, and replaces the disk with an empty one.
    pub async fn wipe_disk(&self) {
        self.act_when_down(Simulation::wipe_disk).await;
    }

    /// Kills the process, and returns a copy of the disk.
    pub async fn copy_disk(&self) -> DiskImage {
        self.act_when_down(|sim, id| sim.copy_disk(id)).await
    }

    /// Kills the process, and replaces the disk with a [copy](Self::copy_disk) of any node's disk.
    pub async fn restore_disk(&self, image: DiskImage) {
        self.act_when_down(|sim, id| sim.restore_disk(id, image)).await;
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

    async fn act_when_down<R: 'static>(
        &self,
        action: impl FnOnce(&mut Simulation, NodeId) -> R + 'static,
    ) -> R {
        let kill_and_act = |sim: &mut Simulation, id| {
            sim.kill(id);
            action(sim, id)
        };
        self.act(kill_and_act).await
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
