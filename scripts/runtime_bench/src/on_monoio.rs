//! The servers on monoio's io_uring driver. hyper uses the streams of its feature `poll-io`.

use crate::http;
use crate::server::{COMPLETIONS, SUBMISSIONS, Workload, listen};
use hyper_util::rt::TokioIo;
use monoio::io::{AsyncReadRent, AsyncWriteRent, IntoPollIo as _, Splitable as _};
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
                    spawn(copy(from, to));
                }
                Workload::Http => drop(spawn(http::serve(TokioIo::new(client.into_poll_io()?)))),
                Workload::Proxy(upstream) => drop(spawn(proxy(client, upstream))),
            }
        }
    })
}

async fn proxy(client: TcpStream, upstream: SocketAddr) -> io::Result<()> {
    let server = TcpStream::connect_addr(upstream).await?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    spawn(copy(from_client, to_server));
    copy(from_server, to_client).await
}

async fn copy(mut from: impl AsyncReadRent, mut to: impl AsyncWriteRent) -> io::Result<()> {
    monoio::io::copy(&mut from, &mut to).await?;
    to.shutdown().await
}
