//! Fuzzes the messages between three members of a consensus group. Messages are corrupted, duplicated, dropped, reordered and forged. Each
//! message must be accepted or refused without a panic. The target does not check that the members agree, because a node that has the
//! cluster's key can make them disagree by forging messages.
#![no_main]

use consensus::{Config, Effect, Group, Message, ParseError};
use libfuzzer_sys::fuzz_target;
use machine::message::{Batch, Message as _};
use machine::{Instant, LogPosition, NodeId, Seed};
use std::collections::VecDeque;
use std::time::Duration;

const NODES: u16 = 3;

/// The maximum number of messages in flight. Beyond this limit, the oldest messages are dropped.
const IN_FLIGHT_MAX: usize = 64;

struct Node {
    group: Group,
    logged: u64,
    /// Whether the node has received a message that contradicts the node's state. The node then halts, as it would in production.
    is_halted: bool,
}

struct Cluster {
    now: Instant,
    nodes: Vec<Node>,
    in_flight: VecDeque<(NodeId, NodeId, Vec<u8>)>,
}

impl Cluster {
    fn new(has_identity: bool) -> Self {
        let all: Vec<NodeId> = (0..NODES).map(NodeId).collect();
        let config = Config { tail: 4, part_max: 16, entry_max: 64, ..Config::default() };
        let group = |me: &NodeId| {
            let seed = Seed::new(u64::from(me.0));
            let mut group = match has_identity {
                true => Group::with_identity(*me, &all, config, seed),
                false => Group::new(*me, &all, &[], config, seed),
            };
            group.on_start(Instant::ZERO);
            Node { group, logged: 0, is_halted: false }
        };
        let mut cluster =
            Self { now: Instant::ZERO, nodes: all.iter().map(group).collect(), in_flight: VecDeque::new() };
        cluster.nodes[0].group.campaign(Instant::ZERO);
        cluster.work(0);
        cluster
    }

    /// Performs the log writes, sends and snapshots that the `Group` of node `at` has requested. A log write becomes durable only later, in
    /// `step`, when the fuzz input selects the action that calls `on_logged`.
    fn work(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.is_halted {
            return;
        }
        let logged = &mut node.logged;
        let effects = node.group.effects(&mut |_| {
            *logged += 1;
            LogPosition(*logged)
        });
        for effect in effects {
            match effect {
                Effect::Send { to, message } => {
                    let mut batch = Batch::new();
                    message.write(&mut batch, false);
                    let archive =
                        batch.envelopes().next().expect("the batch contains one message").archive.to_vec();
                    self.in_flight.push_back((NodeId(at as u16), to, archive));
                }
                Effect::SnapshotWanted => {
                    self.nodes[at].group.offer_snapshot(self.now, vec![7; 40]);
                }
                _ => {}
            }
        }
        while self.in_flight.len() > IN_FLIGHT_MAX {
            self.in_flight.pop_front();
        }
    }

    fn receive(&mut self, from: NodeId, to: NodeId, archive: &[u8]) {
        let at = usize::from(to.0 % NODES);
        let node = &mut self.nodes[at];
        if node.is_halted {
            return;
        }
        let mut batch = Batch::new();
        batch.carry(archive, false);
        for (message, _) in batch.heard::<Message>().flatten() {
            node.is_halted |=
                node.group.on_message(self.now, from, message) == Err(ParseError::Contradiction);
        }
        self.work(at);
    }

    /// Calls `act` on the `Group` of node `at`, unless that node has halted.
    fn with(&mut self, at: usize, act: impl FnOnce(&mut Group, Instant)) {
        if !self.nodes[at].is_halted {
            act(&mut self.nodes[at].group, self.now);
            self.work(at);
        }
    }
}

/// The remaining fuzz input, which is read one byte at a time.
struct Bytes<'a>(&'a [u8]);

impl Bytes<'_> {
    fn one(&mut self) -> Option<u8> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*first)
    }
}

fn step(cluster: &mut Cluster, bytes: &mut Bytes<'_>) -> Option<()> {
    let action = bytes.one()?;
    let at = usize::from(action >> 4) % usize::from(NODES);
    match action & 15 {
        0..=3 => {
            let (from, to, archive) = cluster.in_flight.pop_front()?;
            cluster.receive(from, to, &archive);
        }
        4 => {
            let (from, to, mut archive) = cluster.in_flight.pop_front()?;
            let place = usize::from(bytes.one()?) % archive.len().max(1);
            *archive.get_mut(place)? ^= bytes.one()?;
            cluster.receive(from, to, &archive);
        }
        5 => {
            let (from, to, archive) = cluster.in_flight.front()?.clone();
            cluster.receive(from, to, &archive);
        }
        6 => {
            let first = cluster.in_flight.pop_front()?;
            cluster.in_flight.push_back(first);
        }
        7 => drop(cluster.in_flight.pop_front()),
        8..=10 => {
            let mark = LogPosition(cluster.nodes[at].logged);
            cluster.with(at, |group, now| group.on_logged(now, mark));
        }
        11 => {
            cluster.now += Duration::from_millis(u64::from(bytes.one()?) * 4);
            cluster.with(at, Group::on_timer);
        }
        12 if cluster.nodes[at].is_halted => {}
        12 => {
            let entry = vec![bytes.one()?; 3];
            cluster.with(at, |group, now| {
                let _ = group.propose(now, entry);
            });
        }
        13 => cluster.with(at, |group, now| {
            let _ = group.keep();
            group.read_index(now);
        }),
        14 => cluster.with(at, Group::campaign),
        _ => {
            // Forge a message from any node, including nodes outside the group.
            let from = NodeId(u16::from(bytes.one()?) % (NODES + 2));
            let length = usize::from(bytes.one()?).min(bytes.0.len());
            let (archive, rest) = bytes.0.split_at(length);
            let archive = archive.to_vec();
            bytes.0 = rest;
            cluster.receive(from, NodeId(at as u16), &archive);
        }
    }
    Some(())
}

fuzz_target!(|bytes: &[u8]| {
    let mut cluster = Cluster::new(bytes.len().is_multiple_of(2));
    let mut bytes = Bytes(bytes);
    while !bytes.0.is_empty() {
        let _ = step(&mut cluster, &mut bytes);
    }
});
