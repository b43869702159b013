//! The servers on Ringwise, with its default settings.

use crate::background::Background;
use crate::bulk;
use crate::files::{self, FileSender, TestFile};
use crate::http;
use crate::operations::{self, Operation, Runtime};
use crate::server::Workload;
use crate::storage::{LOG_PATH, PAGE_BYTES, PAGES_PATH, check_log, check_page, record};
use hyper_util::rt::TokioIo;
use ringwise::app::App;
use ringwise::fs::{AlignedBuffer, File};
use ringwise::net::{TcpListener, TcpStream, copy_bidirectional};
use ringwise::shards::Sharded;
use ringwise::task::{Group, yield_now};
use ringwise::{Builder, spawn, wal::Wal};
use std::{io, mem, net::SocketAddr, rc::Rc};

pub fn serve(address: SocketAddr, workload: Workload) -> ringwise::Result {
    let app = match workload {
        Workload::Echo => App::new().accept(address, async |mut client, _| {
            while let Some(chunk) = client.next_chunk().await? {
                client.write_all(&chunk).await?;
            }
            Ok(())
        }),
        Workload::Http => App::new().accept(address, async |client, _| {
            // The other runtimes also drop the errors of their tasks.
            let _ = http::serve(TokioIo::new(client)).await;
            Ok(())
        }),
        Workload::File(file) => {
            App::new().accept(address, async move |client, _| files::serve(client, file).await)
        }
        Workload::Bulk(direction) => {
            App::new().accept(address, async move |client, _| bulk::serve(client, direction).await)
        }
        Workload::Proxy(upstream, _) => App::new().accept(address, async move |mut client, _| {
            let mut server = TcpStream::connect(upstream).await?;
            copy_bidirectional(&mut client, &mut server).await.map(drop)
        }),
        Workload::Operations(operation) => {
            let cores = if let Operation::Call(_) = operation { 2 } else { 1 };
            return accept(address, cores, async |client| {
                operations::serve::<Ringwise>(client, operation).await
            });
        }
    };
    ringwise::Runtime::new(app).serve()
}

pub fn serve_with_background(address: SocketAddr, has_group: bool) -> ringwise::Result {
    let background = Rc::<Background>::default();
    let group = has_group.then(|| Group::new(10));
    accept(address, 1, async |client| {
        for task in background.admit(yield_now) {
            match &group {
                Some(group) => drop(group.spawn(task)),
                None => drop(spawn(task)),
            }
        }
        spawn(background.clone().serve(client));
        Ok(())
    })
}

/// Appends to the library's log, where the other servers have a hand-written group commit.
pub fn serve_with_wal(address: SocketAddr) -> ringwise::Result {
    accept(address, 1, async |mut client| {
        let wal = Rc::new(Wal::open(LOG_PATH).await?);
        let shared = wal.clone();
        let append = async move |number| {
            shared.append(&record(number)).expect("an append failed");
            shared.sync().await.expect("a commit failed");
        };
        let count = operations::repeat::<Ringwise>(&mut client, append).await?;
        let (mut reader, mut log) = (wal.read(wal.start()), Vec::new());
        while let Some((_, record)) = reader.next().await? {
            log.extend_from_slice(record);
        }
        check_log(&log, count);
        wal.close().await?;
        ringwise::fs::remove_dir_all(LOG_PATH).await?;
        client.write_all(operations::DONE).await
    })
}

/// Starts pinned cores, and passes one connection after the other to a function on the first.
fn accept(
    address: SocketAddr,
    cores: u16,
    serve: impl AsyncFn(TcpStream) -> io::Result<()>,
) -> ringwise::Result {
    Builder::new().cores(cores).pinned(true).block_on(async {
        let listener = TcpListener::bind(address).await?;
        loop {
            serve(listener.accept().await?.0).await?;
        }
    })?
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
    async fn send_file(&mut self, file: TestFile, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let opened = File::open(file.path).await?;
        if file.allows_send_file {
            return TcpStream::send_file(self, &opened, 0..file.length as u64).await.and(Ok(buffer));
        }
        for offset in file.offsets() {
            opened.read_exact_at(&mut buffer, offset).await?;
            self.write_all(&buffer).await?;
        }
        Ok(buffer)
    }
}

struct Ringwise;

impl Runtime for Ringwise {
    fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> impl Future<Output = T> + 'static {
        let handle = spawn(task);
        async { handle.await.expect("a task failed") }
    }

    async fn caller(_: core_affinity::CoreId) -> io::Result<impl AsyncFn(u64) -> u64 + Clone + 'static> {
        let shards = Sharded::start_on_each_core(async |_| Ok(())).await?;
        Ok(async move |number| {
            shards
                .call_partition(1, async move |()| Ok(operations::answer(number)))
                .await
                .expect("a call failed")
        })
    }

    async fn page_reader() -> io::Result<impl AsyncFnMut(u64) -> io::Result<()> + Clone + 'static> {
        let file = Rc::new(File::options().read(true).direct(true).open(PAGES_PATH).await?);
        let mut page = AlignedBuffer::zeroed(PAGE_BYTES);
        Ok(async move |offset| {
            page = file.read_aligned_at(mem::take(&mut page), offset).await?;
            check_page(&page, offset);
            Ok(())
        })
    }

    async fn log_writer() -> io::Result<impl AsyncFn(Vec<u8>, u64) -> io::Result<()> + 'static> {
        let file = File::create(LOG_PATH).await?;
        Ok(async move |bytes: Vec<u8>, offset| {
            file.write_owned_at(bytes, offset).await?;
            file.sync_data().await
        })
    }
}
