//! Power cuts of a real process: its journal of disk calls is taken under load, with snapshots going on; the directory
//! is made again as a cut at some moment may have left it, the real program is started on it, and asked for everything
//! that had been acknowledged before. `RINGWISE_CUTS` says how many cuts.

mod kept;

use kept::{PROGRAM, Reply, Talk, judge, load, scratch, start, times};
use machine::{Rng, Seed};
use reactor::log::calls::{self, Call};
use reactor::log::power_cut::PowerCutDisk;
use std::fs;
use std::path::Path;
use std::time::Duration;

/// Cuts of one journal.
const CUTS: usize = 60;

/// A journal, and what writers heard while it was written.
struct Worked {
    journal: Vec<u8>,
    era: String,
    said: Vec<Reply>,
}

fn worked(scratch: &Path, durability: &str) -> Worked {
    let (data, journal) = (scratch.join("data"), scratch.join("journal"));
    let calls = journal.display().to_string();
    let options = ["--durability", durability, "--log-calls", &calls, "--snapshot-after", "150kb"];
    let server = start(&data, &options);
    let said = load(&server, Some(&journal), Duration::from_millis(800), false);
    let told = Talk::to(&server).text("INFO persistence");
    let saves = told.lines().find_map(|line| line.strip_prefix("rdb_saves:")).expect("it is told");
    assert!(saves.trim().parse::<u64>().expect("a number") > 0, "no snapshot was made: {told}");
    drop(server);
    let journal = fs::read(&journal).expect("it was written");
    let era = fs::read_dir(&data).expect("it is there").next().expect("an era").expect("it can be read");
    Worked { journal, era: era.file_name().into_string().expect("a name"), said }
}

/// Cuts the power so many times, each at a moment of its own, and starts the program on what is left. `heard` says how
/// many of a writer's answers count at a cut. Gives the first complaint.
fn cut_all(
    worked: &Worked,
    journal: &[u8],
    cuts: usize,
    heard: &dyn Fn(&Reply, usize) -> usize,
) -> Result<usize, String> {
    let mut chance = Seed::new(7).stream("cuts");
    let begun = worked.said.iter().filter_map(|said| said.heard.first()).min().expect("somebody heard");
    let mut moments: Vec<usize> =
        (0..cuts).map(|_| chance.between(*begun, worked.journal.len() as u64) as usize).collect();
    moments.sort_unstable();
    let (mut platter, mut at, mut counted) = (PowerCutDisk::default(), 0, 0);
    for (cut, moment) in moments.into_iter().enumerate() {
        while let Some((call, used)) = calls::read(&journal[at..])
            && at + used <= moment
        {
            platter.take(&call);
            at += used;
        }
        let here = format!("cut {cut} at byte {moment}");
        counted +=
            one_cut(worked, &platter, &mut chance, moment, heard).map_err(|why| format!("{here}: {why}"))?;
    }
    Ok(counted)
}

fn one_cut(
    worked: &Worked,
    platter: &PowerCutDisk,
    chance: &mut Rng,
    moment: usize,
    heard: &dyn Fn(&Reply, usize) -> usize,
) -> Result<usize, String> {
    // In memory, where there is such a place: what is proved is what a start makes of bytes, not how it writes.
    let memory = Path::new("/dev/shm");
    let place = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
    let left = tempfile::tempdir_in(place).expect("there is room");
    let era = left.path().join(&worked.era);
    fs::create_dir_all(&era).expect("it can be made");
    platter.leave(&era, chance).expect("it can be made");
    let server = start(left.path(), &["--durability", "sync", "--snapshot-after", "0"]);
    if !server.ready.starts_with("READY") {
        return Err(format!("it does not start: {:?}", server.ready));
    }
    let mut counted = 0;
    for (writer, said) in worked.said.iter().enumerate() {
        let heard = heard(said, moment);
        counted += heard;
        judge(&mut Talk::to(&server), writer, heard, said.sent)
            .map_err(|why| format!("writer {writer}: {why}"))?;
    }
    Ok(counted)
}

fn acknowledged(said: &Reply, moment: usize) -> usize {
    said.heard.partition_point(|length| *length <= moment as u64)
}

#[test]
fn after_a_power_cut_at_any_moment_it_has_all_it_had_acknowledged() {
    let scratch = scratch();
    let worked = worked(scratch.path(), "sync");
    let cuts = times("RINGWISE_CUTS", CUTS);
    let counted =
        cut_all(&worked, &worked.journal, cuts, &acknowledged).unwrap_or_else(|why| panic!("{why}"));
    let heard: usize = worked.said.iter().map(|said| said.heard.len()).sum();
    println!(
        "{cuts} cuts of {} bytes of journal, {heard} answers; {counted} looked for",
        worked.journal.len()
    );
    assert!(counted > cuts, "nothing had been acknowledged");
}

#[test]
fn under_batch_a_power_cut_takes_back_no_more_than_what_the_last_groups_held() {
    let scratch = scratch();
    let worked = worked(scratch.path(), "batch");
    let groups = groups(&worked.journal);
    // When a write is acknowledged, one group may be on its way to the disk and a second may wait for it. The sequencer may
    // close a third before the effects arrive from their core. The fourth group holds them.
    let is_old = |length: u64, moment: usize| {
        let next = groups.partition_point(|end| *end < length as usize);
        groups.get(next + 3).is_some_and(|end| *end <= moment)
    };
    let safe = |said: &Reply, moment: usize| said.heard.partition_point(|length| is_old(*length, moment));
    let cuts = times("RINGWISE_CUTS", CUTS);
    let counted = cut_all(&worked, &worked.journal, cuts, &safe).unwrap_or_else(|why| panic!("{why}"));
    assert!(counted > cuts, "nothing was old enough");
    // It is not sync: judged by what was acknowledged, something is missing.
    let complaint = cut_all(&worked, &worked.journal, 60, &acknowledged);
    assert!(complaint.is_err(), "an answer before its time was not noticed");
}

/// Returns the positions in the journal at which a group of the log became durable. Only core 0 writes the log.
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
fn a_sync_that_was_left_out_is_noticed() {
    let scratch = scratch();
    let worked = worked(scratch.path(), "sync");
    // A disk that says of every fifth group that it is safe, and has not begun.
    let mut lying = Vec::new();
    let (mut at, mut count) = (0, 0);
    while let Some((call, used)) = calls::read(&worked.journal[at..]) {
        let mut entry = worked.journal[at..at + used].to_vec();
        if matches!(call, Call::Wrote(_, _, true)) {
            count += 1;
            // Written, and not safe.
            entry[0] = if count % 5 == 0 { 4 } else { 5 };
        }
        lying.extend_from_slice(&entry);
        at += used;
    }
    let complaint = cut_all(&worked, &lying, 60, &acknowledged);
    assert!(complaint.is_err(), "{count} groups, and nothing was missed");
    assert!(Path::new(PROGRAM).exists());
}
