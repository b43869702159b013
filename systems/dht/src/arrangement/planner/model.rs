//! A model of a node's throughput and load in each arrangement. The busiest core limits the throughput.

use crate::arrangement::Arrangement;
use crate::arrangement::load::{CoreLoad, Load};

/// A workload, with its CPU time for each command in microseconds.
#[derive(Clone, Copy)]
pub(super) struct Model {
    /// The commands per second that the clients send if the node keeps up.
    pub(super) offered: f64,
    pub(super) network_us: f64,
    pub(super) execution_us: f64,
    /// The work that only core 0 can do, such as writing the log.
    pub(super) serial_us: f64,
    /// The cost of a forwarded request on each of the two cores.
    pub(super) hop_us: f64,
    pub(super) keys: u16,
    /// The cost of each further holder that a command needs.
    pub(super) stop_us: f64,
    /// The additional work of the holder of a hot key.
    pub(super) hot_us: f64,
    /// A cost for each further holder that only a trial reveals, and for half of which all holders wait.
    pub(super) hidden_us: f64,
    pub(super) has_undeclared_keys: bool,
    pub(super) idle_cpus: f64,
}

/// The costs of this workload are estimates.
pub(super) const NETWORK_BOUND: Model = Model {
    offered: 1e9,
    network_us: 8.0,
    execution_us: 0.4,
    serial_us: 0.0,
    hop_us: 0.3,
    keys: 1,
    stop_us: 4.0,
    hot_us: 0.0,
    hidden_us: 0.0,
    has_undeclared_keys: false,
    idle_cpus: 64.0,
};

/// Returns workloads whose costs were measured on a 2 GHz Xeon, with the method of `scripts/bench --only dht-bound`.
///
/// The three measurements are the microseconds per request on one core, and 16 times those of the median and of the busiest of 16
/// threads. The last argument is an estimate of the network's part on one core. MGET and MSET are assumed to cost five times as much on 16
/// threads, evenly spread.
pub(super) fn measured_workloads() -> [(&'static str, Model); 19] {
    let undeclared = Model::fit([16.5, 438.0, 1914.0], u16::MAX, 9.0);
    [
        ("PING", Model { hop_us: 0.0, ..Model::fit([9.93, 11.2, 13.2], 1, 9.93) }),
        ("GET", Model::fit([9.0, 23.0, 26.6], 1, 8.0)),
        ("GET, depth 16", Model::fit([1.31, 2.81, 3.07], 1, 0.8)),
        ("SET, depth 16", Model::fit([1.34, 2.23, 2.43], 1, 0.8)),
        ("SET, depth 16, log", Model::fit([1.82, 2.92, 5.25], 1, 0.8)),
        ("SET of 4 kB, log", Model::fit([25.2, 62.0, 134.0], 1, 12.0)),
        ("SET, depth 16, durable", Model::fit([2.34, 4.0, 7.33], 1, 0.8)),
        ("SET, depth 16, leader", Model::fit([3.06, 3.08, 18.9], 1, 0.8)),
        ("SET, depth 16, follower", Model::fit([1.48, 1.91, 13.2], 1, 0.0)),
        ("SET of 4 kB, leader", Model::fit([51.8, 51.7, 990.0], 1, 12.0)),
        ("SET of 4 kB, evicting", Model::fit([19.8, 32.1, 39.5], 1, 12.0)),
        ("MGET of 20", Model::fit([18.3, 5.0 * 18.3, 5.0 * 18.3], 20, 9.0)),
        ("MSET of 10", Model::fit([12.9, 5.0 * 12.9, 5.0 * 12.9], 10, 9.0)),
        ("MULTI on 2 keys", Model::fit([13.2, 40.2, 45.6], 2, 9.0)),
        ("MULTI with a hot key", Model::fit([14.3, 43.8, 156.0], 2, 9.0)),
        ("script with undeclared keys", Model { has_undeclared_keys: true, ..undeclared }),
        ("script with a hash tag", Model::fit([25.8, 39.7, 45.3], 1, 9.0)),
        ("PUBLISH", Model::fit([21.7, 24.1, 28.4], 1, 20.0)),
        ("a connection per GET", Model::fit([40.0, 48.2, 74.3], 1, 38.0)),
    ]
}

/// Returns the expected number of holders of random keys, without the first.
fn further_stops(keys: u16, holders: f64) -> f64 {
    (holders - 1.0) * (1.0 - (1.0 - 1.0 / holders).powi(i32::from(keys) - 1))
}

impl Model {
    /// Derives the costs from the arguments that [`measured_workloads`] describes.
    fn fit([one, median, busiest]: [f64; 3], keys: u16, network_us: f64) -> Self {
        /// Even for PING, the busiest thread exceeds the median by this factor.
        const SCATTER: f64 = 1.2;
        /// The hop of the workload GET.
        const HOP_US: f64 = 7.0;
        let excess = (busiest - median * SCATTER).max(0.0) / 16.0;
        let serial_us = if keys == 1 { excess.min(one - network_us) } else { 0.0 };
        let overhead = median - (one - serial_us);
        let base =
            Self { network_us, execution_us: one - network_us - serial_us, serial_us, keys, ..NETWORK_BOUND };
        if keys == 1 {
            return Self { hop_us: overhead / 2.0, ..base };
        }
        let stop_us = (overhead - 2.0 * HOP_US) / further_stops(keys, 16.0);
        Self { hop_us: HOP_US, stop_us, hot_us: excess, ..base }
    }

    /// Returns each active core's CPU time for one command, and the part of it that is spent executing.
    fn costs(self, arrangement: Arrangement) -> impl Iterator<Item = (f64, f64)> {
        let clients = arrangement.client_cores();
        let holders = f64::from(arrangement.data_cores);
        let hop = if arrangement.is_gathered() { 0.0 } else { self.hop_us };
        let hidden = (holders - 1.0) * self.hidden_us;
        let travel = further_stops(self.keys, holders) * self.stop_us + hidden;
        let network = (self.network_us + hop) / clients.len() as f64;
        let execution = (self.execution_us + hop + travel) / holders;
        arrangement.active().map(move |core| {
            let part = |applies: bool, cost: f64| if applies { cost } else { 0.0 };
            let executing = part(arrangement.is_holder(core), execution)
                + part(core.0 + 1 == arrangement.data_cores, self.hot_us * (1.0 - 1.0 / holders));
            let other = part(clients.contains(&core.0), network)
                + part(arrangement.is_holder(core), hidden / 2.0)
                + part(core.0 == 0, self.serial_us);
            (executing + other, executing)
        })
    }

    pub(super) fn throughput(self, arrangement: Arrangement) -> f64 {
        self.costs(arrangement).map(|(cost, _)| 1e6 / cost).fold(self.offered, f64::min)
    }

    /// Returns the load of a window whose measurements are off by the factor `noise`.
    pub(super) fn load(self, arrangement: Arrangement, noise: f64) -> Load {
        let rate = self.throughput(arrangement);
        let clients = arrangement.client_cores();
        let cores = self.costs(arrangement).zip(0..).map(|((cost, executing), core)| {
            let commands = if clients.contains(&core) { rate * noise / clients.len() as f64 } else { 0.0 };
            CoreLoad {
                busy: (cost * rate * noise / 1e6).min(1.0),
                executing: executing * rate / 1e6,
                commands,
                crossing: if self.keys > 1 && !self.has_undeclared_keys { commands } else { 0.0 },
                undeclared: if self.has_undeclared_keys { commands } else { 0.0 },
                main_command: 0,
            }
        });
        Load { cores: cores.collect(), idle_cpus: Some(self.idle_cpus) }
    }

    /// Returns the fastest of all arrangements whose holders have equal numbers of stores.
    pub(super) fn best(self, cores: u16) -> Arrangement {
        let mut all = vec![Arrangement::gathered(cores)];
        for data_cores in (1..=cores).filter(|count| cores.is_multiple_of(*count)) {
            for active_cores in data_cores.max(2)..=cores {
                all.extend([false, true].map(|reserves_first_core| Arrangement {
                    cores,
                    active_cores,
                    data_cores,
                    reserves_first_core,
                }));
            }
        }
        all.into_iter().max_by_key(|arrangement| self.throughput(*arrangement) as u64).unwrap()
    }
}
