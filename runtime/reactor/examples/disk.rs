//! Measures the cost of a group commit (one durable write of a group of log records) with different file modes, system calls and io_uring
//! setups. This program provides the figures in `runtime/decisions/log.md` and asserts nothing.
//!
//! Each method writes 4 KiB groups at ascending offsets and waits until each group is durable, as a core's log does. A
//! disk's speed varies over time, so every round runs all methods. Compare results only within a round.
//!
//! `cargo run --release -p ringwise-reactor --example disk -- DIRECTORY [ROUNDS]`

use glommio::io::DmaFile;
use io_uring::{IoUring, opcode, types};
use std::fs::{File, OpenOptions};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Instant;

const GROUP: usize = 4096;
const FILE: usize = 32 * 1024 * 1024;
const GROUPS: usize = 400;

#[repr(C, align(4096))]
struct Block([u8; GROUP]);

#[derive(Clone, Copy)]
enum Sync {
    /// A write, then an fdatasync.
    Separate,
    /// A write that is durable when it completes (`RWF_DSYNC`).
    WithWrite,
}

fn main() {
    let mut arguments = std::env::args().skip(1);
    let directory = PathBuf::from(arguments.next().expect("the first argument must be a directory"));
    let rounds: usize =
        arguments.next().map_or(3, |text| text.parse().expect("the number of rounds must be an integer"));
    for round in 0..rounds {
        println!("round {round}, microseconds per 4 KiB group: p50 p99");
        measure_own_ring(
            &directory,
            "own ring, growing, buffered, write + sync",
            false,
            false,
            Sync::Separate,
        );
        measure_own_ring(
            &directory,
            "own ring, pre-written, buffered, write + sync",
            true,
            false,
            Sync::Separate,
        );
        measure_own_ring(
            &directory,
            "own ring, pre-written, direct, write + sync",
            true,
            true,
            Sync::Separate,
        );
        measure_own_ring(
            &directory,
            "own ring, pre-written, buffered, synced write",
            true,
            false,
            Sync::WithWrite,
        );
        measure_own_ring(
            &directory,
            "own ring, pre-written, direct, synced write",
            true,
            true,
            Sync::WithWrite,
        );
        measure_glommio(&directory, "glommio, pre-written, direct, write + sync");
    }
}

fn prepare_file(path: &Path, is_written: bool) {
    let file = File::create(path).expect("cannot create the file");
    if is_written {
        let zeros = vec![0; 1 << 20];
        (0..FILE / zeros.len())
            .for_each(|at| file.write_all_at(&zeros, (at * zeros.len()) as u64).expect("write failed"));
    }
    file.sync_all().expect("sync failed");
}

fn measure_own_ring(directory: &Path, name: &str, is_written: bool, is_direct: bool, sync: Sync) {
    let path = directory.join("disk-example");
    prepare_file(&path, is_written);
    let flags = if is_direct { libc::O_DIRECT } else { 0 };
    let file = OpenOptions::new().write(true).custom_flags(flags).open(&path).expect("cannot open the file");
    let fd = types::Fd(file.as_raw_fd());
    let mut ring: IoUring = IoUring::builder()
        .setup_single_issuer()
        .setup_defer_taskrun()
        .setup_coop_taskrun()
        .build(8)
        .expect("cannot create the io_uring");
    let block = Box::new(Block([7; GROUP]));
    let mut submit = |entry: io_uring::squeue::Entry| {
        // SAFETY: the block and the file outlive the request, because we wait for its completion.
        unsafe { ring.submission().push(&entry) }.expect("the submission queue is full");
        ring.submit_and_wait(1).expect("submit failed");
        let result = ring.completion().next().expect("the request did not complete").result();
        assert!(result >= 0, "{}", std::io::Error::from_raw_os_error(-result));
    };
    let mut took = Vec::new();
    for group in 0..GROUPS {
        let begun = Instant::now();
        let write = opcode::Write::new(fd, block.0.as_ptr(), GROUP as u32).offset((group * GROUP) as u64);
        match sync {
            Sync::Separate => {
                submit(write.build());
                submit(opcode::Fsync::new(fd).flags(types::FsyncFlags::DATASYNC).build());
            }
            Sync::WithWrite => submit(write.rw_flags(libc::RWF_DSYNC).build()),
        }
        took.push(begun.elapsed().as_micros());
    }
    print_percentiles(name, took);
    std::fs::remove_file(path).expect("cannot remove the file");
}

fn measure_glommio(directory: &Path, name: &str) {
    let path = directory.join("disk-example");
    prepare_file(&path, true);
    let took = glommio::LocalExecutorBuilder::new(glommio::Placement::Unbound)
        .spawn({
            let path = path.clone();
            move || async move {
                let file = glommio::io::OpenOptions::new()
                    .write(true)
                    .dma_open(&path)
                    .await
                    .expect("cannot open the file");
                write_all(&file).await
            }
        })
        .expect("cannot spawn the executor")
        .join()
        .expect("the executor failed");
    print_percentiles(name, took);
    std::fs::remove_file(path).expect("cannot remove the file");
}

async fn write_all(file: &DmaFile) -> Vec<u128> {
    let mut took = Vec::new();
    for group in 0..GROUPS {
        let begun = Instant::now();
        let mut buffer = file.alloc_dma_buffer(GROUP);
        buffer.as_bytes_mut().fill(7);
        file.write_at(buffer, (group * GROUP) as u64).await.expect("write failed");
        file.fdatasync().await.expect("sync failed");
        took.push(begun.elapsed().as_micros());
    }
    took
}

fn print_percentiles(name: &str, mut took: Vec<u128>) {
    took.sort_unstable();
    println!("  {name}: {} {}", took[took.len() / 2], took[took.len() * 99 / 100]);
}
