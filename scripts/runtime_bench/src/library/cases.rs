//! The server of the cases. They call their runtime `rt`, and its parent module has the operations that differ between the runtimes.

mod busy;
mod fs;
mod net;
mod shards;
mod sync;
mod tasks;

use super::{Shards, bind_unix, read_at, rt, spawn, spawn_elsewhere, write_at};
use ringwise::Result;
use rt::net::{TcpListener, TcpStream};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Serves one client after the other. Each gets a task, because tokio schedules the future of `block_on` differently.
pub async fn serve(address: SocketAddr) -> Result {
    let listener = TcpListener::bind(address).await?;
    loop {
        spawn(answer(listener.accept().await?.0)).await??;
    }
}

async fn answer(mut client: TcpStream) -> Result {
    client.set_nodelay(true)?;
    let mut request = [0; 64];
    loop {
        let length = AsyncReadExt::read(&mut client, &mut request).await?;
        let Some((name, count)) = str::from_utf8(&request[..length])?.split_once(' ') else { return Ok(()) };
        let count = count.parse()?;
        let topics = [busy::find, tasks::find, sync::find, shards::find, fs::find, net::find];
        topics.iter().find_map(|find| find(name, count)).ok_or("unknown case")?.await?;
        AsyncWriteExt::write_all(&mut client, b"+").await?;
    }
}

/// Divides operations among tasks, and passes each task its share. `count` must be a multiple of `tasks`.
async fn divide(tasks: u64, count: u64, work: impl AsyncFnOnce(u64) -> Result + Clone + 'static) -> Result {
    assert!(count.is_multiple_of(tasks), "{count} operations cannot be divided among {tasks} tasks");
    for task in Vec::from_iter((0..tasks).map(|_| spawn(work.clone()(count / tasks)))) {
        task.await??;
    }
    Ok(())
}

/// Like [`divide`], but calls `operation` once for each operation.
async fn repeat(
    tasks: u64,
    count: u64,
    mut operation: impl AsyncFnMut(u64) -> Result + Clone + 'static,
) -> Result {
    divide(tasks, count, async move |share| {
        for number in 0..share {
            operation(number).await?;
        }
        Ok(())
    })
    .await
}
