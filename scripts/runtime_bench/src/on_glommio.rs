//! The servers on glommio.

use crate::background::Background;
use crate::files::{self, FileSender, TestFile};
use crate::http::{self, FuturesIo};
use crate::operations::{self, Runtime};
use crate::server::{BUFFER_BYTES, SUBMISSIONS, Workload};
use crate::storage::{LOG_PATH, PAGE_BYTES, PAGES_PATH, check_page};
use crate::{bulk, calls};
use core_affinity::CoreId;
use futures_lite::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, future, io::split};
use glommio::channels::shared_channel;
use glommio::io::{BufferedFile, DmaFile};
use glommio::net::{TcpListener, TcpStream};
use glommio::{
    Latency, LocalExecutor, LocalExecutorBuilder, Shares, executor, spawn_local, spawn_local_into,
    yield_if_needed,
};
use std::{io, net::SocketAddr, rc::Rc, time::Duration};

/// This is more than the calls in flight, so no sender waits.
const CHANNEL_CAPACITY: usize = 1024;
/// A readable socket does not preempt a task queue, so a request would wait for up to 100 ms with the default.
const PREEMPT_AFTER: Duration = Duration::from_micros(100);

fn runtime() -> io::Result<LocalExecutor> {
    Ok(LocalExecutorBuilder::default().ring_depth(SUBMISSIONS as usize).make()?)
}

pub fn serve(address: SocketAddr, workload: Workload) -> io::Result<()> {
    runtime()?.run(async {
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
                Workload::Operations(each) => operations::serve::<Glommio>(client, each).await?,
            }
        }
    })
}

/// The requests have a task queue of their own, with ten times the shares of the background.
pub fn serve_with_background(address: SocketAddr) -> io::Result<()> {
    LocalExecutorBuilder::default().preempt_timer(PREEMPT_AFTER).make()?.run(async {
        let latency = Latency::Matters(PREEMPT_AFTER);
        let requests = executor().create_task_queue(Shares::Static(1000), latency, "requests");
        let queue = executor().create_task_queue(Shares::Static(100), Latency::NotImportant, "background");
        let listener = TcpListener::bind(address)?;
        let background = Rc::<Background>::default();
        let accept = async move {
            wake_from_another_thread().await;
            loop {
                let client = listener.accept().await?;
                client.set_nodelay(true)?;
                for task in background.admit(yield_if_needed) {
                    spawn_local_into(task, queue)?.detach();
                }
                spawn_local(future::or(background.clone().serve(client), keep_awake())).detach();
            }
        };
        spawn_local_into(accept, requests)?.await
    })
}

/// With a short preemption timer, the executor sometimes sleeps although tasks are ready. Without a timer, it would then hang.
async fn keep_awake() {
    loop {
        glommio::timer::sleep(Duration::from_millis(1)).await;
    }
}

/// The timer of [`keep_awake`] is not armed while its own task is among the ready ones. This much slower wake-up ends such a sleep too.
async fn wake_from_another_thread() {
    let waker = future::poll_fn(|cx| std::task::Poll::Ready(cx.waker().clone())).await;
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(Duration::from_millis(100));
            waker.wake_by_ref();
        }
    });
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

    async fn receive_exact(&mut self, mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        self.read_exact(&mut buffer).await.and(Ok(buffer))
    }

    async fn send(&mut self, bytes: &'static [u8]) -> io::Result<()> {
        self.write_all(bytes).await
    }
}

impl FileSender for TcpStream {
    async fn send_file(&mut self, file: TestFile, buffer: Vec<u8>) -> io::Result<Vec<u8>> {
        let opened = BufferedFile::open(file.path).await?;
        if file.allows_send_file {
            assert_eq!(TcpStream::send_file(self, &opened, 0, file.length).await?, file.length);
        } else {
            for offset in file.offsets() {
                self.write_all(&opened.read_at(offset, buffer.len()).await?).await?;
            }
        }
        opened.close().await?;
        Ok(buffer)
    }
}

struct Glommio;

impl Runtime for Glommio {
    fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> impl Future<Output = T> + 'static {
        spawn_local(task)
    }

    async fn caller(cpu: CoreId) -> io::Result<impl AsyncFn(u64) -> u64 + Clone + 'static> {
        let (requests, arrived) = shared_channel::new_bounded(CHANNEL_CAPACITY);
        let (replies, returned) = shared_channel::new_bounded(CHANNEL_CAPACITY);
        calls::start_core(cpu, || {
            runtime()?.run(async {
                let (arrived, replies) = (arrived.connect().await, replies.connect().await);
                while let Some(number) = arrived.recv().await {
                    replies.try_send(operations::answer(number))?;
                }
                Ok(())
            })
        });
        let (requests, returned) = (requests.connect().await, returned.connect().await);
        let send = move |number| requests.try_send(number).expect("the channel has room");
        Ok(calls::over_pair::<Self>(send, async move || returned.recv().await))
    }

    async fn page_reader() -> io::Result<impl AsyncFnMut(u64) -> io::Result<()> + Clone + 'static> {
        let file = Rc::new(DmaFile::open(PAGES_PATH).await?);
        Ok(async move |offset| {
            check_page(&file.read_at_aligned(offset, PAGE_BYTES).await?, offset);
            Ok(())
        })
    }

    async fn log_writer() -> io::Result<impl AsyncFn(Vec<u8>, u64) -> io::Result<()> + 'static> {
        let file = BufferedFile::create(LOG_PATH).await?;
        Ok(async move |bytes: Vec<u8>, offset| {
            file.write_at(bytes, offset).await?;
            Ok(file.fdatasync().await?)
        })
    }
}
