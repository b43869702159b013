//! The servers on tokio, with one single-threaded runtime for each core.

use crate::bulk;
use crate::files::{self, FileSender, TestFile};
use crate::http;
use crate::server::{BUFFER_BYTES, Workload, listen};
use hyper_util::rt::TokioIo;
use std::{io, net::SocketAddr};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional_with_sizes};
use tokio::net::{TcpListener, TcpStream};
use tokio::spawn;

pub fn serve(address: SocketAddr, workload: Workload) -> io::Result<()> {
    let listener = listen(address)?;
    listener.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let listener = TcpListener::from_std(listener)?;
        loop {
            let (client, _) = listener.accept().await?;
            match workload {
                Workload::Echo => drop(spawn(echo(client))),
                Workload::Http => drop(spawn(http::serve(TokioIo::new(client)))),
                Workload::File(file) => drop(spawn(files::serve(client, file))),
                Workload::Bulk(direction) => drop(spawn(bulk::serve(client, direction))),
                Workload::Proxy(upstream, size) => drop(spawn(proxy(client, upstream, size))),
            }
        }
    })
}

async fn echo(mut client: TcpStream) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER_BYTES);
    while client.read_buf(&mut buffer).await? > 0 {
        client.write_all(&buffer).await?;
        buffer.clear();
    }
    Ok(())
}

async fn proxy(mut client: TcpStream, upstream: SocketAddr, size: usize) -> io::Result<()> {
    let mut server = TcpStream::connect(upstream).await?;
    server.set_nodelay(true)?;
    copy_bidirectional_with_sizes(&mut client, &mut server, size, size).await.map(drop)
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
    /// Each call of `tokio::fs` visits another thread, so one call reads the whole file.
    async fn send_file(&mut self, file: TestFile, buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        self.write_all(&tokio::fs::read(file.path).await?).await.and(Ok(buffer))
    }
}
