//! Runs a replicated list under all simulated faults and checks its clients' results. Also checks that deliberate bugs
//! are detected. `RINGWISE_SEEDS=10000` runs more seeds.

mod disks;
mod list;
mod workload;

use consensus::{Change, Config};
use core::time::Duration;
use list::{Bug, ReplicatedList, Settings};
use machine::{CoreId, NodeId};
use sim::{BrokenGuarantees, Counts, Faults, Setup, Simulation, for_seeds};
use std::panic::{AssertUnwindSafe, catch_unwind};
use workload::Workload;

const CORE: CoreId = CoreId(0);

fn settings(nodes: u16, bug: Bug) -> Settings {
    Settings {
        voters: (0..nodes).map(NodeId).collect(),
        learners: Vec::new(),
        reluctant: Some(NodeId(nodes - 1)),
        // Small limits, so that snapshots are sent often and in several parts.
        group: Config { tail: 15, part_max: 256, ..Config::default() },
        keep_over: 40,
        bug,
    }
}

fn faults() -> Faults {
    Faults {
        blow_every: Duration::from_millis(1500),
        heal_max: Duration::from_secs(3),
        full: 3,
        pauses: true,
        flaps: true,
        ..Faults::disastrous()
    }
}

/// Creates a simulation with three or five nodes, depending on the seed.
fn world_of(seed: u64, faults: Faults, broken: BrokenGuarantees, bug: Bug) -> Simulation<ReplicatedList> {
    let nodes = if seed.is_multiple_of(2) { 3 } else { 5 };
    Simulation::new(seed, Setup::new(settings(nodes, bug)).nodes(nodes).faults(faults).lies(broken))
}

/// Counts of the nodes' activity, in addition to the simulator's own counts.
#[derive(Default)]
struct Seen {
    restored: u64,
    saved: u64,
    led: u64,
    answered: u64,
}

fn run(seed: u64, faults: Faults, broken: BrokenGuarantees, bug: Bug, seen: &mut Seen) -> (u64, Counts) {
    let mut world = world_of(seed, faults, broken, bug);
    let mut workload = Workload::new(&mut world, 5);
    workload.run_for(&mut world, Duration::from_secs(12));
    world.stop_faults();
    workload.run_for(&mut world, Duration::from_secs(8));
    seen.answered += workload.answered;
    workload.verify(&mut world);
    for node in (0..world.nodes()).map(NodeId) {
        let shard = world.shard(node, CORE);
        seen.restored += shard.restored;
        seen.saved += shard.saved;
        seen.led += shard.led;
    }
    (world.trace_hash(), world.counts().clone())
}

#[test]
fn acknowledged_writes_survive_and_reads_are_never_stale() {
    let mut counts = Counts::new();
    let mut seen = Seen::default();
    let mut seeds = 0;
    for_seeds(30, |seed| {
        let (hash, found) = run(seed, faults(), BrokenGuarantees::none(), Bug::None, &mut seen);
        counts.add(&found);
        seeds += 1;
        if seed.is_multiple_of(20) {
            let again = run(seed, faults(), BrokenGuarantees::none(), Bug::None, &mut Seen::default());
            assert_eq!(again.0, hash, "the same seed must give the same run");
        }
    });
    eprintln!(
        "{seeds} seeds: {} answers, {} leaders, {} snapshots written, {} restored",
        seen.answered, seen.led, seen.saved, seen.restored
    );
    if seeds >= 30 {
        counts.assert_all(&["link cut", "link cut one way", "power cut", "kill", "restart", "pause"]);
        counts.assert_all(&["log lost its tail", "on_stored full", "on_stored saved", "fault: slow disk"]);
        assert!(
            seen.restored > 0 && seen.saved > 0 && seen.led > seeds,
            "the runs must exercise snapshots and leader changes"
        );
    }
}

/// Asserts that a deliberate bug is detected by one of the first `within` seeds.
fn assert_detected(name: &str, within: u64, broken: BrokenGuarantees, bug: Bug) {
    let first = (0..within).find(|seed| {
        catch_unwind(AssertUnwindSafe(|| run(*seed, faults(), broken, bug, &mut Seen::default()))).is_err()
    });
    let first = first.unwrap_or_else(|| panic!("{name}: not caught in {within} seeds"));
    eprintln!("{name}: caught by seed {first}");
}

#[test]
fn detects_injected_bugs() {
    let none = BrokenGuarantees::none();
    assert_detected("an answer before the commit", 20, none, Bug::AnswersEarly);
    assert_detected("a read without a read index", 20, none, Bug::ReadsAtOnce);
    assert_detected(
        "a disk that loses synced data",
        40,
        BrokenGuarantees { unsynced: 300, ..none },
        Bug::None,
    );
    assert_detected("entries acknowledged before they are on disk", 60, none, Bug::AcknowledgesUnlogged);
    assert_detected("a message from an old term accepted", 60, none, Bug::TakesOldTerms);
}

#[test]
fn leader_that_shuts_down_transfers_leadership_within_two_heartbeats() {
    for_seeds(30, |seed| {
        let mut world = Simulation::<ReplicatedList>::new(seed, Setup::new(settings(3, Bug::None)).nodes(3));
        let leader = |world: &Simulation<ReplicatedList>| {
            (0..3).map(NodeId).find(|node| world.shard(*node, CORE).leads)
        };
        world.run_until(|world| leader(world).is_some());
        world.run_for(Duration::from_secs(1));
        let first = leader(&world).expect("there is a leader");
        world.drain(first);
        let handed = world
            .run_within(Duration::from_millis(100), |world| leader(world).is_some_and(|now| now != first));
        assert!(handed, "leadership was not transferred within 100 ms (an election takes at least 300 ms)");
    });
}

#[test]
fn reluctant_node_transfers_leadership_once_another_node_can_lead() {
    for_seeds(30, |seed| {
        let mut world = Simulation::<ReplicatedList>::new(seed, Setup::new(settings(3, Bug::None)).nodes(3));
        world.run_for(Duration::from_secs(5));
        assert!(!world.shard(NodeId(2), CORE).leads);
        // After the restart, only nodes 0 and 2 are running. Node 2 is configured to avoid leadership (`is_reluctant`), so if it wins the
        // election, it must transfer leadership.
        for node in [0, 1] {
            world.kill(NodeId(node));
        }
        world.restart(NodeId(0));
        world.run_until(|world| world.shard(NodeId(0), CORE).leads);
    });
}

#[test]
fn idle_group_wakes_only_for_heartbeats() {
    let mut world = Simulation::<ReplicatedList>::new(5, Setup::new(settings(3, Bug::None)).nodes(3));
    world.run_for(Duration::from_secs(3));
    let before = world.counts().of("on_timer");
    world.run_for(Duration::from_secs(10));
    let woken = world.counts().of("on_timer") - before;
    // The leader wakes for 20 heartbeats per second and for its quorum checks.
    assert!((190..=260).contains(&woken), "woken {woken} times in ten seconds");
}

#[test]
fn members_are_added_and_removed_one_at_a_time() {
    for_seeds(20, |seed| {
        let settings = Settings { voters: [0, 1, 2].map(NodeId).to_vec(), ..settings(4, Bug::None) };
        let mut world = Simulation::<ReplicatedList>::new(seed, Setup::new(settings).nodes(4));
        let mut workload = Workload::new(&mut world, 3);
        workload.run_for(&mut world, Duration::from_secs(2));
        for change in [Change::Learner(NodeId(3)), Change::Voter(NodeId(3)), Change::Leaves(NodeId(0))] {
            let is_applied = move |world: &Simulation<ReplicatedList>| {
                let members = &world.shard(NodeId(1), CORE).members;
                match change {
                    Change::Voter(node) => members.voters.contains(&node),
                    Change::Learner(node) => members.learners.contains(&node),
                    Change::Leaves(node) => {
                        !members.voters.contains(&node) && !members.learners.contains(&node)
                    }
                }
            };
            let mut tries = 0;
            while !is_applied(&world) {
                for node in (0..4).map(NodeId) {
                    let client = world.connect(node, 0);
                    let verb = match change {
                        Change::Learner(_) => "LEARN",
                        Change::Voter(_) => "VOTE",
                        Change::Leaves(_) => "LEAVE",
                    };
                    world.send(client, format!("{verb} {}\n", change.node().0).as_bytes());
                }
                workload.run_for(&mut world, Duration::from_millis(500));
                tries += 1;
                assert!(tries < 20, "{change:?} was not applied");
            }
        }
        let members = world.shard(NodeId(1), CORE).members.clone();
        assert_eq!(members.voters, [1, 2, 3].map(NodeId));
        workload.verify(&mut world);
    });
}
