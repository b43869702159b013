//! Ten times as many tasks, files, groups or partitions must cost about ten times as much. The tests count allocated bytes, not time.

use crate::allocator::ALLOCATED;
use ringwise::fs::{self, File};
use ringwise::shards::Sharded;
use ringwise::task::{Group, JoinHandle, spawn, spawn_blocking, yield_now};
use std::io;
use std::sync::Arc;
use tokio::io::AsyncWriteExt;

async fn check(work: impl AsyncFn(usize) -> io::Result<()>) -> io::Result<()> {
    let mut bytes = Vec::new();
    for count in [100, 1000] {
        let before = ALLOCATED.get().1;
        work(count).await?;
        bytes.push(ALLOCATED.get().1 - before);
    }
    assert!(bytes[1] < 20 * bytes[0], "{bytes:?}");
    Ok(())
}

async fn join_all(tasks: impl Iterator<Item = JoinHandle<io::Result<()>>>) -> io::Result<()> {
    for task in Vec::from_iter(tasks) {
        task.await??;
    }
    Ok(())
}

async fn replace_file(name: String) -> io::Result<()> {
    for _ in 0..3 {
        File::create(&name).await?.write_all(&[7; 100]).await?;
        fs::rename(&name, format!("{name}.done")).await?;
    }
    Ok(())
}

#[ringwise::test(seeds = 1)]
async fn unflushed_files() -> io::Result<()> {
    check(async |count| join_all((0..count).map(|task| spawn(replace_file(format!("{count}-{task}"))))).await)
        .await
}

#[ringwise::test(seeds = 1)]
async fn groups_with_requests_for_files() -> io::Result<()> {
    let task = async || {
        yield_now().await;
        fs::metadata(".").await.map(drop)
    };
    check(async |count| join_all((0..count).map(|_| Group::new(10).disk_requests_max(1).spawn(task()))).await)
        .await
}

#[ringwise::test(seeds = 1, cores = 3)]
async fn partitions() -> io::Result<()> {
    check(async |count| {
        let shards = Sharded::start(count, async |_| Ok(())).await?;
        shards
            .call_all(async |()| {
                yield_now().await;
                Ok(())
            })
            .await?;
        shards.stop(async |()| Ok(())).await
    })
    .await
}

#[ringwise::test(seeds = 1)]
async fn aborted_closures_leave_the_queue_of_a_busy_pool() -> io::Result<()> {
    let awaited = Vec::from_iter((0..600).map(|number| spawn_blocking(move || number)));
    let witness = Arc::new(());
    for _ in 0..3000 {
        let captured = witness.clone();
        spawn_blocking(move || drop(captured)).abort();
    }
    yield_now().await;
    assert!(Arc::strong_count(&witness) < 200, "{}", Arc::strong_count(&witness));
    for (number, closure) in awaited.into_iter().enumerate() {
        assert_eq!(closure.await?, number);
    }
    Ok(())
}
