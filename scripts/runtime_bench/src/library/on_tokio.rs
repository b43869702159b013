//! The cases on tokio's `LocalRuntime`. A second runtime on its own thread stands for the other core.

#[path = "cases.rs"]
mod cases;

use super::{Counts, increment};
use crate::calls::start_core;
use ringwise::Result;
use std::os::unix::fs::FileExt as _;
use std::sync::{Arc, OnceLock};
use std::{fs::File, future::pending, io, net::SocketAddr};
use tokio as rt;
use tokio::net::UnixListener;
use tokio::runtime::{Builder, Handle, LocalOptions};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, spawn_blocking, spawn_local as spawn};

/// No case has more calls in flight.
const CALLS_MAX: usize = 256;

static OTHER_CORE: OnceLock<Handle> = OnceLock::new();

pub fn serve(address: SocketAddr) -> Result {
    let cpus = core_affinity::get_core_ids().ok_or("the CPUs are unknown")?;
    let other = Builder::new_current_thread().enable_all().build()?;
    OTHER_CORE.get_or_init(|| other.handle().clone());
    start_core(cpus[1 % cpus.len()], move || other.block_on(pending()));
    core_affinity::set_for_current(cpus[0]);
    Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default())?
        .block_on(cases::serve(address))
}

fn spawn_elsewhere<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    OTHER_CORE.wait().spawn(task)
}

type Request = (u64, Vec<u8>, oneshot::Sender<u64>);

async fn actor(mut requests: mpsc::Receiver<Request>) {
    let counts = Counts::default();
    while let Some((key, bytes, reply)) = requests.recv().await {
        assert!(reply.send(increment(&counts, key + bytes.len() as u64)).is_ok());
    }
}

/// An actor on each core.
struct Shards([mpsc::Sender<Request>; 2]);

impl Shards {
    async fn start() -> Result<Self> {
        let [(here, local), (elsewhere, remote)] = [CALLS_MAX; 2].map(mpsc::channel);
        spawn(actor(local));
        spawn_elsewhere(actor(remote));
        Ok(Self([here, elsewhere]))
    }

    async fn send(&self, partition: usize, key: u64, bytes: Vec<u8>) -> Result<oneshot::Receiver<u64>> {
        let (reply, answer) = oneshot::channel();
        self.0[partition].send((key, bytes, reply)).await?;
        Ok(answer)
    }

    async fn call(&self, partition: usize, key: u64, bytes: Vec<u8>) -> Result<u64> {
        Ok(self.send(partition, key, bytes).await?.await?)
    }

    async fn call_all(&self, key: u64) -> Result {
        for answer in [self.send(0, key, Vec::new()).await?, self.send(1, key, Vec::new()).await?] {
            answer.await?;
        }
        Ok(())
    }

    /// The actors end when the channels are dropped.
    async fn stop(&self) -> Result {
        Ok(())
    }
}

async fn read_at(path: &str, bytes: usize, count: u64) -> Result {
    repeat_blocking(File::open(path)?, bytes, count, |file, buffer| file.read_exact_at(buffer, 0)).await
}

async fn write_at(path: &str, bytes: usize, count: u64) -> Result {
    repeat_blocking(File::create(path)?, bytes, count, |file, buffer| file.write_all_at(buffer, 0)).await
}

/// `tokio::fs` has no offsets, so each call is a blocking closure.
async fn repeat_blocking(
    file: File,
    bytes: usize,
    count: u64,
    call: fn(&File, &mut [u8]) -> io::Result<()>,
) -> Result {
    let (file, mut buffer) = (Arc::new(file), vec![1; bytes]);
    for _ in 0..count {
        let file = file.clone();
        buffer = spawn_blocking(move || call(&file, &mut buffer).and(Ok(buffer))).await??;
    }
    Ok(())
}

async fn bind_unix(path: &str) -> io::Result<UnixListener> {
    UnixListener::bind(path)
}
