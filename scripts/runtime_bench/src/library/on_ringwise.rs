//! The cases on Ringwise.

#[path = "cases.rs"]
mod cases;

use super::{Counts, increment};
use ringwise as rt;
use ringwise::fs::File;
use ringwise::net::UnixListener;
use ringwise::shards::Sharded;
use ringwise::task::{JoinHandle, cores, spawn, spawn_on};
use ringwise::{Builder, Result};
use std::{io, net::SocketAddr};

pub fn serve(address: SocketAddr) -> Result {
    let cpus = core_affinity::get_core_ids().ok_or("the CPUs are unknown")?;
    Builder::new().cores(cpus.len().min(2) as u16).pinned(true).block_on(cases::serve(address))?
}

fn spawn_elsewhere(task: impl Future<Output = u64> + Send + 'static) -> JoinHandle<u64> {
    spawn_on(cores().last().expect("there is a core"), || task)
}

/// A shard on each core.
struct Shards(Sharded<Counts>);

impl Shards {
    async fn start() -> Result<Self> {
        Ok(Self(Sharded::start_on_each_core(async |_| Ok(Counts::default())).await?))
    }

    async fn call(&self, partition: usize, key: u64, bytes: Vec<u8>) -> Result<u64> {
        let body = async move |counts: &Counts| Ok(increment(counts, key + bytes.len() as u64));
        Ok(self.0.call_partition(partition, body).await?)
    }

    async fn call_all(&self, key: u64) -> Result {
        Ok(self.0.call_all(async move |counts| Ok(increment(counts, key))).await.map(drop)?)
    }

    async fn stop(&self) -> Result {
        Ok(self.0.stop(async |_| Ok(())).await?)
    }
}

async fn read_at(path: &str, bytes: usize, count: u64) -> Result {
    let (file, mut buffer) = (File::open(path).await?, vec![0; bytes]);
    for _ in 0..count {
        file.read_exact_at(&mut buffer, 0).await?;
    }
    Ok(())
}

async fn write_at(path: &str, bytes: usize, count: u64) -> Result {
    let (file, buffer) = (File::create(path).await?, vec![1; bytes]);
    for _ in 0..count {
        file.write_all_at(&buffer, 0).await?;
    }
    Ok(())
}

async fn bind_unix(path: &str) -> io::Result<UnixListener> {
    UnixListener::bind(path).await
}
