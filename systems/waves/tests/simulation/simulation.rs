//! Multi-core simulations with concurrent requests, dying units, cut links and moving tasks. Every request must be
//! answered, no task may be lost, and an idle network must do no work.

use machine::{NodeId, Seed};
use sim::{BrokenGuarantees, Client, Faults, Setup, Simulation, for_seeds};
use std::sync::Arc;
use std::time::Duration;
use waves::{Balancer, Config, Family, Network, Waves, plain_units};

const SEEDS: u64 = 100;
pub(crate) const NODE: NodeId = NodeId(0);
const TIMEOUT: Duration = Duration::from_secs(120);

fn config(seed: u64) -> Config {
    let random = Seed::new(seed);
    let mut rng = random.stream("network");
    let (_, family) = *rng.pick(&Family::ALL).expect("the list of families is empty");
    let count = rng.between(2, 30) as u32;
    let network =
        Network::new(plain_units(count as usize, 2), &family.links(count, random)).expect("invalid network");
    let balancers =
        [Some(Balancer::Greedy { max_cpu: 75.0 }), Some(Balancer::Diffusion), Some(Balancer::Matching), None];
    Config {
        network: Arc::new(network),
        balancer: *rng.pick(&balancers).expect("the list of balancers is empty"),
        http: vec![([127, 0, 0, 1], 7999).into()],
        units: vec![([127, 0, 0, 1], 8000).into(), ([127, 0, 0, 1], 8001).into()],
        ..Config::default()
    }
}

fn simulation(seed: u64, broken: BrokenGuarantees) -> Simulation<Waves> {
    let cores = 1 + (seed % 4) as u16;
    Simulation::new(seed, Setup::new(config(seed)).cores(cores).faults(Faults::rough()).lies(broken))
}

pub(crate) fn request(sim: &mut Simulation<Waves>, client: Client, method: &str, target: &str) {
    sim.send(client, format!("{method} {target} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes());
}

/// The bodies of all responses so far.
pub(crate) fn bodies(sim: &Simulation<Waves>, client: Client) -> Vec<String> {
    let received = String::from_utf8_lossy(sim.received(client)).into_owned();
    let (mut rest, mut found) = (&received[..], Vec::new());
    while let Some((head, after)) = rest.split_once("\r\n\r\n") {
        let length =
            head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let length: usize = length.unwrap_or(0);
        if after.len() < length {
            break;
        }
        found.push(after[..length].to_owned());
        rest = &after[length..];
    }
    found
}

pub(crate) fn answered(sim: &mut Simulation<Waves>, requests: &[(Client, usize)]) -> bool {
    sim.run_within(TIMEOUT, |sim| requests.iter().all(|(client, count)| bodies(sim, *client).len() >= *count))
}

fn number(sim: &Simulation<Waves>, name: &str) -> i64 {
    sim.metrics(NODE).number(name)
}

/// Runs concurrent waves of both algorithms from several connections. Checks that each result covers every unit and that the service's own
/// checks of the algorithms find no violation. Returns the hash of the simulation's steps.
fn many_waves(seed: u64, broken: BrokenGuarantees) -> Result<u64, String> {
    let mut sim = simulation(seed, broken);
    let units = config(seed).network.units().len();
    let mut requests = Vec::new();
    let mut asked = 0;
    for _ in 0..4 {
        let client = sim.connect(NODE, 0);
        let mut count = 0;
        for _ in 0..sim.workload().below(10) {
            let targets = ["/echo", "/echo_ws", "/finn_ws"];
            let target = *sim.workload().pick(&targets).expect("the list of targets is empty");
            request(&mut sim, client, "GET", target);
            (count, asked) = (count + 1, asked + 1);
            let pause = sim.workload().below(500);
            sim.run_for(Duration::from_micros(pause));
        }
        requests.push((client, count));
    }
    if !answered(&mut sim, &requests) {
        return Err("a wave is not answered".into());
    }
    for (client, count) in &requests {
        let bodies = bodies(&sim, *client);
        let trees = bodies.iter().filter(|body| body.starts_with("{\"name\""));
        for tree in trees {
            let found = tree.matches("\"name\"").count();
            if found != units {
                return Err(format!("a tree of {found} units, not {units}"));
            }
        }
        if bodies.len() != *count {
            return Err(format!("{count} requests, {} answers", bodies.len()));
        }
    }
    let is_over = sim.run_within(TIMEOUT, |sim| number(sim, "waves_over_total") >= asked);
    if !is_over {
        return Err(format!("{asked} waves, {} over", number(&sim, "waves_over_total")));
    }
    if number(&sim, "waves_broken_total") > 0 {
        return Err("a monitor found a violated property".into());
    }
    Ok(sim.trace_hash())
}

#[test]
fn the_results_of_concurrent_waves_cover_every_unit() {
    for_seeds(SEEDS, |seed| {
        let hash = many_waves(seed, BrokenGuarantees::none()).unwrap_or_else(|why| panic!("{why}"));
        if seed % 10 == 0 {
            assert_eq!(
                many_waves(seed, BrokenGuarantees::none()),
                Ok(hash),
                "the same seed produced a different trace"
            );
        }
    });
}

/// Checks that `many_waves` fails if the runtime loses messages or corrupts bytes.
#[test]
fn broken_guarantees_are_detected() {
    for broken in [
        BrokenGuarantees { lose_tell: 20, ..BrokenGuarantees::none() },
        BrokenGuarantees { wrong_byte: 50, ..BrokenGuarantees::none() },
    ] {
        assert!((0..SEEDS).any(|seed| many_waves(seed, broken).is_err()), "{broken:?} was not detected");
    }
}

/// Tasks are added and moved while units die and revive and links are cut. At any time, every task must be finished, lost
/// with its unit, held by one unit, or in transit. No task may be left at the end.
#[test]
fn no_task_is_lost_or_duplicated_when_units_fail() {
    let mut moved = 0;
    for_seeds(SEEDS, |seed| {
        let mut sim = simulation(seed, BrokenGuarantees::none());
        let ports: Vec<u16> = config(seed).network.units().iter().map(|unit| unit.port).collect();
        let client = sim.connect(NODE, 0);
        let mut asked = 0;
        for _ in 0..40 {
            let mut port = || *sim.workload().pick(&ports).expect("the network has no units");
            let (one, other) = (port(), port());
            let (method, target) = match sim.workload().below(10) {
                0..4 => ("POST", format!("/tasks?unit={one}&count=7")),
                4..7 => ("POST", format!("/units/{one}/rebalance?target={other}")),
                7 => ("POST", format!("/kill?unit={one}")),
                8 => ("POST", format!("/revive?unit={one}")),
                _ => ("POST", format!("/cut?a={one}&b={other}")),
            };
            request(&mut sim, client, method, &target);
            asked += 1;
            let pause = sim.workload().below(900);
            sim.run_for(Duration::from_millis(pause));
            check_task_counts(&sim);
        }
        assert!(answered(&mut sim, &[(client, asked)]), "{} of {asked} answered", bodies(&sim, client).len());
        sim.finish(client);
        let is_done =
            |sim: &Simulation<Waves>| number(sim, "waves_tasks") + number(sim, "waves_tasks_moving") == 0;
        assert!(sim.run_within(Duration::from_secs(2000), is_done), "tasks are left");
        check_task_counts(&sim);
        moved += number(&sim, "waves_tasks_moved_total");
        assert_eq!(number(&sim, "waves_broken_total"), 0);
    });
    assert!(moved > 0, "nothing was ever moved");
}

fn check_task_counts(sim: &Simulation<Waves>) {
    // The source core counts a task as moving until it receives the reply, so both cores may count the task briefly.
    let metrics = sim.metrics(NODE);
    let of = |name: &str| metrics.number(name);
    let gone = of("waves_tasks_finished_total") + of("waves_tasks_lost_total") + of("waves_tasks");
    let moving = of("waves_tasks_moving");
    let created = of("waves_tasks_created_total");
    assert!(
        gone <= created && created <= gone + moving || (gone - moving..=gone).contains(&created),
        "{created} created, {gone} here or gone, {moving} moving"
    );
    if moving == 0 {
        assert_eq!(created, gone);
    }
}

/// When there are no tasks, waves or connections, no timer fires and no message is sent.
#[test]
fn idle_network_fires_no_timers_and_sends_no_messages() {
    for_seeds(SEEDS / 10, |seed| {
        let mut sim = simulation(seed, BrokenGuarantees::none());
        let client = sim.connect(NODE, 0);
        request(&mut sim, client, "GET", "/finn_ws");
        assert!(answered(&mut sim, &[(client, 1)]));
        sim.finish(client);
        // The Finn wave gives each unit a task that takes ten seconds. Wait until these tasks have long finished.
        sim.run_for(Duration::from_secs(300));
        assert_eq!(number(&sim, "waves_tasks") + number(&sim, "waves_under_way"), 0);
        let before = (sim.counts().of("on_timer"), sim.counts().of("on_peer"));
        sim.run_for(Duration::from_secs(3600));
        let after = (sim.counts().of("on_timer"), sim.counts().of("on_peer"));
        assert_eq!(after, before, "an idle core received a timer or a message");
    });
}

/// The spanning tree of an echo must not contain a unit that was killed before the echo started.
#[test]
fn echo_omits_a_dead_unit() {
    for_seeds(SEEDS / 10, |seed| {
        let mut sim = simulation(seed, BrokenGuarantees::none());
        let network = config(seed).network;
        let units = network.units().len();
        let victim = network.units()[units - 1].port;
        let client = sim.connect(NODE, 0);
        request(&mut sim, client, "POST", &format!("/kill?unit={victim}"));
        assert!(answered(&mut sim, &[(client, 1)]), "the kill request was not answered");
        // The request is answered by the first core; the change reaches the others a little later.
        sim.run_for(Duration::from_millis(10));
        request(&mut sim, client, "GET", "/echo");
        assert!(answered(&mut sim, &[(client, 2)]), "the wave did not end");
        let tree = bodies(&sim, client).pop().expect("the request was not answered");
        assert!(tree.starts_with("{\"name\"") && !tree.contains(&format!("\"port\":{victim}")), "{tree}");
        assert!(sim.run_within(TIMEOUT, |sim| number(sim, "waves_over_total") == 1));
        assert_eq!(number(&sim, "waves_broken_total"), 0);
    });
}
