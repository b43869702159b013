//! Tests that a log which has lost durable data is refused, and that recovery first delivers the data before the damage.

use super::*;
use crate::LogError;
use crate::wal::recovery::Source;
use machine::{Rng, Seed};

/// The damage that a copy, a clean-up or a disk can do to one file.
#[derive(Clone, Copy, Debug)]
enum Damage {
    Delete,
    Truncate,
    ZeroStart,
    ZeroEnd,
    FlipBit,
}

const AFTER_CRASH: &[Damage] = &[Damage::Delete, Damage::Truncate, Damage::ZeroStart];
const AFTER_EXIT: &[Damage] =
    &[Damage::Delete, Damage::Truncate, Damage::ZeroStart, Damage::ZeroEnd, Damage::FlipBit];

impl Damage {
    fn apply(self, path: &Path, rng: &mut Rng) {
        let mut bytes = fs::read(path).unwrap();
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(1, |last| last + 1);
        let at = rng.below(used as u64) as usize;
        match self {
            Self::Delete => return fs::remove_file(path).unwrap(),
            Self::Truncate => bytes.truncate(at),
            Self::ZeroStart => bytes[..used.min(512)].fill(0),
            Self::ZeroEnd => bytes[at..].fill(0),
            Self::FlipBit => bytes[at] ^= 1 << rng.below(8),
        }
        fs::write(path, bytes).unwrap();
    }
}

/// Writes a random log. No time passes, so the watermark is written only when it must be synced.
fn write_log(is_graceful: bool, rng: &mut Rng) -> TestDirectory {
    let directory = TestDirectory::in_memory();
    let mut log = directory.open().0;
    for number in 0..rng.between(1, 30) {
        match rng.below(12) {
            0 => drop(snapshot(&mut log, &number.to_le_bytes())),
            1 => {
                drop(log);
                log = directory.open().0;
            }
            _ => _ = log.append(&vec![number as u8 + 1; rng.below(12_000) as usize]),
        }
        run_disk(&mut log);
        write_watermark(&mut log, false);
    }
    write_watermark(&mut log, is_graceful);
    directory
}

fn read(directory: &TestDirectory) -> (Vec<Vec<u8>>, Result<Replayed, LogError>) {
    let mut found = Vec::new();
    let result = Source::new(&directory.0, shard(), "tally", 2).read(&mut |recovered| {
        let (Recovered::SnapshotPart(bytes) | Recovered::Record(bytes)) = recovered;
        found.push(bytes.to_vec());
        Ok(())
    });
    (found, result)
}

/// Damages each file of a random log in turn, and returns the first loss that goes unnoticed.
fn silent_loss(seed: u64, is_graceful: bool, ignores_watermark: bool) -> Option<String> {
    let mut rng = Seed::new(seed).stream("damage");
    let directory = write_log(is_graceful, &mut rng);
    if ignores_watermark {
        fs::write(directory.0.join("core-1.watermark"), "none\n").unwrap();
    }
    let (whole, result) = read(&directory);
    result.unwrap();
    for name in directory.files() {
        let path = directory.0.join(&name);
        let original = fs::read(&path).unwrap();
        for damage in if is_graceful { AFTER_EXIT } else { AFTER_CRASH } {
            damage.apply(&path, &mut rng);
            let case = format!("seed {seed}, {damage:?} of {name}");
            match read(&directory) {
                (found, Ok(_)) if found != whole => return Some(case),
                (_, Ok(_)) => {}
                (found, Err(error)) => {
                    std::assert_matches!(error, LogError::Damaged(_), "{case}: {error:?}");
                    assert!(whole.starts_with(&found) || name.ends_with("snapshot"), "{case}");
                }
            }
            fs::write(&path, &original).unwrap();
        }
    }
    None
}

#[test]
fn damage_to_any_file_is_reported_or_loses_nothing() {
    let seeds = std::env::var("RINGWISE_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(30);
    assert_eq!((0..seeds).find_map(|seed| silent_loss(seed, seed % 2 == 0, false)), None);
}

#[test]
fn without_a_watermark_the_same_damage_goes_unnoticed() {
    assert!((0..3).any(|seed| silent_loss(seed, true, true).is_some()));
}

#[test]
fn a_lost_watermark_is_reported_until_the_operator_accepts_the_log() {
    let mut rng = Seed::new(1).stream("damage");
    for damage in [Damage::Delete, Damage::ZeroStart, Damage::FlipBit] {
        let (directory, mut log) = new_log();
        store(&mut log, 0..10);
        write_watermark(&mut log, true);
        drop(log);
        let path = directory.0.join("core-1.watermark");
        damage.apply(&path, &mut rng);
        assert!(
            directory.refusal(shard(), "tally", 2).contains("core-1.watermark: it is missing or damaged")
        );
        fs::write(&path, "none\n").unwrap();
        assert_eq!(directory.open().1, records(0..10));
    }
}

#[test]
fn a_log_of_an_earlier_release_is_refused_if_it_ends_within_a_sector() {
    let (directory, mut log) = new_log();
    log.directory.has_watermark = false;
    store(&mut log, 0..100);
    fs::remove_file(directory.0.join("core-1.watermark")).unwrap();
    assert_eq!(read(&directory).1.unwrap().records, 100);
    fs::File::options().write(true).open(directory.only_segment()).unwrap().set_len(1000).unwrap();
    assert!(ExitError::from(read(&directory).1.unwrap_err()).sentence.contains("truncated to 1000 bytes"));
}

#[test]
fn the_watermark_is_synced_only_for_a_new_file_and_at_exit() {
    let (_directory, mut log) = new_log();
    store(&mut log, 0..1);
    assert_eq!(write_watermark(&mut log, false), Some(true));
    store(&mut log, 1..2);
    assert_eq!(write_watermark(&mut log, false), None);
    log.tick();
    assert_eq!(write_watermark(&mut log, false), Some(false));
    log.tick();
    assert_eq!((write_watermark(&mut log, false), log.wants_tick()), (None, false));
    assert_eq!(write_watermark(&mut log, true), Some(true));
    assert_eq!(write_watermark(&mut log, true), None);
}
