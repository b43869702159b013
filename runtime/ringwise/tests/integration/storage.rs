//! Files for storage. The probes run on io_uring, on epoll and in the simulator.

use machine::file_io::custom_flags::{O_APPEND, O_CREAT, O_DIRECT, O_DIRECTORY, O_DSYNC, O_EXCL};
use ringwise::app::{App, AppService};
use ringwise::fs::{self, AlignedBuffer, File};
use ringwise::sim::{Setup, Simulation};
use ringwise::task::{JoinHandle, random, spawn_on, yield_now};
use ringwise::time::{Duration, Instant};
use ringwise::{CoreId, NodeId, sleep, spawn, timeout};
use std::cell::RefCell;
use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use tokio::io::AsyncWriteExt;

type Sim = Simulation<AppService>;

const NODE: NodeId = NodeId(0);
const BLOCK: usize = AlignedBuffer::ALIGNMENT;

/// Runs probes with the path of a new file. `probes::all_hold_on_epoll` repeats those on a real core.
macro_rules! probes {
    ($($probe:ident),* $(,)?) => {$(
        mod $probe {
            #[ringwise::test(cores = 2)]
            async fn on_a_real_core() -> std::io::Result<()> {
                super::with_file(stringify!($probe), super::$probe).await
            }

            #[ringwise::test(seeds = 3, cores = 2)]
            async fn simulated() -> std::io::Result<()> {
                // A probe may look at the real disk, where it must not find the file of the test above.
                super::with_file(concat!("simulated-", stringify!($probe)), super::$probe).await
            }
        }
    )*};
}

probes!(
    concurrent_appends_are_not_torn,
    direct_io_reuses_its_buffer_and_stops_at_the_end,
    direct_io_refuses_misaligned_requests,
    vectored_write_keeps_its_parts_in_order,
    preallocation_keeps_the_length,
    locks_exclude_other_files_until_they_are_dropped,
    dropped_file_releases_its_lock_for_another_core,
    direct_appends_are_refused,
    custom_flags_reach_the_file_system,
    hole_reads_as_zeros_and_keeps_the_length,
);

async fn with_file(name: &str, probe: impl AsyncFn(&Path) -> io::Result<()>) -> io::Result<()> {
    let directory = PathBuf::from(env!("CARGO_TARGET_TMPDIR"));
    let path = directory.join(format!("{name}-{}", std::process::id()));
    fs::create_dir_all(directory).await?;
    fs::write(&path, "").await?;
    probe(&path).await.and(fs::remove_file(&path).await)
}

async fn open(path: &Path, is_direct: bool) -> io::Result<File> {
    File::options().read(true).write(true).direct(is_direct).open(path).await
}

async fn join_all<T>(tasks: impl Iterator<Item = JoinHandle<io::Result<T>>>) -> io::Result<Vec<T>> {
    let mut results = Vec::new();
    for task in Vec::from_iter(tasks) {
        results.push(task.await??);
    }
    Ok(results)
}

#[track_caller]
fn assert_fails<T>(result: io::Result<T>, kind: ErrorKind) {
    assert_eq!(result.err().map(|error| error.kind()), Some(kind));
}

async fn concurrent_appends_are_not_torn(path: &Path) -> io::Result<()> {
    for (count, length) in [(40, 500_000), (8, 2 << 20)] {
        let append = async |path: PathBuf, number: u8, length: usize| {
            let mut file = File::options().append(true).open(path).await?;
            let record = vec![number; length];
            let (head, body) = record.split_at(100);
            match number % 5 {
                0 => file.write_all(&record).await?,
                1 => file.write_all_at(&record, 0).await?,
                2 => file.write_vectored_at([head.to_vec(), body.to_vec()], 0).await?,
                3 => {
                    let mut buffer = AlignedBuffer::default();
                    buffer.extend_from_slice(&record);
                    file.write_aligned_at(buffer, 0).await?;
                }
                _ => assert_eq!(file.write_vectored(&[head, body].map(IoSlice::new)).await?, length),
            }
            file.flush().await
        };
        fs::write(path, "").await?;
        join_all((0..count).map(|number| spawn(append(path.into(), number, length)))).await?;
        let bytes = fs::read(path).await?;
        let torn = bytes.chunks(length).filter(|record| record[1..] != record[..length - 1]).count();
        assert_eq!((bytes.len(), torn), (usize::from(count) * length, 0));
    }
    Ok(())
}

async fn direct_io_reuses_its_buffer_and_stops_at_the_end(path: &Path) -> io::Result<()> {
    let file = open(path, true).await?;
    // This takes two requests.
    let bytes = Vec::from_iter((0..3_000_000_u32).map(|index| (index % 251) as u8));
    let mut buffer = AlignedBuffer::default();
    buffer.extend_from_slice(&bytes);
    buffer.pad();
    let address = buffer.as_ptr();
    buffer = file.write_aligned_at(buffer, BLOCK as u64).await?;
    file.set_len((BLOCK + bytes.len()) as u64).await?;
    file.sync_data().await?;
    buffer.fill(0);
    buffer = file.read_aligned_at(buffer, BLOCK as u64).await?;
    assert!(*buffer == bytes && buffer.as_ptr() == address);
    buffer.resize(1);
    buffer.resize(BLOCK);
    assert_eq!(*buffer, [0; BLOCK]);
    assert!(file.read_aligned_at(buffer, 1 << 30).await?.is_empty());
    assert!(fs::read(path).await?[BLOCK..] == bytes);
    Ok(())
}

async fn direct_io_refuses_misaligned_requests(path: &Path) -> io::Result<()> {
    fs::write(path, [1; 2 * BLOCK]).await?;
    // The core now knows the path, and could open it without the flag.
    let cached = File::open(path).await?;
    assert_eq!(*cached.read_aligned_at(AlignedBuffer::zeroed(3), 5).await?, [1; 3]);
    let reader = File::options().read(true).direct(true).open(path).await?;
    let writer = open(path, true).await?;
    for (length, offset) in [(BLOCK, 100), (100, 0)] {
        let buffer = AlignedBuffer::zeroed(length);
        assert_fails(reader.read_aligned_at(buffer.clone(), offset).await, ErrorKind::InvalidInput);
        assert_fails(writer.write_aligned_at(buffer, offset).await, ErrorKind::InvalidInput);
    }
    assert_fails(reader.read_at(&mut [0; BLOCK], 0).await, ErrorKind::InvalidInput);
    assert_fails(writer.write_all_at(&[0; BLOCK], 0).await, ErrorKind::InvalidInput);
    assert_eq!(fs::read(path).await?, [1; 2 * BLOCK]);
    Ok(())
}

async fn vectored_write_keeps_its_parts_in_order(path: &Path) -> io::Result<()> {
    let file = open(path, false).await?;
    for (count, length) in [(0, 1), (3, 10), (1024, 7), (1025, 7), (3, 1 << 20)] {
        let parts = Vec::from_iter((0..count).map(|index| vec![index as u8; length * (1 + index % 2)]));
        file.write_vectored_at(parts.clone(), 5).await?;
        assert!(file.read_owned_at(Vec::new(), 8 << 20, 5).await? == parts.concat());
    }
    Ok(())
}

async fn preallocation_keeps_the_length(path: &Path) -> io::Result<()> {
    let file = File::options().append(true).open(path).await?;
    file.preallocate(0).await?;
    file.preallocate(1 << 20).await?;
    file.write_all_at(b"first", 0).await?;
    assert_eq!(fs::read(path).await?, b"first");
    // A simulated file does not exist on the real disk.
    if let Ok(real) = std::fs::metadata(path) {
        assert!(std::os::unix::fs::MetadataExt::blocks(&real) * 512 >= 1 << 20);
    }
    assert!(File::open(path).await?.preallocate(1).await.is_err());
    Ok(())
}

async fn locks_exclude_other_files_until_they_are_dropped(path: &Path) -> io::Result<()> {
    let [first, second] = [open(path, false).await?, open(path, false).await?];
    first.try_lock_shared().await?;
    second.lock_shared().await?;
    assert_fails(first.try_lock().await, ErrorKind::WouldBlock);
    // The failed attempt has left the first file without a lock.
    second.try_lock().await?;
    assert_fails(first.try_lock_shared().await, ErrorKind::WouldBlock);
    assert!(timeout(Duration::from_millis(30), first.lock()).await.is_err());
    let waiter = spawn(async { first.lock().await.map(|()| first) });
    second.unlock().await?;
    let mut holder = waiter.await??;
    for _ in 0..50 {
        let next = open(path, false).await?;
        drop(holder);
        next.try_lock().await?;
        holder = next;
    }
    Ok(())
}

async fn dropped_file_releases_its_lock_for_another_core(path: &Path) -> io::Result<()> {
    for round in 0..100 {
        let path = path.to_owned();
        let own = async move || {
            let file = open(&path, false).await?;
            file.try_lock().await?;
            // The request that closes the file finds the queue full.
            fs::set_requests_in_flight(1);
            (0..3).for_each(|_| drop(spawn(fs::metadata("."))));
            yield_now().await;
            io::Result::Ok(())
        };
        spawn_on(CoreId(round % 2), own).await??;
    }
    Ok(())
}

async fn direct_appends_are_refused(path: &Path) -> io::Result<()> {
    for options in [
        File::options().append(true).direct(true),
        File::options().append(true).custom_flags(O_DIRECT),
        File::options().write(true).direct(true).custom_flags(O_APPEND),
    ] {
        assert_fails(options.open(path).await, ErrorKind::InvalidInput);
    }
    Ok(())
}

async fn custom_flags_reach_the_file_system(path: &Path) -> io::Result<()> {
    // The core now knows the path, and could open it without the flags.
    File::open(path).await?;
    let read_with = async |flags| File::options().read(true).custom_flags(flags).open(path).await;
    assert_fails(read_with(O_DIRECTORY).await, ErrorKind::NotADirectory);
    assert_fails(read_with(O_CREAT | O_EXCL).await, ErrorKind::AlreadyExists);
    assert_fails(read_with(O_DIRECT).await?.read_at(&mut [0], 0).await, ErrorKind::InvalidInput);
    fs::write(path, "old").await?;
    let file = File::options().write(true).truncate(true).custom_flags(O_APPEND | O_DSYNC).open(path).await?;
    file.write_all_at(b"one", 0).await?;
    file.write_all_at(b"two", 0).await?;
    assert_eq!(fs::read(path).await?, b"onetwo");
    Ok(())
}

async fn hole_reads_as_zeros_and_keeps_the_length(path: &Path) -> io::Result<()> {
    let mut expected = vec![7; (1 << 20) + 100];
    fs::write(path, &expected).await?;
    let file = open(path, false).await?;
    for (offset, length) in [(0, 0), (3, 4), (1000, 900_000), ((1 << 20) + 50, 5000), (2 << 20, 10)] {
        file.punch_hole(offset as u64, length as u64).await?;
        expected.iter_mut().skip(offset).take(length).for_each(|byte| *byte = 0);
        assert!(fs::read(path).await? == expected, "{offset} {length}");
    }
    if let Ok(real) = std::fs::metadata(path) {
        assert!(std::os::unix::fs::MetadataExt::blocks(&real) * 512 < 1 << 19);
    }
    assert_fails(file.punch_hole(1, u64::MAX).await, ErrorKind::InvalidInput);
    assert!(File::open(path).await?.punch_hole(0, 1).await.is_err());
    Ok(())
}

#[ringwise::test(seeds = 20)]
async fn syncs_share_a_call_that_begins_after_them() -> io::Result<()> {
    let file = Rc::new(File::create("log").await?);
    let sync = |file: Rc<File>| spawn(async move { file.sync_data().await.map(|()| Instant::now()) });
    let running = sync(file.clone());
    yield_now().await;
    let cancelled = sync(file.clone());
    let later = Vec::from_iter((0..50).map(|_| sync(file.clone())));
    yield_now().await;
    cancelled.abort();
    let ends = join_all(later.into_iter()).await?;
    // In virtual time, a call takes at least 10 µs, so 50 separate calls would spread over more than this.
    assert!(ends[49] - ends[0] < Duration::from_micros(100));
    assert!(ends[0] - running.await?? >= Duration::from_micros(10));
    Ok(())
}

#[ringwise::test(seeds = 5)]
async fn one_request_in_flight_keeps_the_order() -> io::Result<()> {
    let file = Rc::new(File::create("log").await?);
    for (count, is_ordered) in [(1, true), (100, false)] {
        fs::set_requests_in_flight(count);
        let ended = Rc::new(RefCell::new(Vec::new()));
        let write = |index| {
            let (file, ended) = (file.clone(), ended.clone());
            spawn(
                async move { file.write_all_at(b"x", index).await.map(|()| ended.borrow_mut().push(index)) },
            )
        };
        join_all((0..100).map(write)).await?;
        assert_eq!(ended.borrow().is_sorted(), is_ordered);
    }
    Ok(())
}

#[ringwise::test(seeds = 10)]
async fn dropped_writes_are_withdrawn_from_any_place_in_the_queue() -> io::Result<()> {
    fs::set_requests_in_flight(1);
    let file = Rc::new(File::create("log").await?);
    file.set_len(100).await?;
    let write = |file: Rc<File>, index| spawn(async move { file.write_all_at(&[1], index).await });
    let writes = Vec::from_iter((0..100).map(|index| write(file.clone(), index)));
    yield_now().await;
    // The first write has already started.
    let kept = Vec::from_iter((0..100).map(|index| u8::from(index == 0 || random().is_multiple_of(4))));
    writes.iter().zip(&kept).filter(|(_, kept)| **kept == 0).for_each(|(write, _)| write.abort());
    for write in writes {
        write.await.unwrap_or(Ok(()))?;
    }
    assert_eq!(fs::read("log").await?, kept);
    Ok(())
}

#[ringwise::test(seeds = 50)]
async fn dropped_write_of_a_path_does_not_undo_a_later_open() -> io::Result<()> {
    for in_flight_max in [64, 2] {
        fs::set_requests_in_flight(in_flight_max);
        let others = Vec::from_iter((0..2).map(|_| spawn(fs::metadata("."))));
        let mut write = Box::pin(fs::write("file", "old"));
        assert!(write.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        yield_now().await;
        drop(write);
        File::create("file").await?;
        join_all(others.into_iter()).await?;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(fs::read("file").await?, b"");
    }
    Ok(())
}

fn simulate(seed: u64, task: impl AsyncFn() -> io::Result<()> + Send + Sync + 'static) -> Sim {
    Sim::new(seed, Setup::new(App::new().main(async move |_| Ok(task().await?))).cores(1))
}

/// The restarted node must also get the lock that its predecessor held.
#[test]
fn power_cuts_lose_no_synced_append_of_50_tasks() {
    for seed in 0..20 {
        let acknowledged = Arc::new(Mutex::new(Vec::new()));
        let shared = acknowledged.clone();
        let mut sim = simulate(seed, async move || {
            let file = Rc::new(File::options().append(true).create(true).open("log").await?);
            file.try_lock().await?;
            fs::sync_dir(".").await?;
            let append = async |file: Rc<File>, acknowledged: Arc<Mutex<Vec<[u8; 8]>>>| loop {
                let record = random().to_le_bytes();
                file.write_all_at(&record, 0).await?;
                file.sync_data().await?;
                acknowledged.lock().unwrap().push(record);
            };
            join_all::<()>((0..50).map(|_| spawn(append(file.clone(), shared.clone())))).await.map(drop)
        });
        for round in 1..=3 {
            sim.run_until(|_| acknowledged.lock().unwrap().len() >= 200 * round);
            sim.power_cut(NODE);
            let log = sim.read_file(NODE, "log").unwrap();
            assert!(acknowledged.lock().unwrap().iter().all(|record| log.as_chunks().0.contains(record)));
            sim.restart(NODE);
        }
    }
}

/// Runs a task on a file of 1,024 ones, and cuts the power. Returns the first bytes of its two sectors that some seed leaves.
fn survivors(task: impl AsyncFn() -> io::Result<()> + Copy + Send + Sync + 'static) -> Vec<[u8; 2]> {
    let run = |seed| {
        let mut sim = simulate(seed, task);
        sim.write_file(NODE, "file", [1; 1024]);
        sim.run_until(|sim| sim.drained(NODE));
        sim.power_cut(NODE);
        let bytes = sim.read_file(NODE, "file").unwrap();
        [bytes[0], bytes[512]]
    };
    Vec::from_iter(std::collections::BTreeSet::from_iter((0..60).map(run)))
}

#[test]
fn synchronous_write_makes_only_its_own_range_durable() {
    let task = async || {
        open("file".as_ref(), false).await?.write_all_at(&[2; 1024], 0).await?;
        File::options().write(true).custom_flags(O_DSYNC).open("file").await?.write_all_at(&[3], 0).await
    };
    assert_eq!(survivors(task), [[3, 1], [3, 2]]);
}

#[test]
fn hole_needs_a_sync() {
    let punch = async || {
        let file = open("file".as_ref(), false).await?;
        file.punch_hole(0, 1024).await.map(|()| file)
    };
    assert_eq!(survivors(async move || punch().await.map(drop)), [[0, 0], [0, 1], [1, 0], [1, 1]]);
    assert_eq!(survivors(async move || punch().await?.sync_data().await), [[0, 0]]);
}

#[test]
fn full_disk_accepts_writes_only_to_reserved_space() {
    let mut sim = simulate(0, async || {
        let file = File::create("log").await?;
        file.preallocate(100).await?;
        sleep(Duration::from_secs(2)).await;
        file.write_all_at(&[1; 100], 0).await?;
        assert_fails(file.write_all_at(&[1], 100).await, ErrorKind::StorageFull);
        assert_fails(file.preallocate(200).await, ErrorKind::StorageFull);
        Ok(())
    });
    sim.run_for(Duration::from_secs(1));
    sim.fill_disk(NODE);
    sim.run_until(|sim| sim.drained(NODE));
}
