//! Selects the steps to more cores that are worth a trial.

use super::load::{CoreLoad, Load};
use super::{Arrangement, Reason};

/// A command that needs several cores costs about ten cheap local ones, or this many seconds.
const CROSSING_SECONDS: f64 = 10e-6;
/// Data is spread only if such commands make up at most this share of the commands, or would add at most this share to their time.
const CROSSING_MAX: f64 = 0.1;
/// Data is spread first if the cores that hold it spend at least this share of their time executing.
const EXECUTING_MIN: f64 = 0.5;
/// Connections are spread only if the saturated cores spend at least this share of their time on the network.
const NETWORK_MIN: f64 = 0.25;
/// A step needs this much idle CPU time for each core that it wakes.
const IDLE_CPU_MIN: f64 = 0.5;
/// For very cheap commands, the messages between two cores can cancel the gain. The last resort is a step by this factor.
const LEAP: u16 = 8;

/// Returns the steps that could relieve the saturated cores, with the most promising first.
pub(super) fn promising_steps(current: Arrangement, load: &Load) -> Vec<(Arrangement, Reason)> {
    let grown = |count: u16, factor| count.saturating_mul(factor).min(current.cores);
    let (holders, others) = load.cores.split_at(current.data_cores.into());
    let CoreLoad { busy, executing, .. } = Load::sum(holders);
    let CoreLoad { commands, crossing, .. } = load.total();

    let rarely_crosses =
        crossing <= commands * CROSSING_MAX || crossing * CROSSING_SECONDS <= executing * CROSSING_MAX;
    let data = |factor| {
        let data_cores = grown(current.data_cores, factor);
        let to = Arrangement { data_cores, active_cores: current.active_cores.max(data_cores), ..current };
        (Load::has_saturated(holders) && rarely_crosses).then_some((to, Reason::BusyExecuting))
    };
    let connections = (Load::has_saturated(others) || busy - executing >= busy * NETWORK_MIN).then_some((
        Arrangement { active_cores: grown(current.active_cores, 2), ..current },
        Reason::BusyNetwork,
    ));
    let leap = data(LEAP).filter(|leap| Some(*leap) != data(2));
    let steps = if executing >= busy * EXECUTING_MIN {
        [data(2), connections, leap]
    } else {
        [connections, data(2), leap]
    };

    let has_cpus = |to: Arrangement| {
        let woken = f64::from(to.active_cores - current.active_cores);
        load.idle_cpus.is_none_or(|idle| idle >= woken * IDLE_CPU_MIN)
    };
    steps.into_iter().flatten().filter(|(to, _)| *to != current && has_cpus(*to) && commands > 0.0).collect()
}
