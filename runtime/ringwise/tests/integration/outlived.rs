//! Handles that have outlived their runtime. Each operation is polled once, so one that would wait fails its test.

use ringwise::fs::{self, AlignedBuffer, File};
use ringwise::net::{TcpListener, TcpStream, UdpSocket, UnixListener, UnixStream, copy_bidirectional};
use ringwise::task::{cores, spawn_on};
use ringwise::time::{Duration, Instant};
use ringwise::{block_on, sleep, spawn};
use std::assert_matches;
use std::future::pending;
use std::io::{self, ErrorKind, SeekFrom};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

fn poll_once<F: Future>(future: F) -> Poll<F::Output> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

#[track_caller]
fn assert_fails<T, E>(operation: impl Future<Output = Result<T, E>>) {
    assert_eq!(poll_once(operation).map(|result| result.is_err()), Poll::Ready(true));
}

/// Uses the result of one runtime outside any runtime, and then that of another in a later runtime.
fn check<T>(open: impl AsyncFn() -> io::Result<T>, operate: impl Fn(T)) {
    operate(block_on(open()).unwrap().unwrap());
    let handle = block_on(open()).unwrap().unwrap();
    block_on(async { operate(handle) }).unwrap();
}

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("outlived-{}-{name}", std::process::id()))
}

/// The peer neither sends nor closes.
async fn stream(peer: &std::net::TcpListener) -> io::Result<TcpStream> {
    TcpStream::connect(peer.local_addr()?).await
}

macro_rules! assert_reads_fail {
    ($reader:expr) => {
        assert_fails($reader.read(&mut [0; 100_000]));
        assert_fails($reader.read_exact(&mut [0]));
        assert_fails($reader.read_u8());
        assert_fails($reader.read_owned());
        assert_fails($reader.next_chunk());
        assert_fails($reader.next_bytes(1));
        assert_fails($reader.next_line(10));
        assert_ne!($reader.try_read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        assert!(poll_once($reader.readable()).is_ready());
        // A peek always yields once.
        let mut byte = [0];
        let mut peek = Box::pin($reader.peek(&mut byte));
        assert!(poll_once(&mut peek).is_pending());
        assert_fails(peek);
    };
}

macro_rules! assert_writes_fail {
    ($writer:expr) => {
        assert_fails($writer.write(b"x"));
        assert_fails($writer.write_all(&[0; 100_000]));
        assert_fails($writer.write_owned(vec![0; 100_000]));
        assert_ne!($writer.try_write(b"x").unwrap_err().kind(), ErrorKind::WouldBlock);
        assert!(poll_once($writer.writable()).is_ready());
        assert!(poll_once($writer.flush()).is_ready());
        assert_fails($writer.shutdown());
    };
}

#[test]
fn streams_and_their_halves_fail() {
    let peer = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let open = async || Ok([stream(&peer).await?, stream(&peer).await?, stream(&peer).await?]);
    check(open, |[mut whole, mut borrowed, owned]| {
        assert_reads_fail!(whole);
        assert_writes_fail!(whole);
        assert_fails(copy_bidirectional(&mut whole, &mut borrowed));
        let (mut reader, mut writer) = borrowed.split();
        assert_reads_fail!(reader);
        assert_writes_fail!(writer);
        let (mut reader, mut writer) = owned.into_split();
        assert_reads_fail!(reader);
        assert_writes_fail!(writer);
        whole.abort();
    });
}

#[test]
fn moved_stream_fails() {
    let peer = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = block_on(stream(&peer)).unwrap().unwrap();
    let write = async |mut stream: TcpStream| stream.write_all(b"x").await;
    assert!(
        block_on(async { stream.move_to(cores().last().unwrap(), write).await }).unwrap().unwrap().is_err()
    );
}

#[test]
fn unix_sockets_fail() {
    let (own, peer) = (path("own"), path("peer"));
    let _listener = std::os::unix::net::UnixListener::bind(&peer).unwrap();
    let open = async || Ok((UnixListener::bind(&own).await?, UnixStream::connect(&peer).await?));
    check(open, |(listener, mut stream)| {
        assert_fails(listener.accept());
        assert_reads_fail!(stream);
        assert_writes_fail!(stream);
        std::fs::remove_file(&own).unwrap();
    });
    std::fs::remove_file(peer).unwrap();
}

#[test]
fn listeners_fail() {
    check(async || TcpListener::bind("127.0.0.1:0").await, |listener| assert_fails(listener.accept()));
}

#[test]
fn udp_socket_fails() {
    let open = async || {
        let socket = UdpSocket::bind("127.0.0.1:0").await?;
        socket.connect(socket.local_addr()?).await.map(|()| socket)
    };
    check(open, |socket| {
        let own = socket.local_addr().unwrap();
        assert_fails(socket.send(b"x"));
        assert_fails(socket.send_to(b"x", own));
        assert_fails(socket.recv(&mut [0]));
        assert_fails(socket.recv_from(&mut [0]));
        assert_fails(socket.connect(own));
        assert!(socket.set_ttl(5).is_err() && socket.set_broadcast(true).is_err());
    });
}

#[test]
fn file_fails_and_stays_unchanged() {
    let path = path("file");
    let open = async || {
        fs::write(&path, "old").await?;
        File::options().read(true).write(true).open(&path).await
    };
    check(open, |mut file| {
        assert_fails(file.read(&mut [0]));
        assert_fails(file.write(b"new"));
        assert_fails(file.flush());
        assert_fails(file.shutdown());
        assert_fails(file.seek(SeekFrom::Start(1)));
        assert_fails(file.read_at(&mut [0], 0));
        assert_fails(file.read_exact_at(&mut [0], 0));
        assert_fails(file.read_owned_at(Vec::new(), 1, 0));
        assert_fails(file.write_all_at(b"new", 0));
        assert_fails(file.write_owned_at(b"new".to_vec(), 0));
        assert_fails(file.write_vectored_at([b"new".to_vec()], 0));
        assert_fails(file.read_aligned_at(AlignedBuffer::zeroed(1), 0));
        assert_fails(file.write_aligned_at(AlignedBuffer::zeroed(1), 0));
        assert_fails(file.preallocate(1));
        assert_fails(file.lock());
        assert_fails(file.unlock());
        assert_fails(file.set_len(0));
        assert_fails(file.metadata());
        assert_fails(file.sync_data());
        assert_fails(file.sync_all());
        assert_eq!(std::fs::read(&path).unwrap(), b"old");
    });
    std::fs::remove_file(path).unwrap();
}

#[test]
fn operations_that_were_waiting_fail() {
    let start = async || {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let socket = UdpSocket::bind("127.0.0.1:0").await?;
        let mut waiting: [Pin<Box<dyn Future<Output = io::Result<()>>>>; 2] = [
            Box::pin(async move { listener.accept().await.map(drop) }),
            Box::pin(async move { socket.recv(&mut [0]).await.map(drop) }),
        ];
        assert!(waiting.iter_mut().all(|operation| poll_once(operation).is_pending()));
        Ok(waiting)
    };
    check(start, |waiting| waiting.into_iter().for_each(assert_fails));
}

#[test]
fn unfinished_tasks_are_cancelled() {
    let start = async || Ok([spawn(pending::<()>()), spawn_on(cores().last().unwrap(), pending::<()>)]);
    check(start, |handles| {
        for handle in handles {
            assert!(handle.is_finished());
            handle.abort();
            assert_matches!(poll_once(handle), Poll::Ready(Err(error)) if error.is_cancelled());
        }
    });
}

/// A sleep belongs to no runtime, and uses the timers of the core that polls it.
#[test]
fn sleep_continues_in_another_runtime_and_panics_outside() {
    let start = || {
        let mut hour = Box::pin(sleep(Duration::from_secs(3600)));
        assert!(block_on(async { poll_once(&mut hour) }).unwrap().is_pending());
        hour
    };
    assert!(catch_unwind(AssertUnwindSafe(|| poll_once(start()))).is_err());
    let mut moved = start();
    moved.as_mut().reset(Instant::now() + Duration::from_millis(1));
    block_on(moved).unwrap();
}
