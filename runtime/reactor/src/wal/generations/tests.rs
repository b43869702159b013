//! Tests that reopen a node's logs with different numbers of cores. Each change of the number starts a *generation*, which is a new
//! directory of logs.

use super::*;
use crate::wal::DiskQueue;
use machine::NodeId;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;

struct Data(PathBuf);

impl Data {
    fn new(name: &str) -> Self {
        let path = std::env::temp_dir().join(format!("generations-test-{}-{name}", std::process::id()));
        fs::create_dir(&path).expect("cannot create the directory");
        Self(path)
    }

    /// Starts `cores` cores and runs `work` on the log of each core. Returns the data that each core recovered.
    fn start(&self, cores: u16, work: impl Fn(u8, &mut Log) + Sync) -> Vec<Vec<Vec<u8>>> {
        self.start_with_version(cores, 1, work)
    }

    fn start_with_version(
        &self,
        cores: u16,
        version: u32,
        work: impl Fn(u8, &mut Log) + Sync,
    ) -> Vec<Vec<Vec<u8>>> {
        let generations = Generations::open(&self.0, cores, version, RecoveryScope::All)
            .expect("cannot open the generations");
        let core = |core| {
            let mut recovered = Vec::new();
            let shard = ShardInfo { node: NodeId(0), core: CoreId(core), cores };
            let options = WalOptions { segment_bytes: 8192, ..WalOptions::default() };
            let mut on_recovered = |piece: Recovered<'_>| match piece {
                Recovered::SnapshotPart(bytes) | Recovered::Record(bytes) => recovered.push(bytes.to_vec()),
            };
            let (mut log, _) = generations
                .open_log(
                    generations
                        .read(shard, "tally", version, &options, shard.core.0 == 0, &mut on_recovered)
                        .map_err(ExitError::from),
                    &options,
                    Preparation::ZeroFill,
                )
                .expect("cannot open the log");
            work(core as u8, &mut log);
            while !log.is_idle() {
                for queue in DiskQueue::ALL {
                    let Some(operation) = log.next_operation(queue) else { continue };
                    let result = operation.perform();
                    log.completed(queue, result);
                }
            }
            recovered
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> = (0..cores).map(|index| scope.spawn(move || core(index))).collect();
            threads.into_iter().map(|thread| thread.join().expect("a core's thread panicked")).collect()
        })
    }

    /// Like `start`, but each core appends `record` followed by the core's index.
    fn append(&self, cores: u16, record: &[u8]) -> Vec<Vec<Vec<u8>>> {
        self.start(cores, |core, log| {
            log.append(&[record, &[core]].concat());
        })
    }
}

impl Drop for Data {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn every_core_recovers_the_logs_of_other_cores_before_its_own() {
    let data = Data::new("all");
    assert_eq!(data.append(2, b"a"), [[[0u8; 0]; 0], []]);
    assert_eq!(data.append(2, b"b"), [[b"a\x01", b"a\x00"], [b"a\x00", b"a\x01"]]);
    let first: Vec<&[u8]> = vec![b"a\x00", b"b\x00", b"a\x01", b"b\x01"];
    assert_eq!(data.append(1, b"c"), std::slice::from_ref(&first));
    let second: Vec<&[u8]> = [first, vec![b"c\x00"]].concat();
    assert_eq!(data.append(3, b"d"), [second.clone(), second.clone(), second]);
}

#[test]
fn a_newer_log_version_begins_a_generation_that_is_recovered_last() {
    let data = Data::new("version");
    data.append(2, b"old");
    data.start_with_version(2, 2, |core, log| {
        log.append(&[b'n', core]);
    });
    let recovered = data.start_with_version(2, 2, |_, _| ());
    let expected: [[&[u8]; 4]; 2] =
        [[b"old\x00", b"old\x01", b"n\x01", b"n\x00"], [b"old\x00", b"old\x01", b"n\x00", b"n\x01"]];
    assert_eq!(recovered, expected);
    assert!(data.0.join("era-0002-of-2").exists());
    assert!(!data.0.join("era-0003-of-2").exists(), "the same version should not begin a new generation");
}

#[test]
fn partly_removed_generation_does_not_prevent_startup() {
    let data = Data::new("half");
    data.append(2, b"a");
    let generation = data.0.join("era-0001-of-2");
    data.start(1, |_, log| {
        log.write_snapshot(b"all");
        log.commit_snapshot(log.end());
    });
    let files = fs::read_dir(&generation)
        .expect("the generation should still exist")
        .map(|entry| entry.expect("cannot read the directory entry").path());
    let files: Vec<_> = files.map(|path| (fs::read(&path).expect("cannot read the file"), path)).collect();
    assert!(files.len() > 3);
    // Files are removed in any order, so test two cases for each file: only that file is missing, and only that file remains.
    let missing =
        (0..files.len()).flat_map(|index| [vec![index], (0..files.len()).filter(|i| *i != index).collect()]);
    for missing in missing {
        fs::create_dir_all(&generation).expect("cannot create the directory");
        for (index, (bytes, path)) in files.iter().enumerate() {
            if !missing.contains(&index) {
                fs::write(path, bytes).expect("cannot write the file");
            }
        }
        assert_eq!(data.start(1, |_, _| ()), [[b"all"]], "without {missing:?}");
        assert!(!generation.exists(), "the obsolete generation should have been removed");
    }
}

#[test]
fn startup_finishes_a_removal_but_keeps_foreign_directories() {
    let data = Data::new("foreign");
    data.append(1, b"a");
    let [ours, foreign] = ["era-0000-of-2.removed", "backup.removed"].map(|name| data.0.join(name));
    for directory in [&ours, &foreign] {
        fs::create_dir(directory).expect("cannot create the directory");
    }
    data.start(1, |_, _| ());
    assert_eq!((ours.exists(), foreign.exists()), (false, true));
}

#[test]
fn second_process_with_a_different_core_count_is_refused() {
    let data = Data::new("two");
    data.start(2, |_, _| {
        let refused = Generations::open(&data.0, 1, 1, RecoveryScope::All)
            .map(|_| ())
            .expect_err("opening a directory that is in use should fail");
        let refused = ExitError::from(refused);
        assert!(refused.sentence.contains("stop it first"), "{refused}");
    });
}

/// Whether the file's first byte is in the page cache. Also returns false if the kernel does not support this check.
fn is_cached(path: &Path) -> bool {
    let file = File::open(path).expect("cannot open the file");
    let mut byte = 0u8;
    let part = libc::iovec { iov_base: (&raw mut byte).cast(), iov_len: 1 };
    // SAFETY: the descriptor is open, and `byte` is valid for a one-byte write.
    unsafe { libc::preadv2(file.as_raw_fd(), &raw const part, 1, 0, libc::RWF_NOWAIT) == 1 }
}

/// Whether `path` is on a tmpfs.
fn is_memory(path: &Path) -> bool {
    let path = std::ffi::CString::new(path.as_os_str().as_bytes()).expect("the path contains a NUL byte");
    // SAFETY: an all-zero `statfs` is valid.
    let mut found: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: the path is a valid C string, and `found` is valid for writes.
    unsafe { libc::statfs(path.as_ptr(), &raw mut found) == 0 && found.f_type == libc::TMPFS_MAGIC }
}

/// The number of attempts to evict the logs from the page cache.
const TRIES: usize = 100;

#[test]
fn startup_evicts_logs_from_the_page_cache() {
    let data = Data::new("cached");
    data.append(1, b"a");
    let generation = data.0.join("era-0001-of-1");
    let paths = fs::read_dir(&generation)
        .expect("cannot list the directory")
        .map(|entry| entry.expect("cannot read the directory entry").path());
    let logs: Vec<_> = paths.filter(|path| path.extension().is_some_and(|word| word == "log")).collect();
    logs.iter().for_each(|path| drop(fs::read(path).expect("cannot read the file")));
    if is_memory(&data.0) || !is_cached(&logs[0]) {
        return;
    }
    // The kernel does not evict a page that is in use at that moment, so retry.
    let is_dropped = (0..TRIES).any(|_| {
        drop(Generations::open(&data.0, 1, 1, RecoveryScope::All).expect("cannot open the generations"));
        !logs.iter().any(|path| is_cached(path))
    });
    assert!(is_dropped);
}
