//! The servers on monoio's io_uring driver. hyper uses the streams of its feature `poll-io`.

use crate::files::{self, FileSender, TestFile};
use crate::http;
use crate::operations::{self, Runtime};
use crate::server::{BUFFER_BYTES, COMPLETIONS, SUBMISSIONS, Workload, listen};
use crate::storage::{LOG_PATH, PAGES_PATH, check_page, page_buffer, page_range};
use crate::{bulk, calls};
use core_affinity::CoreId;
use hyper_util::rt::TokioIo;
use monoio::buf::IoBufMut as _;
use monoio::fs::{File, OpenOptions};
use monoio::io::{
    AsyncReadRent, AsyncReadRentExt as _, AsyncWriteRent, AsyncWriteRentExt as _, IntoPollIo as _,
    Splitable as _,
};
use monoio::net::{TcpListener, TcpStream};
use monoio::{IoUringDriver, RuntimeBuilder, spawn};
use std::os::unix::fs::OpenOptionsExt as _;
use std::{io, mem, net::SocketAddr, rc::Rc};

fn runtime() -> io::Result<monoio::Runtime<IoUringDriver>> {
    let mut ring = io_uring::IoUring::builder();
    ring.setup_cqsize(COMPLETIONS).setup_single_issuer().setup_coop_taskrun().setup_defer_taskrun();
    RuntimeBuilder::<IoUringDriver>::new().with_entries(SUBMISSIONS).uring_builder(ring).build()
}

pub fn serve(address: SocketAddr, workload: Workload) -> io::Result<()> {
    runtime()?.block_on(async {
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
                Workload::Operations(each) => operations::serve::<Monoio>(client, each).await?,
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

    async fn receive_exact(&mut self, buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let (result, filled) = self.read_exact(buffer).await;
        result.and(Ok(filled))
    }

    async fn send(&mut self, bytes: &'static [u8]) -> io::Result<()> {
        self.write_all(bytes).await.0.map(drop)
    }
}

impl FileSender for TcpStream {
    async fn send_file(&mut self, file: TestFile, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let opened = File::open(file.path).await?;
        for offset in file.offsets() {
            let (result, filled) = opened.read_exact_at(buffer, offset).await;
            result?;
            let (result, sent) = self.write_all(filled).await;
            buffer = result.and(Ok(sent))?;
        }
        Ok(buffer)
    }
}

struct Monoio;

impl Runtime for Monoio {
    fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> impl Future<Output = T> + 'static {
        spawn(task)
    }

    async fn caller(cpu: CoreId) -> io::Result<impl AsyncFn(u64) -> u64 + Clone + 'static> {
        let (call, answer) = calls::over_tokio_pair::<Self>();
        // Only a spawned task can be woken from another thread.
        calls::start_core(cpu, || {
            runtime().map(|mut runtime| runtime.block_on(async { spawn(answer).await }))
        });
        Ok(call)
    }

    async fn page_reader() -> io::Result<impl AsyncFnMut(u64) -> io::Result<()> + Clone + 'static> {
        let file =
            Rc::new(OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(PAGES_PATH).await?);
        let mut kept = page_buffer();
        Ok(async move |offset| {
            let range = page_range(&kept);
            let (count, page) = file.read_at(mem::take(&mut kept).slice_mut(range.clone()), offset).await;
            kept = page.into_inner();
            check_page(&kept[range][..count?], offset);
            Ok(())
        })
    }

    async fn log_writer() -> io::Result<impl AsyncFn(Vec<u8>, u64) -> io::Result<()> + 'static> {
        let file = File::create(LOG_PATH).await?;
        Ok(async move |bytes: Vec<u8>, offset| {
            file.write_all_at(bytes, offset).await.0?;
            file.sync_data().await
        })
    }
}
