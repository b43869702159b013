//! Simulates power cuts for a real process. The test records the server's disk calls under load and during snapshots. It then
//! picks a moment, and reconstructs the data directory as it might look after a power cut at that moment. Finally, it starts the
//! real program on that directory, and checks every write that was acknowledged before the cut. `RINGWISE_CUTS` sets the number
//! of cuts.

use crate::kept::{Connection, WriterHistory, eras, load_until, scratch, start, times, verify};
use cli_testing::Program;
use machine::{Rng, Seed};
use reactor::wal::calls::{self, Call};
use reactor::wal::power_cut::PowerCutDisk;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// The default number of power cuts that a test simulates.
const CUTS: usize = 60;
/// The load continues until this many groups of log writes are durable. The checks need at least five, which a slow disk may not
/// flush in the planned time.
const GROUPS_MIN: usize = 10;

/// The record of one run under load: a trace of the server's disk calls, which this file calls the *journal*, and the requests that each
/// writer sent. A moment of the run is identified by a byte offset in the journal.
struct Recording {
    journal: Vec<u8>,
    era: String,
    histories: Vec<WriterHistory>,
}

fn finished_snapshots(server: &Program) -> u64 {
    let info = Connection::to(server).text("INFO persistence");
    let saves = info.lines().find_map(|line| line.strip_prefix("rdb_saves:")).expect("INFO has the field");
    saves.trim().parse().expect("a number")
}

fn record(scratch: &Path, durability: &str) -> Recording {
    let (data, journal) = (scratch.join("data"), scratch.join("journal"));
    let calls = journal.display().to_string();
    let options = ["--durability", durability, "--log-calls", &calls, "--snapshot-after", "150kb"];
    let server = start(&data, &options);
    let is_enough = || {
        finished_snapshots(&server) > 0
            && groups(&fs::read(&journal).expect("the file was written")).len() >= GROUPS_MIN
    };
    let histories = load_until(&server, Some(&journal), Duration::from_millis(800), false, is_enough);
    assert!(finished_snapshots(&server) > 0, "no snapshot was made");
    drop(server);
    let journal = fs::read(&journal).expect("the file was written");
    let era = eras(&data).remove(0);
    Recording { journal, era: era.file_name().into_string().expect("a name"), histories }
}

/// Simulates `cuts` power cuts at random moments, and verifies the data after each. `required` returns how many of a writer's
/// requests must survive a cut at a given moment. This function returns the total number of requests that were checked, or the
/// first failure.
fn cut_all(
    recording: &Recording,
    journal: &[u8],
    cuts: usize,
    required: &dyn Fn(&WriterHistory, usize) -> usize,
) -> Result<usize, String> {
    let mut rng = Seed::new(7).stream("cuts");
    let begun = recording
        .histories
        .iter()
        .filter_map(|history| history.acknowledged.first())
        .min()
        .expect("a write was acknowledged");
    let mut moments: Vec<usize> =
        (0..cuts).map(|_| rng.between(*begun, recording.journal.len() as u64) as usize).collect();
    moments.sort_unstable();
    let (mut disk, mut at, mut counted) = (PowerCutDisk::default(), 0, 0);
    for (cut, moment) in moments.into_iter().enumerate() {
        while let Some((call, used)) = calls::read(&journal[at..])
            && at + used <= moment
        {
            disk.take(&call);
            at += used;
        }
        let here = format!("cut {cut} at byte {moment}");
        counted +=
            one_cut(recording, &disk, &mut rng, moment, required).map_err(|why| format!("{here}: {why}"))?;
    }
    Ok(counted)
}

fn one_cut(
    recording: &Recording,
    disk: &PowerCutDisk,
    rng: &mut Rng,
    moment: usize,
    required: &dyn Fn(&WriterHistory, usize) -> usize,
) -> Result<usize, String> {
    // Use a tmpfs if there is one, because only recovery is tested here and not the writes.
    let memory = Path::new("/dev/shm");
    let parent = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
    let left = tempfile::tempdir_in(parent).expect("the directory is writable");
    let era = left.path().join(&recording.era);
    fs::create_dir_all(&era).expect("the directory is writable");
    disk.leave(&era, rng).expect("the directory is writable");
    let server = start(left.path(), &["--durability", "sync", "--snapshot-after", "0"]);
    if !server.ready.starts_with("READY") {
        return Err(format!("the server does not start: {:?}", server.ready));
    }
    let mut counted = 0;
    for (writer, history) in recording.histories.iter().enumerate() {
        let count = required(history, moment);
        counted += count;
        verify(&mut Connection::to(&server), writer, count, history.sent)
            .map_err(|why| format!("writer {writer}: {why}"))?;
    }
    Ok(counted)
}

fn acknowledged(history: &WriterHistory, moment: usize) -> usize {
    history.acknowledged.partition_point(|length| *length <= moment as u64)
}

#[test]
fn under_sync_acknowledged_writes_survive_a_power_cut() {
    let scratch = scratch();
    let recording = record(scratch.path(), "sync");
    let cuts = times("RINGWISE_CUTS", CUTS);
    let counted =
        cut_all(&recording, &recording.journal, cuts, &acknowledged).unwrap_or_else(|why| panic!("{why}"));
    let replies: usize = recording.histories.iter().map(|history| history.acknowledged.len()).sum();
    println!(
        "{cuts} cuts of {} bytes of journal, {replies} replies; {counted} checked",
        recording.journal.len()
    );
    assert!(counted > cuts, "nothing had been acknowledged");
}

#[test]
fn under_batch_a_power_cut_loses_at_most_the_last_groups() {
    let scratch = scratch();
    let recording = record(scratch.path(), "batch");
    let groups = groups(&recording.journal);
    // The log is flushed in groups of writes. When a write is acknowledged, one group may be in the middle of its flush, and a
    // second may be waiting for that flush. The write's changes may also still be on their way to the sequencer, and so miss the third
    // group. The write is therefore durable by the time that the fourth group has been flushed.
    let is_old = |length: u64, moment: usize| {
        let next = groups.partition_point(|end| *end < length as usize);
        groups.get(next + 3).is_some_and(|end| *end <= moment)
    };
    let safe = |history: &WriterHistory, moment: usize| {
        history.acknowledged.partition_point(|length| is_old(*length, moment))
    };
    let cuts = times("RINGWISE_CUTS", CUTS);
    let counted = cut_all(&recording, &recording.journal, cuts, &safe).unwrap_or_else(|why| panic!("{why}"));
    assert!(counted > cuts, "nothing was old enough");
    // Unlike `sync`, `batch` acknowledges writes before they are durable, so a check that requires every acknowledged write must
    // fail. This shows that the check detects lost writes.
    let result = cut_all(&recording, &recording.journal, 60, &acknowledged);
    assert!(result.is_err(), "no lost write was detected");
}

/// Returns the positions in the journal at which a group of log writes became durable. Only core 0 writes the log.
fn groups(journal: &[u8]) -> Vec<usize> {
    let mut ends = Vec::new();
    let mut at = 0;
    while let Some((call, used)) = calls::read(&journal[at..]) {
        at += used;
        if let Call::Wrote(name, _, true) | Call::Synced(name) = call
            && name.starts_with("core-0-")
            && name.ends_with(".log")
        {
            ends.push(at);
        }
    }
    ends
}

#[test]
fn power_cut_check_detects_a_skipped_sync() {
    let scratch = scratch();
    let recording = record(scratch.path(), "sync");
    // Simulate a disk that falsely reports every fifth group as durable.
    let mut faulty = Vec::new();
    let (mut at, mut count) = (0, 0);
    while let Some((call, used)) = calls::read(&recording.journal[at..]) {
        let mut entry = recording.journal[at..at + used].to_vec();
        if matches!(call, Call::Wrote(_, _, true)) {
            count += 1;
            // Turn every fifth durable write into an ordinary one.
            entry[0] = if count % 5 == 0 { 4 } else { 5 };
        }
        faulty.extend_from_slice(&entry);
        at += used;
    }
    let result = cut_all(&recording, &faulty, 60, &acknowledged);
    assert!(result.is_err(), "{count} groups, but no lost write was detected");
}
