//! The guarantees of `ringwise::fs` that no probe can show: power cuts, faults of the disk, and the end of the program.

mod simulated_disk;

use machine::errno::{EIO, ENOSPC, ESPIPE};
use ringwise::app::{App, AppService};
use ringwise::fs::{self, File};
use ringwise::sim::{Faults, Setup, Simulation};
use ringwise::{CoreId, NodeId, spawn, timeout};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

type Sim = Simulation<AppService>;

const NODE: NodeId = NodeId(0);
/// This exceeds the number of requests that a core has in flight.
const FILE_COUNT: usize = 100;

fn setup(task: impl AsyncFn() -> io::Result<()> + Send + Sync + 'static) -> Setup<App> {
    Setup::new(App::new().main(async move |_| Ok(task().await?))).cores(1)
}

async fn sync(path: &str) -> io::Result<()> {
    File::open(path).await?.sync_all().await
}

/// Runs a task on a disk with the files `a/x` and `a/b/y`, and cuts the power. Returns each subset of `paths` that some seed leaves.
fn survivors(
    paths: &str,
    task: impl AsyncFn() -> io::Result<()> + Copy + Send + Sync + 'static,
) -> Vec<String> {
    let run = |seed| {
        let mut sim = Sim::new(seed, setup(task));
        sim.write_file(NODE, "a/x", "x");
        sim.write_file(NODE, "a/b/y", "y");
        sim.run_until(|sim| sim.drained(NODE));
        sim.power_cut(NODE);
        Vec::from_iter(paths.split(' ').filter(|path| sim.read_file(NODE, path).is_some())).join(" ")
    };
    Vec::from_iter(BTreeSet::from_iter((0..100).map(run)))
}

#[test]
fn new_directory_needs_a_sync_of_its_parent() {
    let create = async || {
        fs::create_dir("new").await?;
        fs::write("new/file", "").await?;
        sync("new").await
    };
    assert_eq!(survivors("new/file", create), ["", "new/file"]);
    assert_eq!(survivors("new/file", async move || create().await.and(sync(".").await)), ["new/file"]);
}

#[test]
fn power_cut_leaves_a_renamed_directory_under_one_name() {
    let paths = "a/x a/b/y b/y b/a/x";
    let swap = async || fs::rename("a/b", "b").await.and(fs::rename("a", "b/a").await);
    assert_eq!(survivors(paths, swap), ["a/x a/b/y", "a/x b/y", "b/y b/a/x"]);
    assert_eq!(survivors(paths, async move || swap().await.and(sync("b").await)), ["b/y b/a/x"]);
}

#[test]
fn power_cut_can_undo_a_part_of_a_removal() {
    let remove = async || fs::remove_dir_all("a").await;
    assert_eq!(survivors("a/x a/b/y", remove), ["", "a/b/y", "a/x", "a/x a/b/y"]);
    assert_eq!(survivors("a/x a/b/y", async move || remove().await.and(sync(".").await)), [""]);
}

#[test]
fn power_cut_keeps_a_file_that_moved_from_a_removed_to_a_new_directory() {
    let relocate = async || {
        fs::create_dir("new").await?;
        fs::rename("a/b/y", "new/y").await?;
        fs::remove_dir("a/b").await
    };
    assert_eq!(survivors("a/b/y new/y", relocate), ["a/b/y", "new/y"]);
}

#[test]
fn faults_of_the_disk_reach_write_and_sync() {
    for (disk_fails, expected) in [(0, ENOSPC), (1000, EIO)] {
        let task = async move || {
            assert_eq!(fs::write("file", "new").await.unwrap_err().raw_os_error(), Some(expected.0));
            assert_eq!(fs::read("file").await?, b"");
            let mut file = File::create("file").await?;
            file.write_all(b"new").await?;
            assert_eq!(file.sync_all().await.unwrap_err().raw_os_error(), Some(expected.0));
            Ok(())
        };
        let mut sim = Sim::new(0, setup(task).faults(Faults { disk_fails, ..Faults::none() }));
        sim.write_file(NODE, "file", "old");
        sim.fill_disk(NODE);
        sim.run_until(|sim| sim.drained(NODE));
    }
}

#[ringwise::test(seeds = 20)]
async fn unflushed_and_dropped_writes_precede_later_calls() {
    let mut file = File::create("file").await.unwrap();
    file.write_all(b"one").await.unwrap();
    assert_eq!(file.metadata().await.unwrap().len(), 3);
    file.write_all(b"two").await.unwrap();
    assert_eq!(fs::read("file").await.unwrap(), b"onetwo");
    let _ = timeout(Duration::from_micros(1), fs::write("file", "old")).await;
    fs::write("file", "new").await.unwrap();
    assert_eq!(fs::read("file").await.unwrap(), b"new");
}

async fn leave_unflushed_writes(directory: PathBuf) -> io::Result<()> {
    fs::create_dir_all(&directory).await?;
    let mut files = Vec::new();
    for number in 0..FILE_COUNT {
        files.push(File::create(directory.join(number.to_string())).await?);
    }
    let mut endless = File::create(directory.join("endless")).await?;
    spawn(async move { while endless.write_all(b"x").await.is_ok() {} });
    for file in &mut files {
        file.write_all(b"last").await?;
    }
    Ok(())
}

#[test]
fn simulated_shutdown_awaits_accepted_writes_but_no_endless_writer() {
    let mut sim = Sim::new(0, setup(async || leave_unflushed_writes(".".into()).await));
    sim.run_until(|sim| sim.drained(NODE));
    assert!((0..FILE_COUNT).all(|number| sim.read_file(NODE, number.to_string()).unwrap() == b"last"));
    assert!(sim.read_file(NODE, "endless").unwrap().len() < 100);
}

#[test]
fn failed_main_task_loses_no_accepted_write() {
    for core in [0, 1] {
        let task = async move || {
            ringwise::task::spawn_on(CoreId(core), || leave_unflushed_writes(".".into())).await??;
            Err(io::Error::other("failed"))
        };
        let mut sim = Sim::new(0, setup(task).cores(2));
        sim.allow_failures();
        sim.run_until(|sim| !sim.failures().is_empty());
        assert!((0..FILE_COUNT).all(|number| sim.read_file(NODE, number.to_string()).unwrap() == b"last"));
    }
}

#[ringwise::test(seeds = 5)]
async fn write_wakes_the_reader_that_it_displaces() {
    fs::write("file", "ab").await.unwrap();
    let (mut reader, mut writer) =
        tokio::io::split(File::options().read(true).write(true).open("file").await.unwrap());
    let read = spawn(async move { reader.read_u8().await });
    spawn(async move { writer.write_u8(b'x').await });
    assert_eq!(read.await.unwrap().unwrap(), b'b');
}

fn real_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()))
}

/// `probes::all_hold_on_epoll` selects tests by this name.
mod on_a_real_core {
    use super::*;

    const MOMENT: Duration = Duration::from_millis(20);

    fn new_fifo(name: &str) -> PathBuf {
        assert!(std::process::Command::new("mkfifo").arg(real_path(name)).status().unwrap().success());
        real_path(name)
    }

    #[ringwise::test]
    async fn fifo_without_a_reader_blocks_neither_later_calls_nor_the_exit() {
        let fifo = new_fifo("unread");
        timeout(MOMENT, fs::write(&fifo, "x")).await.unwrap_err();
        timeout(MOMENT, File::create(&fifo)).await.unwrap_err();
        fs::remove_file(fifo).await.unwrap();
    }

    #[ringwise::test]
    async fn fifo_keeps_its_pending_read_and_refuses_seeks() {
        let fifo = new_fifo("duplex");
        let mut file = File::options().read(true).write(true).open(&fifo).await.unwrap();
        fs::remove_file(fifo).await.unwrap();
        timeout(MOMENT, file.read_u8()).await.unwrap_err();
        assert_eq!(file.rewind().await.unwrap_err().raw_os_error(), Some(ESPIPE.0));
        let mut bytes = vec![7; 200_000];
        file.write_all(&bytes).await.unwrap();
        file.read_exact(&mut bytes).await.unwrap();
    }

    #[test]
    fn accepted_writes_outlive_the_main_task() {
        let directory = real_path("unflushed");
        ringwise::block_on(leave_unflushed_writes(directory.clone())).unwrap().unwrap();
        assert!(
            (0..FILE_COUNT)
                .all(|number| std::fs::read(directory.join(number.to_string())).unwrap() == b"last")
        );
        std::fs::remove_dir_all(directory).unwrap();
    }

    #[test]
    fn exit_does_not_interrupt_the_write_of_a_whole_file() {
        const LENGTH: usize = 32 << 20;
        let main = async {
            spawn(fs::write(real_path("whole"), vec![1; LENGTH]));
            while !fs::try_exists(real_path("whole")).await.unwrap() {}
        };
        ringwise::block_on(main).unwrap();
        assert_eq!(real_path("whole").metadata().unwrap().len(), LENGTH as u64);
        std::fs::remove_file(real_path("whole")).unwrap();
    }
}
