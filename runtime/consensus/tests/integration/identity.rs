//! Tests the founding of a cluster, data from another cluster, and lost disks. The tests use groups that exchange
//! messages directly. The scheduler's simulation tests cover the same cases with faults.

use consensus::{ArchivedMessage, Config, Effect, Group, IdentityError, Role, Standing};
use core::time::Duration;
use machine::{Instant, LogPosition, NodeId, Seed};
use rkyv::rancor::Error;
use std::collections::BTreeMap;

type Disk = Vec<Vec<u8>>;

#[derive(Default)]
struct Network {
    now: Instant,
    starts: u64,
    groups: BTreeMap<u16, Group>,
    disks: BTreeMap<u16, Disk>,
}

fn nodes(numbers: &[u16]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

impl Network {
    /// Returns a running cluster of nodes 1 to 3. Different seeds give different clusters.
    fn founded(seed: u64) -> Self {
        let mut network = Self { starts: seed << 32, ..Self::default() };
        network.start(&[1, 2, 3], &[1, 2, 3]);
        network
    }

    /// Returns a cluster of nodes 1 to 3 made by `Group::new`, so their disks store neither a member ID nor a cluster ID.
    fn without_identity(seed: u64) -> Self {
        let mut network = Self { starts: seed << 32, ..Self::default() };
        for node in nodes(&[1, 2, 3]) {
            let group =
                Group::new(node, &nodes(&[1, 2, 3]), &[], Config::default(), Seed::new(node.0.into()));
            network.add(node.0, group);
        }
        network.run();
        network
    }

    fn add(&mut self, node: u16, mut group: Group) {
        for record in self.disks.entry(node).or_default() {
            group.on_replay(record).expect("a valid record");
        }
        group.on_start(self.now);
        self.groups.insert(node, group);
    }

    /// Starts or restarts the nodes in `started` with the node list `list`, and runs until the cluster is stable.
    fn start(&mut self, started: &[u16], list: &[u16]) {
        for node in started {
            self.starts += 1;
            self.add(
                *node,
                Group::with_identity(NodeId(*node), &nodes(list), Config::default(), Seed::new(self.starts)),
            );
        }
        self.run();
    }

    fn run(&mut self) {
        for _ in 0..500 {
            self.now += Duration::from_millis(10);
            let mut sent = Vec::new();
            for (node, group) in &mut self.groups {
                let disk = self.disks.entry(*node).or_default();
                group.on_timer(self.now);
                let effects = group.effects(&mut |record| {
                    disk.push(record.to_vec());
                    LogPosition(disk.len() as u64)
                });
                group.on_logged(self.now, LogPosition(disk.len() as u64));
                sent.extend(effects.into_iter().map(|effect| (NodeId(*node), effect)));
            }
            for (from, effect) in sent {
                let Effect::Send { to, message } = effect else { continue };
                let Some(group) = self.groups.get_mut(&to.0) else { continue };
                let bytes = rkyv::to_bytes::<Error>(&message).expect("the message serializes");
                let message = rkyv::access::<ArchivedMessage, Error>(&bytes).expect("a valid archive");
                group.on_message(self.now, from, message).expect("a valid message");
            }
        }
    }

    fn standing(&self, node: u16) -> Standing {
        self.groups[&node].standing(NodeId(node))
    }

    fn error(&self, node: u16) -> Option<IdentityError> {
        self.groups[&node].identity_error().cloned()
    }

    fn leader(&self) -> Option<u16> {
        self.groups.iter().find(|(_, group)| group.role() == Role::Leader).map(|(node, _)| *node)
    }

    /// Replaces a node's records with one compacted record.
    fn compact(&mut self, node: u16) {
        self.disks.insert(node, vec![self.groups.get_mut(&node).expect("the node is running").keep()]);
    }
}

#[test]
fn new_cluster_forms_only_when_all_nodes_run() {
    let mut network = Network::default();
    network.start(&[1, 2], &[1, 2, 3]);
    assert_eq!((network.leader(), network.standing(1)), (None, Standing::Founding));
    network.start(&[3], &[1, 2, 3, 4]);
    assert_eq!((network.leader(), network.groups[&1].standing(NodeId(3))), (None, Standing::Foreign));
    network.start(&[3], &[3, 1, 2]);
    assert!(network.leader().is_some());
}

#[test]
fn changed_node_list_is_refused_and_leaves_the_disk_unchanged() {
    let mut network = Network::founded(1);
    network.compact(2);
    for node in [1, 2] {
        for list in [&[1, 2, 3, 4][..], &[1, 2], &[1, 2, 4], &[node, 8, 9]] {
            let before = network.disks[&node].clone();
            network.start(&[node], list);
            assert_eq!(network.error(node), Some(IdentityError::OtherMembers { stored: nodes(&[1, 2, 3]) }));
            assert_eq!(network.disks[&node], before);
        }
    }
    network.start(&[1, 2], &[3, 2, 1]);
    assert!(network.leader().is_some());
}

#[test]
fn empty_node_with_a_different_node_list_is_refused() {
    let mut network = Network::founded(1);
    network.disks.remove(&3);
    network.start(&[3], &[1, 2, 3, 4]);
    assert_eq!(network.error(3), Some(IdentityError::PeersHaveOtherMembers { members: nodes(&[1, 2, 3]) }));
    network.start(&[3], &[1, 2, 3]);
    assert_eq!(network.standing(3), Standing::Voter);
}

#[test]
fn disk_of_another_node_is_refused() {
    let mut network = Network::founded(1);
    network.disks.insert(3, network.disks[&2].clone());
    network.start(&[3], &[1, 2, 3]);
    assert_eq!(network.error(3), Some(IdentityError::OtherNode { stored: NodeId(2) }));
}

#[test]
fn disk_of_another_cluster_with_the_same_list_is_refused() {
    let adopted = |seed| {
        let mut network = Network::without_identity(seed);
        network.start(&[1, 2, 3], &[1, 2, 3]);
        network
    };
    for (mut network, other) in [(Network::founded(1), Network::founded(2)), (adopted(1), adopted(2))] {
        network.disks.insert(3, other.disks[&3].clone());
        network.start(&[3], &[1, 2, 3]);
        assert_eq!(network.error(3), Some(IdentityError::OtherCluster { peers: nodes(&[1, 2]) }));
        assert!(network.leader().is_some_and(|leader| leader != 3));
    }
}

#[test]
fn wiped_node_waits_for_a_majority_and_then_votes_again() {
    let mut network = Network::founded(1);
    // Wipe each node in turn, so that none of the original disks is left at the end.
    for (wiped, down) in [(1, 2), (2, 3), (3, 1)] {
        network.groups.remove(&down);
        network.disks.remove(&wiped);
        network.start(&[wiped], &[1, 2, 3]);
        assert_eq!((network.leader(), network.standing(wiped)), (None, Standing::Joining));
        network.start(&[down], &[1, 2, 3]);
        assert_eq!(network.standing(wiped), Standing::Voter);
    }
}

#[test]
fn node_catches_up_after_its_old_disk_is_put_back() {
    let mut network = Network::founded(1);
    let old = network.disks.remove(&3).expect("the node has a disk");
    network.start(&[3], &[1, 2, 3]);
    network.disks.insert(3, old);
    network.start(&[3], &[1, 2, 3]);
    network.groups.remove(&1);
    network.run();
    assert!(network.leader().is_some(), "nodes 2 and 3 should elect a leader");
}

#[test]
fn node_list_is_stored_at_the_first_startup_on_data_without_identity() {
    let mut network = Network::without_identity(1);
    let committed = network.groups[&1].committed();
    network.groups.clear();
    network.start(&[2, 3], &[1, 2, 3]);
    assert!(network.groups[&2].committed() > committed, "a majority should be enough to commit");
    network.start(&[2], &[1, 2, 3, 4, 5]);
    assert_eq!(network.error(2), Some(IdentityError::OtherMembers { stored: nodes(&[1, 2, 3]) }));
}

#[test]
fn snapshot_without_identity_keeps_its_own_members() {
    let mut network = Network::without_identity(1);
    network.compact(1);
    network.start(&[1], &[1, 2]);
    assert_eq!(network.error(1), Some(IdentityError::OtherMembers { stored: nodes(&[1, 2, 3]) }));
}
