//! Seeded simulations of the service, in which clients submit tasks, workers are lost, the service is killed or loses
//! power, and results arrive late. Every accepted task must end exactly once, with the result of a valid attempt, and
//! no response to a client may be undone. No task may start twice under the same attempt number.

mod attempt_numbers;
mod between_cores;
mod clocks;
mod data;
mod data_files;
mod disks;
mod fairness;
mod features;
mod http;
mod limits;
mod order;
mod pipelines;
mod played;
mod resuming;
mod routing;
mod scenario;
mod stopping;
mod summaries;
mod torn_records;

use scenario::{NODE, Scenario, WORKERS};
use sim::{BrokenGuarantees, for_seeds};
use std::time::Duration;

const SEEDS: u64 = 60;

/// Runs the scenario of one seed.
fn run(seed: u64, broken: BrokenGuarantees) -> Result<(u64, sim::Counts), String> {
    run_scenario(Scenario::new(seed, broken))
}

/// Runs several rounds of work and faults, followed by a period without faults in which every task must end.
fn run_scenario(mut scenario: Scenario) -> Result<(u64, sim::Counts), String> {
    scenario.register()?;
    for _ in 0..3 {
        for _ in 0..scenario.simulation.workload().between(3, 12) {
            scenario.submit();
            let pause = scenario.simulation.workload().below(20_000);
            scenario.simulation.run_for(Duration::from_micros(pause));
            scenario.read_workers()?;
            scenario.report(false);
            if scenario.simulation.workload().below(6) == 0 {
                scenario.kill_worker();
            }
        }
        scenario.read_clients()?;
        if scenario.simulation.workload().below(3) == 0 {
            scenario.check_results()?;
        }
        match scenario.simulation.workload().below(3) {
            0 => continue,
            1 => scenario.simulation.kill(NODE),
            _ => scenario.simulation.power_cut(NODE),
        }
        // Results must survive an outage of any length, because clients could not fetch them while the service was
        // down.
        let days = scenario.simulation.workload().below(8) / 7 * 3;
        scenario.simulation.run_for(Duration::from_millis(50) + Duration::from_secs(days * 24 * 3600));
        scenario.read_clients()?;
        scenario.read_workers()?;
        (0..WORKERS).for_each(|at| scenario.lose(at));
        scenario.simulation.restart(NODE);
        scenario.connect();
    }
    scenario.read_clients()?;
    for _ in 0..700 {
        scenario.simulation.run_for(Duration::from_millis(100));
        scenario.read_workers()?;
        scenario.report(true);
        scenario.read_clients()?;
        if scenario.simulation.workload().below(8) == 0 && scenario.check_results()? == 0 {
            scenario.simulation.run_for(Duration::from_secs(1));
            scenario.read_clients()?;
            if scenario.check_results()? == 0 {
                return Ok((scenario.simulation.trace_hash(), scenario.simulation.counts().clone()));
            }
        }
    }
    Err("an accepted task does not end".into())
}

#[test]
fn accepted_tasks_end_exactly_once() {
    let mut counts = sim::Counts::new();
    for_seeds(SEEDS, |seed| {
        let (hash, seen) = run(seed, BrokenGuarantees::none()).unwrap_or_else(|why| panic!("{why}"));
        if seed.is_multiple_of(8) {
            let again = run(seed, BrokenGuarantees::none()).map(|(hash, _)| hash);
            assert_eq!(again, Ok(hash), "the same seed produced a different trace");
        }
        counts.add(&seen);
    });
    counts.assert_all(&["power cut", "kill", "restart", "on_stored logged"]);
}

/// The scenario must fail on a runtime that breaks its guarantees. Otherwise its checks would prove nothing.
#[test]
fn broken_runtime_guarantees_are_detected() {
    for broken in [
        BrokenGuarantees { unsynced: 300, ..BrokenGuarantees::none() },
        BrokenGuarantees { unchecked: 1000, ..BrokenGuarantees::none() },
        BrokenGuarantees { lose_tell: 20, ..BrokenGuarantees::none() },
    ] {
        // Many seeds are needed, because a partly written log record makes the scenario fail for only about one seed in twenty. The search
        // ends at the first failure.
        assert!((0..200).any(|seed| run(seed, broken).is_err()), "{broken:?} was not detected");
    }
}

/// If a late result has the number of the current attempt, the service can recognize it only by its *session*, which identifies the
/// connection on which the worker received the task. This test checks that the scenario covers that case: the scenario must fail if its
/// workers label late results with the current session.
#[test]
fn late_result_that_carries_the_current_session_is_detected() {
    let run = |seed: &u64| {
        let mut scenario = Scenario::new(*seed, BrokenGuarantees::none());
        scenario.names_old_session = false;
        run_scenario(scenario)
    };
    let is_found = (0..100).filter_map(|seed| run(&seed).err()).any(|why| why.contains("old attempt"));
    assert!(is_found, "the scenario should fail if late results carry the current session");
}

#[test]
fn an_idle_service_has_no_timer() {
    let mut scenario = Scenario::new(2, BrokenGuarantees::none());
    scenario.register().unwrap_or_else(|why| panic!("{why}"));
    scenario.simulation.run_for(Duration::from_secs(180));
    let before = scenario.simulation.counts().of("on_timer");
    assert!(before > 0, "a timer should have closed the idle connections");
    scenario.simulation.run_for(Duration::from_secs(3600));
    assert_eq!(scenario.simulation.counts().of("on_timer"), before, "a timer fired in an idle service");
}
