//! Runs the clients and injects the faults while a simulated operator moves slots.
//!
//! Slots move in batches. A batch takes only milliseconds, and few batches contain keys, so randomly timed requests and faults would seldom
//! hit a batch with keys. Instead, the clients concentrate on a slot as soon as the target shard begins to import it. Each fault is held
//! back until a batch reaches a randomly chosen stage.

use super::model_client::ModelClient;
use super::operator::{Operator, SHARD_SIZE, hosts_of, name_of, shards_in};
use crate::replication::clients::{Clients, Mix};
use crate::replication::cluster::{Cluster, MS, TICK};
use crate::replication::faults::{Nemesis, SHARD_FAULTS};
use dht::{Dht, MoveStage};
use machine::{CoreId, Instant, NodeId};
use sim::Simulation;
use std::time::Duration;

const SLOTS_WITH_KEYS: usize = 6;
const STAGES: [MoveStage; 4] =
    [MoveStage::Copying, MoveStage::Prepared, MoveStage::Closed, MoveStage::Released];
/// Whenever a batch with keys enters a new stage, the clients send many requests for this long.
const BURST: Duration = Duration::from_millis(8);
/// The chance that a client sends a request in one step, per mille, during a burst and otherwise.
const BURST_CHANCE: u64 = 120;
const CALM_CHANCE: u64 = 10;
const DISTURBANCES_PER_OPERATION_MAX: u64 = 4;

pub(super) struct Campaign<'c, 'a> {
    pub(super) cluster: &'c mut Cluster<'a>,
    clients: Clients,
    model_clients: Vec<ModelClient>,
    nemesis: Nemesis,
    /// The stages at which the remaining faults and cancellations of this operation occur, from last to first.
    triggers: Vec<MoveStage>,
    stage: Option<MoveStage>,
    /// The shards that were last seen as the source and the target of a move.
    source: u16,
    target: u16,
    burst_until: Instant,
}

fn running_hosts(sim: &Simulation<Dht>) -> impl Iterator<Item = NodeId> {
    (0..sim.nodes()).map(NodeId).filter(|host| sim.is_alive(*host))
}

/// Returns the most advanced stage of a move that any leader is in, and that leader.
pub(super) fn current_stage(sim: &Simulation<Dht>) -> Option<(MoveStage, NodeId)> {
    running_hosts(sim).filter_map(|host| Some((sim.shard(host, CoreId(0)).move_stage()?, host))).max()
}

impl<'c, 'a> Campaign<'c, 'a> {
    pub(super) fn new(cluster: &'c mut Cluster<'a>) -> Self {
        let clients = Clients::new(cluster, Mix::Slots(SLOTS_WITH_KEYS));
        Self {
            model_clients: clients.tags().map(|tag| ModelClient::new(tag, cluster)).collect(),
            nemesis: Nemesis::with_faults(cluster, &SHARD_FAULTS),
            triggers: Vec::new(),
            stage: None,
            source: 0,
            target: 0,
            burst_until: cluster.sim.now() + 10 * BURST,
            clients,
            cluster,
        }
    }

    /// Runs a rebalance or a drain to its end. If the operation is cancelled, it is started again.
    pub(super) fn operate(&mut self, words: &str) {
        let count = self.cluster.rng.between(1, DISTURBANCES_PER_OPERATION_MAX);
        self.triggers = (0..count).map(|_| self.cluster.pick(&STAGES)).collect();
        let rate = self.cluster.pick(&[0, 200_000, 16 << 20]);
        self.retry(|this| {
            let plan = this.sharding(&format!("{words} RATE {rate} CONFIRM"))?;
            this.cluster.note(format!("{words} has the ID {}", plan["id"]));
            if plan["id"].is_null() {
                return Ok(());
            }
            let ended = &this.await_end(&plan)["last_operation"];
            let has_slots_left = ended["slots_done"] != ended["slots"];
            assert!(!has_slots_left || ended["cancelled"] == true, "the operation has ended early: {ended}");
            if has_slots_left {
                this.cluster.count("operations: cancelled with slots left");
            }
            if ended["cancelled"] == true { Err(ended.to_string()) } else { Ok(()) }
        });
        self.triggers.clear();
        self.cluster.count("operations: completed");
    }

    /// Removes a drained shard.
    pub(super) fn remove(&mut self, shard: u16) {
        for host in hosts_of(shard) {
            self.cluster.host(host).expected_failure = Some("removed");
            self.cluster.host(host).is_member = false;
        }
        let name = name_of(shard);
        self.retry(|this| {
            let Err(why) = this.sharding(&format!("REMOVE {name}")) else { return Ok(()) };
            let is_listed = shards_in(&this.sharding("STATUS")?).iter().any(|shard| shard["name"] == name);
            if is_listed { Err(why) } else { Ok(()) }
        });
    }

    /// Checks the history and the data, once a single shard is left.
    pub(super) fn finish(mut self) {
        self.cluster.run_until("the clients have their replies", |cluster| {
            self.clients.exchange(cluster, 0);
            self.model_clients.iter_mut().for_each(|client| client.exchange(cluster, 0));
            self.nemesis.repair_due(cluster) && self.model_clients.iter().all(ModelClient::is_idle)
        });
        // A node of a removed shard may still forward requests whose clients have given up.
        self.cluster.run_until("the removed nodes have exited", |cluster| {
            cluster.all_hosts().all(|host| cluster.host(host).is_member || !cluster.sim.is_alive(host))
        });
        let data = crate::replication::finish(self.cluster, self.clients);
        self.model_clients.iter().for_each(|client| client.check(&data));
    }

    fn on_stage(&mut self, stage: MoveStage, leader: NodeId) {
        if stage >= MoveStage::Closed {
            self.source = leader.0 / SHARD_SIZE;
        } else {
            self.target = leader.0 / SHARD_SIZE;
            let node = self.cluster.sim.shard(leader, CoreId(0));
            let hot_group = self.clients.tags().position(|tag| node.is_importing(tag.as_bytes()));
            self.clients.hot_group = hot_group;
        }
        let has_keys = self.clients.hot_group.is_some();
        if has_keys {
            self.burst_until = self.cluster.sim.now() + BURST;
        }
        // A leader with one core enters and leaves `Closed` within one turn of its event loop, so the test cannot observe that stage. A
        // trigger for `Closed` therefore also fires at `Released`.
        let is_due = |trigger: &MoveStage| {
            *trigger == stage || (*trigger, stage) == (MoveStage::Closed, MoveStage::Released)
        };
        if self.triggers.last().is_some_and(is_due)
            && self.cluster.rng.chance_per_mille(if has_keys { 800 } else { 150 })
        {
            self.triggers.pop();
            self.disturb(stage);
        }
    }

    fn disturb(&mut self, stage: MoveStage) {
        let cluster = &mut *self.cluster;
        let any = cluster.pick(&cluster.members());
        if cluster.rng.below(6) == 0 {
            return cluster.submit(any, "SHARDING CANCEL");
        }
        // A random delay before the fault gives the log entry for this stage a chance to reach some disks.
        let delay = cluster.pick(&[0, 1, 4]) * MS * cluster.rng.below(100) as u32 / 100;
        cluster.sim.run_for(delay);
        let source = ("source", self.source);
        let target = ("target", self.target);
        let other = ("any shard", any.0 / SHARD_SIZE);
        let choices = [&[source][..], &[source], &[target], &[target], &[source, target], &[other]];
        for (role, shard) in cluster.pick(&choices) {
            let hosts = hosts_of(*shard);
            if cluster.host(hosts[0]).is_member {
                cluster.note(format!("a batch is {stage:?}"));
                let fault = self.nemesis.strike_shard(hosts, cluster);
                cluster.count(format!("faults by kind: {fault:?}"));
                cluster.count(format!("faults by stage: {stage:?}"));
                cluster.count(format!("faults by victim: {role}"));
            }
        }
    }

    fn assert_single_owners(&mut self) {
        let mut admitted = Vec::new();
        for host in self.cluster.all_hosts() {
            let cores = self.cluster.host(host).cores;
            let sim = &*self.cluster.sim;
            for core in (0..cores).filter(|_| sim.is_alive(host)) {
                let ranges = sim.shard(host, CoreId(core)).admitted_slots(sim.now_on(host).at);
                admitted.extend(ranges.into_iter().map(|range| (*range.start(), *range.end(), host)));
            }
        }
        admitted.sort_unstable();
        admitted.into_iter().reduce(|furthest @ (_, end, owner), next @ (first, last, host)| {
            assert!(end < first || owner == host, "slot {first} has two owners: {owner:?} and {host:?}");
            if last > end { next } else { furthest }
        });
    }
}

impl<'a> Operator<'a> for Campaign<'_, 'a> {
    fn cluster(&mut self) -> &mut Cluster<'a> {
        self.cluster
    }

    fn advance(&mut self) {
        let is_burst = self.cluster.sim.now() < self.burst_until;
        let (span, chance) = if is_burst { (MS, BURST_CHANCE) } else { (TICK, CALM_CHANCE) };
        let has_changed = self.cluster.sim.run_within(span, |sim| current_stage(sim).unzip().0 != self.stage);
        self.cluster.supervise();
        self.assert_single_owners();
        self.clients.exchange(self.cluster, chance);
        for (group, client) in self.model_clients.iter_mut().enumerate() {
            let is_hot = is_burst && self.clients.hot_group.is_none_or(|hot| hot == group);
            client.exchange(self.cluster, if is_hot { 500 } else { CALM_CHANCE / 2 });
        }
        if has_changed {
            let current = current_stage(self.cluster.sim);
            self.stage = current.unzip().0;
            current.into_iter().for_each(|(stage, leader)| self.on_stage(stage, leader));
        }
        if self.nemesis.repair_due(self.cluster) {
            // Repairing a `Terminate` fault starts the node only if it has already exited. A node that exits later would stay down, so
            // start any member that is down.
            self.cluster.members().into_iter().for_each(|host| self.cluster.start(host));
        }
    }
}
