//! Tests leases, snapshots, incremental replay and message sizes, on groups that exchange messages directly. The simulations
//! of `dht` cover the same features with faults.

use consensus::{ArchivedMessage, Change, Config, Effect, Group, Message, Replay, Role};
use core::time::Duration;
use machine::{Instant, LogPosition, NodeId, Seed};
use rkyv::rancor::Error;

const STEP: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

struct Node {
    group: Group,
    disk: Vec<Vec<u8>>,
    applied: Vec<Vec<u8>>,
    ready_reads: usize,
    is_isolated: bool,
    /// While this is set, the node's messages wait in `outbox`.
    is_delayed: bool,
    outbox: Vec<(NodeId, Message)>,
}

struct Network {
    now: Instant,
    seed: u64,
    nodes: Vec<Node>,
}

impl Network {
    /// Returns a network of three nodes. Node 0 has founded a group, and the other two nodes are not members yet.
    fn new(seed: u64) -> Self {
        let mut network = Self { now: Instant::ZERO, seed, nodes: Vec::new() };
        network.nodes = (0..3).map(|node| network.start(node, Vec::new())).collect();
        network.run(SECOND);
        network
    }

    fn of_three_voters(seed: u64) -> Self {
        let mut network = Self::new(seed);
        for node in [1, 2] {
            network.change(Change::Learner(NodeId(node)));
            network.send_snapshot(node);
            network.change(Change::Voter(NodeId(node)));
        }
        network
    }

    fn start(&self, node: u16, disk: Vec<Vec<u8>>) -> Node {
        let mut replay = if node == 0 { Replay::of_founder(NodeId(0)) } else { Replay::default() };
        let mut applied = Vec::new();
        for record in &disk {
            replay.push(record).expect("a valid record");
            applied.extend(core::iter::from_fn(|| replay.next_committed(0)).map(|(.., bytes)| bytes));
        }
        let seed = Seed::new(self.seed).derive("node", node.into());
        let mut group = Group::resume(NodeId(node), replay, Config::default(), seed, self.now);
        group.enable_leases();
        Node {
            group,
            disk,
            applied,
            ready_reads: 0,
            is_isolated: false,
            is_delayed: false,
            outbox: Vec::new(),
        }
    }

    fn restart(&mut self, node: u16) {
        self.nodes[usize::from(node)] = self.start(node, self.nodes[usize::from(node)].disk.clone());
    }

    fn change(&mut self, change: Change) {
        self.nodes[0].group.change_membership(self.now, change).expect("node 0 leads");
        self.run(SECOND);
    }

    fn propose(&mut self, bytes: &[u8]) {
        self.nodes[0].group.propose(self.now, bytes.to_vec()).expect("node 0 leads");
        self.run(SECOND / 5);
    }

    fn send_snapshot(&mut self, node: u16) {
        assert_eq!(self.nodes[0].group.needing_snapshots(), [NodeId(node)]);
        let position = self.nodes[0].group.snapshot_position();
        let receiver = &mut self.nodes[usize::from(node)];
        receiver.disk = vec![receiver.group.restoration(&position).expect("the snapshot is needed")];
        receiver.group.restore_streamed(NodeId(0), position.clone());
        self.run(SECOND / 5);
        assert_eq!(self.nodes[0].group.needing_snapshots(), []);
        assert_eq!(self.nodes[usize::from(node)].group.restoration(&position), None);
    }

    fn run(&mut self, span: Duration) {
        for _ in 0..span.as_millis() / STEP.as_millis() {
            self.now += STEP;
            let mut sent = Vec::new();
            for (from, node) in (0..).zip(&mut self.nodes) {
                node.group.on_timer(self.now);
                let effects = node.group.effects(&mut |record| {
                    node.disk.push(record.to_vec());
                    LogPosition(node.disk.len() as u64)
                });
                node.group.on_logged(self.now, LogPosition(node.disk.len() as u64));
                for effect in effects {
                    match effect {
                        Effect::Send { to, message } if !node.is_isolated => node.outbox.push((to, message)),
                        Effect::Committed { bytes, .. } => node.applied.push(bytes.into()),
                        Effect::ReadReady { .. } => node.ready_reads += 1,
                        _ => {}
                    }
                }
                if !node.is_delayed {
                    sent.extend(node.outbox.drain(..).map(|(to, message)| (NodeId(from), to, message)));
                }
            }
            for (from, to, message) in sent {
                let bytes = rkyv::to_bytes::<Error>(&message).expect("the message serializes");
                assert!(
                    bytes.len() <= 2 * Config::default().message_max,
                    "a message has {} bytes",
                    bytes.len()
                );
                let message = rkyv::access::<ArchivedMessage, Error>(&bytes).expect("a valid archive");
                let receiver = &mut self.nodes[usize::from(to.0)];
                if !receiver.is_isolated {
                    receiver.group.on_message(self.now, from, message).expect("a valid message");
                }
            }
        }
    }
}

#[test]
fn no_other_leader_is_elected_during_a_lease_even_if_followers_restart_or_lose_their_links() {
    for seed in 0..8 {
        let mut network = Network::of_three_voters(seed);
        let lease_end = network.now + network.nodes[0].group.lease();
        network.nodes[0].group.read_index(network.now);
        network.run(4 * STEP);
        assert_eq!(network.nodes[0].ready_reads, 1);
        network.nodes[0].is_isolated = true;
        for node in [1, 2] {
            match seed % 2 {
                0 => network.restart(node),
                _ => network.nodes[usize::from(node)].group.on_unreachable(network.now, NodeId(0)),
            }
        }
        network.nodes[1].group.campaign(network.now);
        while network.nodes[1..].iter().all(|node| node.group.role() != Role::Leader) {
            assert!(network.now < lease_end + 5 * SECOND, "no leader was elected");
            network.run(STEP);
        }
        assert!(network.now > lease_end, "seed {seed}");
    }
}

#[test]
fn a_follower_needs_a_snapshot_only_if_its_entries_were_trimmed() {
    let mut network = Network::of_three_voters(0);
    for is_kept in [true, false] {
        network.nodes[2].is_isolated = true;
        let last = network.nodes[2].group.last_index();
        network.propose(b"missed");
        network.nodes[0].group.trim(0, if is_kept { last } else { u64::MAX });
        network.nodes[2].is_isolated = false;
        network.run(SECOND);
        if !is_kept {
            network.send_snapshot(2);
        }
    }
    network.propose(b"later");
    assert_eq!(network.nodes[2].applied, [&b"missed"[..], b"later"]);
}

#[test]
fn follower_catches_up_if_it_needs_a_snapshot_just_as_another_transfer_ends() {
    let mut network = Network::new(0);
    for node in [1, 2] {
        network.change(Change::Learner(NodeId(node)));
    }
    network.nodes[2].is_delayed = true;
    network.run(SECOND / 5);
    network.nodes[0].group.offer_snapshot(network.now, b"state".to_vec());
    let deadline = network.now + SECOND;
    while network.nodes[1].group.committed() == 0 {
        assert!(network.now < deadline, "node 1 got no snapshot");
        network.run(STEP);
    }

    // The leader receives the last acknowledgement of node 1 and the heartbeat responses of node 2 between two calls of `effects`.
    network.nodes[2].is_delayed = false;
    network.run(SECOND);
    network.propose(b"later");
    for node in [1, 2] {
        assert_eq!(network.nodes[node].applied, [b"later"], "node {node}");
    }
}

#[test]
fn a_replay_returns_only_committed_entries_and_restores_the_members() {
    let mut network = Network::of_three_voters(0);
    network.propose(b"committed");
    network.nodes[0].is_isolated = true;
    network.propose(b"uncommitted");
    let members = network.nodes[0].group.members();
    network.restart(0);
    assert_eq!(network.nodes[0].applied, [b"committed"]);
    assert_eq!(network.nodes[0].group.members(), members);

    let mut replay = Replay::of_founder(NodeId(0));
    network.nodes[0].disk.iter().for_each(|record| replay.push(record).expect("a valid record"));
    replay.commit_all();
    let all: Vec<_> = core::iter::from_fn(|| replay.next_committed(0)).map(|(.., bytes)| bytes).collect();
    assert_eq!(all, [&b"committed"[..], b"uncommitted"]);
}

#[test]
fn returning_follower_gets_its_entries_in_bounded_messages() {
    let mut network = Network::new(1);
    let voters = [0, 1, 2].map(NodeId);
    for (me, node) in voters.into_iter().zip(&mut network.nodes) {
        node.group = Group::new(me, &voters, &[], Config::default(), Seed::new(me.0.into()));
        node.group.on_start(network.now);
    }
    network.nodes[0].group.campaign(network.now);
    network.run(SECOND);
    network.nodes[2].is_isolated = true;
    (0..8).for_each(|_| network.propose(&vec![7; 200_000]));
    network.nodes[2].is_isolated = false;
    network.run(SECOND);
    assert_eq!(network.nodes[2].applied.len(), 8);
}
