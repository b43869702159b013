//! Reading, writing, closing and the options of TCP streams.

use super::rt::net::{TcpListener, TcpStream};
use super::rt::spawn;
use super::rt::time::{sleep, timeout};
use std::assert_matches;
use std::io::{self, ErrorKind, IoSlice, Read as _};
use std::os::fd::AsFd as _;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};

const PAUSE: Duration = Duration::from_millis(10);
const EINVAL: i32 = 22;
const EPIPE: i32 = 32;
const ECONNRESET: i32 = 104;

async fn pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (client, listener.accept().await.unwrap().0)
}

fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|index| (index % 251) as u8).collect()
}

async fn read_all(mut stream: impl AsyncRead + Unpin) -> Vec<u8> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).await.unwrap();
    bytes
}

fn reset(stream: TcpStream) {
    stream.set_zero_linger().unwrap();
}

async fn write_until_error(stream: &mut TcpStream) -> io::Error {
    for _ in 0..3000 {
        if let Err(error) = stream.write_all(b"more\n").await {
            return error;
        }
        sleep(PAUSE).await;
    }
    panic!("the writes never fail");
}

async fn dropped_stream_fails_the_writes_of_its_peer() {
    let (mut client, mut server) = pair().await;
    server.write_all(b"bye").await.unwrap();
    drop(server);
    client.readable().await.unwrap();
    assert_matches!(write_until_error(&mut client).await.raw_os_error(), Some(EPIPE | ECONNRESET));
    assert_eq!(read_all(client).await, b"bye");
}

async fn dropped_stream_delivers_its_output_to_a_late_reader() {
    let (client, mut server) = pair().await;
    spawn(async move { server.write_all(&pattern(400_000)).await.unwrap() });
    sleep(60 * PAUSE).await;
    assert!(read_all(client).await == pattern(400_000));
}

async fn both_ends_shut_down_before_they_read() {
    let (mut client, mut server) = pair().await;
    for stream in [&mut client, &mut server] {
        stream.write_all(&pattern(250_000)).await.unwrap();
        stream.shutdown().await.unwrap();
    }
    assert!(read_all(client).await == pattern(250_000) && read_all(server).await == pattern(250_000));
}

async fn shutdown_succeeds_after_that_of_the_peer() {
    let (mut client, mut server) = pair().await;
    client.shutdown().await.unwrap();
    assert_eq!(read_all(&mut server).await, b"");
    server.write_all(b"reply").await.unwrap();
    server.shutdown().await.unwrap();
    server.flush().await.unwrap();
    assert_eq!(read_all(client).await, b"reply");
}

async fn write_after_shutdown_is_a_broken_pipe() {
    let (mut client, _server) = pair().await;
    client.shutdown().await.unwrap();
    assert_eq!(client.write(b"late").await.unwrap_err().raw_os_error(), Some(EPIPE));
}

async fn every_flush_of_a_loop_completes() {
    let (mut client, server) = pair().await;
    for chunk in pattern(1000).chunks(10) {
        client.flush().await.unwrap();
        client.write_all(chunk).await.unwrap();
        client.flush().await.unwrap();
    }
    drop(client);
    assert_eq!(read_all(server).await, pattern(1000));
}

async fn reset_follows_the_input_and_fails_writes() {
    let (mut client, mut server) = pair().await;
    server.write_all(b"partial").await.unwrap();
    reset(server);
    let mut bytes = Vec::new();
    assert_eq!(client.read_to_end(&mut bytes).await.unwrap_err().raw_os_error(), Some(ECONNRESET));
    assert_eq!(bytes, b"partial");
    assert!(client.write_all(b"late").await.is_err());
}

async fn reset_wakes_a_blocked_writer() {
    let (mut client, server) = pair().await;
    let block = vec![0; 1 << 20];
    while timeout(PAUSE, client.write_all(&block)).await.is_ok() {}
    let writer = spawn(async move { while client.write_all(&block).await.is_ok() {} });
    sleep(PAUSE).await;
    reset(server);
    writer.await.unwrap();
}

async fn addresses_match_and_outlive_the_connection() {
    let (mut client, server) = pair().await;
    let address = server.peer_addr().unwrap();
    assert!(address.ip().is_loopback());
    assert_eq!(client.peer_addr().unwrap(), server.local_addr().unwrap());
    drop(server);
    client.shutdown().await.unwrap();
    read_all(&mut client).await;
    assert_eq!(client.local_addr().unwrap(), address);
}

async fn peek_keeps_the_input_and_sees_more_arrive() {
    let (mut client, server) = pair().await;
    let mut header = [0; 4];
    client.write_all(b"G").await.unwrap();
    assert_eq!(server.peek(&mut header).await.unwrap(), 1);
    spawn(async move { client.write_all(b"ET /").await.unwrap() });
    while server.peek(&mut header).await.unwrap() < header.len() {}
    assert_eq!(&header, b"GET ");
    assert_eq!(read_all(server).await, b"GET /");
}

async fn borrowed_halves_echo_and_leave_the_stream_open() {
    let (client, mut server) = pair().await;
    spawn(async move {
        let (mut reader, mut writer) = server.split();
        tokio::io::copy(&mut reader, &mut writer).await.unwrap();
        server.write_all(b"!").await.unwrap();
    });
    let (reader, mut writer) = client.into_split();
    spawn(async move { writer.write_all(&pattern(500_000)).await.unwrap() });
    assert!(read_all(reader).await == [&pattern(500_000)[..], b"!"].concat());
}

async fn dropped_read_half_leaves_the_writer_open() {
    let (client, server) = pair().await;
    let (_, mut writer) = client.into_split();
    sleep(PAUSE).await;
    writer.write_all(b"still open").await.unwrap();
    drop(writer);
    assert_eq!(read_all(server).await, b"still open");
}

async fn proxy_passes_both_half_closes() {
    let (mut client, mut front) = pair().await;
    let (mut back, mut server) = pair().await;
    let proxy = spawn(async move { tokio::io::copy_bidirectional(&mut front, &mut back).await.unwrap() });
    client.write_all(b"request").await.unwrap();
    client.shutdown().await.unwrap();
    assert_eq!(read_all(&mut server).await, b"request");
    server.write_all(b"reply").await.unwrap();
    drop(server);
    assert_eq!(read_all(client).await, b"reply");
    assert_eq!(proxy.await.unwrap(), (7, 5));
}

async fn cancelled_read_loses_nothing_and_moves_to_another_task() {
    let (mut client, server) = pair().await;
    let mut lines = BufReader::new(server).lines();
    client.write_all(b"half a ").await.unwrap();
    assert!(timeout(PAUSE, lines.next_line()).await.is_err());
    let line = spawn(async move { lines.next_line().await.unwrap() });
    client.write_all(b"line\n").await.unwrap();
    assert_eq!(line.await.unwrap().unwrap(), "half a line");
}

async fn empty_and_vectored_writes_return_their_lengths() {
    let (mut client, server) = pair().await;
    assert_eq!(client.write(b"").await.unwrap(), 0);
    client.flush().await.unwrap();
    assert_eq!(client.write_vectored(&[&b"a"[..], b"", b"bc"].map(IoSlice::new)).await.unwrap(), 3);
    drop(client);
    assert_eq!(read_all(server).await, b"abc");
}

async fn attempts_succeed_once_the_stream_is_ready() {
    let (client, server) = pair().await;
    assert_eq!(server.try_read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
    client.writable().await.unwrap();
    assert_eq!(client.try_write(b"!").unwrap(), 1);
    server.readable().await.unwrap();
    assert_eq!(server.try_read(&mut [0; 2]).unwrap(), 1);
}

async fn options_are_checked_and_kept() {
    let (client, _server) = pair().await;
    for nodelay in [false, true] {
        client.set_nodelay(nodelay).unwrap();
        assert_eq!(client.nodelay().unwrap(), nodelay);
    }
    client.set_ttl(7).unwrap();
    assert_eq!(client.set_ttl(256).unwrap_err().raw_os_error(), Some(EINVAL));
    assert_eq!(client.ttl().unwrap(), 7);
    assert_eq!(client.linger().unwrap(), None);
}

/// Returns a stream and a blocking peer. While the probe uses that peer, the runtime can do nothing.
async fn blocking_pair() -> (TcpStream, std::net::TcpStream) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (peer, _) = listener.accept().unwrap();
    peer.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    (stream, peer)
}

async fn flush_and_shutdown_leave_the_output_with_the_kernel() {
    let (mut stream, mut peer) = blocking_pair().await;
    stream.write_all(&pattern(300_000)).await.unwrap();
    stream.flush().await.unwrap();
    peer.read_exact(&mut vec![0; 300_000]).unwrap();
    stream.write_all(b"last").await.unwrap();
    stream.shutdown().await.unwrap();
    assert_eq!(io::read_to_string(peer).unwrap(), "last");
}

async fn failed_write_is_reported_and_keeps_the_last_input() {
    let (mut stream, mut peer) = blocking_pair().await;
    stream.write_all(b"unread").await.unwrap();
    stream.flush().await.unwrap();
    peer.peek(&mut [0]).unwrap();
    io::Write::write_all(&mut peer, b"413").unwrap();
    drop(peer);
    let duplicate = std::net::TcpStream::from(stream.as_fd().try_clone_to_owned().unwrap());
    while duplicate.peer_addr().is_ok() {
        std::thread::yield_now();
    }
    let result = stream.write_all(b"more").await.and(stream.flush().await);
    assert_eq!(result.unwrap_err().raw_os_error(), Some(ECONNRESET));
    let mut status = [0; 3];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"413");
}

probes![
    dropped_stream_fails_the_writes_of_its_peer,
    dropped_stream_delivers_its_output_to_a_late_reader,
    both_ends_shut_down_before_they_read,
    shutdown_succeeds_after_that_of_the_peer,
    write_after_shutdown_is_a_broken_pipe,
    every_flush_of_a_loop_completes,
    reset_follows_the_input_and_fails_writes,
    reset_wakes_a_blocked_writer,
    addresses_match_and_outlive_the_connection,
    peek_keeps_the_input_and_sees_more_arrive,
    borrowed_halves_echo_and_leave_the_stream_open,
    dropped_read_half_leaves_the_writer_open,
    proxy_passes_both_half_closes,
    cancelled_read_loses_nothing_and_moves_to_another_task,
    empty_and_vectored_writes_return_their_lengths,
    attempts_succeed_once_the_stream_is_ready,
    options_are_checked_and_kept
];
real_probes![
    flush_and_shutdown_leave_the_output_with_the_kernel,
    failed_write_is_reported_and_keeps_the_last_input
];
