//! Compares balancers by running them on the same network with the same tasks. Each run counts messages and moved tasks, and
//! records the discrepancy (the highest load minus the lowest load, in tasks per CPU) after each round.

use super::{Balancer, Load, discrepancy};
use crate::settings::Settings;
use crate::topology::generator::Family;
use crate::topology::{Network, plain_units};
use machine::Seed;

/// The number of CPUs of every unit. The greedy balancer equalizes the number of idle CPUs, whereas the other balancers
/// equalize tasks per CPU. Their results are therefore comparable only if all units have the same number of CPUs.
const CPU: u32 = 4;

/// The network and workload of a comparison.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Scenario {
    /// The family of the graph.
    pub family: Family,
    /// The number of units, at least 1.
    pub units: u32,
    /// The average number of tasks per CPU. Initially, a tenth of the units hold all tasks.
    pub tasks: u32,
    /// The number of rounds.
    pub rounds: u32,
    /// The seed of all random choices.
    pub seed: u64,
}

/// The result of one balancer.
#[derive(Clone, Debug, PartialEq)]
pub struct BalancerRun {
    pub(super) balancer: Balancer,
    /// The discrepancy before each round and after the last.
    pub(super) discrepancies: Vec<f64>,
    /// Messages that units have exchanged.
    messages: u64,
    /// The number of task moves.
    moved: u64,
    /// The first round after which the discrepancy was at most 1.
    settled: Option<usize>,
}

/// The network and loads before the first round.
pub(super) fn initial_state(scenario: &Scenario) -> (Network, Vec<Load>) {
    let seed = Seed::new(scenario.seed);
    let mut rng = seed.stream("tasks");
    let links = scenario.family.links(scenario.units, seed);
    let network =
        Network::new(plain_units(scenario.units as usize, 1), &links).expect("generated links are valid");
    let mut loads = vec![Load { tasks: 0, cpu: CPU }; scenario.units as usize];
    let loaded: Vec<usize> =
        (0..scenario.units.div_ceil(10)).map(|_| rng.below(u64::from(scenario.units)) as usize).collect();
    for _ in 0..u64::from(scenario.units) * u64::from(CPU * scenario.tasks) {
        let unit = *rng.pick(&loaded).expect("at least one unit is loaded");
        loads[unit].tasks += 1;
    }
    (network, loads)
}

/// Runs each of these balancers.
#[must_use]
pub fn run(scenario: &Scenario, balancers: &[Balancer]) -> Vec<BalancerRun> {
    let (network, loads) = initial_state(scenario);
    balancers.iter().map(|balancer| run_one(scenario, *balancer, &network, loads.clone())).collect()
}

/// All balancers, with default settings.
#[must_use]
pub fn all_balancers() -> [Balancer; 3] {
    [Balancer::Greedy { max_cpu: Settings::default().max_cpu }, Balancer::Diffusion, Balancer::Matching]
}

fn run_one(scenario: &Scenario, balancer: Balancer, network: &Network, mut loads: Vec<Load>) -> BalancerRun {
    let mut rng = Seed::new(scenario.seed).stream(balancer.name());
    let mut run = BalancerRun {
        balancer,
        discrepancies: vec![discrepancy(&loads)],
        messages: 0,
        moved: 0,
        settled: None,
    };
    for round in 1..=scenario.rounds as usize {
        let planned = balancer.round(&loads, network.links(), &mut rng);
        run.messages += planned.messages;
        for each in planned.moves {
            loads[each.from.index()].tasks -= each.count;
            loads[each.to.index()].tasks += each.count;
            run.moved += u64::from(each.count);
        }
        let now = discrepancy(&loads);
        run.discrepancies.push(now);
        if now <= 1.0 && run.settled.is_none() {
            run.settled = Some(round);
        }
    }
    run
}

/// A table with a line for each balancer.
#[must_use]
pub fn table(runs: &[BalancerRun]) -> String {
    let mut text = String::from("balancer    settled  discrepancy at end   messages      moved\n");
    for run in runs {
        let last = run.discrepancies.last().copied().unwrap_or(0.0);
        let settled = run.settled.map_or("never".to_owned(), |round| round.to_string());
        text += &format!(
            "{:<11} {settled:>7} {last:>19.2} {:>10} {:>10}\n",
            run.balancer.name(),
            run.messages,
            run.moved
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCENARIO: Scenario = Scenario { family: Family::Grid, units: 64, tasks: 8, rounds: 400, seed: 1 };

    #[test]
    fn comparison_is_deterministic() {
        assert_eq!(run(&SCENARIO, &all_balancers()), run(&SCENARIO, &all_balancers()));
        assert_ne!(initial_state(&SCENARIO).1, initial_state(&Scenario { seed: 2, ..SCENARIO }).1);
    }

    #[test]
    fn every_balancer_balances_a_grid() {
        for run in run(&SCENARIO, &all_balancers()) {
            let (first, last) = (run.discrepancies[0], run.discrepancies[400]);
            assert!(last * 10.0 < first, "{:?}: from {first} to {last}", run.balancer);
        }
    }

    #[test]
    fn greedy_balancer_settles_in_one_round_with_the_fewest_moves() {
        let runs = run(&SCENARIO, &all_balancers());
        assert_eq!(runs[0].settled, Some(1));
        assert!(runs[1..].iter().all(|run| run.moved > runs[0].moved), "{runs:?}");
    }
}
