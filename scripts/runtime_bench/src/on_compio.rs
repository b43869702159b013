//! The servers on compio. The echo server and the proxy either own their buffers, or use multishot receives with a buffer pool.

use crate::files::{self, FileSender, TestFile};
use crate::http::{self, FuturesIo};
use crate::operations;
use crate::server::{BUFFER_BYTES, COMPLETIONS, SUBMISSIONS, Workload, listen};
use crate::storage::{LOG_PATH, PAGES_PATH, check_page, page_buffer, page_range};
use crate::{bulk, calls};
use compio::buf::{IntoInner as _, IoBuf as _};
use compio::driver::ProactorBuilder;
use compio::fs::{File, OpenOptions};
use compio::io::{
    AsyncRead as _, AsyncReadAt as _, AsyncReadAtExt as _, AsyncReadExt as _, AsyncReadMulti as _,
    AsyncWrite as _, AsyncWriteAtExt as _, AsyncWriteExt as _, compat::AsyncStream, util::copy_with_size,
};
use compio::net::{TcpListener, TcpStream};
use compio::runtime::{Runtime, spawn};
use core_affinity::CoreId;
use futures_lite::StreamExt as _;
use std::{io, mem, net::SocketAddr, num::NonZero, pin::pin};

/// A receive fails if the pool is empty, so the pool has more buffers than the benchmark has messages in flight.
const POOL_BUFFERS: NonZero<u16> = NonZero::new(16_384).unwrap();
/// The kernel cycles through the whole pool, so larger buffers would cost cache misses.
const POOL_BUFFER_BYTES: usize = 1024;

fn runtime() -> io::Result<Runtime> {
    let mut ring = ProactorBuilder::new();
    ring.capacity(SUBMISSIONS).cqsize(COMPLETIONS);
    ring.single_issuer(true).coop_taskrun(true).taskrun_flag(true).defer_taskrun(true);
    ring.buffer_pool_size(POOL_BUFFERS).buffer_pool_buffer_len(POOL_BUFFER_BYTES);
    Runtime::builder().with_proactor(ring).build()
}

pub fn serve<const IS_MULTISHOT: bool>(address: SocketAddr, workload: Workload) -> io::Result<()> {
    runtime()?.block_on(async {
        let listener = TcpListener::from_std(listen(address)?)?;
        loop {
            let (client, _) = listener.accept().await?;
            match workload {
                Workload::Echo => spawn_copy::<IS_MULTISHOT>(client.clone(), client, BUFFER_BYTES),
                Workload::Http => {
                    let stream = AsyncStream::with_capacity(BUFFER_BYTES, client);
                    spawn(http::serve(FuturesIo(Box::pin(stream)))).detach();
                }
                Workload::File(file) => spawn(files::serve(client, file)).detach(),
                Workload::Bulk(direction) => spawn(bulk::serve(client, direction)).detach(),
                Workload::Proxy(upstream, size) => {
                    spawn(proxy::<IS_MULTISHOT>(client, upstream, size)).detach()
                }
                Workload::Operations(each) => operations::serve::<Compio>(client, each).await?,
            }
        }
    })
}

async fn proxy<const IS_MULTISHOT: bool>(
    client: TcpStream,
    upstream: SocketAddr,
    size: usize,
) -> io::Result<()> {
    let server = TcpStream::connect(upstream).await?;
    server.set_nodelay(true)?;
    spawn_copy::<IS_MULTISHOT>(client.clone(), server.clone(), size);
    spawn_copy::<IS_MULTISHOT>(server, client, size);
    Ok(())
}

fn spawn_copy<const IS_MULTISHOT: bool>(mut from: TcpStream, mut to: TcpStream, size: usize) {
    if IS_MULTISHOT {
        spawn(copy_multishot(from, to)).detach();
    } else {
        spawn(async move { copy_with_size(&mut from, &mut to, size).await }).detach();
    }
}

async fn copy_multishot(mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
    let mut chunks = pin!(from.read_multi(0));
    while let Some(chunk) = chunks.next().await {
        to.write_all(chunk?).await.0?;
    }
    to.shutdown().await
}

impl bulk::Stream for TcpStream {
    async fn receive(&mut self, buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        self.read(buffer).await.into()
    }

    async fn receive_exact(&mut self, buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let (result, filled) = self.read_exact(buffer).await.into();
        result.and(Ok(filled))
    }

    async fn send(&mut self, bytes: &'static [u8]) -> io::Result<()> {
        self.write_all(bytes).await.0
    }
}

impl FileSender for TcpStream {
    async fn send_file(&mut self, file: TestFile, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let opened = File::open(file.path).await?;
        for offset in file.offsets() {
            let (result, filled) = opened.read_exact_at(buffer, offset).await.into();
            result?;
            let (result, sent) = self.write_all(filled).await.into();
            buffer = result.and(Ok(sent))?;
        }
        Ok(buffer)
    }
}

struct Compio;

impl operations::Runtime for Compio {
    fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> impl Future<Output = T> + 'static {
        let handle = spawn(task);
        async { handle.await.expect("a task failed") }
    }

    async fn caller(cpu: CoreId) -> io::Result<impl AsyncFn(u64) -> u64 + Clone + 'static> {
        let (call, answer) = calls::over_tokio_pair::<Self>();
        calls::start_core(cpu, || runtime().map(|runtime| runtime.block_on(answer)));
        Ok(call)
    }

    async fn page_reader() -> io::Result<impl AsyncFnMut(u64) -> io::Result<()> + Clone + 'static> {
        let file = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(PAGES_PATH).await?;
        let mut kept = page_buffer();
        Ok(async move |offset| {
            let range = page_range(&kept);
            let (count, page) = file.read_at(mem::take(&mut kept).slice(range.clone()), offset).await.into();
            kept = page.into_inner();
            check_page(&kept[range][..count?], offset);
            Ok(())
        })
    }

    async fn log_writer() -> io::Result<impl AsyncFn(Vec<u8>, u64) -> io::Result<()> + 'static> {
        let file = File::create(LOG_PATH).await?;
        Ok(async move |bytes: Vec<u8>, offset| {
            (&file).write_all_at(bytes, offset).await.0?;
            file.sync_data().await
        })
    }
}
