//! Settings in which the nodes of a simulation may differ: the configuration, the number of cores and the clocks.

use super::Simulation;
use machine::{NodeId, Service};
use std::net::IpAddr;

/// The largest drift of a monotonic clock, in parts per million.
const DRIFT_MAX: u32 = 100_000;
/// The largest drift of [`Faults::clocks_drift`](crate::Faults::clocks_drift).
const RANDOM_DRIFT_MAX: u64 = 500;
/// The largest error of a wall clock without a fault, which is usual for NTP over the internet.
const SKEW_MICROS_MAX: u64 = 10_000;

/// The sizes of random steps of a wall clock, in seconds: a leap second, accumulated drift, a wrong time zone, and two wrong dates.
const CLOCK_STEPS: [i64; 5] = [1, 90, 3600, 3 * 86_400, 400 * 86_400];

impl<S: Service> Simulation<S> {
    /// Sets the configuration for all later starts of this node. If the node is running, it keeps its current configuration until it
    /// restarts.
    pub fn set_config(&mut self, node: NodeId, config: S::Config) {
        self.node_mut(node).config = Some(config);
    }

    /// Adds a node that other nodes reach by this host name. It is down until [`restart`](Self::restart).
    pub fn add_named_node(&mut self, name: &str) -> NodeId {
        let node = NodeId(self.setup.nodes);
        self.setup.nodes = node.0.checked_add(1).expect("there are too many nodes");
        self.add_node(node);
        self.name_node(node, name);
        node
    }

    /// Gives a new node the errors that real clocks have even with NTP.
    pub(super) fn disturb_clocks(&mut self, node: NodeId) {
        let mut rng = self.rngs.seed.derive("clocks", node.0.into()).stream("errors");
        let mut draw = |most: u64| rng.between(0, 2 * most) as i64 - most as i64;
        self.node_mut(node).wall_shift_us = draw(SKEW_MICROS_MAX);
        if self.setup.faults.clocks_drift {
            let now = self.time;
            self.node_mut(node).clock.set_drift(now, draw(RANDOM_DRIFT_MAX) as i32);
        }
    }

    /// Makes a node the one that runs the test. Random faults then affect only its connections.
    pub fn spare_node(&mut self, node: NodeId, name: &str) {
        self.node_mut(node).is_spared = true;
        self.name_node(node, name);
    }

    fn name_node(&mut self, node: NodeId, name: &str) {
        self.node_mut(node).name = name.into();
        self.set_addresses(name, vec![self.ip_address(node)]);
    }

    /// Sets the number of cores for all later starts of this node. As in the reactor, the logs that were written with the previous number
    /// of cores are kept until all cores have committed a snapshot. Until then, every core replays those logs at each start.
    ///
    /// # Panics
    /// If `cores` is 0. Unless [`all_logs`](crate::Setup::all_logs) is on, the call also panics if it changes the number of cores of a node
    /// that has already run.
    pub fn set_cores(&mut self, node: NodeId, cores: u16) {
        assert!(cores > 0, "a node needs at least one core");
        let found = self.node(node);
        let can_recover = self.setup.all_logs || found.generation == 0 || found.core_count == cores;
        assert!(can_recover, "the number of cores can change only with `Setup::all_logs`");
        self.node_mut(node).core_count = cores;
    }

    /// Makes the node's monotonic clock run fast (positive) or slow (negative) from now on. Its wall clock is not affected.
    ///
    /// # Panics
    /// If the drift exceeds 100,000 parts per million (10%).
    pub fn set_clock_drift(&mut self, node: NodeId, parts_per_million: i32) {
        assert!(
            parts_per_million.unsigned_abs() <= DRIFT_MAX,
            "a clock may drift by at most {DRIFT_MAX} ppm"
        );
        self.note(None, "clock drift", u64::from(node.0), parts_per_million as u64);
        let now = self.time;
        self.node_mut(node).clock.set_drift(now, parts_per_million);
        // The drift changes when timers are due. Wake every core, because a core reschedules its next timer at the end of a turn.
        for core in self.core_ids(node) {
            self.wake_soon(node, core);
        }
    }

    /// Steps the wall clocks of `nodes` forward or back by one random amount, and returns that amount in microseconds. The step either
    /// corrects the clock of the first node, or makes it wrong by between a second and 400 days. The nodes may be down.
    ///
    /// [`counts`](Self::counts) has the steps as `clock set forward` and `clock set back`.
    ///
    /// # Panics
    /// If `nodes` is empty.
    pub fn step_clocks(&mut self, nodes: &[NodeId]) -> i64 {
        let error_us = self.node(nodes[0]).wall_shift_us;
        let errors = CLOCK_STEPS.iter().flat_map(|seconds| [-1, 0, 1].map(|sign| sign * seconds * 1_000_000));
        let steps: Vec<i64> = errors.map(|new_us| new_us - error_us).filter(|by_us| *by_us != 0).collect();
        let by_us = *self.rngs.faults.pick(&steps).expect("there are steps");
        self.counts.count(if by_us < 0 { "clock set back" } else { "clock set forward" });
        nodes.iter().for_each(|node| self.move_wall(*node, by_us));
        by_us
    }

    /// Returns the IP address at which other nodes reach this node. Nodes can also reach each other by the host names `node0`, `node1` and
    /// so on.
    #[must_use]
    pub fn ip_address(&self, node: NodeId) -> IpAddr {
        crate::net::ip_of(node)
    }
}
