//! The simulated disk keeps what the manual pages promise, and no more. Each test lists all outcomes that some seed produces.

use super::{NODE, Sim, setup, survivors, sync};
use machine::errno::{EIO, ENOSPC};
use ringwise::fs::{self, AlignedBuffer, File};
use ringwise::sim::Faults;
use ringwise::{sleep, spawn};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Runs a task with many seeds, and calls `observe` with the simulation, which has not run yet. It also gets a function that returns
/// the task's result.
fn outcomes<T: Send + 'static, O: Ord>(
    faults: Faults,
    task: impl AsyncFn() -> io::Result<T> + Copy + Send + Sync + 'static,
    observe: impl Fn(&mut Sim, &dyn Fn(&mut Sim) -> T) -> O,
) -> Vec<O> {
    let run = |seed| {
        let result = Arc::new(Mutex::new(None));
        let shared = result.clone();
        let main = async move || task().await.map(|value| *shared.lock().unwrap() = Some(value));
        observe(&mut Sim::new(seed, setup(main).faults(faults.clone())), &|sim| {
            sim.run_until(|sim| sim.drained(NODE));
            result.lock().unwrap().take().unwrap()
        })
    };
    Vec::from_iter(BTreeSet::from_iter((0..300).map(run)))
}

fn length(sim: &Sim) -> usize {
    sim.read_file(NODE, "file").unwrap().len()
}

fn errno(result: io::Result<()>) -> Option<i32> {
    result.err().map(|error| error.raw_os_error().unwrap())
}

async fn open() -> io::Result<File> {
    File::options().read(true).write(true).create(true).open("file").await
}

/// Runs `change` during a sync. Returns whether it has ended first.
async fn during_sync(file: Rc<File>, change: impl Future<Output = io::Result<()>>) -> io::Result<bool> {
    let sync = spawn(async move { file.sync_all().await });
    sleep(Duration::from_micros(1)).await;
    change.await?;
    let is_first = !sync.is_finished();
    sync.await?.map(|()| is_first)
}

#[test]
fn sync_saves_only_the_writes_that_preceded_it() {
    let task = async || {
        let file = Rc::new(open().await?);
        fs::sync_dir(".").await?;
        file.write_all_at(&[1; 512], 0).await?;
        during_sync(file.clone(), file.write_all_at(&[1; 512], 512)).await
    };
    let found = outcomes(Faults::none(), task, |sim, run| {
        let is_first = run(sim);
        sim.power_cut(NODE);
        (is_first, sim.read_file(NODE, "file").unwrap().iter().filter(|byte| **byte == 1).count())
    });
    assert_eq!(found, [(false, 512), (false, 1024), (true, 512), (true, 1024)]);
}

/// One task appends records, while another syncs the log and acknowledges the end that `choose` picks from those before and after the sync.
fn group_commit_loses_records(choose: fn(u64, u64) -> u64) -> bool {
    (0..200).any(|seed| {
        let acknowledged = Arc::new(Mutex::new(0));
        let shared = acknowledged.clone();
        let task = async move || {
            let log = Rc::new(open().await?);
            fs::sync_dir(".").await?;
            let written = Rc::new(Cell::new(0));
            let (file, end) = (log.clone(), written.clone());
            spawn(async move {
                while file.write_all_at(&[7; 700], end.get()).await.is_ok() {
                    end.update(|end| end + 700);
                }
            });
            loop {
                let before = written.get();
                log.sync_data().await?;
                *shared.lock().unwrap() = choose(before, written.get());
                sleep(Duration::from_millis(2)).await;
            }
        };
        let mut sim = Sim::new(seed, setup(task).faults(Faults::rough()));
        sim.run_for(Duration::from_millis(15));
        sim.power_cut(NODE);
        let kept = sim.read_file(NODE, "file").unwrap_or_default().into_iter().take_while(|byte| *byte == 7);
        (kept.count() as u64) < *acknowledged.lock().unwrap()
    })
}

#[test]
fn group_commit_must_count_its_records_before_the_sync() {
    assert!(group_commit_loses_records(|_, after| after));
    assert!(!group_commit_loses_records(|before, _| before));
}

#[test]
fn sync_saves_only_the_names_that_preceded_it() {
    let task = async || {
        fs::write("early", "").await?;
        during_sync(Rc::new(File::open(".").await?), fs::write("late", "")).await
    };
    let found = outcomes(Faults::none(), task, |sim, run| {
        let is_first = run(sim);
        sim.power_cut(NODE);
        assert!(sim.read_file(NODE, "early").is_some());
        (is_first, sim.read_file(NODE, "late").is_some())
    });
    assert_eq!(found, [(false, false), (false, true), (true, false), (true, true)]);
}

#[test]
fn synced_change_of_a_directory_saves_no_name_elsewhere() {
    let rename = async || {
        fs::write("a/b/new", "").await?;
        fs::rename("a", "c").await.and(sync(".").await)
    };
    assert_eq!(survivors("c/x c/b/new", rename), ["c/x", "c/x c/b/new"]);
    let remove = async || {
        fs::write("new", "").await?;
        fs::remove_dir_all("a/b").await.and(sync("a").await)
    };
    assert_eq!(survivors("a/b/y new", remove), ["", "new"]);
}

#[test]
fn full_disk_leaves_a_part_of_a_write() {
    let check = |fill: fn(&mut Sim), expected: &[usize]| {
        let observe = |sim: &mut Sim, run: &dyn Fn(&mut Sim) -> Option<i32>| {
            fill(sim);
            assert_eq!(run(sim), Some(ENOSPC.0));
            length(sim)
        };
        let at_offset = async || Ok(errno(open().await?.write_all_at(&[1; 2000], 0).await));
        assert_eq!(outcomes(Faults::none(), at_offset, observe), expected);
        let whole = async || Ok(errno(fs::write("file", [1; 2000]).await));
        assert_eq!(outcomes(Faults::none(), whole, observe), expected);
    };
    check(|sim| sim.fill_disk(NODE), &[0, 512, 1024, 1536]);
    check(|sim| sim.set_disk_size(1100), &[1024]);
}

#[test]
fn full_disk_accepts_the_preallocated_part_of_a_write() {
    let task = async || {
        let file = open().await?;
        file.preallocate(1024).await?;
        sleep(2 * SECOND).await;
        file.write_all_at(&[1; 100], 0).await?;
        Ok(errno(file.write_all_at(&[1; 1000], 100).await))
    };
    let found = outcomes(Faults::none(), task, |sim, run| {
        sim.run_for(SECOND);
        sim.fill_disk(NODE);
        (run(sim), length(sim))
    });
    assert_eq!(found, [(Some(ENOSPC.0), 1024)]);
}

#[test]
fn append_that_a_full_disk_has_split_does_not_succeed() {
    let task = async || {
        let file = Rc::new(File::options().append(true).create(true).open("file").await?);
        let append = |byte| {
            let file = file.clone();
            spawn(async move {
                let mut buffer = AlignedBuffer::default();
                buffer.extend_from_slice(&[byte; 2000]);
                match byte % 3 {
                    0 => file.write_all_at(&buffer, 0).await,
                    1 => file.write_aligned_at(buffer, 0).await.map(drop),
                    _ => file.write_vectored_at([vec![byte; 1000], vec![byte; 1000]], 0).await,
                }
                .map(|()| byte)
            })
        };
        let mut acknowledged = Vec::new();
        for task in Vec::from_iter((0..6).map(append)) {
            acknowledged.extend(task.await?);
        }
        let bytes = fs::read("file").await?;
        Ok(acknowledged.iter().all(|byte| bytes.chunk_by(u8::eq).any(|run| run == [*byte; 2000])))
    };
    let faults = Faults { full: 300, full_max: Duration::from_micros(100), ..Faults::none() };
    assert_eq!(outcomes(faults, task, |sim, run| run(sim)), [true]);
}

#[test]
fn removed_file_keeps_its_space_until_it_is_closed() {
    let task = async || {
        let file = open().await?;
        file.write_all_at(&[1; 1024], 0).await?;
        fs::remove_file("file").await?;
        let while_open = errno(fs::write("other", "x").await);
        drop(file);
        Ok((while_open, errno(fs::write("other", "x").await)))
    };
    let found = outcomes(Faults::none(), task, |sim, run| {
        sim.set_disk_size(1024);
        run(sim)
    });
    assert_eq!(found, [(Some(ENOSPC.0), None)]);
}

#[test]
fn failed_direct_write_leaves_a_part() {
    let task = async || {
        let file = File::options().write(true).create(true).direct(true).open("file").await?;
        Ok(errno(file.write_aligned_at(AlignedBuffer::zeroed(4096), 0).await.map(drop)))
    };
    let found =
        outcomes(Faults { disk_fails: 1000, ..Faults::none() }, task, |sim, run| (run(sim), length(sim)));
    assert_eq!(found, Vec::from_iter((0..8).map(|sectors| (Some(EIO.0), sectors * 512))));
}

#[test]
fn failed_sync_is_reported_through_each_open_descriptor() {
    let task = async || {
        let (one, other) = (open().await?, open().await?);
        Ok((one.sync_data().await.is_ok(), other.sync_data().await.is_ok()))
    };
    let found = outcomes(Faults { disk_fails: 500, ..Faults::none() }, task, |sim, run| run(sim));
    assert_eq!(found, [(false, false), (true, false), (true, true)]);
}

/// Kills the node during the task's first request.
fn interrupt(sim: &mut Sim) {
    sim.set_disk_hung(NODE, true);
    sim.run_for(SECOND);
    sim.kill(NODE);
}

#[test]
fn kill_leaves_a_part_of_a_running_write() {
    let found = outcomes(
        Faults::none(),
        async || fs::write("file", [1; 1500]).await,
        |sim, _| {
            sim.write_file(NODE, "file", "old");
            interrupt(sim);
            length(sim)
        },
    );
    assert_eq!(found, [0, 3, 512, 1024]);
}

#[test]
fn kill_leaves_a_part_of_a_running_removal() {
    let found = outcomes(
        Faults::none(),
        async || fs::remove_dir_all("a").await,
        |sim, _| {
            sim.write_file(NODE, "a/x", "");
            sim.write_file(NODE, "a/y", "");
            interrupt(sim);
            ["a/x", "a/y"].iter().filter_map(|path| sim.read_file(NODE, path)).count()
        },
    );
    assert_eq!(found, [0, 1, 2]);
}

#[test]
fn read_sees_a_part_of_a_concurrent_write() {
    let task = async || {
        fs::write("file", "old").await?;
        let read = spawn(fs::read("file"));
        fs::write("file", [1; 1000]).await?;
        Ok(read.await??.len())
    };
    assert_eq!(outcomes(Faults::none(), task, |sim, run| run(sim)), [0, 3, 512, 1000]);
}
