//! An operator restarts nodes with different member lists and wipes disks at random moments, while all other faults
//! occur too.
//!
//! After every step, the tests check that no term has had two leaders and that each new leader has every acknowledged
//! job.

use crate::cluster::{Cluster, Submission, config, member};
use crate::faulty_node::{Defect, FaultyConfig};
use consensus::{Role, Standing};
use machine::{NodeId, Rng, Seed};
use sim::{BrokenGuarantees, Faults, for_seeds};
use std::collections::BTreeMap;
use std::time::Duration;

const SEEDS: u64 = 6;

/// The number of machines. The cluster consists of the first three or five machines. A cluster of three leaves four machines
/// without data. Those four form a majority if they are given a member list that contains all seven machines.
const MACHINES: u16 = 7;

const ACTIONS: usize = 24;
const STEP: Duration = Duration::from_millis(10);

/// How long a wiped node must have been a voter before the operator relies on it.
const TRUST_AFTER: Duration = Duration::from_secs(1);

/// The test fails if the cluster has not formed after this many steps.
const FOUNDING_STEPS_MAX: usize = 20_000;

struct Operator {
    cluster: Cluster,
    config: FaultyConfig,
    rng: Rng,
    size: u16,
    /// Wiped nodes that are not trusted yet, and how long each has been a voter.
    wiped: BTreeMap<u16, Duration>,
    leaders: BTreeMap<u64, (u16, u64)>,
    /// How often each machine was wiped, to tell its incarnations apart.
    wipes: BTreeMap<u16, u64>,
    /// For each acknowledged submission, the term of the latest leader that the test had seen when the submission was
    /// acknowledged.
    acknowledged: BTreeMap<usize, u64>,
    refusals: usize,
}

impl Operator {
    fn new(seed: u64) -> Self {
        let size = if seed.is_multiple_of(2) { 3 } else { 5 };
        let mut config = FaultyConfig::new(config(), Defect::None);
        // Use small values, so that learners need snapshots to catch up.
        (config.node.storage.snapshot_every, config.node.cluster.raft.tail) = (20, 5);
        // A node whose options conflict with its stored data does nothing until the operator restarts it.
        config.node.process.fail = |why| assert!(why.contains("--cluster"), "{why}");
        for node in 0..MACHINES {
            let count = if node < size { size } else { MACHINES };
            config.lists.insert(NodeId(node), (0..count).map(member).collect());
        }
        let faults = Faults { disk_fails: 0, pauses: true, flaps: true, ..Faults::disastrous() };
        Self {
            cluster: Cluster::with_config(
                seed,
                config.clone(),
                (size, MACHINES),
                faults,
                BrokenGuarantees::none(),
            ),
            config,
            rng: Seed::new(seed).stream("operator"),
            size,
            wiped: BTreeMap::new(),
            leaders: BTreeMap::new(),
            wipes: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            refusals: 0,
        }
    }

    fn is_voter(&self, node: u16) -> bool {
        self.cluster.alive().contains(&node) && {
            let group = self.cluster.node(node).group();
            group.identity_error().is_none() && group.standing(NodeId(node)) == Standing::Voter
        }
    }

    fn step(&mut self) {
        self.cluster.run_step(STEP).unwrap_or_else(|why| panic!("{why}"));
        self.check_leaders();
        let term = self.leaders.keys().last().copied().unwrap_or_default();
        for (number, _) in self.cluster.submissions.iter().enumerate().filter(|(_, it)| it.acknowledged) {
            self.acknowledged.entry(number).or_insert(term);
        }
        for (node, voted) in core::mem::take(&mut self.wiped) {
            let voted = if self.is_voter(node) { voted + STEP } else { Duration::ZERO };
            self.wiped.extend((voted < TRUST_AFTER).then_some((node, voted)));
        }
    }

    fn check_leaders(&mut self) {
        for number in self.cluster.alive() {
            let node = self.cluster.node(number);
            if node.group().role() != Role::Leader {
                continue;
            }
            let term = node.group().term();
            let leader = (number, self.wipes.get(&number).copied().unwrap_or_default());
            assert_eq!(*self.leaders.entry(term).or_insert(leader), leader, "term {term} has two leaders");
            for (job, _) in self.acknowledged.iter().filter(|(_, since)| node.is_leader() && **since < term) {
                assert!(
                    self.cluster.job(number, *job).is_some(),
                    "leader {number} lacks acknowledged job {job}"
                );
            }
        }
    }

    fn run_up_to(&mut self, steps: u64) {
        for _ in 0..self.rng.below(steps) {
            self.step();
        }
    }

    fn wait_until_founded(&mut self) {
        let mut waiting: Vec<u16> = (0..self.size).collect();
        for _ in 0..FOUNDING_STEPS_MAX {
            self.step();
            // Once a node has applied an entry, it has also stored the cluster's identity.
            waiting.retain(|node| !self.is_voter(*node) || self.cluster.node(*node).group().applied() == 0);
            if waiting.is_empty() {
                return;
            }
        }
        panic!("nodes {waiting:?} never became voters");
    }

    fn restart(&mut self, node: u16, list: &[u16]) {
        let is_refused = self.cluster.alive().contains(&node)
            && self.cluster.node(node).group().identity_error().is_some();
        self.refusals += usize::from(is_refused);
        self.config.lists.insert(NodeId(node), list.iter().copied().map(member).collect());
        self.cluster.simulation.reload(self.config.clone());
        self.cluster.simulation.kill(NodeId(node));
        self.cluster.simulation.restart(NodeId(node));
    }

    fn wipe(&mut self, node: u16) {
        self.cluster.simulation.power_cut(NodeId(node));
        self.cluster.simulation.wipe_disk(NodeId(node));
        self.cluster.simulation.restart(NodeId(node));
        self.wiped.insert(node, Duration::ZERO);
        *self.wipes.entry(node).or_default() += 1;
    }

    /// Returns the leader half of the time, and otherwise any node of the cluster.
    fn pick_victim(&mut self) -> u16 {
        let any = self.rng.below(u64::from(self.size)) as u16;
        self.cluster.leader().filter(|_| self.rng.below(2) == 0).unwrap_or(any)
    }

    /// Restarts about half of the machines with the same random member list. The list always contains a majority of the cluster,
    /// including node 0. Otherwise it might contain only nodes without data, and those nodes would correctly form a new cluster.
    fn change_lists(&mut self) {
        let mut list: Vec<u16> = (0..MACHINES).collect();
        if self.rng.below(2) == 0 {
            list.retain(|node| *node <= self.size / 2 || self.rng.below(2) == 0);
        }
        let shift = self.rng.below(list.len() as u64) as usize;
        list.rotate_left(shift);
        for node in &list {
            if *node >= self.size || self.rng.below(2) == 0 {
                self.restart(*node, &list);
            }
        }
    }

    /// Restarts each node that has a wrong member list. The node gets the correct list, with the members in reverse
    /// order.
    fn restore_lists(&mut self) {
        let list: Vec<u16> = (0..self.size).rev().collect();
        for node in 0..self.size {
            let given = &self.config.lists[&NodeId(node)];
            if given.len() != list.len() || given.iter().any(|member| member.node.0 >= self.size) {
                self.restart(node, &list);
            }
        }
    }

    fn work(&mut self, may_wipe: impl Fn(&Self, u16) -> bool) {
        for number in 0..ACTIONS {
            self.cluster.submit(Submission::new(&format!("job-{number}"), Duration::from_millis(100)), None);
            // After a short pause, the next action hits a node that is still catching up. A long pause lets the node finish.
            let steps = if self.rng.below(2) == 0 { 40 } else { 300 };
            self.run_up_to(steps);
            self.restore_lists();
            let victim = self.pick_victim();
            match self.rng.below(4) {
                0 => self.change_lists(),
                1 | 2 if may_wipe(self, victim) => self.wipe(victim),
                _ => {}
            }
        }
        self.restore_lists();
    }
}

#[test]
fn cluster_recovers_from_changed_lists_and_a_wiped_minority() {
    let (mut seeds, mut wipes, mut refusals) = (0, 0, 0);
    for_seeds(SEEDS, |seed| {
        let mut operator = Operator::new(seed);
        operator.run_up_to(100);
        let victim = operator.pick_victim();
        operator.wipe(victim);
        operator.wait_until_founded();
        operator.work(|it, node| it.wiped.contains_key(&node) || it.wiped.len() < usize::from(it.size / 2));
        operator.cluster.settle().unwrap_or_else(|why| panic!("{why}"));
        let all_vote = |cluster: &Cluster| {
            (0..operator.size)
                .all(|node| cluster.node(node).group().standing(NodeId(node)) == Standing::Voter)
        };
        operator.cluster.run_until("every node votes", all_vote).unwrap_or_else(|why| panic!("{why}"));
        seeds += 1;
        wipes += operator.wipes.values().sum::<u64>();
        refusals += operator.refusals;
    });
    assert!(seeds < SEEDS || (wipes > 2 * seeds && refusals > 0), "{wipes} wipes, {refusals} refusals");
}

/// After a majority has been wiped, the cluster may stay unavailable forever. But if it does elect a leader, that leader must
/// have every acknowledged job.
#[test]
fn wiped_majority_never_serves_without_acknowledged_jobs() {
    for_seeds(SEEDS / 2, |seed| {
        let mut operator = Operator::new(seed);
        operator.wait_until_founded();
        operator.work(|_, node| node != 0);
        operator.cluster.simulation.stop_faults();
        operator.run_up_to(1000);
    });
}
