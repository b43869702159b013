//! The servers on tokio, with one single-threaded runtime for each core.

use crate::files::{self, FileSender, TestFile};
use crate::http;
use crate::operations::{self, Runtime};
use crate::server::{BUFFER_BYTES, Workload, listen};
use crate::storage::{LOG_PATH, PAGES_PATH, check_page, page_buffer, page_range};
use crate::{bulk, calls};
use core_affinity::CoreId;
use hyper_util::rt::TokioIo;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::{fs::File, io, mem, net::SocketAddr, sync::Arc};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional_with_sizes};
use tokio::net::{TcpListener, TcpStream};
use tokio::spawn;
use tokio::task::{LocalSet, spawn_blocking, spawn_local};

fn runtime() -> io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_io().build()
}

pub fn serve(address: SocketAddr, workload: Workload) -> io::Result<()> {
    let listener = listen(address)?;
    listener.set_nonblocking(true)?;
    runtime()?.block_on(async {
        let listener = TcpListener::from_std(listener)?;
        loop {
            let (client, _) = listener.accept().await?;
            match workload {
                Workload::Echo => drop(spawn(echo(client))),
                Workload::Http => drop(spawn(http::serve(TokioIo::new(client)))),
                Workload::File(file) => drop(spawn(files::serve(client, file))),
                Workload::Bulk(direction) => drop(spawn(bulk::serve(client, direction))),
                Workload::Proxy(upstream, size) => drop(spawn(proxy(client, upstream, size))),
                Workload::Operations(each) => {
                    LocalSet::new().run_until(operations::serve::<Tokio>(client, each)).await?
                }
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

    async fn receive_exact(&mut self, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        self.read_exact(&mut buffer).await.and(Ok(buffer))
    }

    async fn send(&mut self, bytes: &'static [u8]) -> io::Result<()> {
        self.write_all(bytes).await
    }
}

impl FileSender for TcpStream {
    /// Each block takes one visit to another thread, and the first also opens the file. `tokio::fs` would copy each block once more.
    async fn send_file(&mut self, file: TestFile, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let mut opened = None;
        for offset in file.offsets() {
            let read = move || {
                let opened = opened.map_or_else(|| File::open(file.path), Ok)?;
                opened.read_exact_at(&mut buffer, offset).and(Ok((Some(opened), buffer)))
            };
            (opened, buffer) = spawn_blocking(read).await??;
            self.write_all(&buffer).await?;
        }
        Ok(buffer)
    }
}

struct Tokio;

/// `tokio::fs` has neither offsets nor aligned buffers, and would visit another thread for each call. These closures do so only once.
impl Runtime for Tokio {
    fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> impl Future<Output = T> + 'static {
        let handle = spawn_local(task);
        async { handle.await.expect("a task failed") }
    }

    async fn caller(cpu: CoreId) -> io::Result<impl AsyncFn(u64) -> u64 + Clone + 'static> {
        let (call, answer) = calls::over_tokio_pair::<Self>();
        calls::start_core(cpu, || runtime().map(|runtime| runtime.block_on(answer)));
        Ok(call)
    }

    async fn page_reader() -> io::Result<impl AsyncFnMut(u64) -> io::Result<()> + Clone + 'static> {
        let file = Arc::new(File::options().read(true).custom_flags(libc::O_DIRECT).open(PAGES_PATH)?);
        let mut kept = page_buffer();
        Ok(async move |offset| {
            let (file, mut buffer) = (file.clone(), mem::take(&mut kept));
            let range = page_range(&buffer);
            kept = spawn_blocking(move || file.read_exact_at(&mut buffer[range], offset).and(Ok(buffer)))
                .await??;
            check_page(&kept[page_range(&kept)], offset);
            Ok(())
        })
    }

    async fn log_writer() -> io::Result<impl AsyncFn(Vec<u8>, u64) -> io::Result<()> + 'static> {
        let file = Arc::new(File::create(LOG_PATH)?);
        Ok(async move |bytes: Vec<u8>, offset| {
            let file = file.clone();
            spawn_blocking(move || file.write_all_at(&bytes, offset).and_then(|()| file.sync_data())).await?
        })
    }
}
