//! Breaks random nodes and links, and changes the membership as a careful operator would.

use super::cluster::{Cluster, HOSTS, MS};
use crate::model::HOUR_MS;
use crate::resp::Reply;
use machine::{Instant, NodeId};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    PowerCut,
    PowerCutOfAll,
    Terminate,
    Pause,
    Isolate,
    /// Either all traffic to the node is lost, or all traffic from it is lost.
    IsolateOneWay,
    CutOneLink,
    /// The members of a shard reach each other, but no other shard.
    IsolateShard,
    /// The node reaches only the other shards.
    IsolateWithinShard,
    SlowDisk,
    FullDisk,
    HungDisk,
    WallJump,
    Drift,
    Transfer,
    Wipe,
    Join,
    Remove,
}

const FAULTS: [Fault; 17] = [
    Fault::Kill,
    Fault::PowerCut,
    Fault::PowerCutOfAll,
    Fault::Terminate,
    Fault::Pause,
    Fault::Isolate,
    Fault::IsolateOneWay,
    Fault::CutOneLink,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::HungDisk,
    Fault::WallJump,
    Fault::Drift,
    Fault::Transfer,
    Fault::Wipe,
    Fault::Join,
    Fault::Remove,
];

/// The faults for a cluster with several shards. None of these faults changes the membership of a shard.
pub(super) const SHARD_FAULTS: [Fault; 14] = [
    Fault::Kill,
    Fault::Kill,
    Fault::PowerCut,
    Fault::PowerCutOfAll,
    Fault::Terminate,
    Fault::Pause,
    Fault::Isolate,
    Fault::IsolateOneWay,
    Fault::CutOneLink,
    Fault::IsolateShard,
    Fault::IsolateWithinShard,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::Transfer,
];

pub(super) struct Nemesis {
    /// Each seed uses only a few kinds of fault, so that these faults are often repeated and combined.
    kinds: Vec<Fault>,
    /// The faults in effect, each with the time of its repair.
    active: Vec<(Instant, Fault, NodeId)>,
    /// The host that is being removed, and its node number.
    leaving: Option<(NodeId, u16)>,
    /// The hosts that have been removed.
    spare: Vec<NodeId>,
}

impl Nemesis {
    pub(super) fn new(cluster: &mut Cluster<'_>) -> Self {
        Self::with_faults(cluster, &FAULTS)
    }

    pub(super) fn with_faults(cluster: &mut Cluster<'_>, faults: &[Fault]) -> Self {
        let count = cluster.rng.between(2, 10);
        let kinds = (0..count).filter_map(|_| cluster.rng.pick(faults).copied()).collect();
        Self { kinds, active: Vec::new(), leaving: None, spare: Vec::new() }
    }

    /// Repairs the faults that are due, and injects another one. Half of the faults hit the leader, and the others hit a random member.
    pub(super) fn strike(&mut self, cluster: &mut Cluster<'_>) {
        self.repair_due(cluster);
        self.continue_removal(cluster);
        self.strike_shard(cluster.members(), cluster);
    }

    /// Returns whether all faults have been repaired.
    pub(super) fn repair_due(&mut self, cluster: &mut Cluster<'_>) -> bool {
        let now = cluster.sim.now();
        self.active
            .extract_if(.., |(until, ..)| *until <= now)
            .for_each(|(_, fault, host)| repair(fault, host, cluster));
        self.active.is_empty()
    }

    /// Injects a fault into the shard with these members, and returns its kind.
    pub(super) fn strike_shard(&mut self, members: Vec<NodeId>, cluster: &mut Cluster<'_>) -> Fault {
        let now = cluster.sim.now();
        let [any, other] = [(); 2].map(|()| *cluster.rng.pick(&members).expect("the cluster has members"));
        let host = cluster.leader_among(&members).filter(|_| cluster.rng.below(2) == 0).unwrap_or(any);
        let fault = *cluster.rng.pick(&self.kinds).expect("there are faults");
        let span = MS * cluster.rng.below(1500) as u32;
        cluster.note(format!("{fault:?} on host {} (other host {}, {span:?})", host.0, other.0));
        match fault {
            // A link between shards survives two seconds of silence. This fault lasts longer than the others, so that it can break such a
            // link.
            Fault::IsolateShard => {
                self.active.extend(members.iter().map(|host| (now + 2 * span, fault, *host)))
            }
            // A node notices a hung disk only after five seconds.
            Fault::HungDisk => self.active.push((now + 6 * span, fault, host)),
            _ => self.active.push((now + span.saturating_sub(500 * MS), fault, host)),
        }
        let may_change_members = self.leaving.is_none() && cluster.has_stable_members();
        match fault {
            Fault::Kill => cluster.sim.kill(host),
            Fault::PowerCut => cluster.sim.power_cut(host),
            Fault::PowerCutOfAll => {
                members.iter().for_each(|host| cluster.sim.power_cut(*host));
                cluster.tick();
                members.iter().filter(|other| **other != host).for_each(|host| cluster.start(*host));
            }
            Fault::Terminate => cluster.terminate(host),
            Fault::Pause => cluster.sim.pause(host, span),
            Fault::Isolate => cluster.isolate(host),
            Fault::IsolateShard => {
                for outsider in cluster.all_hosts().filter(|host| !members.contains(host)) {
                    members.iter().for_each(|host| cluster.sim.cut_link(*host, outsider, true));
                }
            }
            Fault::IsolateWithinShard => {
                members
                    .iter()
                    .filter(|other| **other != host)
                    .for_each(|other| cluster.sim.cut_link(host, *other, true));
            }
            Fault::IsolateOneWay => {
                let is_deaf = cluster.rng.below(2) == 0;
                for other in members.into_iter().filter(|other| *other != host) {
                    let (from, to) = if is_deaf { (other, host) } else { (host, other) };
                    cluster.sim.cut_link(from, to, false);
                }
            }
            Fault::CutOneLink if other != host => {
                cluster.sim.cut_link(host, other, cluster.rng.below(2) == 0)
            }
            Fault::SlowDisk => cluster.sim.set_disk_delay(host, span / 3),
            Fault::FullDisk => cluster.sim.fill_disk(host),
            Fault::HungDisk => cluster.sim.set_disk_hung(host, true),
            Fault::WallJump => {
                let by_ms = *cluster.rng.pick(&[-HOUR_MS, -300, 300, HOUR_MS]).expect("there are jumps");
                cluster.move_wall(host, by_ms * 1000);
            }
            Fault::Drift => {
                cluster.sim.set_clock_drift(host, [-100_000, 100_000][cluster.rng.below(2) as usize])
            }
            Fault::Transfer => {
                let request = format!("REPLICATION TRANSFER {}", cluster.view(other).node);
                cluster.submit(cluster.leader_among(&members).unwrap_or(host), &request);
            }
            // A cluster with one voter does not survive the loss of a disk.
            Fault::Wipe if may_change_members && members.len() >= 3 => cluster.add(host, true),
            Fault::Join => {
                if let Some(host) = HOSTS.into_iter().find(|host| !members.contains(host)) {
                    self.spare.retain(|spare| *spare != host);
                    cluster.add(host, true);
                }
            }
            Fault::Remove if may_change_members && members.len() >= 2 => {
                cluster.host(host).expected_failure = Some("has been removed");
                self.leaving = Some((host, cluster.view(host).node));
                self.continue_removal(cluster);
            }
            Fault::CutOneLink | Fault::Wipe | Fault::Remove => {}
        }
        fault
    }

    /// Repeats `REPLICATION REMOVE` until a leader reports that the node is gone.
    fn continue_removal(&mut self, cluster: &mut Cluster<'_>) {
        let (Some((host, node)), Some(leader)) = (self.leaving, cluster.leader()) else { return };
        if cluster.view(leader).members.iter().any(|member| member.node == node) {
            return cluster.submit(leader, &format!("REPLICATION REMOVE {node}"));
        }
        cluster.host(host).is_member = false;
        self.leaving = None;
        self.spare.push(host);
    }

    /// Repairs all faults and completes the removal. Removed hosts then join again, because `Simulation::stop_faults` would start them
    /// anyway.
    pub(super) fn retire(mut self, cluster: &mut Cluster<'_>) {
        self.active.drain(..).for_each(|(_, fault, host)| repair(fault, host, cluster));
        if self.leaving.is_none() && cluster.members().len() >= 3 && cluster.has_stable_members() {
            serve_without_one_node(cluster);
        }
        cluster.run_until("the removal is complete", |cluster| {
            if self.leaving.is_some() {
                cluster.members().into_iter().for_each(|host| cluster.start(host));
                self.continue_removal(cluster);
                cluster.run_for(200 * MS);
            }
            self.leaving.is_none()
        });
        self.spare.into_iter().for_each(|host| cluster.add(host, true));
    }
}

/// Kills a random member, and checks that the remaining majority accepts a write, whatever state the earlier faults have left behind.
fn serve_without_one_node(cluster: &mut Cluster<'_>) {
    let mut others = cluster.members();
    let lost = others.swap_remove(cluster.rng.below(others.len() as u64) as usize);
    cluster.sim.kill(lost);
    cluster.run_until("the majority accepts a write", |cluster| {
        others.iter().for_each(|host| cluster.start(*host));
        cluster.run_for(50 * MS);
        cluster.leader().is_some_and(|leader| cluster.ask(leader, "SET majority write") == Reply::ok())
    });
}

fn repair(fault: Fault, host: NodeId, cluster: &mut Cluster<'_>) {
    match fault {
        Fault::Isolate
        | Fault::IsolateShard
        | Fault::IsolateWithinShard
        | Fault::IsolateOneWay
        | Fault::CutOneLink => cluster.reconnect(host),
        Fault::SlowDisk => cluster.sim.set_disk_delay(host, Duration::ZERO),
        Fault::FullDisk => cluster.sim.free_disk(host),
        Fault::HungDisk => cluster.sim.set_disk_hung(host, false),
        Fault::Kill | Fault::PowerCut | Fault::PowerCutOfAll | Fault::Terminate => cluster.start(host),
        _ => return,
    }
    cluster.note(format!("{fault:?} on host {} is repaired", host.0));
}
