//! UDP sockets. Errors are compared by their numbers, which determine their kinds.

use super::rt;
use rt::net::UdpSocket;
use rt::time::{sleep, timeout};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

const EACCES: i32 = 13;
const EINVAL: i32 = 22;
const EDESTADDRREQ: i32 = 89;
const EMSGSIZE: i32 = 90;
const EAFNOSUPPORT: i32 = 97;
const EADDRINUSE: i32 = 98;
const ENOTCONN: i32 = 107;
const ECONNREFUSED: i32 = 111;

const MOMENT: Duration = Duration::from_millis(5);

#[track_caller]
fn errno<T: std::fmt::Debug>(result: io::Result<T>) -> i32 {
    result.unwrap_err().raw_os_error().expect("the error has no number")
}

async fn bound() -> (UdpSocket, SocketAddr) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    (socket, address)
}

/// A socket that is connected to itself refuses all others, like a closed port that no other test can take.
async fn refusing() -> (UdpSocket, SocketAddr) {
    let (socket, address) = bound().await;
    socket.connect(address).await.unwrap();
    (socket, address)
}

async fn receive(socket: &UdpSocket) -> (Vec<u8>, SocketAddr) {
    let mut buffer = [0; 8];
    let (length, from) = socket.recv_from(&mut buffer).await.unwrap();
    (buffer[..length].to_vec(), from)
}

async fn cancel_receive(socket: &UdpSocket) {
    timeout(MOMENT, receive(socket)).await.unwrap_err();
}

async fn connect_determines_both_addresses() {
    let (server, address) = bound().await;
    let client = UdpSocket::bind("0.0.0.0:0").await.unwrap();
    client.connect(("127.0.0.1", address.port())).await.unwrap();
    assert_eq!(client.peer_addr().unwrap(), address);
    assert_eq!(client.send(b"ping").await.unwrap(), 4);
    let (bytes, from) = receive(&server).await;
    assert_eq!(from, client.local_addr().unwrap());
    server.send_to(&bytes, from.to_string()).await.unwrap();
    assert_eq!(client.recv(&mut [0; 8]).await.unwrap(), 4);
}

async fn unspecified_destination_means_this_host() {
    let server = UdpSocket::bind("0.0.0.0:0").await.unwrap();
    let (client, address) = bound().await;
    client.connect(server.local_addr().unwrap()).await.unwrap();
    server.send_to(b"", address).await.unwrap();
    assert_eq!(receive(&client).await.1, client.peer_addr().unwrap());
}

async fn unconnected_socket_has_no_peer() {
    let (socket, _) = bound().await;
    assert_eq!([errno(socket.peer_addr()), errno(socket.send(b"x").await)], [ENOTCONN, EDESTADDRREQ]);
}

async fn connected_socket_receives_only_from_its_last_peer() {
    let [(socket, address), (old, old_address), (new, new_address)] =
        [bound().await, bound().await, bound().await];
    socket.connect(old_address).await.unwrap();
    socket.connect(new_address).await.unwrap();
    old.send_to(b"old", address).await.unwrap();
    cancel_receive(&socket).await;
    new.send_to(b"new", address).await.unwrap();
    assert_eq!(receive(&socket).await.0, b"new");
}

async fn refusal_fails_one_receive() {
    let (_server, address) = refusing().await;
    let (client, _) = bound().await;
    client.connect(address).await.unwrap();
    client.send(b"x").await.unwrap();
    assert_eq!(errno(client.recv(&mut [0]).await), ECONNREFUSED);
    cancel_receive(&client).await;
}

async fn refusal_fails_a_send_despite_a_cancelled_receive() {
    let (_server, address) = refusing().await;
    let (client, _) = bound().await;
    client.connect(address).await.unwrap();
    cancel_receive(&client).await;
    client.send(b"x").await.unwrap();
    let error = loop {
        sleep(10 * MOMENT).await;
        if let error @ Err(_) = client.send(b"x").await {
            break error;
        }
    };
    assert_eq!(errno(error), ECONNREFUSED);
    cancel_receive(&client).await;
}

async fn unconnected_socket_ignores_a_refusal() {
    let (_server, address) = refusing().await;
    let (client, _) = bound().await;
    for _ in 0..2 {
        client.send_to(b"x", address).await.unwrap();
        cancel_receive(&client).await;
    }
}

async fn datagrams_are_truncated_or_empty() {
    let (socket, address) = bound().await;
    for length in [65_507, 0, 3] {
        assert_eq!(socket.send_to(&vec![7; length], address).await.unwrap(), length);
        assert_eq!(receive(&socket).await, (vec![7; length.min(8)], address));
    }
}

async fn mistakes_fail_with_their_numbers() {
    let (socket, address) = bound().await;
    assert_eq!(errno(UdpSocket::bind(address).await), EADDRINUSE);
    assert_eq!(errno(socket.send_to(&vec![0; 65_508], address).await), EMSGSIZE);
    assert_eq!(errno(socket.send_to(b"x", "127.0.0.1:0").await), EINVAL);
    assert_eq!(errno(socket.send_to(b"x", ("::1", address.port())).await), EAFNOSUPPORT);
    assert_eq!(errno(socket.connect(("::1", address.port())).await), EAFNOSUPPORT);
}

async fn bind_and_connect_try_each_address() {
    let (_server, taken) = bound().await;
    let socket = UdpSocket::bind(&[taken, SocketAddr::new(taken.ip(), 0)][..]).await.unwrap();
    socket.connect(("localhost", taken.port())).await.unwrap();
    assert_eq!(socket.peer_addr().unwrap(), taken);
}

async fn dropped_socket_frees_its_port() {
    let (socket, address) = bound().await;
    cancel_receive(&socket).await;
    drop(socket);
    // Another test may take the port for a while, or fork a child that briefly shares the socket.
    while UdpSocket::bind(address).await.is_err() {
        sleep(MOMENT).await;
    }
}

async fn broadcast_needs_its_option() {
    let receiver = UdpSocket::bind("0.0.0.0:0").await.unwrap();
    let to = ("127.255.255.255", receiver.local_addr().unwrap().port());
    let (sender, _) = bound().await;
    assert_eq!(errno(sender.send_to(b"refused", to).await), EACCES);
    sender.set_broadcast(true).unwrap();
    assert!(sender.broadcast().unwrap() && !receiver.broadcast().unwrap());
    sender.send_to(b"allowed", to).await.unwrap();
    assert_eq!(receive(&receiver).await.0, b"allowed");
}

async fn ttl_is_validated() {
    let (socket, _) = bound().await;
    socket.set_ttl(7).unwrap();
    assert_eq!([0, 257].map(|ttl| errno(socket.set_ttl(ttl))), [EINVAL; 2]);
    assert_eq!(socket.ttl().unwrap(), 7);
}

probes![
    connect_determines_both_addresses,
    unspecified_destination_means_this_host,
    unconnected_socket_has_no_peer,
    connected_socket_receives_only_from_its_last_peer,
    refusal_fails_one_receive,
    refusal_fails_a_send_despite_a_cancelled_receive,
    unconnected_socket_ignores_a_refusal,
    datagrams_are_truncated_or_empty,
    mistakes_fail_with_their_numbers,
    bind_and_connect_try_each_address,
    dropped_socket_frees_its_port,
    broadcast_needs_its_option,
    ttl_is_validated
];
