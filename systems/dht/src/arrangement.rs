//! Which cores of a node hold the data, and which cores serve the connections.
//!
//! A node has one store for each core, and the slots of a store never change. Messages between cores cost more than most commands, so a
//! node keeps all stores and connections on core 0 until that core is saturated. The [`planner`] decides when to use more cores, and
//! `execution::rearrangement` moves the stores. `runtime/decisions/arrangement.md` gives the reasons for the design.

mod candidates;
mod failures;
pub(crate) mod load;
pub(crate) mod planner;

use core::ops::Range;
use core::time::Duration;
use dht_data::keyspace::store::StoreId;
use machine::CoreId;
use rkyv::{Archive, Deserialize, Serialize};

/// The cores that hold data serve no connections if the node has at least this many active cores for each of them. They are then the
/// bottleneck, and the other cores can take over their connections.
const DEDICATED_SHARE: u16 = 4;
/// From this number of cores on, a node with a log and a fixed arrangement reserves core 0. The other cores then serve at most a seventh
/// more connections, which bounds the loss for a load without writes.
const RESERVING_CORES_MIN: u16 = 8;

/// When a node spreads its data and its connections over its cores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spread {
    /// The node uses more than one core only while that is faster.
    Auto,
    /// Each core always holds one store and an equal share of the connections. With a log and at least 8 cores, core 0 serves only
    /// the clients of its own port. This is the default of the library. The program's default is `Auto`.
    #[default]
    Always,
    /// For tests. While commands arrive, the node changes to a random arrangement at random intervals of at most this length.
    Random(Duration),
}

/// The first `active_cores` cores of a node are in use, and the first `data_cores` of them hold the stores.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrangement {
    pub(crate) cores: u16,
    pub(crate) active_cores: u16,
    pub(crate) data_cores: u16,
    /// Whether core 0, which writes the log, leaves the connections of the shared ports to the other cores.
    pub(crate) reserves_first_core: bool,
}

impl Arrangement {
    pub(crate) fn gathered(cores: u16) -> Self {
        Self { active_cores: 1, data_cores: 1, ..Self::spread(cores) }
    }

    pub(crate) fn spread(cores: u16) -> Self {
        Self { cores, active_cores: cores, data_cores: cores, reserves_first_core: false }
    }

    /// Returns the arrangement in which a node loads its data, and which it keeps with [`Spread::Always`].
    pub(crate) fn initial(cores: u16, has_log: bool) -> Self {
        Self { reserves_first_core: has_log && cores >= RESERVING_CORES_MIN, ..Self::spread(cores) }
    }

    pub(crate) fn is_gathered(self) -> bool {
        self.active_cores == 1
    }

    /// Returns the core that holds a store. Each core holds consecutive stores, so a transaction that visits the cores in order collects
    /// the stores in order.
    pub(crate) fn holder(self, store: StoreId) -> CoreId {
        CoreId((u32::from(store.0) * u32::from(self.data_cores) / u32::from(self.cores)) as u16)
    }

    /// Returns the first store of a core that holds data.
    pub(crate) fn first_store(self, core: CoreId) -> StoreId {
        StoreId((u32::from(core.0) * u32::from(self.cores)).div_ceil(self.data_cores.into()) as u16)
    }

    #[inline]
    pub(crate) fn is_holder(self, core: CoreId) -> bool {
        core.0 < self.data_cores
    }

    pub(crate) fn holders(self) -> impl DoubleEndedIterator<Item = CoreId> + Clone {
        (0..self.data_cores).map(CoreId)
    }

    pub(crate) fn cores_without_stores(self) -> impl Iterator<Item = CoreId> {
        (self.data_cores..self.cores).map(CoreId)
    }

    pub(crate) fn active(self) -> impl Iterator<Item = CoreId> {
        (0..self.active_cores).map(CoreId)
    }

    fn has_dedicated_holders(self) -> bool {
        self.active_cores / DEDICATED_SHARE >= self.data_cores
    }

    /// Returns the cores that serve connections.
    pub(crate) fn client_cores(self) -> Range<u16> {
        let first =
            if self.has_dedicated_holders() { self.data_cores } else { self.reserves_first_core.into() };
        first..self.active_cores
    }

    pub(crate) fn name(self) -> &'static str {
        match (self.active_cores, self.data_cores) {
            (1, _) => "gathered",
            (_, 1) => "connections-spread",
            _ => "data-spread",
        }
    }
}

/// The reason for a change of the arrangement.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reason {
    #[default]
    Start,
    /// The cores that hold the data were saturated, mostly by executing commands.
    BusyExecuting,
    /// The cores were saturated, and could pass work on the network to further cores.
    BusyNetwork,
    /// More cores were hardly faster than fewer.
    NoGain,
    /// Fewer cores were clearly slower than more.
    FewerWereSlower,
    LowLoad,
    /// The commands have changed, so the gain from more cores must be measured again.
    NewWorkload,
    /// The gain from more cores has not been measured for a while.
    Recheck,
    Random,
}

impl Reason {
    pub(crate) const ALL: [Self; 9] = [
        Self::Start,
        Self::BusyExecuting,
        Self::BusyNetwork,
        Self::NoGain,
        Self::FewerWereSlower,
        Self::LowLoad,
        Self::NewWorkload,
        Self::Recheck,
        Self::Random,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::BusyExecuting => "busy-executing",
            Self::BusyNetwork => "busy-network",
            Self::NoGain => "no-gain",
            Self::FewerWereSlower => "fewer-were-slower",
            Self::LowLoad => "low-load",
            Self::NewWorkload => "new-workload",
            Self::Recheck => "recheck",
            Self::Random => "random",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_holder_has_consecutive_stores_and_a_fair_share() {
        for (cores, data_cores) in (1..=70).flat_map(|cores| (1..=cores).map(move |data| (cores, data))) {
            let arrangement = Arrangement { data_cores, ..Arrangement::spread(cores) };
            for core in arrangement.holders() {
                let held: Vec<u16> =
                    (0..cores).filter(|store| arrangement.holder(StoreId(*store)) == core).collect();
                let next = arrangement.first_store(CoreId(core.0 + 1));
                assert_eq!(held, Vec::from_iter(arrangement.first_store(core).0..next.0), "{arrangement:?}");
                assert!((held.len() as u16).abs_diff(cores / data_cores) <= 1 && !held.is_empty());
            }
        }
    }
}
