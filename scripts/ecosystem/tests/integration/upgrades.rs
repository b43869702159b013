//! The stream that a handler gets after an upgrade.

use crate::serve::start;
use axum::routing::{MethodRouter, get};
use axum::{extract::Request, http::StatusCode};
use futures_util::FutureExt;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use ringwise::app::{App, AppService};
use ringwise::{NodeId, Runtime, sim, sleep, spawn_blocking, timeout};
use std::io::{ErrorKind, Read, Write, read_to_string};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::sync::{Mutex, mpsc};

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: raw\r\n\r\n";
const PAUSE: Duration = Duration::from_millis(100);

fn upgrading_route() -> (MethodRouter, mpsc::UnboundedReceiver<OnUpgrade>) {
    let (sender, upgrades) = mpsc::unbounded_channel();
    let route = get(|request: Request| async move {
        sender.send(hyper::upgrade::on(request)).unwrap();
        StatusCode::SWITCHING_PROTOCOLS
    });
    (route, upgrades)
}

/// Returns both ends of an upgraded connection. The client has not read the head of the response.
async fn upgraded() -> (TcpStream, TokioIo<Upgraded>) {
    let (route, mut upgrades) = upgrading_route();
    let mut client = TcpStream::connect(start(route).await).unwrap();
    client.write_all(REQUEST).unwrap();
    (client, TokioIo::new(upgrades.recv().await.unwrap().await.unwrap()))
}

/// Writes until the stream blocks. Returns the number of bytes that it has accepted.
async fn fill(server: &mut TokioIo<Upgraded>) -> usize {
    let mut written = 0;
    while let Ok(count) = timeout(PAUSE, server.write(&[b'x'; 50_000])).await {
        written += count.unwrap();
    }
    written
}

/// Returns whether the kernel lists the client as established, with an empty send queue.
fn has_delivered_all(client: &TcpStream) -> bool {
    let [local, peer] = [client.local_addr(), client.peer_addr()].map(|address| address.unwrap().port());
    let host = u32::from_ne_bytes([127, 0, 0, 1]);
    let row = format!("{host:08X}:{local:04X} {host:08X}:{peer:04X} 01 00000000:");
    std::fs::read_to_string("/proc/net/tcp").unwrap().contains(&row)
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
        (fill(&mut server).await, std::thread::spawn(|| after_head(client).len()))
    });
    let (written, reader) = ended.unwrap();
    assert_eq!(reader.join().unwrap(), written);
}

#[test]
fn dropped_stream_is_closed_although_the_client_does_not_read() {
    let runtime = Runtime::new(App::new()).with(|settings| settings.limits.flush = PAUSE);
    let ended = runtime.block_on(async {
        let (mut client, mut server) = upgraded().await;
        // The runtime gives a client time to read the bytes that its kernel has received.
        TcpSocket::from_std_stream(client.try_clone().unwrap()).set_recv_buffer_size(4096).unwrap();
        fill(&mut server).await;
        drop(server);
        while client.write(&[0]).is_ok() {
            sleep(PAUSE).await;
        }
    });
    ended.unwrap();
}

#[ringwise::test]
async fn input_can_be_read_after_a_write_has_failed() {
    const BYTES: usize = 100_000;
    let (mut client, mut server) = upgraded().await;
    let client = spawn_blocking(move || client.write_all(&[7; BYTES]).map(|()| client)).await.unwrap();
    // The reset would discard any bytes that have not left the client.
    while !has_delivered_all(client.as_ref().unwrap()) {
        sleep(PAUSE).await;
    }
    drop(client.unwrap());
    while server.write_all(b"reply").await.is_ok() {
        sleep(PAUSE).await;
    }
    server.read_exact(&mut vec![0; BYTES]).await.unwrap();
}

#[test]
fn main_can_write_to_all_cores_at_the_end_of_a_shutdown() {
    let app = App::new().main(async |_| {
        let (route, mut upgrades) = upgrading_route();
        ringwise::axum::serve("0.0.0.0:80", route).await?;
        sleep(PAUSE).await;
        while let Ok(upgrade) = upgrades.try_recv() {
            TokioIo::new(upgrade.await?).write_all(b"last").await?;
        }
        Ok(())
    });
    sim::seeds(10).cores(3).run(app, |sim: &mut sim::Simulation<AppService>| {
        sim.run_for(PAUSE);
        let clients = sim.clients(6);
        clients.iter().for_each(|client| sim.send(*client, REQUEST));
        sim.run_for(PAUSE);
        sim.drain(NodeId(0));
        for client in clients {
            sim.run_until(|sim| sim.is_closed(client));
            assert_eq!(after_head(sim.received(client)), "last");
        }
    });
}
