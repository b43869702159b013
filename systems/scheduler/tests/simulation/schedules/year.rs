//! A year of schedules in three time zones, with crashes, partitions, outages and clock steps.
//!
//! While the cluster is idle, the test moves all wall clocks to one second before the next occurrence (a time at which a schedule is due).
//! The `oracle` module computes the occurrences independently of the scheduler. Skipping time cannot hide an error. If the scheduler
//! wrongly finds an occurrence in the skipped time, it starts an extra run or reports a missed run, and the test compares both counts with
//! the oracle.

use super::harness::{DAY, EPOCH_MS, HOUR, Harness, MINUTE, NODES, job};
use super::oracle::{RULES, ZONES};
use machine::{Rng, Seed};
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
}

impl Year {
    fn new(seed: u64) -> Self {
        let mut schedules = Vec::new();
        let mut file = json!({"jobs": {"work": job(5)}});
        for (rule, zone) in RULES.iter().flat_map(|rule| ZONES.iter().map(move |zone| (rule, zone))) {
            let name = format!("s{}", schedules.len());
            let missed = ["skip", "latest", "all"][(schedules.len() + seed as usize % 3) % 3];
            let spec = json!({"cron": rule.cron, "timezone": zone.name, "missed": missed});
            file["schedules"][&name] = spec.clone();
            let occurrences = rule.occurrences(zone);
            schedules.push(Expected { name, spec, occurrences, started: Vec::new(), missed: 0 });
        }
        let mut cluster = Harness::new(seed);
        cluster.apply(&file);
        Self { cluster, rng: Seed::new(seed).stream("year"), schedules }
    }

    fn expected_starts(&self) -> usize {
        self.schedules.iter().map(|each| each.started.len()).sum()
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
        let simulation = &mut self.cluster.simulation;
        simulation.run_for(Duration::from_micros(self.rng.below(6000)));
        match self.rng.below(40) {
            0 => simulation.kill(leader),
            1 => simulation.power_cut(NODES[self.rng.below(3) as usize]),
            2 => simulation.pause(leader, Duration::from_secs(3)),
            3 => {
                let both = self.rng.below(2) == 0;
                for other in NODES.into_iter().filter(|node| *node != leader) {
                    simulation.cut_link(other, leader, both);
                }
                self.cluster.run(3000);
            }
            4 => {
                let by = [-365 * DAY, -HOUR, HOUR, 365 * DAY][self.rng.below(4) as usize];
                simulation.move_wall(leader, by * 1000);
                self.cluster.run(2000);
            }
            5 => self.cluster.outage_until(time + 10_000),
            _ => {}
        }
        self.wait_for_starts(time);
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

    /// Keeps all nodes down from before `from` until `until`, and checks the reports of the missed occurrences.
    fn outage(&mut self, from: i64, until: i64) {
        self.cluster.outage_until(until);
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
    sim::for_seeds(1, |seed| {
        let mut year = Year::new(seed);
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
