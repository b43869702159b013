//! The description of the load, which is the same on every core.

use super::login::Login;
use super::redis::{Capture, RedisLoad};
use super::target::Protocol;
use crate::options::{Arrival, KeyChoice, OperationMix, Rate, ValueSizes};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub(crate) protocol: Protocol,
    pub(crate) login: Login,
    /// The server addresses, at least one. Connections are assigned to them round-robin.
    pub(crate) targets: Vec<SocketAddr>,
    /// The source addresses, used round-robin. If this is empty, the kernel chooses.
    pub(crate) sources: Vec<IpAddr>,
    /// The number of connections across all cores.
    pub(crate) connections: u32,
    /// How many requests may be in flight on each connection.
    pub(crate) pipeline: u32,
    /// Whether each connection is closed after one request.
    pub(crate) reconnect: bool,
    /// The request rate across all cores, or `None` for a closed loop, which sends a request whenever a connection is free.
    pub(crate) rate: Option<Rate>,
    pub(crate) arrival: Arrival,
    /// New connections per second across all cores. If `None`, only the number of concurrent connection attempts is limited.
    pub(crate) ramp: Option<Rate>,
    pub(crate) warm_up: Duration,
    /// If `None`, the run lasts until `requests` have been sent.
    pub(crate) duration: Option<Duration>,
    /// The number of measured requests across all cores.
    pub(crate) requests: Option<u64>,
    pub(crate) keys: u64,
    pub(crate) key_size: usize,
    pub(crate) key_choice: KeyChoice,
    pub(crate) value_sizes: ValueSizes,
    pub(crate) mix: OperationMix,
    /// The Redis commands that are sent instead of `mix`.
    pub(crate) redis: Option<Arc<RedisLoad>>,
    /// For a cluster, maps each slot to the server that owns it, given as an index into `targets`.
    pub(crate) slot_owners: Option<Arc<[u16]>>,
    /// The addresses of cluster nodes that announce host names.
    pub(crate) node_names: Arc<BTreeMap<String, IpAddr>>,
    /// A cluster's replicas. They get no requests, but they can return the slot map when their master has failed.
    pub(crate) replicas: Vec<SocketAddr>,
    pub(crate) seed: u64,
    /// In a closed loop, the pause between a response and the next request on the same connection.
    pub(crate) think_time: Duration,
    /// A connection is closed if its oldest request is not answered within this time.
    pub(crate) timeout: Duration,
    /// Whether every key is written before the run.
    pub(crate) preload: bool,
    /// Whether every key was written by an earlier run.
    pub(crate) preloaded: bool,
    pub(crate) check_values: bool,
    pub(crate) record_history: bool,
    /// Whether every key is read after the run, to find lost writes.
    pub(crate) read_back: bool,
    /// This machine's cores in a run on several machines, or `None` for a local run.
    pub(crate) core_range: Option<CoreRange>,
}

/// The core numbers that belong to one machine. In a run on several machines, the cores of all machines are numbered
/// consecutively.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CoreRange {
    pub(crate) first: u16,
    /// The number of cores on all machines together.
    pub(crate) total: u16,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            protocol: Protocol::Resp,
            login: Login::default(),
            targets: Vec::new(),
            sources: Vec::new(),
            connections: 50,
            pipeline: 1,
            reconnect: false,
            rate: None,
            arrival: Arrival::Constant,
            ramp: None,
            warm_up: Duration::ZERO,
            duration: Some(Duration::from_secs(10)),
            requests: None,
            keys: 100_000,
            key_size: 16,
            key_choice: KeyChoice::Uniform,
            value_sizes: ValueSizes::Fixed(32),
            mix: OperationMix { get: 90, set: 10, del: 0 },
            redis: None,
            slot_owners: None,
            node_names: Arc::default(),
            replicas: Vec::new(),
            seed: 1,
            think_time: Duration::ZERO,
            timeout: Duration::from_secs(5),
            preload: true,
            preloaded: false,
            check_values: true,
            record_history: false,
            read_back: false,
            core_range: None,
        }
    }
}

impl Load {
    /// Returns the capture if the run is a replay.
    pub(crate) fn capture(&self) -> Option<&Capture> {
        self.redis.as_ref()?.capture()
    }

    /// Returns whether the server's request counter also counts commands that loadgen did not send, because scripts called them.
    pub(crate) fn calls_scripts(&self) -> bool {
        self.redis.as_ref().is_some_and(|redis| redis.calls_scripts())
    }

    /// Returns whether all keys were preloaded and the load never deletes a key. If so, a missing key is an error.
    pub(crate) fn every_key_exists(&self) -> bool {
        (self.preload || self.preloaded) && self.mix.del == 0
    }

    /// Returns this core's share of `total`. The shares of all cores add up to `total`.
    pub(crate) fn share(total: u64, core: u16, cores: u16) -> u64 {
        let (core, cores) = (u64::from(core), u64::from(cores));
        total / cores + u64::from(core < total % cores)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up() {
        for (total, cores) in [(10, 3), (2, 4), (0, 2), (9, 1)] {
            assert_eq!((0..cores).map(|core| Load::share(total, core, cores)).sum::<u64>(), total);
        }
    }
}
