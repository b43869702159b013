//! The stream that a handler gets after an upgrade.

use crate::serve::start;
use axum::{extract::Request, http::StatusCode, routing::get};
use futures_util::FutureExt;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use ringwise::spawn_blocking;
use std::io::{ErrorKind, Read, Write, read_to_string};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Mutex, mpsc};

/// Returns both ends of an upgraded connection. The client has not read the head of the response.
async fn upgraded() -> (TcpStream, TokioIo<Upgraded>) {
    let (sender, mut upgrades) = mpsc::unbounded_channel();
    let address = start(get(|request: Request| async move {
        sender.send(hyper::upgrade::on(request)).unwrap();
        StatusCode::SWITCHING_PROTOCOLS
    }));
    let mut client = TcpStream::connect(address.await).unwrap();
    client.write_all(b"GET / HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: raw\r\n\r\n").unwrap();
    (client, TokioIo::new(upgrades.recv().await.unwrap().await.unwrap()))
}

fn after_head(client: impl Read) -> String {
    read_to_string(client).unwrap().split_once("\r\n\r\n").unwrap().1.to_owned()
}

#[ringwise::test]
async fn handler_can_write_after_the_client_has_shut_down() {
    let (client, mut server) = upgraded().await;
    client.shutdown(Shutdown::Write).unwrap();
    tokio::spawn(async move {
        assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
        server.write_all(b"late").await.unwrap();
    });
    assert_eq!(spawn_blocking(|| after_head(client)).await.unwrap(), "late");
}

#[ringwise::test]
async fn handler_can_read_after_it_has_shut_down() {
    let (mut client, mut server) = upgraded().await;
    server.shutdown().await.unwrap();
    spawn_blocking(move || {
        assert_eq!(after_head(&client), "");
        client.write_all(&[7]).unwrap();
    });
    assert_eq!(server.read_u8().await.unwrap(), 7);
}

#[ringwise::test]
async fn reset_is_not_the_end_of_the_input() {
    let (client, mut server) = upgraded().await;
    // Closing a socket that has unread input resets the connection.
    spawn_blocking(move || client.peek(&mut [0]));
    assert_eq!(server.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
}

#[ringwise::test]
async fn handler_of_another_connection_writes_to_the_upgraded_one() {
    let (first, server) = upgraded().await;
    let server = Arc::new(Mutex::new(Some(server)));
    let address = start(get(|| async move {
        server.lock().await.take().unwrap().write_all(b"first").await.unwrap();
        "second"
    }));
    let mut second = TcpStream::connect(address.await).unwrap();
    second.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    assert_eq!(spawn_blocking(|| [first, second].map(after_head)).await.unwrap(), ["first", "second"]);
}

#[test]
fn last_write_of_the_program_is_delivered() {
    let client = ringwise::block_on(async {
        let (client, mut server) = upgraded().await;
        server.write_all(b"last").now_or_never().unwrap().unwrap();
        client
    });
    assert_eq!(after_head(client.unwrap()), "last");
}

#[test]
fn output_for_a_slow_reader_is_delivered_at_the_end_of_the_program() {
    let ended = ringwise::block_on(async {
        let (client, mut server) = upgraded().await;
        let mut written = 0;
        while let Ok(count) =
            ringwise::timeout(Duration::from_millis(100), server.write(&[b'x'; 50_000])).await
        {
            written += count.unwrap();
        }
        (written, std::thread::spawn(|| after_head(client).len()))
    });
    let (written, reader) = ended.unwrap();
    assert_eq!(reader.join().unwrap(), written);
}
