//! A minimal replicated service for tests: an append-only list of distinct numbers.
//!
//! - `A 7` appends 7, and is answered with `K 7 POSITION` once it is committed. Retries are idempotent.
//! - `R 3` reads the list's length, and is answered with `V 3 LENGTH`. The number 3 identifies the request.
//! - A node that cannot serve a request answers `N LEADER`, and the client retries there.
//!
//! Every successful answer contains a position in one total order, which makes the linearizability check exact and cheap.

use consensus::{
    ArchivedMessage, Change, Config, Effect, Group, Members, Message, ProposalId, ReadId, Refused,
};
use machine::{
    Address, Archived, ConnId, Context, CoreId, DisconnectReason, Input, Instant, LinkEvent, LogPosition,
    NodeId, Peer, Recovered, Service, StorageEvent, TimerId,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// A deliberate bug, which the checker must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    None,
    /// The node acknowledges an append before it is committed.
    AnswersEarly,
    /// The node treats messages from earlier terms as current.
    TakesOldTerms,
    /// The node serves reads without a read index.
    ReadsAtOnce,
    /// The node acknowledges entries before they are durable.
    AcknowledgesUnlogged,
}

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) voters: Vec<NodeId>,
    pub(crate) learners: Vec<NodeId>,
    pub(crate) reluctant: Option<NodeId>,
    pub(crate) group: Config,
    /// The node writes a snapshot when it holds more than this many entries in memory.
    pub(crate) keep_over: u64,
    pub(crate) bug: Bug,
}

pub(crate) struct ReplicatedList {
    settings: Settings,
    pub(crate) group: Group,
    pub(crate) names: Vec<u64>,
    known: BTreeSet<u64>,
    parts: usize,
    proposals: BTreeMap<ProposalId, (ConnId, u64)>,
    reads: BTreeMap<ReadId, (ConnId, u64)>,
    /// Whether the disk is full or has failed, so that nothing may be logged.
    is_disk_blocked: bool,
    failed: bool,
    is_saving: bool,
    last_position: LogPosition,
    pub(crate) restored: u64,
    pub(crate) saved: u64,
    pub(crate) led: u64,
    pub(crate) leads: bool,
    pub(crate) members: Members,
    is_draining: bool,
    /// The leader that this node has followed in each term.
    leaders: BTreeMap<u64, NodeId>,
}

const WAKE: TimerId = TimerId(1);

impl Service for ReplicatedList {
    type Config = Settings;
    type Message = Message;

    fn start(settings: &Settings, cx: &mut impl Context<Message = Message>) -> Self {
        let node = cx.shard().node;
        let config = Config { is_reluctant: settings.reluctant == Some(node), ..settings.group };
        let group = Group::new(node, &settings.voters, &settings.learners, config, cx.seed());
        Self {
            settings: settings.clone(),
            members: group.members(),
            group,
            names: Vec::new(),
            known: BTreeSet::new(),
            parts: 0,
            proposals: BTreeMap::new(),
            reads: BTreeMap::new(),
            is_disk_blocked: false,
            failed: false,
            is_saving: false,
            last_position: LogPosition::default(),
            restored: 0,
            saved: 0,
            led: 0,
            leads: false,
            is_draining: false,
            leaders: BTreeMap::new(),
        }
    }

    fn on_recover(&mut self, event: Recovered<'_>) {
        match event {
            // The first snapshot part is the group's record, and the second part is the whole list.
            Recovered::SnapshotPart(part) if self.parts == 0 => {
                self.group.on_replay(part).expect("a valid record")
            }
            Recovered::SnapshotPart(part) => self.restore(part),
            Recovered::Record(record) => self.group.on_replay(record).expect("a valid record"),
        }
        self.parts += usize::from(matches!(event, Recovered::SnapshotPart(_)));
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = Message>) {
        cx.listen(Address::Ip(SocketAddr::from(([127, 0, 0, 1], 1))));
        self.group.on_start(cx.now());
        self.run_effects(cx);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        while let Some(end) = input.bytes().iter().position(|byte| *byte == b'\n') {
            let line = String::from_utf8(input.bytes()[..end].to_vec()).expect("requests are UTF-8");
            input.consume(end + 1);
            let (verb, number) = line.split_once(' ').expect("a verb and a number");
            let number: u64 = number.parse().expect("a number");
            match verb {
                _ if self.is_disk_blocked || self.is_draining => cx.write(conn, b"N -\n"),
                "A" => self.append(conn, number, cx),
                "R" if self.settings.bug == Bug::ReadsAtOnce => {
                    cx.write(conn, format!("V {number} {}\n", self.names.len()).as_bytes());
                }
                "R" => {
                    let id = self.group.read_index(cx.now());
                    self.reads.insert(id, (conn, number));
                }
                "LEARN" => self.change(cx.now(), Change::Learner(NodeId(number as u16))),
                "VOTE" => self.change(cx.now(), Change::Voter(NodeId(number as u16))),
                "LEAVE" => self.change(cx.now(), Change::Leaves(NodeId(number as u16))),
                other => panic!("unknown command {other}"),
            }
        }
        self.run_effects(cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        cx.close_write(conn);
        self.forget(conn);
    }

    fn on_close(&mut self, conn: ConnId, _: DisconnectReason, _: &mut impl Context<Message = Message>) {
        self.forget(conn);
    }

    fn on_message(
        &mut self,
        from: Peer,
        archived: &Archived<Message>,
        cx: &mut impl Context<Message = Message>,
    ) {
        let Peer::Node(node, _) = from else { return };
        if self.is_disk_blocked {
            return;
        }
        let outcome =
            if self.settings.bug == Bug::TakesOldTerms && archived.term.to_native() < self.group.term() {
                let mut message =
                    rkyv::deserialize::<Message, rkyv::rancor::Error>(archived).expect("a valid archive");
                message.term = self.group.term();
                let bytes = rkyv::to_bytes::<rkyv::rancor::Error>(&message).expect("the message serializes");
                let again =
                    rkyv::access::<ArchivedMessage, rkyv::rancor::Error>(&bytes).expect("a valid archive");
                self.group.on_message(cx.now(), node, again)
            } else {
                self.group.on_message(cx.now(), node, archived)
            };
        outcome.unwrap_or_else(|fault| panic!("{:?} from {node:?}: {fault}", cx.shard()));
        self.run_effects(cx);
    }

    fn on_link(&mut self, node: NodeId, link: LinkEvent, cx: &mut impl Context<Message = Message>) {
        if matches!(link, LinkEvent::Down(_)) {
            self.group.on_unreachable(cx.now(), node);
            self.run_effects(cx);
        }
    }

    fn on_timer(&mut self, _: TimerId, cx: &mut impl Context<Message = Message>) {
        self.group.on_timer(cx.now());
        self.run_effects(cx);
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = Message>) {
        match event {
            StorageEvent::LogDurable(upto) => {
                self.is_disk_blocked = self.failed;
                self.group.on_logged(cx.now(), upto);
            }
            StorageEvent::SnapshotAborted => {
                cx.abort_snapshot();
                self.is_saving = false;
            }
            StorageEvent::SnapshotCommitted(_) => (self.is_saving, self.saved) = (false, self.saved + 1),
            StorageEvent::DiskFull => self.is_disk_blocked = true,
            StorageEvent::DiskFailed => (self.is_disk_blocked, self.failed) = (true, true),
        }
        self.run_effects(cx);
    }

    fn on_shutdown(&mut self, _: Instant, cx: &mut impl Context<Message = Message>) {
        self.is_draining = true;
        self.group.transfer_leadership(cx.now(), None);
        self.run_effects(cx);
    }
}

impl ReplicatedList {
    /// Drops the pending requests of a connection that has ended.
    fn forget(&mut self, conn: ConnId) {
        self.proposals.retain(|_, (owner, _)| *owner != conn);
        self.reads.retain(|_, (owner, _)| *owner != conn);
    }

    fn append(&mut self, conn: ConnId, name: u64, cx: &mut impl Context<Message = Message>) {
        match self.group.propose(cx.now(), name.to_le_bytes().to_vec()) {
            Ok(_) if self.settings.bug == Bug::AnswersEarly => {
                cx.write(conn, format!("K {name} {}\n", self.names.len()).as_bytes());
            }
            Ok(id) => {
                self.proposals.insert(id, (conn, name));
            }
            Err(Refused::NotLeader { leader: Some(leader) }) => {
                cx.write(conn, format!("N {}\n", leader.0).as_bytes());
            }
            Err(Refused::NotLeader { leader: None } | Refused::Busy | Refused::TooLong) => {
                cx.write(conn, b"N -\n")
            }
        }
    }

    fn change(&mut self, now: Instant, change: Change) {
        // The test checks the members and retries, so a refusal can be ignored.
        let _ = self.group.change_membership(now, change);
    }

    fn run_effects(&mut self, cx: &mut impl Context<Message = Message>) {
        if self.is_disk_blocked {
            return;
        }
        loop {
            let mut last = self.last_position;
            let effects = self.group.effects(&mut |record| {
                last = cx.append_record(record);
                last
            });
            let logged = last > self.last_position;
            self.last_position = last;
            for effect in effects {
                self.effect(effect, cx);
            }
            if self.settings.bug != Bug::AcknowledgesUnlogged || !logged {
                break;
            }
            self.group.on_logged(cx.now(), last);
        }
        if self.group.held() > self.settings.keep_over && !self.is_saving {
            self.is_saving = true;
            cx.write_snapshot(&self.group.keep());
            cx.write_snapshot(&self.bytes());
            cx.commit_snapshot(self.last_position);
        }
        cx.set_timer_at(WAKE, self.group.next_wake());
    }

    fn effect(&mut self, effect: Effect, cx: &mut impl Context<Message = Message>) {
        match effect {
            Effect::Send { to, message } => cx.send_to_node(to, CoreId(0), message),
            Effect::Committed { bytes, ours, .. } => {
                let name = u64::from_le_bytes(bytes[..].try_into().expect("names are numbers"));
                if self.known.insert(name) {
                    self.names.push(name);
                }
                if let Some((conn, name)) = ours.and_then(|id| self.proposals.remove(&id)) {
                    let position =
                        self.names.iter().position(|known| *known == name).expect("the name was appended");
                    cx.write(conn, format!("K {name} {position}\n").as_bytes());
                }
            }
            Effect::ProposalLost { id } => {
                if let Some((conn, _)) = self.proposals.remove(&id) {
                    cx.write(conn, b"N -\n");
                }
            }
            Effect::ReadReady { id } => {
                if let Some((conn, number)) = self.reads.remove(&id) {
                    cx.write(conn, format!("V {number} {}\n", self.names.len()).as_bytes());
                }
            }
            Effect::Restore { bytes, .. } => {
                self.restore(&bytes);
                self.restored += 1;
            }
            Effect::Role { role, leader, term } => {
                self.leads &= role == consensus::Role::Leader;
                if let Some(leader) = leader {
                    assert_eq!(*self.leaders.entry(term).or_insert(leader), leader, "two leaders in a term");
                }
            }
            Effect::Leads { .. } => (self.led, self.leads) = (self.led + 1, true),
            Effect::Members(members) => self.members = members,
            Effect::SnapshotWanted => self.group.offer_snapshot(cx.now(), self.bytes()),
        }
    }

    fn bytes(&self) -> Vec<u8> {
        self.names.iter().flat_map(|name| name.to_le_bytes()).collect()
    }

    fn restore(&mut self, bytes: &[u8]) {
        self.names = bytes
            .chunks(8)
            .map(|name| u64::from_le_bytes(name.try_into().expect("8 bytes per name")))
            .collect();
        self.known = self.names.iter().copied().collect();
    }
}
