//! Runs Echo and Finn over random graphs with random message order. Without failures the counts must be exact, and with
//! failures the results must list the missing units. Concurrent waves must not interfere, and lost, duplicated or forged messages must be
//! detected. A unit *decides* when it has learned the wave's result.
//!
//! Set `RINGWISE_SEEDS=10000` for a long run.

use crate::test_network::{ObservedWave, TestNetwork};
use machine::Seed;
use sim::for_seeds;
use std::collections::BTreeSet;
use waves::{
    Algorithm, Decision, Family, MessageKind, Network, Purpose, Reading, UnitId, Verdict, WaveId,
    WaveMessage, messages_max, plain_units,
};

const SEEDS: u64 = 1000;

/// A random network: any family, 1 to 40 units, 1 to 4 cores.
fn network(seed: u64) -> TestNetwork {
    let random = Seed::new(seed);
    let mut rng = random.stream("graph");
    let (_, family) = *rng.pick(&Family::ALL).expect("the list of families is empty");
    let count = rng.between(1, 40) as u32;
    let graph =
        Network::new(plain_units(count as usize, 1), &family.links(count, random)).expect("invalid network");
    TestNetwork::new(graph, rng.between(1, 4) as u16, seed)
}

fn random_unit(network: &mut TestNetwork) -> UnitId {
    UnitId(network.rng.below(network.graph.units().len() as u64) as u32)
}

fn all_units(network: &TestNetwork) -> BTreeSet<UnitId> {
    (0..network.graph.units().len() as u32).map(UnitId).collect()
}

fn is_exact(network: &mut TestNetwork, wave: WaveId) -> Result<(), String> {
    let observed = network.waves[&wave].clone();
    let verdicts = observed.verdicts.expect("the wave has not finished");
    if verdicts.any_violated() {
        return Err(format!("{verdicts:?} {:?}", observed.counts));
    }
    match observed.info.algorithm {
        Algorithm::Echo => echo_is_exact(network, wave, &observed),
        Algorithm::Finn | Algorithm::Directed => finn_is_exact(network, &observed),
    }
}

/// Checks that an echo has reported the load of every unit exactly once, that the links to parents form a spanning tree, and that
/// the totals of units, tasks and CPUs are correct.
fn echo_is_exact(network: &mut TestNetwork, wave: WaveId, observed: &ObservedWave) -> Result<(), String> {
    let [decision] = &observed.decisions.get(&wave.initiator).map_or(&[][..], Vec::as_slice) else {
        return Err(format!("decided {:?}", observed.decisions.keys()));
    };
    let links = network.graph.links().len() as u64;
    if observed.counts.sent != 2 * links || !decision.missing.is_empty() {
        return Err(format!(
            "{} messages over {links} links, missing {:?}",
            observed.counts.sent, decision.missing
        ));
    }
    let units: BTreeSet<UnitId> = decision.readings.iter().map(|reading| reading.unit).collect();
    if units != all_units(network) || decision.readings.len() != units.len() {
        return Err(format!("read {units:?}"));
    }
    is_tree(network, wave.initiator, decision)?;
    let states: Vec<_> = units.iter().map(|unit| *network.state(*unit)).collect();
    let sums = (
        units.len() as u32,
        states.iter().map(|state| state.load).sum(),
        states.iter().map(|state| state.cpu).sum(),
    );
    let found = (decision.units, decision.load, decision.cpu);
    if found == sums { Ok(()) } else { Err(format!("sums {found:?}, not {sums:?}")) }
}

fn is_tree(network: &TestNetwork, root: UnitId, decision: &Decision) -> Result<(), String> {
    let parent_of = |unit| decision.readings.iter().find(|reading| reading.unit == unit).map(|r| r.parent);
    for Reading { unit, parent, .. } in &decision.readings {
        let is_link =
            network.graph.links().iter().any(|link| [*link, (link.1, link.0)].contains(&(*unit, *parent)));
        if unit != parent && !is_link {
            return Err(format!("{unit:?} is not linked to its parent {parent:?}"));
        }
        let mut at = *unit;
        for _ in 0..decision.readings.len() {
            at = parent_of(at).ok_or("a parent that was not read")?;
        }
        if at != root {
            return Err(format!("{unit:?} is not below {root:?}"));
        }
    }
    Ok(())
}

/// Checks that every unit has decided exactly once, that each decision covers all units, and that the number of messages is
/// within the algorithm's bound.
fn finn_is_exact(network: &TestNetwork, observed: &ObservedWave) -> Result<(), String> {
    let all = all_units(network);
    let decided: BTreeSet<UnitId> = observed.decisions.keys().copied().collect();
    if decided != all || observed.decisions.values().any(|decisions| decisions.len() != 1) {
        return Err(format!("decided {:?}", observed.decisions));
    }
    let units = all.len() as u32;
    let is_whole = |decision: &Decision| decision.units == units && decision.missing.is_empty();
    if !observed.decisions.values().flatten().all(is_whole) {
        return Err("a decision does not cover all units".into());
    }
    if observed.counts.channel_max > 2 * units
        || observed.counts.sent > messages_max(Algorithm::Finn, observed.reach)
    {
        return Err(format!("{} messages on a channel", observed.counts.channel_max));
    }
    Ok(())
}

#[test]
fn echo_sends_two_messages_per_link_and_reads_every_unit() {
    for_seeds(SEEDS, |seed| {
        let mut network = network(seed);
        let initiator = random_unit(&mut network);
        let wave = network.start(Algorithm::Echo, Purpose::Status, &[initiator]);
        network.finish();
        is_exact(&mut network, wave).unwrap_or_else(|why| panic!("{why}"));
    });
}

#[test]
fn finn_decisions_cover_all_units_within_the_message_bound() {
    for_seeds(SEEDS, |seed| {
        let mut network = network(seed);
        let count = network.rng.between(1, 3);
        let initiators: Vec<UnitId> = (0..count).map(|_| random_unit(&mut network)).collect();
        let wave = network.start(Algorithm::Finn, Purpose::Tasks, &initiators);
        network.finish();
        is_exact(&mut network, wave).unwrap_or_else(|why| panic!("{why}"));
    });
}

/// In directed mode, messages go only from parents to children. Every unit decides, and the root decides before it knows of any other unit.
#[test]
fn directed_finn_decides_early_without_a_violation() {
    for_seeds(SEEDS, |seed| {
        let random = Seed::new(seed);
        let count = random.stream("count").between(2, 40) as u32;
        let links = Family::Tree.links(count, random);
        let graph = Network::new(plain_units(count as usize, 1), &links).expect("invalid network");
        let mut network = TestNetwork::new(graph, 2, seed);
        let wave = network.start(Algorithm::Directed, Purpose::Tasks, &[UnitId(0)]);
        network.finish();
        let observed = &network.waves[&wave];
        let verdicts = observed.verdicts.expect("the wave has not finished");
        assert_eq!(observed.decisions.len(), count as usize, "every unit should decide");
        assert_eq!(
            observed.decisions[&UnitId(0)][0].units,
            1,
            "the root's decision should cover only the root"
        );
        assert_eq!(verdicts.dependence, Verdict::NotGuaranteed);
        assert!(!verdicts.any_violated(), "{verdicts:?} {:?}", observed.counts);
    });
}

#[test]
fn a_hundred_waves_at_once_do_not_interfere() {
    for_seeds(SEEDS, |seed| {
        // Run only every hundredth seed, because one seed of this test takes as long as a hundred seeds of the other tests.
        if !seed.is_multiple_of(100) {
            return;
        }
        let mut network = network(seed);
        let mut waves = Vec::new();
        for _ in 0..100 {
            let initiator = random_unit(&mut network);
            let algorithm = if network.rng.below(2) == 0 { Algorithm::Echo } else { Algorithm::Finn };
            waves.push(network.start(algorithm, Purpose::Status, &[initiator]));
            for _ in 0..network.rng.below(40) {
                network.step();
            }
        }
        network.finish();
        for wave in waves {
            is_exact(&mut network, wave)
                .unwrap_or_else(|why| panic!("{:?} {wave}: {why}", network.waves[&wave].info.algorithm));
        }
    });
}

/// While waves are running, units die and revive, links are cut, and messages are lost. Every wave whose initiator survives must
/// end, and its result must list all missing units.
#[test]
fn waves_terminate_under_faults_and_list_missing_units() {
    let (mut missed, mut runs) = ([0; 2], 0);
    for_seeds(SEEDS, |seed| {
        runs += 1;
        let mut network = network(seed);
        network.loss = [0, 0, 5, 50][network.rng.below(4) as usize];
        let mut waves = Vec::new();
        for _ in 0..network.rng.between(1, 4) {
            let initiator = random_unit(&mut network);
            if network.dead.contains(&initiator) {
                continue;
            }
            let algorithm = if network.rng.below(2) == 0 { Algorithm::Echo } else { Algorithm::Finn };
            waves.push(network.start(algorithm, Purpose::Status, &[initiator]));
            for _ in 0..network.rng.below(6) {
                for _ in 0..network.rng.below(60) {
                    network.step();
                }
                cause_fault(&mut network);
            }
        }
        network.finish();
        for wave in waves {
            if !network.dead.contains(&wave.initiator) && network.state(wave.initiator).born_at.nanos() == 0 {
                let algorithm = network.waves[&wave].info.algorithm;
                missed[algorithm as usize] += check_with_faults(&network, wave, algorithm);
            }
        }
    });
    // Both Echo and Finn must have missed units at least once, unless only a single seed was run.
    assert!(runs == 1 || missed.iter().all(|count| *count > 0), "nothing was ever missing: {missed:?}");
}

fn cause_fault(network: &mut TestNetwork) {
    match network.rng.below(4) {
        0 => {
            let victim = random_unit(network);
            if !network.dead.contains(&victim) {
                network.kill(victim);
            }
        }
        1 => {
            let back = network.dead.iter().next().copied();
            back.into_iter().for_each(|unit| network.revive(unit));
        }
        2 if !network.graph.links().is_empty() => {
            let link = network.rng.below(network.graph.links().len() as u64) as usize;
            network.cut(link);
        }
        _ => {}
    }
}

/// Checks a wave that ran with faults. Returns 1 if its result has missing units, and 0 otherwise.
fn check_with_faults(network: &TestNetwork, wave: WaveId, algorithm: Algorithm) -> u32 {
    let observed = &network.waves[&wave];
    let decisions = observed.decisions.get(&wave.initiator);
    let [decision] = decisions.map_or(&[][..], Vec::as_slice) else {
        panic!("{algorithm:?} {wave} ended with {decisions:?}, {:?}", observed.counts);
    };
    let verdicts = observed.verdicts.expect("the wave has not finished");
    assert!(!verdicts.any_violated(), "{algorithm:?} {wave}: {verdicts:?} {:?}", observed.counts);
    if algorithm == Algorithm::Echo {
        let counted: BTreeSet<UnitId> = decision.readings.iter().map(|reading| reading.unit).collect();
        assert_eq!(counted.len(), decision.readings.len(), "{wave}: a unit was counted twice");
        assert_eq!(counted.len() as u32, decision.units);
        assert!(network.names_all_missing(&counted, decision, wave.initiator), "{wave}: {decision:?}");
    } else {
        for (unit, decisions) in &observed.decisions {
            assert_eq!(decisions.len(), 1, "{wave}: {unit:?} decided twice");
        }
        assert!(
            decision.units == observed.reach.units || !decision.missing.is_empty(),
            "{wave}: covers {} of {} units but lists none as missing",
            decision.units,
            observed.reach.units
        );
    }
    u32::from(!decision.missing.is_empty())
}

/// Heartbeats prevent units from giving up on slow neighbours.
#[test]
fn slow_wave_does_not_time_out_live_units() {
    for_seeds(SEEDS, |seed| {
        let mut network = network(seed);
        let initiator = random_unit(&mut network);
        let algorithm = if seed % 2 == 0 { Algorithm::Echo } else { Algorithm::Finn };
        let wave = network.start(algorithm, Purpose::Status, &[initiator]);
        // Each hop takes a heartbeat interval, so the wave lasts much longer than the timeout for a silent neighbour.
        for _ in 0..60 {
            network.round();
            network.tick();
        }
        network.finish();
        let observed = &network.waves[&wave];
        assert_eq!(observed.counts.gave_up, 0, "{algorithm:?}: {:?}", observed.counts);
    });
}

#[test]
fn wrong_messages_are_detected() {
    #[track_caller]
    fn check(name: &str, tamper: impl Fn(&mut TestNetwork, WaveId)) {
        let detected = (0..20).filter(|seed| {
            let mut network = network(1000 + seed);
            let initiator = random_unit(&mut network);
            let wave = network.start(Algorithm::Echo, Purpose::Status, &[initiator]);
            tamper(&mut network, wave);
            network.faults = 0;
            network.finish();
            network.faults == 0 && is_exact(&mut network, wave).is_err()
        });
        assert!(detected.count() > 0, "{name} was not detected");
    }
    check("a lost echo", |network, _| {
        while network.messages_of(MessageKind::Echo).is_empty() && network.step() {}
        if let Some(index) = network.messages_of(MessageKind::Echo).first() {
            network.in_flight.swap_remove(*index);
        }
    });
    check("a duplicate message", |network, _| {
        network.duplication = 300;
        for _ in 0..30 {
            network.step();
        }
        network.duplication = 0;
    });
    check("an early decision", |network, wave| {
        let info = network.waves[&wave].info;
        let lost = core::mem::take(&mut network.in_flight);
        let explored: Vec<u32> = lost.iter().map(|sent| sent.message.to).collect();
        for from in explored {
            let mut echo = WaveMessage::new(wave, info, MessageKind::Echo, UnitId(from), wave.initiator);
            echo.sums = [1, 0, 1];
            network.forge(echo, &[]);
        }
    });
}
