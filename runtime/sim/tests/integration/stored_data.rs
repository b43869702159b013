//! Checks the log, its snapshots and the blob store after a fault. Each test lists all outcomes that some seed produces.

use machine::{
    BlobEvent, BlobKey, BlobRequest, ConnId, Context, CoreId, Input, LogPosition, NodeId, Recovered,
    RuntimeRequests, Service, StorageEvent,
};
use sim::{Setup, Simulation};
use std::collections::BTreeSet;
use std::time::Duration;

const NODE: NodeId = NodeId(0);
const KEY: BlobKey = BlobKey([1; 32]);
const SECOND: Duration = Duration::from_secs(1);

/// The action of a service that starts with an empty log.
#[derive(Clone, Copy)]
enum Action {
    Append,
    AppendToCache,
    AppendAndSnapshot,
    TwoSnapshots,
    StoreBlob,
    RemoveBlob,
}

struct Actor {
    action: Action,
    recovered: Vec<&'static str>,
    events: Vec<&'static str>,
}

impl Service for Actor {
    type Config = Action;
    type Message = ();

    fn start(action: &Action, _: &mut impl Context<Message = ()>) -> Self {
        Self { action: *action, recovered: Vec::new(), events: Vec::new() }
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.recovered.push(match stored {
            Recovered::SnapshotPart(_) => "snapshot",
            Recovered::Record(_) => "record",
        });
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        match self.action {
            _ if !self.recovered.is_empty() => {}
            Action::Append => _ = cx.append_record(b"record"),
            Action::AppendToCache => {
                assert_eq!(cx.append_record(b"record"), cx.runtime_requests().write_log())
            }
            Action::AppendAndSnapshot => {
                let end = cx.append_record(b"record");
                cx.write_snapshot(b"part");
                cx.commit_snapshot(end);
            }
            Action::TwoSnapshots => (0..2).for_each(|_| cx.commit_snapshot(LogPosition::default())),
            Action::StoreBlob => cx.blob_store(BlobRequest::Store(KEY, vec![1; 100].into())),
            Action::RemoveBlob => cx.blob_store(BlobRequest::Remove(KEY)),
        }
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}

    fn on_storage(&mut self, event: StorageEvent, _: &mut impl Context<Message = ()>) {
        self.events.push(match event {
            StorageEvent::LogDurable(_) => "durable",
            StorageEvent::SnapshotCommitted(_) => "committed",
            StorageEvent::SnapshotAborted => "aborted",
            StorageEvent::DiskFull => "full",
            StorageEvent::DiskFailed => "failed",
        });
    }

    fn on_blob_store(&mut self, event: BlobEvent, _: &mut impl Context<Message = ()>) {
        self.events.push(if event == BlobEvent::Stored(KEY, Ok(())) { "stored" } else { "refused" });
    }
}

type Sim = Simulation<Actor>;

fn outcomes<T: Ord>(action: Action, run: impl Fn(&mut Sim) -> T) -> Vec<T> {
    let run = |seed| run(&mut Sim::new(seed, Setup::new(action).cores(1)));
    Vec::from_iter(BTreeSet::from_iter((0..200).map(run)))
}

fn events_in_a_second(sim: &mut Sim) -> String {
    sim.run_for(SECOND);
    sim.shard(NODE, CoreId(0)).events.join(" ")
}

fn recovered_after(end: fn(&mut Sim, NodeId), sim: &mut Sim) -> String {
    end(sim, NODE);
    sim.restart(NODE);
    sim.shard(NODE, CoreId(0)).recovered.join(" ")
}

#[test]
fn snapshot_can_overtake_the_records_that_it_replaces() {
    assert_eq!(
        outcomes(Action::AppendAndSnapshot, events_in_a_second),
        ["committed durable", "durable committed"]
    );
}

#[test]
fn crash_can_keep_a_snapshot_that_was_not_reported() {
    let found = outcomes(Action::AppendAndSnapshot, |sim| {
        sim.set_disk_hung(NODE, true);
        assert_eq!(events_in_a_second(sim), "");
        recovered_after(Sim::power_cut, sim)
    });
    assert_eq!(found, ["", "record", "snapshot"]);
}

#[test]
fn power_cut_loses_what_a_killed_process_has_left_in_the_page_cache() {
    let check = |end, expected: &[&str]| {
        assert_eq!(outcomes(Action::AppendToCache, |sim| recovered_after(end, sim)), expected);
    };
    check(Sim::kill, &["record"]);
    let kill_and_cut_power = |sim: &mut Sim, node| {
        sim.kill(node);
        sim.power_cut(node);
    };
    check(kill_and_cut_power, &["", "record"]);
}

#[test]
fn full_disk_can_keep_a_record_that_waits_for_space() {
    let found = outcomes(Action::Append, |sim| {
        sim.fill_disk(NODE);
        assert_eq!(events_in_a_second(sim), "full");
        recovered_after(Sim::power_cut, sim)
    });
    assert_eq!(found, ["", "record"]);
}

#[test]
fn crash_keeps_no_record_beyond_the_capacity_of_the_disk() {
    let found = outcomes(Action::Append, |sim| {
        sim.set_disk_size(10);
        assert_eq!(events_in_a_second(sim), "full");
        recovered_after(Sim::power_cut, sim)
    });
    assert_eq!(found, [""]);
}

#[test]
fn full_disk_aborts_each_snapshot_without_blocking_the_log() {
    let found = outcomes(Action::TwoSnapshots, |sim| {
        sim.fill_disk(NODE);
        events_in_a_second(sim)
    });
    assert_eq!(found, ["aborted aborted"]);
}

#[test]
fn failed_disk_finishes_no_commit() {
    let found = outcomes(Action::Append, |sim| {
        sim.set_disk_delay(NODE, 3 * SECOND / 2);
        sim.run_for(SECOND);
        sim.fail_disk(NODE);
        assert_eq!(events_in_a_second(sim), "failed");
        recovered_after(Sim::power_cut, sim)
    });
    assert_eq!(found, ["", "record"]);
}

#[test]
fn removed_blob_can_reappear_after_a_power_cut() {
    let found = outcomes(Action::RemoveBlob, |sim| {
        sim.stored_blobs(NODE).insert(KEY, vec![1].into());
        sim.run_for(SECOND);
        sim.kill(NODE);
        assert!(sim.stored_blobs(NODE).is_empty());
        sim.power_cut(NODE);
        sim.stored_blobs(NODE).len()
    });
    assert_eq!(found, [0, 1]);
}

#[test]
fn crash_can_keep_a_blob_that_a_hung_disk_has_not_reported() {
    let found = outcomes(Action::StoreBlob, |sim| {
        sim.set_disk_hung(NODE, true);
        assert_eq!(events_in_a_second(sim), "");
        sim.power_cut(NODE);
        sim.stored_blobs(NODE).len()
    });
    assert_eq!(found, [0, 1]);
}

#[test]
fn blob_must_fit_on_the_disk() {
    for (disk_bytes, expected) in [(99, "refused"), (100, "stored")] {
        let found = outcomes(Action::StoreBlob, |sim| {
            sim.set_disk_size(disk_bytes);
            events_in_a_second(sim)
        });
        assert_eq!(found, [expected]);
    }
}
