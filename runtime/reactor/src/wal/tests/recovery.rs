//! Recovery tests on a working disk: which data is recovered, in which order, and which records are lost if the last write was incomplete.

use super::*;

#[test]
fn records_are_recovered_in_order() {
    let directory = TestDirectory::new();
    let (mut log, found, replayed) = directory.open();
    assert_eq!((found, replayed), (Vec::new(), Replayed::default()));
    let mut durable = LogPosition(0);
    for group in 0..5 {
        let position = append(&mut log, group * 20..group * 20 + 20);
        assert!(log.waiting_record_bytes() > 0 && !log.is_idle());
        let stored = run_disk(&mut log);
        let [StorageEvent::LogDurable(upto)] = stored[..] else {
            panic!("one event for one group: {stored:?}")
        };
        assert!(upto >= position && upto > durable && upto == log.end());
        assert!(log.is_idle() && log.waiting_record_bytes() == 0);
        durable = upto;
    }
    drop(log);
    for _ in 0..3 {
        let (log, found, replayed) = directory.open();
        assert_eq!(found, records(0..100));
        assert_eq!(replayed, Replayed { records: 100, ..Replayed::default() });
        assert!(log.end() >= durable, "positions should continue after a reopen");
        assert!(log.is_idle(), "reopening alone should cause no write");
    }
    let (mut log, ..) = directory.open();
    store(&mut log, 100..101);
    assert_eq!(directory.reopen(log), records(0..101));
}

#[test]
fn records_appended_during_a_write_wait_for_the_next_group() {
    let (_directory, mut log) = new_log();
    store(&mut log, 0..1);
    append(&mut log, 1..500);
    assert!(log.next_operation(DiskQueue::Records).is_some());
    assert!(log.next_operation(DiskQueue::Records).is_none(), "only one operation should be in flight");
    let late = append(&mut log, 500..600);
    log.completed(DiskQueue::Records, -libc::EINTR);
    let mut events = None;
    while events.is_none() {
        events = step(&mut log).1;
    }
    let Some(StorageEvent::LogDurable(upto)) = events else { panic!("{events:?}") };
    assert!(upto < late, "records appended during the write should not be durable yet");
}

#[test]
fn groups_fill_segments_and_a_long_group_extends_its_segment() {
    let (directory, mut log) = new_log();
    let mut numbers = 0;
    let mut expected = Vec::new();
    for round in 0..40 {
        append(&mut log, numbers..numbers + 200);
        expected.extend(records(numbers..numbers + 200));
        numbers += 200;
        if round == 20 {
            let long: Vec<u8> = (0..3 * WRITE_MAX).map(|index| (index / 1000) as u8).collect();
            log.append(&long);
            expected.push(Found::Record(long));
        }
        run_disk(&mut log);
    }
    drop(log);
    assert!(directory.segments().len() > 3, "{:?}", directory.segments());
    assert_eq!(directory.open().1, expected);
}

#[test]
fn short_writes_are_continued() {
    let (directory, mut log) = new_log();
    let long: Vec<u8> = (0..3 * WRITE_MAX).map(|index| (index / 1000) as u8).collect();
    log.append(&long);
    let mut writes = 0;
    while let Some(operation) = log.next_operation(DiskQueue::Records) {
        let result = match operation {
            Operation::Write { fd, offset, bytes, is_synced } => {
                assert!(bytes.len() <= WRITE_MAX);
                writes += 1;
                // Direct I/O writes whole sectors.
                let bytes = &bytes[..bytes.len().min(100_352 - 512 * (writes % 3))];
                Operation::Write { fd, offset, bytes, is_synced }.perform()
            }
            Operation::Sync { .. } => operation.perform(),
        };
        log.completed(DiskQueue::Records, result);
    }
    assert!(writes > 30);
    assert_eq!(directory.reopen(log), [Found::Record(long)]);
}

#[test]
fn torn_tail_loses_only_incomplete_records() {
    let (directory, mut log) = new_log();
    let mut ends = Vec::new();
    for group in 0..3 {
        for number in group * 4..group * 4 + 4 {
            ends.push(HEADER as u64 + log.append(&record(number)).0);
        }
        run_disk(&mut log);
    }
    let last = HEADER as u64 + log.end().0;
    drop(log);
    let path = directory.only_segment();
    let whole = fs::read(&path).unwrap();
    for cut in HEADER..=last as usize {
        let mut torn = whole.clone();
        torn[cut..].fill(0);
        fs::write(&path, &torn).unwrap();
        let (mut log, found, replayed) = directory.open();
        let kept = ends.iter().filter(|end| **end <= cut as u64).count();
        assert_eq!(found[..kept], records(0..kept), "cut at {cut}");
        // One more record may survive, if the bytes that were zeroed in it were already zeros.
        assert!(found.len() <= kept + 1);
        let kept = found.len();
        assert_eq!(replayed.records, kept as u64);
        log.append(b"after");
        run_disk(&mut log);
        drop(log);
        let (_, found, replayed) = directory.open();
        assert_eq!(found.len(), kept + 1, "cut at {cut}");
        assert_eq!(found[kept], Found::Record(b"after".to_vec()));
        assert!(!replayed.is_torn, "the torn tail should be gone");
    }
    let half = (ends[1] + ends[2]) as usize / 2;
    let mut torn = whole.clone();
    torn[half..].fill(0);
    fs::write(&path, &torn).unwrap();
    assert!(directory.open().2.is_torn);
}

#[test]
fn flipped_bit_in_durable_data_is_reported_as_damage() {
    let (directory, mut log) = new_log();
    for group in 0..3 {
        store(&mut log, group * 4 + 1..group * 4 + 5);
    }
    let last = HEADER + log.end().0 as usize;
    drop(log);
    let path = directory.only_segment();
    let whole = fs::read(&path).unwrap();
    let second_group_ends =
        last - (9..13).map(|number| PREFIX + record(number).len()).sum::<usize>() - PREFIX - 8;
    let mut refused = 0;
    for byte in 0..last {
        let mut changed = whole.clone();
        changed[byte] ^= 1 << (byte % 8);
        fs::write(&path, &changed).unwrap();
        match directory.try_open(shard(), "tally", 2) {
            Ok((_, found, _)) => {
                assert!(byte >= second_group_ends, "byte {byte} was durable according to the last notice");
                assert!(found.len() >= 8 && found == records(1..found.len() + 1));
            }
            Err(error) => {
                assert_eq!(error.status, crate::fatal::STATUS_UNREADABLE);
                assert!(byte < second_group_ends, "byte {byte} may have been torn: {error}");
                refused += 1;
            }
        }
    }
    assert_eq!(refused, second_group_ends);
}

#[test]
fn stale_records_after_the_end_are_never_recovered() {
    let (directory, mut log) = new_log();
    store(&mut log, 1..3);
    let durable = HEADER + log.end().0 as usize;
    store(&mut log, 3..9);
    drop(log);
    let path = directory.only_segment();
    let mut bytes = fs::read(&path).unwrap();
    // The first record of the last write is lost, but the later ones reached the disk.
    let lost = durable..durable + PREFIX + record(3).len();
    bytes[lost].fill(0);
    fs::write(&path, &bytes).unwrap();
    let (mut log, found, replayed) = directory.open();
    assert_eq!((found, replayed.is_torn), (records(1..3), true));
    // Append a record that ends exactly where a stale one starts.
    log.append(&vec![7; record(3).len() + record(4).len()]);
    run_disk(&mut log);
    assert_eq!(directory.reopen(log).len(), 3);
}

#[test]
fn snapshot_replaces_earlier_records() {
    let (directory, mut log) = new_log();
    let position = store(&mut log, 0..50);
    log.write_snapshot(b"one");
    run_disk(&mut log);
    append(&mut log, 50..60);
    log.write_snapshot(b"");
    log.write_snapshot(b"three");
    run_disk(&mut log);
    log.commit_snapshot(position);
    let events = run_disk(&mut log);
    assert_eq!(events, [StorageEvent::SnapshotCommitted(position)]);
    let after = log.end();
    drop(log);
    let parts = [&b"one"[..], b"", b"three"].map(|part| Found::Part(part.to_vec()));
    let (log, found, replayed) = directory.open();
    assert_eq!(found, [&parts[..], &records(50..60)].concat());
    assert_eq!(replayed, Replayed { parts: 3, records: 10, is_torn: false });
    assert!(log.end() >= after);
}

#[test]
fn segments_covered_by_a_snapshot_are_reused() {
    let (directory, mut log) = new_log();
    let mut names = std::collections::BTreeSet::new();
    for round in 0..60 {
        let position = store(&mut log, round * 400..round * 400 + 400);
        log.write_snapshot(&record(round));
        log.commit_snapshot(position);
        assert!(run_disk(&mut log).contains(&StorageEvent::SnapshotCommitted(position)));
        names.extend(directory.files());
        assert!(directory.files().len() <= 6, "{:?}", directory.files());
        if round % 7 == 0 {
            drop(log);
            let (again, found, _) = directory.open();
            assert_eq!(found, [Found::Part(record(round))]);
            assert!(again.end() >= position);
            log = again;
        }
    }
    assert!(names.len() < 30, "segment files should have been reused: {names:?}");
}

#[test]
fn unfinished_snapshot_is_ignored_by_recovery() {
    let (directory, mut log) = new_log();
    append(&mut log, 0..10);
    snapshot(&mut log, b"first");
    append(&mut log, 10..20);
    log.write_snapshot(b"second");
    run_disk(&mut log);
    store(&mut log, 20..30);
    drop(log);
    let (mut log, found, _) = directory.open();
    assert_eq!(found, [&[Found::Part(b"first".to_vec())][..], &records(10..30)].concat());
    log.commit_snapshot(log.end());
    run_disk(&mut log);
    assert_eq!(directory.reopen(log), [], "an empty snapshot should replace all records");
}

#[test]
fn long_snapshot_does_not_delay_records() {
    let (_directory, mut log) = new_log();
    log.write_snapshot(&vec![1; 20 * WRITE_MAX]);
    log.append(b"x");
    assert!(log.next_operation(DiskQueue::Background).is_some());
    assert!(commit_groups(&mut log) > 0, "a background task should not block records");
}

fn commit_groups(log: &mut Log) -> usize {
    let mut events = 0;
    while let Some(operation) = log.next_operation(DiskQueue::Records) {
        let result = operation.perform();
        events += usize::from(log.completed(DiskQueue::Records, result).is_some());
    }
    events
}

#[test]
fn a_second_snapshot_can_begin_before_the_first_is_durable() {
    let (directory, mut log) = new_log();
    let first = append(&mut log, 0..5);
    log.write_snapshot(b"first");
    log.commit_snapshot(first);
    let second = append(&mut log, 5..9);
    log.write_snapshot(b"second");
    log.commit_snapshot(second);
    let saved: Vec<_> = run_disk(&mut log)
        .into_iter()
        .filter(|event| matches!(event, StorageEvent::SnapshotCommitted(_)))
        .collect();
    assert_eq!(saved, [StorageEvent::SnapshotCommitted(first), StorageEvent::SnapshotCommitted(second)]);
    assert_eq!(directory.reopen(log), [Found::Part(b"second".to_vec())]);
}

#[test]
fn reading_the_log_of_another_core_does_not_modify_it() {
    let (directory, mut log) = new_log();
    store(&mut log, 0..30);
    drop(log);
    let before = fs::read(directory.only_segment()).unwrap();
    let mut count = 0;
    let replayed = Log::read(&directory.0, shard(), "tally", 2, &mut |_| count += 1).unwrap();
    assert_eq!((count, replayed.records), (30, 30));
    assert_eq!(fs::read(directory.only_segment()).unwrap(), before);
}

#[test]
fn aborted_snapshot_affects_neither_the_previous_nor_the_next() {
    for steps in 0..6 {
        let (directory, mut log) = new_log();
        append(&mut log, 0..5);
        snapshot(&mut log, b"before");
        append(&mut log, 5..9);
        log.write_snapshot(&[7; 3000]);
        for step in 0..steps {
            // Abort the snapshot while the last step is still in flight.
            let Some(operation) = log.next_operation(DiskQueue::Background) else { break };
            let result = operation.perform();
            if step + 1 < steps {
                log.completed(DiskQueue::Background, result);
                log.write_snapshot(&[8; 3000]);
            } else {
                log.abort_snapshot();
                assert_eq!(log.completed(DiskQueue::Background, result), None);
            }
        }
        log.abort_snapshot();
        assert_eq!(log.waiting_snapshot_bytes(), 0, "after {steps}");
        run_disk(&mut log);
        assert!(!directory.files().contains(&"core-1.snapshot.new".to_owned()), "after {steps}");
        let expected = [vec![Found::Part(b"before".to_vec())], records(5..9)].concat();
        drop(log);
        let (mut log, found, _) = directory.open();
        assert_eq!(found, expected, "after {steps}");
        assert_eq!(snapshot(&mut log, b"next"), [StorageEvent::SnapshotCommitted(log.end())]);
        assert_eq!(directory.reopen(log), [Found::Part(b"next".to_vec())], "after {steps}");
    }
}
