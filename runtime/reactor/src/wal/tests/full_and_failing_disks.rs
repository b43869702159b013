//! Tests with full and failing disks, and with foreign or damaged files.

use super::*;

#[test]
fn a_full_disk_is_reported_once_and_loses_nothing() {
    for errno in [libc::ENOSPC, libc::EDQUOT, libc::EFBIG] {
        let (directory, mut log) = new_log();
        store(&mut log, 0..10);
        append(&mut log, 10..20);
        assert_eq!(fail_next(&mut log, errno), Some(StorageEvent::DiskFull));
        assert!(
            log.is_full()
                && log.next_operation(DiskQueue::Records).is_none()
                && log.waiting_record_bytes() > 0
        );
        log.retry();
        assert_eq!(fail_next(&mut log, errno), None, "the event should be reported only once");
        assert!(log.next_operation(DiskQueue::Records).is_none());
        append(&mut log, 20..30);
        log.retry();
        let events = run_disk(&mut log);
        assert_eq!(events.last(), Some(&StorageEvent::LogDurable(log.end())));
        assert!(!log.is_full() && log.waiting_record_bytes() == 0);
        append(&mut log, 30..31);
        assert_eq!(
            fail_next(&mut log, errno),
            Some(StorageEvent::DiskFull),
            "a disk that fills up again should be reported again"
        );
        log.retry();
        run_disk(&mut log);
        assert_eq!(directory.reopen(log), records(0..31));
    }
}

/// Performs the writes of the current group (batch) of records, but not the sync that follows them. Returns the offsets of the writes.
fn written(log: &mut Log) -> Vec<u64> {
    let mut offsets = Vec::new();
    while let Some(Operation::Write { offset, .. }) = log.next_operation(DiskQueue::Records) {
        offsets.push(offset);
        log.completed(DiskQueue::Records, -libc::EINTR);
        step(log);
    }
    log.completed(DiskQueue::Records, -libc::EINTR);
    offsets
}

#[test]
fn group_is_rewritten_after_a_sync_finds_the_disk_full() {
    for errno in [libc::ENOSPC, libc::EDQUOT] {
        let (directory, mut log) = new_log();
        run_disk(&mut log);
        append(&mut log, 0..10);
        log.append(&vec![3; 2 * WRITE_MAX]);
        let offsets = written(&mut log);
        assert_eq!(fail_next(&mut log, errno), Some(StorageEvent::DiskFull));
        assert!(log.is_full() && log.next_operation(DiskQueue::Records).is_none());
        log.retry();
        assert_eq!(written(&mut log), offsets, "the data must be rewritten before the second sync");
        assert_eq!(run_disk(&mut log).first(), Some(&StorageEvent::LogDurable(log.end())));
        assert_eq!(log.given_up(), 0);
        assert_eq!(directory.reopen(log)[..10], records(0..10));
    }
}

#[test]
fn spare_is_retried_after_its_sync_finds_the_disk_full() {
    let (directory, mut log) = new_log();
    append(&mut log, 0..1);
    while !matches!(log.next_operation(DiskQueue::Background), Some(Operation::Sync { .. })) {
        log.completed(DiskQueue::Background, -libc::EINTR);
        step_of(&mut log, DiskQueue::Background);
    }
    assert_eq!(log.completed(DiskQueue::Background, -libc::ENOSPC), None);
    assert!(log.wants_retry() && !log.is_full(), "a failed spare should not block records");
    let files = directory.files().len();
    log.retry();
    run_disk(&mut log);
    assert_eq!(directory.files().len(), files + 1);
}

#[test]
fn rejected_direct_write_falls_back_to_the_page_cache() {
    let (directory, mut log) = new_log();
    store(&mut log, 0..10);
    let was_direct = log.is_direct();
    append(&mut log, 10..20);
    let events = fail_next(&mut log, libc::EINVAL);
    if was_direct {
        assert_eq!((events, log.given_up(), log.is_direct()), (None, 0, false));
    }
    run_disk(&mut log);
    assert_eq!(directory.reopen(log), records(0..20));
}

#[test]
fn full_disk_grows_segments_and_aborts_snapshots() {
    let (directory, mut log) = new_log();
    run_disk(&mut log);
    let mut numbers = 0;
    for _ in 0..30 {
        append(&mut log, numbers..numbers + 300);
        numbers += 300;
        while log.next_operation(DiskQueue::Records).is_some() {
            log.completed(DiskQueue::Records, -libc::EINTR);
            step(&mut log);
        }
        if log.next_operation(DiskQueue::Background).is_some() {
            assert_eq!(log.completed(DiskQueue::Background, -libc::ENOSPC), None);
            assert!(log.wants_retry() && !log.is_full(), "a failed spare should not block records");
        }
    }
    assert!(fs::metadata(directory.segments().last().unwrap()).unwrap().len() > SEGMENT);
    log.retry();
    run_disk(&mut log);
    log.write_snapshot(b"never");
    log.commit_snapshot(log.end());
    step_of(&mut log, DiskQueue::Background);
    assert!(log.next_operation(DiskQueue::Background).is_some());
    assert_eq!(log.completed(DiskQueue::Background, -libc::ENOSPC), Some(StorageEvent::SnapshotAborted));
    assert!(
        !directory.files().contains(&"core-1.snapshot.new".to_owned()),
        "the partial snapshot should have been removed"
    );
    assert_eq!(snapshot(&mut log, b"part"), [StorageEvent::SnapshotCommitted(log.end())]);
    assert_eq!(directory.reopen(log), [Found::Part(b"part".to_vec())]);
}

#[test]
fn failed_group_is_rewritten_to_another_segment() {
    for is_long in [false, true] {
        let (directory, mut log) = new_log();
        store(&mut log, 0..10);
        append(&mut log, 10..20);
        if is_long {
            // A group that needs several writes ends with a separate sync. Make that sync fail.
            log.append(&vec![3; WRITE_MAX]);
            while step(&mut log).0
                && !matches!(log.next_operation(DiskQueue::Records), Some(Operation::Sync { .. }))
            {
                log.completed(DiskQueue::Records, -libc::EINTR);
            }
            assert_eq!(log.completed(DiskQueue::Records, -libc::EIO), None);
        } else {
            assert_eq!(fail_next(&mut log, libc::EIO), None);
        }
        assert_eq!(log.given_up(), 1);
        let position = append(&mut log, 20..30);
        let events = run_disk(&mut log);
        std::assert_matches!(events[..], [StorageEvent::LogDurable(upto)] if upto >= position, "{events:?}");
        store(&mut log, 30..40);
        let found = directory.reopen(log);
        let short: Vec<_> = found
            .into_iter()
            .filter(|piece| !matches!(piece, Found::Record(bytes) if bytes.len() == WRITE_MAX))
            .collect();
        assert_eq!(short, records(0..40));
    }
}

#[test]
fn failed_group_waits_for_a_spare_and_log_fails_if_none_can_be_created() {
    for can_make in [true, false] {
        let (directory, mut log) = new_log();
        append(&mut log, 0..10);
        while !log.groups_are_done() {
            step(&mut log);
        }
        append(&mut log, 10..20);
        assert_eq!(fail_next(&mut log, libc::EIO), None);
        assert!(
            log.next_operation(DiskQueue::Records).is_none(),
            "no write should be issued without a spare"
        );
        if can_make {
            let events = run_disk(&mut log);
            assert_eq!(events, [StorageEvent::LogDurable(log.end())]);
            assert_eq!(directory.reopen(log), records(0..20));
        } else {
            assert!(log.next_operation(DiskQueue::Background).is_some());
            assert_eq!(log.completed(DiskQueue::Background, -libc::ENOSPC), Some(StorageEvent::DiskFailed));
            assert!(log.next_operation(DiskQueue::Records).is_none() && log.is_idle());
            assert_eq!(directory.reopen(log)[..10], records(0..10));
        }
    }
}

#[test]
fn log_fails_if_a_group_fails_after_spare_creation_has_failed() {
    let (_directory, mut log) = new_log();
    append(&mut log, 0..10);
    while !log.groups_are_done() {
        step(&mut log);
    }
    assert!(log.next_operation(DiskQueue::Background).is_some());
    assert_eq!(log.completed(DiskQueue::Background, -libc::EIO), None);
    assert_eq!(log.fail_without_spare(), None, "no spare is needed yet");
    append(&mut log, 10..20);
    assert_eq!(fail_next(&mut log, libc::EIO), None);
    assert!(DiskQueue::ALL.into_iter().all(|queue| log.next_operation(queue).is_none()));
    assert_eq!(log.fail_without_spare(), Some(StorageEvent::DiskFailed));
    assert_eq!(log.fail_without_spare(), None, "the event should be reported only once");
}

#[test]
fn a_disk_that_fails_twice_is_reported_once_and_never_used_again() {
    let (directory, mut log) = new_log();
    run_disk(&mut log);
    store(&mut log, 0..10);
    append(&mut log, 10..20);
    assert_eq!(fail_next(&mut log, libc::EIO), None);
    assert_eq!(
        fail_next(&mut log, libc::EIO),
        Some(StorageEvent::DiskFailed),
        "the replacement segment failed before anything in it was durable"
    );
    let position = append(&mut log, 20..30);
    log.write_snapshot(b"part");
    log.commit_snapshot(position);
    log.retry();
    assert!(DiskQueue::ALL.into_iter().all(|queue| log.next_operation(queue).is_none()));
    assert_eq!((log.waiting_record_bytes(), log.is_idle()), (0, true));
    assert!(append(&mut log, 30..31) >= position, "positions should keep growing after the failure");
    assert_eq!(directory.reopen(log)[..10], records(0..10));
}

#[test]
fn in_flight_buffer_survives_a_failure_of_the_other_queue() {
    let (_directory, mut log) = new_log();
    run_disk(&mut log);
    log.write_snapshot(b"part");
    let Some(Operation::Write { bytes, .. }) = log.next_operation(DiskQueue::Background) else {
        panic!("a write")
    };
    let at = bytes.as_ptr();
    append(&mut log, 0..10);
    assert_eq!(fail_next(&mut log, libc::EIO), None);
    assert_eq!(fail_next(&mut log, libc::EIO), Some(StorageEvent::DiskFailed));
    // SAFETY: the background task is still in flight, so the log must not have freed its bytes.
    assert_eq!(unsafe { *at }, b'R');
    assert_eq!(log.completed(DiskQueue::Background, 1), None);
}

#[test]
fn an_interrupted_operation_is_repeated() {
    let (directory, mut log) = new_log();
    append(&mut log, 0..10);
    assert_eq!(fail_next(&mut log, libc::EINTR), None);
    assert!(step(&mut log).0);
    run_disk(&mut log);
    assert_eq!(directory.reopen(log), records(0..10));
}

#[test]
fn foreign_files_are_rejected_with_a_reason() {
    let (directory, mut log) = new_log();
    store(&mut log, 0..10);
    assert!(directory.refusal(shard(), "tally", 2).contains("another process"));
    drop(log);
    assert!(directory.refusal(shard(), "dht", 2).contains("written by tally, not by dht"));
    assert!(directory.refusal(shard(), "tally", 1).contains("run a newer release"));
    let elsewhere = ShardInfo { node: NodeId(4), ..shard() };
    assert!(directory.refusal(elsewhere, "tally", 2).contains("belongs to node 3, not to node 4"));
    let wider = ShardInfo { cores: 4, ..shard() };
    assert!(directory.refusal(wider, "tally", 2).contains("with 2 cores, but this server has 4"));
    let path = directory.only_segment();
    fs::write(&path, b"#!/bin/sh\necho this is something else altogether, and longer than a header\n")
        .unwrap();
    assert!(directory.refusal(shard(), "tally", 2).contains("does not begin with RINGWISE"));
    fs::remove_file(&path).unwrap();
    fs::create_dir(&path).unwrap();
    assert!(directory.refusal(shard(), "tally", 2).contains("cannot use"));
}

#[test]
fn a_missing_segment_and_a_damaged_snapshot_are_refused() {
    let (directory, mut log) = new_log();
    for group in 0..30 {
        store(&mut log, group * 300..group * 300 + 300);
    }
    drop(log);
    let segments = directory.segments();
    let first = &segments[0];
    let bytes = fs::read(first).unwrap();
    fs::write(first, &bytes[..bytes.len() / 2]).unwrap();
    assert!(
        directory.refusal(shard(), "tally", 2).contains("damaged"),
        "only the last segment can have a torn tail"
    );
    fs::remove_file(first).unwrap();
    assert!(directory.refusal(shard(), "tally", 2).contains("missing"));
    fs::write(first, &bytes).unwrap();

    let (mut log, ..) = directory.open();
    snapshot(&mut log, b"part");
    drop(log);
    let snapshot = directory.0.join("core-1.snapshot");
    let bytes = fs::read(&snapshot).unwrap();
    for cut in 0..bytes.len() {
        fs::write(&snapshot, &bytes[..cut]).unwrap();
        assert!(directory.refusal(shard(), "tally", 2).contains("damaged"), "cut at {cut}");
    }
    for byte in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[byte] ^= 1 << (byte % 8);
        fs::write(&snapshot, &changed).unwrap();
        directory.refusal(shard(), "tally", 2);
    }
    fs::write(&snapshot, &bytes).unwrap();
    assert_eq!(directory.open().1, [Found::Part(b"part".to_vec())]);
}

#[test]
fn newer_version_starts_a_new_segment() {
    let (directory, mut log) = new_log();
    store(&mut log, 0..10);
    drop(log);
    let (mut log, found, _) = directory.try_open(shard(), "tally", 3).unwrap();
    assert_eq!(found, records(0..10));
    store(&mut log, 10..20);
    drop(log);
    assert_eq!(directory.segments().len(), 2);
    assert!(directory.refusal(shard(), "tally", 2).contains("run a newer release"));
    assert_eq!(directory.try_open(shard(), "tally", 3).unwrap().1, records(0..20));
}

#[test]
#[should_panic(expected = "beyond the end of the log")]
fn snapshot_beyond_the_end_of_the_log_panics() {
    let (_directory, mut log) = new_log();
    log.commit_snapshot(LogPosition(1));
}

impl Log {
    fn groups_are_done(&self) -> bool {
        self.groups.is_idle()
    }
}

#[test]
fn a_snapshot_whose_file_cannot_be_created_is_aborted_at_once() {
    let (directory, mut log) = new_log();
    run_disk(&mut log);
    let obstacle = directory.0.join("core-1.snapshot.new");
    fs::create_dir(&obstacle).unwrap();
    log.write_snapshot(b"never");
    assert!(log.next_operation(DiskQueue::Background).is_none());
    let cause = log.take_snapshot_error().expect("the snapshot should have been aborted");
    assert!(cause.contains("core-1.snapshot.new"), "{cause}");
    assert_eq!(log.waiting_snapshot_bytes(), 0);
    log.abort_snapshot();

    fs::remove_dir(&obstacle).unwrap();
    assert!(log.wants_retry());
    log.retry();
    assert_eq!(snapshot(&mut log, b"part"), [StorageEvent::SnapshotCommitted(log.end())]);
    assert_eq!(directory.reopen(log), [Found::Part(b"part".to_vec())]);
}
