//! Tests damaged files, and disks of a fixed size.

use machine::{ConnId, Context, CoreId, Input, LogPosition, NodeId, Recovered, Service, StorageEvent};
use sim::{DiskDamage, Setup, Simulation};
use std::assert_matches;
use std::time::Duration;

const NODE: NodeId = NodeId(0);

/// A service that writes a snapshot of 1,000 bytes and three records at each start. It commits the snapshot if its configuration is `true`.
#[derive(Default)]
struct Writer {
    commits: bool,
    parts: usize,
    records: usize,
    events: Vec<StorageEvent>,
}

impl Service for Writer {
    type Config = bool;
    type Message = ();

    fn start(commits: &bool, _: &mut impl Context<Message = ()>) -> Self {
        Self { commits: *commits, ..Self::default() }
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        match stored {
            Recovered::SnapshotPart(_) => self.parts += 1,
            Recovered::Record(_) => self.records += 1,
        }
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        cx.write_snapshot(&[0; 1000]);
        if self.commits {
            cx.commit_snapshot(LogPosition::default());
        }
        (0..3).for_each(|_| _ = cx.append_record(b"record"));
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}

    fn on_storage(&mut self, event: StorageEvent, _: &mut impl Context<Message = ()>) {
        self.events.push(event);
    }
}

fn run_and_kill(commits: bool, disk_bytes: u64) -> Simulation<Writer> {
    let mut sim = Simulation::new(1, Setup::new(commits));
    sim.set_disk_size(disk_bytes);
    sim.run_for(Duration::from_secs(1));
    sim.kill(NODE);
    sim
}

#[test]
fn damage_destroys_data_and_prevents_every_start() {
    for (damage, parts, records) in [
        (DiskDamage::TruncatedLog, 1, 0..3),
        (DiskDamage::MissingLog, 1, 0..1),
        (DiskDamage::MissingSnapshot, 0, 3..4),
    ] {
        let mut sim = run_and_kill(true, 2000);
        sim.allow_failures();
        assert!(sim.damage_disk(NODE, damage));
        sim.restart(NODE);
        sim.stop_faults();
        assert!(!sim.is_alive(NODE) && sim.failures().len() == 2, "{damage:?}");
        sim.ignore_watermarks();
        sim.restart(NODE);
        let writer = sim.shard(NODE, CoreId(0));
        assert!(writer.parts == parts && records.contains(&writer.records), "{damage:?}");
    }
}

#[test]
#[should_panic(expected = "refused to start")]
fn unexpected_refusal_fails_the_test() {
    let mut sim = run_and_kill(false, 2000);
    assert!(!sim.damage_disk(NODE, DiskDamage::MissingSnapshot));
    assert!(sim.damage_disk(NODE, DiskDamage::Any));
    sim.restart(NODE);
}

#[test]
fn unfinished_snapshot_takes_up_space_until_it_is_aborted() {
    for (disk_bytes, is_aborted) in [(1000, true), (2000, false)] {
        let sim = run_and_kill(false, disk_bytes);
        let events = &sim.shard(NODE, CoreId(0)).events;
        assert_eq!(events.contains(&StorageEvent::SnapshotAborted), is_aborted);
        assert_matches!(events.last(), Some(StorageEvent::LogDurable(_)), "{events:?}");
    }
}
