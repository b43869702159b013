//! Runs the planner against a model of a machine with 16 cores. The costs are estimates.

use super::*;
use crate::arrangement::load::CoreLoad;
use machine::{Rng, Seed};

const CORES: u16 = 16;
/// The CPU time that a forwarded request costs on each of the two cores, in microseconds.
const HOP_US: f64 = 0.3;
/// The CPU time that a transaction costs on each core that it visits, in microseconds.
const STOP_US: f64 = 4.0;

/// A workload, with its costs for each command in microseconds.
#[derive(Clone, Copy)]
struct Model {
    /// The commands per second that the clients send if the node keeps up.
    offered: f64,
    network_us: f64,
    execution_us: f64,
    keys: u16,
    /// The cost of each stop that only a trial reveals, as for scripts with undeclared keys.
    hidden_us: f64,
    idle_cpus: f64,
}

const NETWORK_BOUND: Model =
    Model { offered: 1e9, network_us: 8.0, execution_us: 0.4, keys: 1, hidden_us: 0.0, idle_cpus: 15.0 };
const LIGHT: Model = Model { offered: 20_000.0, ..NETWORK_BOUND };
const MANY_KEYS: Model = Model { execution_us: 3.0, keys: 20, ..NETWORK_BOUND };
const EXPENSIVE: Model = Model { execution_us: 500.0, ..NETWORK_BOUND };
const UNDECLARED: Model = Model { network_us: 1.0, execution_us: 20.0, hidden_us: 30.0, ..NETWORK_BOUND };

impl Model {
    /// Returns each active core's CPU time for one command, and the part of it that is spent executing.
    fn costs(self, arrangement: Arrangement) -> Vec<(f64, f64)> {
        let (clients, holders) = (arrangement.client_cores(), f64::from(arrangement.data_cores));
        let hop = if arrangement.is_gathered() { 0.0 } else { HOP_US };
        let stops = holders * (1.0 - (1.0 - 1.0 / holders).powi(self.keys.into()));
        let travel = (stops - 1.0) * STOP_US + (holders - 1.0) * self.hidden_us;
        let cost = |core: machine::CoreId| {
            let network =
                if clients.contains(&core.0) { (self.network_us + hop) / clients.len() as f64 } else { 0.0 };
            let executing =
                if arrangement.is_holder(core) { (self.execution_us + hop + travel) / holders } else { 0.0 };
            // A core on the route of a transaction keeps its keys locked until the other stops have done their work.
            let locked = if arrangement.is_holder(core) { travel / 2.0 } else { 0.0 };
            (network + executing + locked, executing)
        };
        arrangement.active().map(cost).collect()
    }

    fn throughput(self, arrangement: Arrangement) -> f64 {
        self.costs(arrangement).iter().map(|(cost, _)| 1e6 / cost).fold(self.offered, f64::min)
    }

    fn load(self, arrangement: Arrangement, noise: f64) -> Load {
        let rate = self.throughput(arrangement);
        let clients = arrangement.client_cores();
        let cores = self.costs(arrangement).into_iter().zip(0..).map(|((cost, executing), core)| {
            let commands = if clients.contains(&core) { rate * noise / clients.len() as f64 } else { 0.0 };
            CoreLoad {
                busy: (cost * rate * noise / 1e6).min(1.0),
                executing: executing * rate / 1e6,
                commands,
                crossing: if self.keys > 1 { commands } else { 0.0 },
                main_command: 0,
            }
        });
        Load { cores: cores.collect(), idle_cpus: Some(self.idle_cpus) }
    }

    /// The throughput of the best arrangement whose numbers of cores are powers of two.
    fn best(self) -> f64 {
        let powers = |max: u16| (0..5).map(|exponent| 1 << exponent).filter(move |count| *count <= max);
        let all = powers(CORES).flat_map(|active_cores| {
            powers(active_cores).map(move |data_cores| Arrangement {
                active_cores,
                data_cores,
                ..Arrangement::spread(CORES)
            })
        });
        all.map(|arrangement| self.throughput(arrangement)).fold(0.0, f64::max)
    }
}

struct Node {
    planner: Planner,
    current: Arrangement,
    now: Instant,
    random: Rng,
    /// The measurements differ from the model by up to this many per cent.
    noise: u64,
    reason: Reason,
}

impl Node {
    fn new(seed: u64, noise: u64) -> Self {
        Self {
            planner: Planner::new(CORES),
            current: Arrangement::gathered(CORES),
            now: Instant::ZERO,
            random: Seed::new(seed).stream("noise"),
            noise,
            reason: Reason::Start,
        }
    }

    /// Returns the number of changes, and the average throughput.
    fn run(&mut self, model: Model, seconds: u32) -> (usize, f64) {
        self.run_windows(model, seconds * 1000 / WINDOW.as_millis() as u32)
    }

    fn run_windows(&mut self, model: Model, windows: u32) -> (usize, f64) {
        let (mut changes, mut total) = (0, 0.0);
        for _ in 0..windows {
            self.now += WINDOW;
            total += model.throughput(self.current);
            let noise = self.random.between(100 - self.noise, 100 + self.noise) as f64 / 100.0;
            if let Some(change) = self.planner.decide(self.now, self.current, model.load(self.current, noise))
            {
                (self.current, self.reason) = change;
                changes += 1;
            }
        }
        (changes, total / f64::from(windows))
    }
}

#[test]
fn light_load_stays_gathered() {
    assert_eq!(Node::new(0, 5).run(LIGHT, 600).0, 0);
}

#[test]
fn saturating_load_gets_the_best_arrangement() {
    for (name, model) in [("network", NETWORK_BOUND), ("many keys", MANY_KEYS), ("expensive", EXPENSIVE)] {
        let mut node = Node::new(0, 0);
        node.run(model, 10);
        let (changes, rate) = node.run(model, 120);
        // A step with a small gain is deliberately not kept.
        assert!(rate >= 0.9 * model.best(), "{name}: {:?} reaches {rate} of {}", node.current, model.best());
        assert!(changes <= 8, "{name}: {changes} changes");
    }
}

#[test]
fn data_stays_on_one_core_if_commands_have_many_keys() {
    let mut node = Node::new(0, 5);
    node.run(MANY_KEYS, 30);
    assert_eq!(node.current.name(), "connections-spread");
}

#[test]
fn expensive_commands_reach_all_cores_within_a_second() {
    let mut node = Node::new(0, 5);
    node.run(EXPENSIVE, 1);
    assert_eq!((node.current, node.reason), (Arrangement::spread(CORES), Reason::BusyExecuting));
}

#[test]
fn expensive_commands_stay_spread_for_a_small_gain() {
    let contended = Model { hidden_us: 200.0, ..EXPENSIVE };
    let mut node = Node::new(0, 0);
    node.run(contended, 30);
    assert_eq!(node.current.data_cores, 2);
}

#[test]
fn moderate_load_uses_only_the_cores_that_it_needs() {
    let mut node = Node::new(0, 5);
    node.run(Model { offered: 5000.0, ..EXPENSIVE }, 30);
    assert_eq!(node.current.active_cores, 4);
}

#[test]
fn node_gathers_after_the_load_has_fallen() {
    let mut node = Node::new(0, 5);
    node.run(EXPENSIVE, 5);
    node.run(LIGHT, 3);
    assert!(node.current.is_gathered());
}

#[test]
fn step_that_is_slower_is_undone_and_rarely_tried_again() {
    let mut node = Node::new(0, 5);
    let (_, rate) = node.run(UNDECLARED, 5);
    let gathered = UNDECLARED.throughput(Arrangement::gathered(CORES));
    assert!(rate >= 0.9 * gathered, "{rate} of {gathered}");
    assert_eq!((node.current.is_gathered(), node.reason), (true, Reason::NoGain));
    assert!(node.run(UNDECLARED, 600).0 <= 22);
}

#[test]
fn spread_node_gathers_if_the_commands_become_unsuitable() {
    let mut node = Node::new(0, 5);
    node.run(EXPENSIVE, 5);
    node.run(UNDECLARED, 1);
    assert_eq!(node.current.data_cores, 1);
}

#[test]
fn node_does_not_spread_onto_busy_cpus() {
    assert_eq!(Node::new(0, 5).run(Model { idle_cpus: 0.2, ..EXPENSIVE }, 60).0, 0);
}

#[test]
fn steady_load_near_the_threshold_causes_few_changes() {
    let capacity = NETWORK_BOUND.throughput(Arrangement::gathered(CORES));
    for (seed, percent) in (0..20).flat_map(|seed| (70..=150).step_by(5).map(move |percent| (seed, percent)))
    {
        let model = Model { offered: capacity * f64::from(percent) / 100.0, ..NETWORK_BOUND };
        let mut node = Node::new(seed, 10);
        let (changes, _) = node.run(model, 300);
        assert!(
            changes <= 5 * 6,
            "seed {seed}: {changes} changes in five minutes at {percent} % of one core"
        );
    }
}

#[test]
fn refused_change_is_requested_again_after_a_pause() {
    let mut node = Node::new(0, 0);
    node.run(EXPENSIVE, 4);
    let decide =
        |window| node.planner.decide(node.now + WINDOW * window, node.current, LIGHT.load(node.current, 1.0));
    let requests: Vec<_> = (1..200).filter_map(decide).collect();
    assert_eq!(requests, [(Arrangement::gathered(CORES), Reason::LowLoad); 4]);
}

#[test]
fn step_that_only_seemed_faster_is_undone() {
    let mut node = Node::new(0, 0);
    let burst = Model { execution_us: 500.0, ..UNDECLARED };
    while node.current.is_gathered() {
        node.run_windows(burst, 1);
    }
    node.run(UNDECLARED, 1);
    assert!(!node.current.is_gathered(), "the end of the burst should have misled the trial");
    node.run(UNDECLARED, 15);
    assert!(node.current.is_gathered());
}

#[test]
fn alternating_workloads_cause_few_changes() {
    for model in [EXPENSIVE, UNDECLARED] {
        let models = [
            model,
            Model { execution_us: model.execution_us * 3.0, hidden_us: model.hidden_us * 3.0, ..model },
        ];
        let mut node = Node::new(0, 5);
        let mut minute =
            || models.iter().cycle().take(120).map(|model| node.run_windows(*model, 10).0).sum::<usize>();
        minute();
        let changes = minute();
        assert!(changes <= 6, "{changes} changes");
    }
}

#[test]
fn trial_that_lacked_demand_does_not_delay_a_later_overload() {
    let capacity = EXPENSIVE.throughput(Arrangement::gathered(CORES));
    let mut node = Node::new(0, 0);
    node.run(Model { offered: capacity * 0.9, ..EXPENSIVE }, 10);
    assert!(node.current.is_gathered());
    node.run(EXPENSIVE, 1);
    assert_eq!(node.current, Arrangement::spread(CORES));
}

#[test]
fn cheap_commands_spread_although_two_cores_are_no_faster() {
    let pipelined = Model { network_us: 0.3, ..NETWORK_BOUND };
    let mut node = Node::new(0, 0);
    node.run(pipelined, 10);
    assert!(node.run(pipelined, 60).1 >= 0.9 * pipelined.best(), "{:?}", node.current);
}

#[test]
fn expensive_commands_spread_although_they_have_several_keys() {
    let mut node = Node::new(0, 5);
    node.run(Model { keys: 2, ..EXPENSIVE }, 2);
    assert!(node.current.data_cores > 1);
}
