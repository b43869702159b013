//! Tests of links and disks with several nodes. Messages arrive in order while a link is up, and both nodes are notified when the link goes
//! down. Durable records survive a power cut, and a snapshot is replayed before the records that follow it.

use core::time::Duration;
use machine::{
    Archived, Blob, ConnId, Context, CoreId, FANOUT_MAX, Input, Instant, LinkEvent, LogPosition, NodeId,
    Peer, Recovered, Service, StorageEvent, TimerId,
};
use sim::{Counts, Faults, Limits, Setup, Simulation, for_seeds};
use std::collections::BTreeMap;

/// The interval at which each core sends a number to every core of every other node.
const EVERY: Duration = Duration::from_millis(5);
/// The number of records between two snapshots.
const SNAPSHOT_EVERY: u64 = 20;

/// The number of nodes, and the number of extra messages that each core sends to itself per timer event.
#[derive(Clone, Copy, Debug, Default)]
struct Config {
    nodes: u16,
    local_messages: usize,
}

/// Sends increasing numbers to all other nodes, checks the numbers it receives, and logs a counter.
#[derive(Default)]
struct Broadcaster {
    config: Config,
    up: BTreeMap<NodeId, bool>,
    /// The last number sent to each remote core.
    sent: BTreeMap<(NodeId, CoreId), u64>,
    /// The last number received from each remote core since its link came up.
    received: BTreeMap<(NodeId, CoreId), u64>,
    ups: u64,
    downs: u64,
    logged: u64,
    durable: u64,
    positions: BTreeMap<LogPosition, u64>,
    full: bool,
    /// The numbers in the replayed snapshot and in the last replayed record.
    replayed: (u64, u64),
}

impl Service for Broadcaster {
    type Config = Config;
    type Message = u64;

    fn start(config: &Config, _: &mut impl Context<Message = u64>) -> Self {
        Self { config: *config, ..Self::default() }
    }

    fn on_recover(&mut self, what: Recovered<'_>) {
        let number =
            |bytes: &[u8]| u64::from_le_bytes(bytes.try_into().expect("the number should have eight bytes"));
        match what {
            Recovered::SnapshotPart(part) => {
                assert_eq!(self.replayed, (0, 0), "the snapshot's only part should be replayed first");
                self.replayed = (number(part), number(part));
            }
            Recovered::Record(record) => {
                assert_eq!(number(record), self.replayed.1 + 1, "the replayed records have a gap");
                self.replayed.1 += 1;
            }
        }
        self.logged = self.replayed.1;
        self.durable = self.replayed.1;
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = u64>) {
        cx.set_timer_at(TimerId(0), cx.now() + EVERY);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = u64>) {
        let own = cx.shard();
        for node in (0..self.config.nodes).map(NodeId).filter(|node| *node != own.node) {
            for core in own.all_cores() {
                let number = self.sent.entry((node, core)).or_default();
                *number += 1;
                cx.send_with_blob(Peer::Node(node, core), *number, Blob::from(number.to_le_bytes().to_vec()));
            }
        }
        for _ in 0..self.config.local_messages {
            cx.send_to_core(own.core, 0);
        }
        if !self.full {
            self.log_next(cx);
        }
        cx.set_timer_at(timer, cx.now() + EVERY);
    }

    fn on_storage(&mut self, what: StorageEvent, _: &mut impl Context<Message = u64>) {
        match what {
            StorageEvent::DiskFull => self.full = true,
            StorageEvent::LogDurable(upto) => {
                self.full = false;
                self.durable =
                    self.positions.range(..=upto).next_back().map_or(self.durable, |(_, number)| *number);
            }
            StorageEvent::SnapshotCommitted(_) | StorageEvent::SnapshotAborted | StorageEvent::DiskFailed => {
            }
        }
    }

    fn on_link(&mut self, node: NodeId, link: LinkEvent, _: &mut impl Context<Message = u64>) {
        let up = matches!(link, LinkEvent::Up { .. });
        let was = self.up.insert(node, up).unwrap_or(false);
        assert_ne!(was, up, "up and down events should alternate");
        self.ups += u64::from(up);
        self.downs += u64::from(!up);
        // Forget the last numbers received from this node. It may have restarted, in which case its numbers begin at 1 again.
        self.received.retain(|(from, _), _| *from != node);
    }

    // The messages that a core sends to itself have no blob.
    fn on_message(&mut self, _: Peer, _: &Archived<u64>, _: &mut impl Context<Message = u64>) {}

    fn on_message_with_blob(
        &mut self,
        from: Peer,
        message: &Archived<u64>,
        blob: Blob,
        _: &mut impl Context<Message = u64>,
    ) {
        let Peer::Node(node, core) = from else { return };
        assert!(self.up[&node], "a message arrived while the link was down");
        let number = message.to_native();
        assert_eq!(blob[..], number.to_le_bytes());
        if let Some(last) = self.received.insert((node, core), number) {
            assert_eq!(number, last + 1, "a message was lost or reordered while the link was up");
        }
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = u64>) {}
}

impl Broadcaster {
    /// Logs the next number, and periodically replaces the log with a snapshot.
    fn log_next(&mut self, cx: &mut impl Context<Message = u64>) {
        self.logged += 1;
        let position = cx.append_record(&self.logged.to_le_bytes());
        self.positions.insert(position, self.logged);
        if self.logged.is_multiple_of(SNAPSHOT_EVERY) {
            cx.write_snapshot(&self.logged.to_le_bytes());
            cx.commit_snapshot(position);
        }
    }
}

fn setup(faults: Faults) -> Setup<Config> {
    Setup::new(Config { nodes: 3, local_messages: 0 }).nodes(3).cores(2).faults(faults)
}

fn all_linked(simulation: &Simulation<Broadcaster>) -> bool {
    let pairs = [(0, 1), (0, 2), (1, 2)];
    pairs.iter().all(|(one, other)| simulation.linked(NodeId(*one), NodeId(*other)))
}

#[test]
fn links_keep_order_and_recover_from_all_faults() {
    let mut counts = Counts::new();
    let run = |seed| {
        let mut simulation = Simulation::<Broadcaster>::new(seed, setup(Faults::disastrous()));
        simulation.run_for(Duration::from_secs(8));
        simulation.stop_faults();
        simulation.run_until(all_linked);
        simulation.run_for(Duration::from_secs(1));
        assert!(all_linked(&simulation), "a link went down after the faults had stopped");
        simulation
    };
    for_seeds(16, |seed| {
        let simulation = run(seed);
        counts.add(simulation.counts());
        if seed.is_multiple_of(8) {
            assert_eq!(simulation.trace_hash(), run(seed).trace_hash(), "two runs with the same seed differ");
        }
    });
    counts.assert_all(&["link cut", "link cut one way", "power cut", "kill", "restart", "wall clock moved"]);
    counts.assert_all(&["on_link", "sent without a link", "log lost its tail", "on_stored saved"]);
}

#[test]
fn a_one_way_cut_is_reported_on_both_sides() {
    for_seeds(30, |seed| {
        let mut simulation = Simulation::<Broadcaster>::new(seed, setup(Faults::none()));
        simulation.run_until(all_linked);
        simulation.cut_link(NodeId(0), NodeId(1), false);
        let down =
            |simulation: &Simulation<Broadcaster>, node| simulation.shard(NodeId(node), CoreId(0)).downs == 1;
        simulation.run_until(|simulation| down(simulation, 0) && down(simulation, 1));
        simulation.run_for(Duration::from_secs(5));
        assert!(!simulation.linked(NodeId(0), NodeId(1)), "the link is up although one direction is cut");
        simulation.heal_link(NodeId(0), NodeId(1));
        simulation.run_until(all_linked);
    });
}

#[test]
fn a_link_over_its_buffer_limit_is_cut() {
    let limits = Limits { link_max: 4_000, ..Limits::default() };
    let mut simulation = Simulation::<Broadcaster>::new(3, Setup { limits, ..setup(Faults::none()) });
    simulation.run_until(all_linked);
    simulation.cut_link(NodeId(0), NodeId(1), false);
    simulation.run_until(|simulation| simulation.counts().of("link overfull") > 0);
    simulation.run_until(|simulation| simulation.shard(NodeId(0), CoreId(0)).downs == 1);
}

#[test]
fn durable_records_and_snapshots_survive_power_cuts() {
    let mut counts = Counts::new();
    for_seeds(100, |seed| {
        let mut simulation = Simulation::<Broadcaster>::new(seed, setup(Faults::rough()));
        let mut snapshots = 0;
        for _ in 0..5 {
            let span = simulation.workload().between(1, 300);
            simulation.run_for(Duration::from_millis(span));
            let before = simulation.shard(NodeId(1), CoreId(1)).durable;
            simulation.power_cut(NodeId(1));
            simulation.run_for(Duration::from_millis(10));
            simulation.restart(NodeId(1));
            let shard = simulation.shard(NodeId(1), CoreId(1));
            assert!(
                shard.replayed.1 >= before,
                "{before} was durable, but {:?} was replayed",
                shard.replayed
            );
            snapshots = snapshots.max(shard.replayed.0);
        }
        assert!(snapshots % SNAPSHOT_EVERY == 0);
        counts.add(simulation.counts());
    });
    counts.assert_all(&["on_stored logged", "on_stored saved", "log lost its tail"]);
}

#[test]
#[should_panic(expected = "FANOUT_MAX")]
fn exceeding_the_fanout_limit_panics() {
    let config = Config { nodes: 1, local_messages: FANOUT_MAX + 1 };
    let mut simulation = Simulation::<Broadcaster>::new(0, Setup::new(config));
    simulation.run_for(Duration::from_secs(1));
}

#[test]
fn nodes_have_unrelated_monotonic_clocks() {
    let simulation = Simulation::<Broadcaster>::new(7, setup(Faults::none()));
    assert_eq!(simulation.now_on(NodeId(0)).at, Instant::ZERO);
    assert_ne!(simulation.now_on(NodeId(1)).at, simulation.now_on(NodeId(2)).at);
}
