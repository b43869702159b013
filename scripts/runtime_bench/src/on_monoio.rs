//! The servers on monoio's io_uring driver. hyper uses the streams of its feature `poll-io`.

use crate::bulk;
use crate::files::{self, FileSender, TestFile};
use crate::http;
use crate::server::{BUFFER_BYTES, COMPLETIONS, SUBMISSIONS, Workload, listen};
use hyper_util::rt::TokioIo;
use monoio::io::{AsyncReadRent, AsyncWriteRent, AsyncWriteRentExt as _, IntoPollIo as _, Splitable as _};
use monoio::net::{TcpListener, TcpStream};
use monoio::{IoUringDriver, RuntimeBuilder, spawn};
use std::{io, net::SocketAddr};

pub fn serve(address: SocketAddr, workload: Workload) -> io::Result<()> {
    let mut ring = io_uring::IoUring::builder();
    ring.setup_cqsize(COMPLETIONS).setup_single_issuer().setup_coop_taskrun().setup_defer_taskrun();
    let builder = RuntimeBuilder::<IoUringDriver>::new().with_entries(SUBMISSIONS).uring_builder(ring);
    builder.build()?.block_on(async {
        let listener = TcpListener::from_std(listen(address)?)?;
        loop {
            let (client, _) = listener.accept().await?;
            match workload {
                Workload::Echo => {
                    let (from, to) = client.into_split();
                    spawn(copy(from, to, BUFFER_BYTES));
                }
                Workload::Http => drop(spawn(http::serve(TokioIo::new(client.into_poll_io()?)))),
                Workload::File(file) => drop(spawn(files::serve(client, file))),
                Workload::Bulk(direction) => drop(spawn(bulk::serve(client, direction))),
                Workload::Proxy(upstream, size) => drop(spawn(proxy(client, upstream, size))),
            }
        }
    })
}

async fn proxy(client: TcpStream, upstream: SocketAddr, size: usize) -> io::Result<()> {
    let server = TcpStream::connect_addr(upstream).await?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    spawn(copy(from_client, to_server, size));
    copy(from_server, to_client, size).await
}

async fn copy(mut from: impl AsyncReadRent, mut to: impl AsyncWriteRent, size: usize) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(size);
    loop {
        let (count, filled) = from.read(buffer).await;
        if count? == 0 {
            return to.shutdown().await;
        }
        let (result, sent) = to.write_all(filled).await;
        buffer = result.and(Ok(sent))?;
    }
}

impl bulk::Stream for TcpStream {
    async fn receive(&mut self, buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        self.read(buffer).await
    }

    async fn send(&mut self, bytes: &'static [u8]) -> io::Result<()> {
        self.write_all(bytes).await.0.map(drop)
    }
}

impl FileSender for TcpStream {
    async fn send_file(&mut self, file: TestFile, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let opened = monoio::fs::File::open(file.path).await?;
        for offset in file.offsets() {
            let (result, filled) = opened.read_exact_at(buffer, offset).await;
            result?;
            let (result, sent) = self.write_all(filled).await;
            buffer = result.and(Ok(sent))?;
        }
        Ok(buffer)
    }
}
