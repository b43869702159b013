//! The servers on compio. The echo server and the proxy either own their buffers, or use multishot receives with a buffer pool.

use crate::bulk;
use crate::files::{self, FileSender, TestFile};
use crate::http::{self, FuturesIo};
use crate::server::{BUFFER_BYTES, COMPLETIONS, SUBMISSIONS, Workload, listen};
use compio::driver::ProactorBuilder;
use compio::io::{
    AsyncRead as _, AsyncReadAtExt as _, AsyncReadMulti as _, AsyncWrite as _, AsyncWriteExt as _,
    compat::AsyncStream, util::copy_with_size,
};
use compio::net::{TcpListener, TcpStream};
use compio::runtime::{Runtime, spawn};
use futures_lite::StreamExt as _;
use std::{io, net::SocketAddr, num::NonZero, pin::pin};

/// A receive fails if the pool is empty, so the pool has more buffers than the benchmark has messages in flight.
const POOL_BUFFERS: NonZero<u16> = NonZero::new(16_384).unwrap();
/// The kernel cycles through the whole pool, so larger buffers would cost cache misses.
const POOL_BUFFER_BYTES: usize = 1024;

pub fn serve<const IS_MULTISHOT: bool>(address: SocketAddr, workload: Workload) -> io::Result<()> {
    let mut ring = ProactorBuilder::new();
    ring.capacity(SUBMISSIONS).cqsize(COMPLETIONS);
    ring.single_issuer(true).coop_taskrun(true).taskrun_flag(true).defer_taskrun(true);
    ring.buffer_pool_size(POOL_BUFFERS).buffer_pool_buffer_len(POOL_BUFFER_BYTES);
    Runtime::builder().with_proactor(ring).build()?.block_on(async {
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

    async fn send(&mut self, bytes: &'static [u8]) -> io::Result<()> {
        self.write_all(bytes).await.0
    }
}

impl FileSender for TcpStream {
    async fn send_file(&mut self, file: TestFile, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let opened = compio::fs::File::open(file.path).await?;
        for offset in file.offsets() {
            let (result, filled) = opened.read_exact_at(buffer, offset).await.into();
            result?;
            let (result, sent) = self.write_all(filled).await.into();
            buffer = result.and(Ok(sent))?;
        }
        Ok(buffer)
    }
}
