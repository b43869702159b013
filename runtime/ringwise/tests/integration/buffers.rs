//! Counts the allocations of streams and files, and checks the budget for the buffers that tasks keep.

use crate::allocator::ALLOCATED;
use ringwise::app::{App, AppService};
use ringwise::net::{TcpListener, TcpStream};
use ringwise::sim::{self, Simulation};
use ringwise::{Blob, NodeId, Runtime, fs, spawn};
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::AsyncReadExt as _;

const ROUNDS: usize = 200;

/// Returns the allocations of all rounds after a warm-up, and their bytes.
async fn allocated_by(mut round: impl AsyncFnMut() -> io::Result<()>) -> (usize, usize) {
    for _ in 0..2 {
        ALLOCATED.take();
        for _ in 0..ROUNDS {
            round().await.unwrap();
        }
    }
    ALLOCATED.get()
}

/// Returns the dialled and the accepted end of a connection.
async fn pair() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    Ok((TcpStream::connect(listener.local_addr()?).await?, listener.accept().await?.0))
}

fn temporary_path(name: &str) -> PathBuf {
    format!("{}/buffers-{name}-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id()).into()
}

#[ringwise::test]
async fn plain_reads_and_writes_allocate_nothing() -> io::Result<()> {
    for (head, length) in [(0, 64), (100, 1100), (0, 5000), (0, 20_000), (0, 64 << 10)] {
        let (mut from, mut to) = pair().await?;
        let mut buffer = vec![7; 64 << 10];
        let round = async || {
            from.write_all(&buffer[..head]).await?;
            from.write_all(&buffer[head..length]).await?;
            let mut missing = length;
            while missing > 0 {
                missing -= to.read(&mut buffer).await?;
            }
            Ok(())
        };
        // The warning of a stall allocates, for example.
        let (count, _) = allocated_by(round).await;
        assert!(count < ROUNDS / 4, "{count} allocations for messages of {length} bytes");
    }
    Ok(())
}

#[ringwise::test]
async fn stream_shares_a_blob_that_waits_for_its_peer() -> io::Result<()> {
    let (mut from, mut to) = pair().await?;
    let blob = Blob::from(vec![7; 20_000]);
    from.write_owned(blob.clone()).await?;
    assert!(blob.is_shared());
    assert!(to.next_bytes(blob.len()).await? == blob[..]);
    assert!(!blob.is_shared());
    Ok(())
}

#[ringwise::test]
async fn file_passes_one_buffer_to_the_kernel_and_back() -> io::Result<()> {
    let path = temporary_path("owned");
    let file = fs::File::create_new(&path).await?;
    fs::remove_file(path).await?;
    let mut buffer = vec![7; 300_000];
    let address = buffer.as_ptr();
    let round = async || {
        let written = file.write_owned_at(std::mem::take(&mut buffer), 1).await?;
        buffer = file.read_owned_at(written.into_vec(), 300_000, 1).await?;
        Ok(())
    };
    let (_, bytes) = allocated_by(round).await;
    assert!(bytes < ROUNDS * 4096, "{bytes} bytes were allocated");
    assert!(buffer.as_ptr() == address && buffer == vec![7; 300_000]);
    assert_eq!(file.read_owned_at(buffer, 1 << 40, 299_999).await?, [7, 7]);
    Ok(())
}

#[ringwise::test]
async fn path_that_was_opened_before_shows_every_change() -> io::Result<()> {
    let path = temporary_path("known");
    let read = async || {
        let contents = fs::read(&path).await.map_err(|error| error.kind());
        let through_file = async {
            let mut bytes = Vec::new();
            fs::File::open(&path).await?.read_to_end(&mut bytes).await.map(|_| bytes)
        };
        assert!(through_file.await.map_err(|error| error.kind()) == contents);
        contents
    };
    for length in [10, 0, 20_000, 300_000, 10] {
        std::fs::File::create_new(&path)?.write_all(&vec![7; length])?;
        assert!(read().await == Ok(vec![7; length]));
        std::fs::remove_file(&path)?;
        assert_eq!(read().await, Err(io::ErrorKind::NotFound));
    }
    std::fs::create_dir(&path)?;
    assert_eq!(read().await, Err(io::ErrorKind::IsADirectory));
    std::fs::remove_dir(&path)
}

#[ringwise::test]
async fn known_file_opens_and_closes_within_a_poll() -> io::Result<()> {
    let path = temporary_path("reopened");
    fs::write(&path, "known").await?;
    let _first = fs::File::open(&path).await?;
    let descriptors = || {
        let links = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        links
            .filter(|link| {
                link.path().read_link().is_ok_and(|target| target.ends_with(path.file_name().unwrap()))
            })
            .count()
    };
    // A lookup misses the kernel's cache if another process changes a directory at that moment.
    let poll_open = |_| match pin!(fs::File::open(&path)).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result),
        Poll::Pending => None,
    };
    let second = (0..10).find_map(poll_open).expect("the open has waited")?;
    assert_eq!(descriptors(), 2);
    drop(second);
    assert_eq!(descriptors(), 1);
    fs::remove_file(&path).await
}

#[ringwise::test]
async fn loops_over_a_cached_file_let_sockets_run() -> io::Result<()> {
    let file = fs::File::open("Cargo.toml").await?;
    let reading = spawn(async move { while file.read_at(&mut [0], 0).await.is_ok() {} });
    let opening = spawn(async { while fs::read("Cargo.toml").await.is_ok() {} });
    let reopening = spawn(async { while fs::File::open("Cargo.toml").await.is_ok() {} });
    let (mut from, mut to) = pair().await?;
    for _ in 0..20 {
        from.write_all(b"!").await?;
        to.next_bytes(1).await?;
    }
    assert!(!reading.is_finished() && !opening.is_finished() && !reopening.is_finished());
    Ok(())
}

/// Each stream receives three times the budget. Only those whose task keeps its blobs are reset.
fn app_with_a_hoarding_task() -> App {
    const BUDGET: usize = 3 << 20;
    App::new().buffer_budget(BUDGET).main(async |_| {
        for (keeps_blobs, is_dialled) in [(false, false), (true, false), (true, true)] {
            let (mut from, mut to) = pair().await?;
            if is_dialled {
                std::mem::swap(&mut from, &mut to);
            }
            let (mut other, mut bystander) = pair().await?;
            spawn(async move { from.write_all(&vec![7; 3 * BUDGET]).await });
            let mut kept = Vec::new();
            let mut received = 0;
            while let Ok(Some(blob)) = to.read_owned().await {
                received += blob.len();
                kept.extend(keeps_blobs.then_some(blob));
                other.write_all(b"!").await?;
                bystander.next_bytes(1).await?;
            }
            let expected = if keeps_blobs { BUDGET / 8..BUDGET + (1 << 20) } else { 3 * BUDGET..usize::MAX };
            assert!(expected.contains(&received), "{received} bytes have arrived");
        }
        let (mut from, _stalled) = pair().await?;
        assert!(from.write_owned(vec![7; 10 * BUDGET]).await.is_err());
        Ok(())
    })
}

#[test]
fn kept_blobs_count_towards_the_budget_and_starve_nobody() {
    crate::app::real_cores::run_and_expect("app runs", || Runtime::new(app_with_a_hoarding_task()));
    sim::seeds(1).run(app_with_a_hoarding_task(), |sim: &mut Simulation<AppService>| {
        assert!(sim.run_within(Duration::from_secs(3600), |sim| sim.drained(NodeId(0))));
    });
}
