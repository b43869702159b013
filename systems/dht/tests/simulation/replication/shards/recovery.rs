//! A shard loses its majority during a move, and the operator recovers it and cancels the operation while other shards are down.
//!
//! One member of every shard has stopped at some earlier moment, so the survivor may have missed batches, whole operations, or the creation
//! of a shard. The recovery may lose the slots that the lost shard had. Every write to any other slot must survive, and so must every later
//! write of any shard.

use super::SHARDS;
use super::campaign::current_stage;
use super::ledger::{LISTS, Ledger, Write};
use super::operator::{Operator, SHARD_SIZE, add_shard, hosts_of, name_of, shards_in};
use crate::replication::cluster::{Cluster, MS, TICK};
use crate::resp::Reply;
use dht::MoveStage;
use machine::{CoreId, Instant, NodeId};
use serde_json::Value;
use state::Slot;
use std::collections::BTreeSet;
use std::time::Duration;

/// The chance that writes are sent in one step, per mille, while a batch is moving and otherwise.
const MOVING_CHANCE: u64 = 300;
const CALM_CHANCE: u64 = 60;

struct Disaster<'c, 'a> {
    cluster: &'c mut Cluster<'a>,
    ledger: Ledger,
    /// The members that are down, one of each shard. They do not count as members of the cluster meanwhile.
    lagging: Vec<NodeId>,
    stage: Option<MoveStage>,
    stage_changes: u64,
    /// The shards that were last seen as the source and the target of a move.
    source: u16,
    target: u16,
}

/// The state of the healthy shards after a shard was lost.
struct Aftermath {
    at: Instant,
    lost: u16,
    /// The lists that the healthy shards serve.
    safe_lists: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Recover,
    Cancel,
    StopShard(u16),
    RestartShard(u16),
    Reconnect(u16),
}

pub(super) fn recover_and_cancel(cluster: &mut Cluster<'_>) {
    cluster.has_cluster_clients = true;
    cluster.cores_max = cluster.pick(&[1, 1, 2]);
    add_shard(cluster, 0);
    cluster.settle();
    let (ledger, lagging) = (Ledger::default(), Vec::new());
    let mut disaster =
        Disaster { cluster, ledger, lagging, stage: None, stage_changes: 0, source: 0, target: 0 };
    disaster.reach_a_move();
    let (aftermath, isolated) = disaster.lose_a_shard();
    disaster.repair(&aftermath, isolated);
    disaster.check(&aftermath);
}

impl Disaster<'_, '_> {
    /// Runs some operations, and returns while the last of them is moving slots.
    fn reach_a_move(&mut self) {
        add_shard(self.cluster, 1);
        self.await_shards(2);
        let drained = name_of(self.cluster.rng.below(SHARDS.into()) as u16);
        let operations =
            ["REBALANCE".to_owned(), format!("DRAIN {drained}"), format!("REBALANCE INCLUDE {drained}")];
        let last = self.cluster.pick(&[0, 1, 2, 2]);
        let first_missed = self.cluster.rng.below(last as u64 + 2) as usize;
        if first_missed == 0 && self.cluster.rng.below(2) == 0 {
            self.wait(300 * MS);
            self.stop_one_member(0);
            // The slots cannot be split for the first time after a member has missed a shard.
            let plan = self.retry(|this| this.sharding("REBALANCE RATE 0 CONFIRM"));
            self.await_end(&plan);
            self.cluster.count("recoveries: the coordinator's survivor has missed a new shard");
        }
        add_shard(self.cluster, 2);
        self.await_status(|status| {
            shards_in(status).get(2).is_some_and(|shard| shard["tolerated_failures"] == 1)
        });
        self.wait(300 * MS);
        for (index, words) in operations[..=last].iter().enumerate() {
            if index == first_missed {
                (0..SHARDS).for_each(|shard| self.stop_one_member(shard));
            }
            let plan = self.retry(|this| this.sharding(&format!("{words} RATE 0 CONFIRM")));
            if index < last {
                self.await_end(&plan);
            }
        }
        self.await_stage_changes(12);
        (0..SHARDS).for_each(|shard| self.stop_one_member(shard));
    }

    fn stop_one_member(&mut self, shard: u16) {
        if self.lagging.iter().all(|host| host.0 / SHARD_SIZE != shard) {
            let mut hosts = hosts_of(shard);
            let leader = self.cluster.leader_among(&hosts);
            hosts.retain(|host| Some(*host) != leader);
            let host = self.cluster.pick(&hosts);
            self.stop(host);
            self.lagging.push(host);
        }
    }

    /// Returns the state after the loss, and the shard that was cut off beforehand so that the map falls behind the move.
    fn lose_a_shard(&mut self) -> (Aftermath, Option<u16>) {
        self.await_stage_changes(8);
        let bystander = (0..SHARDS).find(|shard| ![self.source, self.target].contains(shard));
        let isolated = bystander.filter(|_| self.cluster.rng.below(2) == 0);
        for host in isolated.into_iter().flat_map(hosts_of) {
            for outsider in
                self.cluster.all_hosts().filter(|other| other.0 / SHARD_SIZE != host.0 / SHARD_SIZE)
            {
                self.cluster.sim.cut_link(host, outsider, true);
            }
        }
        self.await_stage_changes(12);
        let (source, target) = (("source", self.source), ("target", self.target));
        let (role, lost) = self.cluster.pick(&[source, source, target, target, ("first shard", 0)]);
        self.cluster
            .note(format!("shard {lost} is lost while a batch is {:?}; isolated: {isolated:?}", self.stage));
        self.cluster.count(format!("recoveries by victim: {role}"));
        self.cluster.count(format!("recoveries by stage: {:?}", self.stage));
        hosts_of(lost).into_iter().for_each(|host| self.stop(host));
        (self.inspect_healthy_shards(lost), isolated)
    }

    fn inspect_healthy_shards(&mut self, lost: u16) -> Aftermath {
        let healthy = || (0..SHARDS).filter(|shard| *shard != lost);
        // A shard releases no further slots to the lost shard once it has noticed the loss.
        for shard in healthy() {
            self.retry(|this| {
                let leader = this.cluster.leader_among(&hosts_of(shard)).ok_or("there is no leader")?;
                let status = this.sharding_on(leader, "STATUS")?;
                let is_led = |other: &Value| other["name"] == name_of(lost) && !other["leader"].is_null();
                if shards_in(&status).iter().any(is_led) { Err(status.to_string()) } else { Ok(()) }
            });
        }
        let sim = &*self.cluster.sim;
        let hosts = healthy().flat_map(hosts_of).filter(|host| sim.is_alive(*host));
        let served: Vec<_> =
            hosts.flat_map(|host| sim.shard(host, CoreId(0)).admitted_slots(sim.now_on(host).at)).collect();
        let is_served = |list: &u64| {
            let slot = Slot::of(list.to_string().as_bytes()).number();
            served.iter().any(|range| range.contains(&slot))
        };
        Aftermath { at: sim.now(), lost, safe_lists: (0..LISTS).filter(is_served).collect() }
    }

    /// Recovers the lost shard, cancels the operation and interrupts other shards, in a random order.
    fn repair(&mut self, aftermath: &Aftermath, isolated: Option<u16>) {
        let lost = aftermath.lost;
        let mut actions = vec![Action::Recover];
        // The seed decides about the cancellation, so that a few seeds cover both orders.
        let seed = self.cluster.sim.seed();
        let cancels_first = seed.is_multiple_of(2);
        actions.extend((seed % 5 != 4).then_some(Action::Cancel));
        actions.extend(isolated.map(Action::Reconnect));
        for shard in (0..SHARDS).filter(|shard| *shard != lost) {
            actions.extend((self.cluster.rng.below(3) > 0).then_some(Action::StopShard(shard)));
        }
        let survivor = self.lagging.extract_if(.., |host| host.0 / SHARD_SIZE == lost).next();
        let survivor = survivor.expect("every shard has a lagging member");
        let is_wiped = self.cluster.rng.below(5) == 0;
        let mut is_recovered = false;
        while !actions.is_empty() {
            // Shards that are to be stopped tend to stop early, so that the other actions occur during the outage.
            let early = actions.iter().position(|action| matches!(action, Action::StopShard(_)));
            let index = early.filter(|_| self.cluster.rng.below(3) > 0);
            let action = actions
                .remove(index.unwrap_or_else(|| self.cluster.rng.below(actions.len() as u64) as usize));
            self.cluster.note(format!("{action:?}"));
            match action {
                // An empty node needs the other shards to learn the map.
                Action::Recover if is_wiped && actions.iter().any(Action::ends_outage) => {
                    actions.push(action)
                }
                Action::Recover
                    if cancels_first && actions.iter().any(|other| matches!(other, Action::Cancel)) =>
                {
                    actions.push(action)
                }
                Action::Cancel if !cancels_first && !is_recovered => actions.push(action),
                Action::Recover => {
                    self.recover(survivor, is_wiped);
                    is_recovered = true;
                }
                Action::Cancel => {
                    let order = if is_recovered { "after" } else { "before" };
                    self.cluster.count(format!("cancellations: {order} the recovery"));
                    self.cluster
                        .members()
                        .into_iter()
                        .for_each(|host| self.cluster.submit(host, "SHARDING CANCEL"));
                }
                Action::StopShard(shard) => {
                    hosts_of(shard).into_iter().for_each(|host| self.stop(host));
                    actions.push(Action::RestartShard(shard));
                }
                Action::RestartShard(shard) => {
                    for host in hosts_of(shard).into_iter().filter(|host| !self.lagging.contains(host)) {
                        self.cluster.host(host).is_member = true;
                    }
                }
                Action::Reconnect(shard) => {
                    hosts_of(shard).into_iter().for_each(|host| self.cluster.reconnect(host))
                }
            }
            let pause = self.cluster.pick(&[10, 300, 1500, 1500]);
            self.wait(pause * MS);
        }
    }

    /// Starts a host and recovers its shard there.
    fn recover(&mut self, host: NodeId, is_wiped: bool) {
        self.cluster.host(host).is_member = true;
        if is_wiped {
            self.cluster.count("recoveries: from an empty disk");
            self.cluster.host(host).shard = Some(name_of(host.0 / SHARD_SIZE).into());
            self.cluster.add(host, true);
        }
        let pause = self.cluster.pick(&[100, 1500, 1500]);
        self.wait(pause * MS);
        let old_group = self.cluster.view(host).cluster;
        // The node may restart before it has replied.
        self.retry(|this| {
            let reply = this.ask_once(host, "REPLICATION RECOVER");
            let has_new_group = this.cluster.view(host).cluster != old_group;
            if has_new_group { Ok(()) } else { Err(format!("the recovery got {reply:?}")) }
        });
    }

    /// Checks that the cluster can still move slots, and that it has every write that must have survived.
    fn check(mut self, aftermath: &Aftermath) {
        for host in self.cluster.members() {
            self.retry(|this| {
                let status = this.sharding_on(host, "STATUS")?;
                let led = shards_in(&status).iter().filter(|shard| !shard["leader"].is_null()).count();
                let is_calm = led == usize::from(SHARDS) && status["operation"].is_null();
                if is_calm { Ok(()) } else { Err(status.to_string()) }
            });
        }
        let plan =
            self.retry(|this| this.sharding("REBALANCE INCLUDE main INCLUDE s1 INCLUDE s2 RATE 0 CONFIRM"));
        self.await_end(&plan);
        let must_survive =
            |write: &Write| write.sent_at > aftermath.at || aftermath.safe_lists.contains(&write.list);
        let required: Vec<_> = self.ledger.acknowledged.iter().copied().filter(must_survive).collect();
        for list in 0..LISTS {
            let numbers: BTreeSet<_> = self.retry(|this| {
                let host = this.cluster.pick(&this.cluster.members());
                match this.ask_once(host, &format!("LRANGE {list} 0 -1")) {
                    Some(Reply::Array(items)) => Ok(items.iter().map(|item| item.number() as u64).collect()),
                    other => Err(format!("list {list} cannot be read: {other:?}")),
                }
            });
            for write in required.iter().filter(|write| write.list == list) {
                assert!(numbers.contains(&write.number), "an acknowledged write is lost: {write:?}");
                let shard =
                    if write.shard == aftermath.lost { "the recovered shard" } else { "a healthy shard" };
                self.cluster.count(format!("surviving writes: acknowledged by {shard}"));
            }
        }
    }

    fn stop(&mut self, host: NodeId) {
        self.cluster.host(host).is_member = false;
        self.cluster.sim.power_cut(host);
    }

    fn wait(&mut self, span: Duration) {
        self.poll_for(span, |_| None::<()>);
    }

    /// Waits for a random number of changes of the stage, up to `count_max`. Gives up if the move has ended or is stuck.
    fn await_stage_changes(&mut self, count_max: u64) {
        let awaited = self.stage_changes + self.cluster.rng.between(1, count_max);
        self.poll_for(500 * MS, |this| (this.stage_changes >= awaited).then_some(()));
    }
}

impl Action {
    fn ends_outage(&self) -> bool {
        matches!(self, Self::RestartShard(_) | Self::Reconnect(_))
    }
}

impl<'a> Operator<'a> for Disaster<'_, 'a> {
    fn cluster(&mut self) -> &mut Cluster<'a> {
        self.cluster
    }

    fn advance(&mut self) {
        self.cluster.members().into_iter().for_each(|host| self.cluster.start(host));
        let has_changed = self.cluster.sim.run_within(TICK, |sim| current_stage(sim).unzip().0 != self.stage);
        self.cluster.supervise();
        self.ledger.receive(self.cluster);
        if self.cluster.rng.chance_per_mille(if has_changed { MOVING_CHANCE } else { CALM_CHANCE }) {
            let shard = self.cluster.rng.below(SHARDS.into()) as u16;
            self.ledger.send(shard, self.cluster);
        }
        if has_changed {
            let current = current_stage(self.cluster.sim);
            self.stage = current.unzip().0;
            self.stage_changes += 1;
            match current {
                Some((MoveStage::Copying | MoveStage::Prepared, leader)) => {
                    self.target = leader.0 / SHARD_SIZE
                }
                Some((_, leader)) => self.source = leader.0 / SHARD_SIZE,
                None => {}
            }
        }
    }
}
