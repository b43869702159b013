//! The servers on glommio.

use crate::bulk;
use crate::files::{self, FileSender, TestFile};
use crate::http::{self, FuturesIo};
use crate::server::{BUFFER_BYTES, SUBMISSIONS, Workload};
use futures_lite::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, io::split};
use glommio::net::{TcpListener, TcpStream};
use glommio::{LocalExecutorBuilder, spawn_local};
use std::{io, net::SocketAddr};

pub fn serve(address: SocketAddr, workload: Workload) -> io::Result<()> {
    LocalExecutorBuilder::default().ring_depth(SUBMISSIONS as usize).make()?.run(async {
        let listener = TcpListener::bind(address)?;
        loop {
            let client = listener.accept().await?;
            client.set_nodelay(true)?;
            match workload {
                Workload::Echo => drop(spawn_local(echo(client)).detach()),
                Workload::Http => drop(spawn_local(http::serve(FuturesIo(Box::pin(client)))).detach()),
                Workload::File(file) => drop(spawn_local(files::serve(client, file)).detach()),
                Workload::Bulk(direction) => drop(spawn_local(bulk::serve(client, direction)).detach()),
                Workload::Proxy(upstream, size) => drop(spawn_local(proxy(client, upstream, size)).detach()),
            }
        }
    })
}

async fn echo(mut client: TcpStream) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let count @ 1.. = client.read(&mut buffer).await? {
        client.write_all(&buffer[..count]).await?;
    }
    Ok(())
}

async fn proxy(client: TcpStream, upstream: SocketAddr, size: usize) -> io::Result<()> {
    let server = TcpStream::connect(upstream).await?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = split(client);
    let (from_server, to_server) = split(server);
    // With a task for each direction, a message does not cause a poll of the other socket.
    spawn_local(copy(from_client, to_server, size)).detach();
    copy(from_server, to_client, size).await
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    size: usize,
) -> io::Result<()> {
    let mut buffer = vec![0; size];
    while let count @ 1.. = from.read(&mut buffer).await? {
        to.write_all(&buffer[..count]).await?;
    }
    to.close().await
}

impl bulk::Stream for TcpStream {
    async fn receive(&mut self, mut buffer: Vec<u8>) -> (io::Result<usize>, Vec<u8>) {
        (self.read(&mut buffer).await, buffer)
    }

    async fn send(&mut self, bytes: &'static [u8]) -> io::Result<()> {
        self.write_all(bytes).await
    }
}

impl FileSender for TcpStream {
    async fn send_file(&mut self, file: TestFile, buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let opened = glommio::io::BufferedFile::open(file.path).await?;
        for offset in file.offsets() {
            self.write_all(&opened.read_at(offset, buffer.len()).await?).await?;
        }
        opened.close().await?;
        Ok(buffer)
    }
}
