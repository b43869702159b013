//! A year of schedules in three time zones, with crashes, partitions, outages, clock steps, stalls, suspends, new host names and full
//! disks. It runs on three nodes, and on one.
//!
//! While the cluster is idle, the test moves all wall clocks to one second before the next occurrence (a time at which a schedule is due).
//! The `oracle` module computes the occurrences independently of the scheduler. Skipping time cannot hide an error. If the scheduler
//! wrongly finds an occurrence in the skipped time, it starts an extra run or reports a missed run, and the test compares both counts with
//! the oracle.

use super::harness::{DAY, EPOCH_MS, HOUR, Harness, MINUTE, NODES, job};
use super::oracle::{RULES, ZONES};
use machine::{NodeId, Rng, Seed};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// A schedule, and what the oracle expects of it so far.
struct Expected {
    name: String,
    spec: Value,
    occurrences: Vec<i64>,
    started: Vec<i64>,
    missed: usize,
}

struct Year {
    cluster: Harness,
    rng: Rng,
    schedules: Vec<Expected>,
    /// The number of runs of the job `long`, which has no schedule.
    long_runs: usize,
}

impl Year {
    fn new(seed: u64, nodes: &'static [NodeId]) -> Self {
        let mut schedules = Vec::new();
        let mut file = json!({"jobs": {"work": job(5), "long": job(12_000)}});
        file["jobs"]["work"]["labels"] = json!({"host": "first"});
        for (rule, zone) in RULES.iter().flat_map(|rule| ZONES.iter().map(move |zone| (rule, zone))) {
            let name = format!("s{}", schedules.len());
            let missed = ["skip", "latest", "all"][(schedules.len() + seed as usize % 3) % 3];
            let spec = json!({"cron": rule.cron, "timezone": zone.name, "missed": missed, "jobs": ["work"]});
            file["schedules"][&name] = spec.clone();
            let occurrences = rule.occurrences(zone);
            schedules.push(Expected { name, spec, occurrences, started: Vec::new(), missed: 0 });
        }
        let mut cluster = Harness::with_nodes(seed, nodes);
        cluster.apply(&file);
        Self { cluster, rng: Seed::new(seed).stream("year"), schedules, long_runs: 0 }
    }

    fn expected_starts(&self) -> usize {
        self.schedules.iter().map(|each| each.started.len()).sum::<usize>() + self.long_runs
    }

    fn wait_for_starts(&mut self, time: i64) {
        let count = self.expected_starts();
        let what = format!("the runs of day {} started", time / DAY);
        self.cluster.run_until(&what, |cluster| cluster.start_count() >= count);
        self.cluster.settle();
        assert_eq!(self.cluster.start_count(), count, "extra runs on day {}", time / DAY);
    }

    /// Runs the cluster past `time`, at which at least one schedule is due. Sometimes injects a fault at that moment.
    fn occurrence(&mut self, time: i64) {
        let leader = self.cluster.leader();
        self.cluster.set_clocks(time - 1000);
        self.cluster.run(998);
        assert_eq!(self.cluster.start_count(), self.expected_starts(), "a run started early");
        for each in self.schedules.iter_mut().filter(|each| each.occurrences.binary_search(&time).is_ok()) {
            each.started.push(time);
        }
        // The fault occurs before, during or after the commit of the run.
        let nodes = self.cluster.nodes;
        let victim = nodes[self.rng.below(nodes.len() as u64) as usize];
        let simulation = &mut self.cluster.simulation;
        simulation.run_for(Duration::from_micros(self.rng.below(6000)));
        let fault = self.rng.below(40);
        match fault {
            0 | 1 if nodes.len() == 1 => self.cluster.outage_until(time + 10_000),
            0 => simulation.kill(leader),
            1 => simulation.power_cut(victim),
            2 => simulation.pause(leader, Duration::from_secs(3)),
            3 => {
                let both = self.rng.below(2) == 0;
                for other in nodes.iter().copied().filter(|node| *node != leader) {
                    simulation.cut_link(other, leader, both);
                }
                self.cluster.run(3000);
            }
            4 if nodes.len() > 1 => {
                let by = [-365 * DAY, -HOUR, HOUR, 365 * DAY][self.rng.below(4) as usize];
                simulation.move_wall(leader, by * 1000);
                self.cluster.run(2000);
            }
            5 => self.cluster.outage_until(time + 10_000),
            6 | 7 => simulation.fill_disk(victim),
            8 => {
                self.cluster.rename_hosts(format!("host-{time}"));
                self.cluster.outage_until(time + 10_000);
            }
            _ => {}
        }
        if fault < 8 {
            self.cluster.run(3000);
            self.repair();
        }
        self.wait_for_starts(time);
    }

    /// Ends all faults. A job on a dead worker would otherwise wait for minutes, and a full disk needs a moment to catch up.
    fn repair(&mut self) {
        if self.cluster.nodes.len() == 1 {
            let count = self.expected_starts();
            self.cluster
                .run_until("the only node has started its runs", |cluster| cluster.start_count() >= count);
        }
        self.cluster.settle();
        self.cluster.run(2000);
    }

    /// Stalls some nodes, cuts their links or fills their disks while a long job runs, and checks that the job is left alone.
    fn disturb_long_job(&mut self) {
        let (id, worker) = self.cluster.start_job("long");
        self.long_runs += 1;
        let kind = self.rng.below(3);
        for &node in self.cluster.nodes.iter().filter(|_| self.rng.below(3) > 0).collect::<Vec<_>>() {
            let simulation = &mut self.cluster.simulation;
            match kind {
                0 => simulation.pause(node, Duration::from_millis(self.rng.between(1000, 15_000))),
                1 if node != worker => simulation.cut_link(node, worker, true),
                1 => {}
                _ => simulation.fill_disk(node),
            }
        }
        self.cluster.run(16_000);
        self.repair();
        let job = self.cluster.job(id);
        assert_eq!((job.state.name(), job.attempt), ("finished", 1), "{:?}", job.history);
    }

    /// Suspends all machines until `until`, while a long job runs. Their monotonic clocks stand still meanwhile.
    fn suspend(&mut self, until: i64) {
        let (id, _) = self.cluster.start_job("long");
        self.long_runs += 1;
        self.cluster
            .nodes
            .iter()
            .for_each(|node| self.cluster.simulation.pause(*node, Duration::from_secs(2)));
        self.cluster.set_clocks(until);
        self.cluster.run(13_000);
        self.cluster.settle();
        assert_eq!(self.cluster.job(id).attempt, 1);
    }

    /// Sets all clocks back, either by a few minutes or by 400 days. In the first case, the clocks then pass the last occurrence
    /// again. In the second case, they stay in the past until the test moves on to the next occurrence.
    fn step_clocks_back(&mut self, time: i64) {
        let days = self.rng.below(2) as i64 * 400;
        self.cluster.pass(time - 7 * MINUTE - days * DAY);
        if days == 0 {
            self.cluster.pass(time);
        }
    }

    /// Keeps all nodes down or suspended from before `from` until `until`, and checks the reports of the missed occurrences.
    fn outage(&mut self, from: i64, until: i64) {
        if self.rng.below(2) == 0 {
            self.cluster.outage_until(until)
        } else {
            self.suspend(until)
        }
        for each in &mut self.schedules {
            let late: Vec<i64> =
                each.occurrences.iter().copied().filter(|at| (from..until).contains(at)).collect();
            let (missed, started) = late.split_at(match each.spec["missed"].as_str() {
                Some("skip") => late.len(),
                Some("latest") => late.len().saturating_sub(1),
                _ => 0,
            });
            each.started.extend(started);
            each.missed += missed.len();
            let Some((first, last)) = missed.first().zip(missed.last()) else { continue };
            let shown = self.cluster.schedule(&each.name);
            let mut history = shown["history"].as_array().into_iter().flatten();
            let report = history.find(|event| event["what"] == "missed").expect("a report should exist");
            let found = json!([report["first_ms"], report["last_ms"], report["count"]]);
            assert_eq!(found, json!([EPOCH_MS + first, EPOCH_MS + last, missed.len()]), "{}", each.spec);
        }
        self.wait_for_starts(until);
    }
}

#[test]
fn every_occurrence_of_a_year_runs_once_or_is_reported() {
    check_year(&NODES);
}

#[test]
fn every_occurrence_of_a_year_on_a_single_node_runs_once_or_is_reported() {
    check_year(&NODES[..1]);
}

fn check_year(nodes: &'static [NodeId]) {
    sim::for_seeds(1, |seed| {
        let mut year = Year::new(seed, nodes);
        let mut times: BTreeSet<i64> =
            year.schedules.iter().flat_map(|each| each.occurrences.clone()).collect();
        while let Some(time) = times.pop_first() {
            // All occurrences are at quarter hours, and an outage ends four minutes after a quarter hour. Every occurrence
            // during the outage is therefore at least four minutes overdue at the restart, so the schedule's `missed` policy applies.
            let until = time + year.rng.below(100) as i64 * HOUR + 4 * MINUTE;
            if year.rng.below(60) == 0 && until < 365 * DAY {
                year.outage(time, until);
                times = times.split_off(&until);
                continue;
            }
            year.occurrence(time);
            if year.rng.below(30) == 0 {
                year.step_clocks_back(time);
            } else if year.rng.below(40) == 0 {
                year.disturb_long_job();
            }
        }
        for each in &year.schedules {
            assert_eq!(year.cluster.started(&each.name), each.started, "{}", each.spec);
            let counts = json!({"started": each.started.len(), "skipped": 0, "missed": each.missed});
            assert_eq!(year.cluster.schedule(&each.name)["counts"], counts, "{}", each.spec);
        }
        let missed: usize = year.schedules.iter().map(|each| each.missed).sum();
        let terms = year.cluster.node(NODES[0]).group().term();
        println!("seed {seed}: {} runs, {missed} missed, {terms} terms", year.expected_starts());
    });
}
