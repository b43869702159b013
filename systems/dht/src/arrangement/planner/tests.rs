//! Runs the planner against the [model](super::model) of a node.

use super::model::{Model, NETWORK_BOUND, measured_workloads};
use super::*;
use machine::{Rng, Seed};

const CORES: u16 = 16;
const LIGHT: Model = Model { offered: 20_000.0, ..NETWORK_BOUND };
const MANY_KEYS: Model = Model { execution_us: 3.0, keys: 20, ..NETWORK_BOUND };
const EXPENSIVE: Model = Model { execution_us: 500.0, ..NETWORK_BOUND };
const CONTENDED: Model = Model { network_us: 1.0, execution_us: 20.0, hidden_us: 30.0, ..NETWORK_BOUND };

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
        Self::with_cores(CORES, seed, noise)
    }

    fn with_cores(cores: u16, seed: u64, noise: u64) -> Self {
        Self {
            planner: Planner::new(cores),
            current: Arrangement::gathered(cores),
            now: Instant::ZERO,
            random: Seed::new(seed).stream("noise"),
            noise,
            reason: Reason::Start,
        }
    }

    /// Returns the arrangement, without a step that is still on trial.
    fn settled(&self) -> Arrangement {
        self.planner.trial.as_ref().map_or(self.current, |trial| trial.from)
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
        let best = model.throughput(model.best(CORES));
        // A step with a small gain is deliberately not kept.
        assert!(rate >= 0.9 * best, "{name}: {:?} reaches {rate} of {}", node.current, best);
        assert!(changes <= 8, "{name}: {changes} changes");
    }
}

#[test]
fn measured_workloads_get_nearly_the_best_arrangement_within_five_seconds() {
    let mut misses = Vec::new();
    for (name, model) in measured_workloads() {
        for cores in [4, 6, 8, 16, 64] {
            let best = model.best(cores);
            for (seed, noise) in [(0, 0), (1, 5), (2, 5)] {
                let mut node = Node::with_cores(cores, seed, noise);
                node.run(model, 5);
                let found = node.settled();
                // The later average includes the cost of further trials.
                let share = model.throughput(found).min(node.run(model, 10).1) / model.throughput(best);
                if share < 0.9 {
                    misses.push(format!("{name}, seed {seed}: {found:?} reaches {share:.2} of {best:?}"));
                }
            }
        }
    }
    assert!(misses.is_empty(), "{misses:#?}");
}

#[test]
fn trials_cost_little_on_two_cores() {
    for (name, model) in measured_workloads() {
        let (changes, rate) = Node::with_cores(2, 0, 5).run(model, 5);
        let share = rate / model.throughput(Arrangement::gathered(2));
        assert!(share >= 0.97 && changes <= 6, "{name}: {share} after {changes} changes");
    }
}

#[test]
fn first_core_is_reserved_only_while_the_log_keeps_it_busy() {
    let reads = Model { execution_us: 8.0, ..NETWORK_BOUND };
    let mut node = Node::with_cores(8, 0, 0);
    for (model, is_reserved) in [(reads, false), (Model { serial_us: 2.0, ..reads }, true), (reads, false)] {
        node.run(model, 5);
        assert_eq!(node.settled(), Arrangement::initial(8, is_reserved));
    }
}

#[test]
fn scripts_with_undeclared_keys_keep_their_data_on_one_core() {
    let scripts = Model { has_undeclared_keys: true, ..EXPENSIVE };
    let mut node = Node::new(0, 5);
    node.run(EXPENSIVE, 2);
    node.run_windows(scripts, 1);
    assert!(node.current.is_gathered());
    assert_eq!(node.run(scripts, 120).0, 0);
}

#[test]
fn two_cores_never_share_the_data_if_commands_have_many_keys() {
    let mut node = Node::with_cores(2, 0, 5);
    for _ in 0..600 {
        node.run_windows(MANY_KEYS, 1);
        assert_eq!(node.current.data_cores, 1);
    }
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
    let (_, rate) = node.run(CONTENDED, 5);
    let gathered = CONTENDED.throughput(Arrangement::gathered(CORES));
    assert!(rate >= 0.9 * gathered, "{rate} of {gathered}");
    assert_eq!((node.current.is_gathered(), node.reason), (true, Reason::NoGain));
    assert!(node.run(CONTENDED, 600).0 <= 22);
}

#[test]
fn spread_node_gathers_if_the_commands_become_unsuitable() {
    let mut node = Node::new(0, 5);
    node.run(EXPENSIVE, 5);
    node.run(CONTENDED, 1);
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
    let burst = Model { execution_us: 500.0, ..CONTENDED };
    while node.current.is_gathered() {
        node.run_windows(burst, 1);
    }
    node.run(CONTENDED, 1);
    assert!(!node.current.is_gathered(), "the end of the burst should have misled the trial");
    node.run(CONTENDED, 15);
    assert!(node.current.is_gathered());
}

#[test]
fn alternating_workloads_cause_few_changes() {
    for model in [EXPENSIVE, CONTENDED] {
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
    assert!(
        node.run(pipelined, 60).1 >= 0.9 * pipelined.throughput(pipelined.best(CORES)),
        "{:?}",
        node.current
    );
}

#[test]
fn expensive_commands_spread_although_they_have_several_keys() {
    let mut node = Node::new(0, 5);
    node.run(Model { keys: 2, ..EXPENSIVE }, 2);
    assert!(node.current.data_cores > 1);
}
