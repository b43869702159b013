//! Selects the steps to more cores that are worth a trial.
//!
//! Doubling comes first, so that a moderate load gets no more cores than it needs. On a few cores, however, the messages between them can
//! cancel the gain that many cores would bring. The later candidates therefore skip the steps in between.

use super::load::{CoreLoad, Load};
use super::{Arrangement, DEDICATED_SHARE, Reason};

/// A command that needs several cores costs about ten cheap local ones, or this many seconds.
const CROSSING_SECONDS: f64 = 10e-6;
/// Data is spread over a few cores only if such commands make up at most this share of the commands, or would add at most this share to
/// their time.
const CROSSING_MAX: f64 = 0.1;
/// Fewer active cores cannot make up for the cost of such commands, or for a core without connections.
pub(super) const MANY_CORES: u16 = 4;
/// Data is spread only if at most this share of the commands are scripts with undeclared keys, each of which would pause all holders.
pub(super) const UNDECLARED_MAX: f64 = 0.1;
/// Data is spread first if the cores that hold it spend at least this share of their time executing.
const EXECUTING_MIN: f64 = 0.5;
/// Connections are spread only if the saturated cores spend at least this share of their time on the network.
const NETWORK_MIN: f64 = 0.25;
/// Core 0 is reserved only if it is busier than the average of the other holders by this factor.
const IMBALANCE_MIN: f64 = 1.1;
/// A step needs this much idle CPU time for each core that it wakes.
const IDLE_CPU_MIN: f64 = 0.5;

/// Returns the steps that could relieve the saturated cores, with the most promising first. A step can appear more than once.
pub(super) fn promising_steps(current: Arrangement, load: &Load) -> Vec<(Arrangement, Reason)> {
    let (holders, others) = load.cores.split_at(current.data_cores.into());
    let CoreLoad { busy, executing, .. } = Load::sum(holders);
    let CoreLoad { commands, crossing, undeclared, .. } = load.total();
    let has_cpus = |active_cores: u16| {
        let woken = f64::from(active_cores.saturating_sub(current.active_cores));
        load.idle_cpus.is_none_or(|idle| idle >= woken * IDLE_CPU_MIN)
    };
    let grown = |count: u16, factor| count.saturating_mul(factor).min(current.cores);

    let rarely_crosses =
        crossing <= commands * CROSSING_MAX || crossing * CROSSING_SECONDS <= executing * CROSSING_MAX;
    let data = |data_cores: u16, reserves_first_core| {
        let active_cores = current.active_cores.max(data_cores);
        let to = Arrangement { active_cores, data_cores, reserves_first_core, ..current };
        let has_enough_cores = active_cores >= MANY_CORES || (rarely_crosses && !reserves_first_core);
        (has_enough_cores && undeclared <= commands * UNDECLARED_MAX).then_some((to, Reason::BusyExecuting))
    };
    let is_network_bound = Load::has_saturated(others)
        || (!current.has_dedicated_holders() && busy - executing >= busy * NETWORK_MIN);
    let connections = |active_cores: u16| {
        (is_network_bound && active_cores > current.active_cores)
            .then_some((Arrangement { active_cores, ..current }, Reason::BusyNetwork))
    };

    let mut all = current.cores;
    while !has_cpus(all) {
        all = (all / 2).max(current.active_cores);
    }
    let is_first_core_busiest =
        holders[0].busy * f64::from(current.data_cores - 1) >= (busy - holders[0].busy) * IMBALANCE_MIN;
    let mut steps = [
        connections(grown(current.active_cores, 2)),
        data(grown(current.data_cores, 2), current.reserves_first_core)
            .filter(|_| Load::has_saturated(holders)),
        connections(grown(current.data_cores, DEDICATED_SHARE)),
        data(all, false),
        data(all, true).filter(|_| is_first_core_busiest && load.is_overloaded()),
    ];
    if executing >= busy * EXECUTING_MIN {
        steps.swap(0, 1);
    }
    let is_possible = |to: Arrangement| to != current && has_cpus(to.active_cores) && commands > 0.0;
    steps.into_iter().flatten().filter(|(to, _)| is_possible(*to)).collect()
}
