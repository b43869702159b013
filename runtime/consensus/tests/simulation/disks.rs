//! Elections and handovers with slow and hung disks.

use super::list::{Bug, ReplicatedList, Settings};
use super::workload::Workload;
use super::{CORE, settings};
use core::time::Duration;
use machine::NodeId;
use sim::{Setup, Simulation, for_seeds};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// A group under load.
struct Cluster {
    world: Simulation<ReplicatedList>,
    workload: Workload,
}

/// Runs `test` on three or five nodes, which it receives with the leader first. Then checks that nothing was lost.
fn check(seeds: u64, mut test: impl FnMut(&mut Cluster, &[NodeId])) {
    for_seeds(seeds, |seed| {
        let size = if seed.is_multiple_of(2) { 3 } else { 5 };
        let settings = Settings { reluctant: None, ..settings(size, Bug::None) };
        let mut nodes = settings.voters.clone();
        let mut world = Simulation::new(seed, Setup::new(settings).nodes(size));
        let workload = Workload::new(&mut world, 3);
        let mut cluster = Cluster { world, workload };
        cluster.await_write(5 * SECOND);
        nodes.sort_by_key(|node| Some(*node) != cluster.leader());
        cluster.workload.timeout = 20 * SECOND;
        test(&mut cluster, &nodes);
        cluster.workload.timeout = SECOND;
        nodes.iter().for_each(|node| cluster.world.power_cut(*node));
        cluster.world.stop_faults();
        cluster.workload.verify(&mut cluster.world);
    });
}

impl Cluster {
    fn running(&self) -> impl Iterator<Item = (NodeId, &ReplicatedList)> {
        let nodes = (0..self.world.nodes()).map(NodeId).filter(|node| self.world.is_alive(*node));
        nodes.map(|node| (node, self.world.shard(node, CORE)))
    }

    fn leader(&self) -> Option<NodeId> {
        self.running().find(|(_, list)| list.leads).map(|(node, _)| node)
    }

    fn term(&self) -> u64 {
        self.running().map(|(_, list)| list.group.term()).max().expect("a node runs")
    }

    /// Runs for `span`, and returns the number of elections in that time.
    fn run_for(&mut self, span: Duration) -> u64 {
        let term = self.term();
        self.workload.run_for(&mut self.world, span);
        self.term() - term
    }

    #[track_caller]
    fn await_write(&mut self, limit: Duration) -> Duration {
        let start = self.world.now();
        while !self.workload.has_appended_since(start) {
            assert!(
                self.world.now().since(start) < limit,
                "no write within {limit:?}, in term {}",
                self.term()
            );
            self.run_for(100 * MS);
        }
        self.world.now().since(start)
    }

    /// Makes the node's syncs take between 0.3 and 5 s, either always the same time or a different time each.
    fn throttle(&mut self, node: NodeId) {
        let random = MS * self.world.workload().between(300, 5000) as u32;
        let delays = match self.world.seed() / 2 % 4 {
            0 => 5 * SECOND..=5 * SECOND,
            1 => random..=random,
            2 => 300 * MS..=random,
            _ => 300 * MS..=5 * SECOND,
        };
        self.world.set_disk_delay_range(node, delays);
    }
}

#[test]
fn majority_with_slow_disks_elects_a_leader_and_loses_nothing() {
    let mut outages = Vec::new();
    check(16, |cluster, nodes| {
        let slow = cluster.world.workload().between(1, nodes.len() as u64) as usize;
        nodes.iter().rev().take(slow).for_each(|node| cluster.throttle(*node));
        let span = MS * cluster.world.workload().below(6000) as u32;
        cluster.run_for(span);
        let killed = cluster.world.workload().between(1, nodes.len() as u64 / 2) as usize;
        nodes[..killed].iter().for_each(|node| cluster.world.kill(*node));
        outages.push(cluster.await_write(90 * SECOND));
    });
    outages.sort_unstable();
    eprintln!(
        "until the next write: median {:.1?}, at most {:.1?}",
        outages[outages.len() / 2],
        outages[outages.len() - 1]
    );
}

#[test]
fn backoff_ends_with_the_election() {
    check(4, |cluster, nodes| {
        nodes.iter().for_each(|node| cluster.world.set_disk_delay(*node, 2 * SECOND));
        cluster.world.kill(nodes[0]);
        cluster.await_write(60 * SECOND);
        cluster.world.stop_faults();
        cluster.run_for(4 * SECOND);
        cluster.world.kill(cluster.leader().expect("there is a leader"));
        assert!(cluster.run_for(700 * MS) > 0, "no election has begun");
    });
}

#[test]
fn leader_with_a_much_slower_disk_hands_over_once() {
    check(8, |cluster, nodes| {
        let (slow, fast) = nodes.split_at(nodes.len() / 2);
        slow.iter().for_each(|node| cluster.throttle(*node));
        assert_eq!(cluster.run_for(40 * SECOND), 1);
        assert!(cluster.leader().is_some_and(|leader| fast.contains(&leader)));
    });
}

#[test]
fn leader_stays_if_every_majority_has_a_slow_disk() {
    check(4, |cluster, nodes| {
        nodes[..=nodes.len() / 2].iter().for_each(|node| cluster.world.set_disk_delay(*node, SECOND));
        assert_eq!(cluster.run_for(30 * SECOND), 0);
    });
}

#[test]
fn leader_stays_if_its_disk_stalls_now_and_then() {
    check(2, |cluster, nodes| {
        for delay in [3 * SECOND, Duration::ZERO].repeat(4) {
            cluster.world.set_disk_delay(nodes[0], delay);
            assert_eq!(cluster.run_for(2 * SECOND), 0);
        }
    });
}

#[test]
fn handovers_become_rare_if_leading_makes_a_disk_slow() {
    check(1, |cluster, nodes| {
        let mut elections = Vec::new();
        for _ in 0..240 {
            for node in nodes {
                let delay = if cluster.leader() == Some(*node) { 500 * MS } else { Duration::ZERO };
                cluster.world.set_disk_delay(*node, delay);
            }
            elections.push(cluster.run_for(SECOND));
        }
        let [early, late] = [&elections[..60], &elections[180..]].map(|minute| minute.iter().sum::<u64>());
        assert!(
            early > 1 && late <= nodes.len() as u64,
            "{early} elections in the first minute, {late} in the last"
        );
    });
}

#[test]
fn leader_steps_down_if_its_disk_hangs() {
    check(2, |cluster, nodes| {
        cluster.world.set_disk_hung(nodes[0], true);
        cluster.run_for(8 * SECOND);
        assert!(cluster.leader().is_some_and(|leader| leader != nodes[0]));
    });
}
