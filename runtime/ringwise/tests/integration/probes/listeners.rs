//! Binding, accepting and connecting.

use super::rt::net::{TcpListener, TcpStream, UnixStream, lookup_host};
use super::rt::spawn;
use super::rt::time::{sleep, timeout};
use std::fmt::Debug;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const PAUSE: Duration = Duration::from_millis(10);

/// Listens at an address that no other test can take after it has been freed.
async fn listen() -> (TcpListener, SocketAddr) {
    static NEXT_PORT: AtomicU16 = AtomicU16::new(4800);
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let address =
        SocketAddr::from(([127, high | 0x80, middle, low], NEXT_PORT.fetch_add(1, Ordering::Relaxed)));
    (TcpListener::bind(address).await.unwrap(), address)
}

#[track_caller]
fn assert_os_error(result: io::Result<impl Debug>, kind: ErrorKind) {
    let error = result.unwrap_err();
    assert!(error.kind() == kind && error.raw_os_error().is_some(), "{error:?}");
}

async fn port_zero_gives_different_ports() {
    let one = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
    assert_ne!(one.local_addr().unwrap(), other.local_addr().unwrap());
}

async fn second_bind_fails_and_leaves_the_first_open() {
    let (listener, address) = listen().await;
    assert_os_error(TcpListener::bind(address).await, ErrorKind::AddrInUse);
    assert_os_error(TcpListener::bind(("0.0.0.0", address.port())).await, ErrorKind::AddrInUse);
    let client = TcpStream::connect(address).await.unwrap();
    assert_eq!(listener.accept().await.unwrap().1, client.local_addr().unwrap());
}

async fn foreign_address_cannot_be_bound() {
    assert_os_error(TcpListener::bind("192.0.2.1:0").await, ErrorKind::AddrNotAvailable);
}

async fn dropped_listener_refuses_at_once() {
    let (listener, address) = listen().await;
    assert!(timeout(PAUSE, listener.accept()).await.is_err());
    drop(listener);
    assert_os_error(TcpStream::connect(address).await, ErrorKind::ConnectionRefused);
}

async fn dropped_listener_resets_only_its_backlog() {
    let (listener, address) = listen().await;
    let mut client = TcpStream::connect(address).await.unwrap();
    let (mut server, _) = listener.accept().await.unwrap();
    let mut waiting = TcpStream::connect(address).await.unwrap();
    drop(listener);
    assert_os_error(waiting.read_u8().await, ErrorKind::ConnectionReset);
    client.write_u8(7).await.unwrap();
    assert_eq!(server.read_u8().await.unwrap(), 7);
}

async fn port_can_be_bound_again_at_once() {
    let (mut listener, address) = listen().await;
    for _ in 0..3 {
        assert!(timeout(PAUSE, listener.accept()).await.is_err());
        drop(listener);
        listener = TcpListener::bind(address).await.unwrap();
        let client = TcpStream::connect(address).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1, client.local_addr().unwrap());
    }
}

async fn aborted_server_and_cancelled_bind_free_the_port() {
    let (listener, address) = listen().await;
    let server = spawn(async move { listener.accept().await.map(drop) });
    sleep(PAUSE).await;
    server.abort();
    assert!(server.await.is_err());
    poll_fn(|cx| Poll::Ready(pin!(TcpListener::bind(address)).poll(cx).is_ready())).await;
    let listener = TcpListener::bind(address).await.unwrap();
    let client = TcpStream::connect(address).await.unwrap();
    assert_eq!(listener.accept().await.unwrap().1, client.local_addr().unwrap());
}

async fn backlog_keeps_the_order_and_the_input_of_closed_clients() {
    let (listener, address) = listen().await;
    assert!(timeout(PAUSE, listener.accept()).await.is_err());
    for number in 0..40 {
        TcpStream::connect(address).await.unwrap().write_u8(number).await.unwrap();
    }
    for number in 0..40 {
        assert_eq!(listener.accept().await.unwrap().0.read_u8().await.unwrap(), number);
    }
}

async fn client_that_resets_in_the_backlog_is_accepted() {
    let (listener, address) = listen().await;
    let client = TcpStream::connect(address).await.unwrap();
    let client_address = client.local_addr().unwrap();
    client.set_zero_linger().unwrap();
    drop(client);
    sleep(PAUSE).await;
    let (mut server, from) = listener.accept().await.unwrap();
    assert_eq!(from, client_address);
    assert_os_error(server.read_u8().await, ErrorKind::ConnectionReset);
}

#[allow(clippy::arc_with_non_send_sync, reason = "the tasks of tokio must be `Send`")]
async fn several_tasks_accept_from_one_listener() {
    let (listener, address) = listen().await;
    for listener in std::iter::repeat_n(Arc::new(listener), 3) {
        spawn(async move { listener.accept().await.unwrap().0.write_u8(7).await.unwrap() });
    }
    for _ in 0..3 {
        assert_eq!(TcpStream::connect(address).await.unwrap().read_u8().await.unwrap(), 7);
    }
}

async fn busy_tasks_do_not_run_between_all_accepts() {
    const CLIENTS: usize = 40;
    const TASKS: usize = 500;
    let (listener, address) = listen().await;
    for _ in 0..CLIENTS {
        TcpStream::connect(address).await.unwrap();
    }
    let polls = Arc::new(AtomicUsize::new(0));
    for polls in std::iter::repeat_n(Arc::downgrade(&polls), TASKS) {
        spawn(async move {
            while polls.upgrade().map(|polls| polls.fetch_add(1, Ordering::Relaxed)).is_some() {
                super::rt::task::yield_now().await;
            }
        });
    }
    for _ in 0..CLIENTS {
        listener.accept().await.unwrap();
    }
    let passes = polls.load(Ordering::Relaxed) / TASKS;
    assert!(passes < CLIENTS / 2, "{passes}");
}

async fn all_forms_of_an_address_connect() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (_, closed) = listen().await;
    let name = format!("localhost:{}", address.port());
    assert!(lookup_host(&name).await.unwrap().any(|found| found == address));
    for client in [
        TcpStream::connect(name).await,
        TcpStream::connect(("127.0.0.1", address.port())).await,
        TcpStream::connect((address.ip(), address.port())).await,
        TcpStream::connect(&[closed, address][..]).await,
    ] {
        assert_eq!(client.unwrap().peer_addr().unwrap(), address);
    }
}

async fn malformed_address_is_invalid_input() {
    for address in ["", "127.0.0.1", "127.0.0.1:65536", "unix:/socket"] {
        assert_eq!(TcpListener::bind(address).await.unwrap_err().kind(), ErrorKind::InvalidInput);
        assert_eq!(TcpStream::connect(address).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}

async fn ipv6_client_has_an_ipv6_address() {
    let listener = TcpListener::bind("[::1]:0").await.unwrap();
    let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    assert_eq!(listener.accept().await.unwrap().1.ip().to_string(), "::1");
}

async fn missing_socket_file_is_not_found() {
    let path = std::env::temp_dir().join(format!("ringwise-missing-{}.sock", std::process::id()));
    assert_os_error(UnixStream::connect(path).await, ErrorKind::NotFound);
}

async fn port_passes_to_other_code_without_an_await() {
    let (listener, address) = listen().await;
    assert!(timeout(PAUSE, listener.accept()).await.is_err());
    drop(listener);
    let _other = std::net::TcpListener::bind(address).unwrap();
    assert_os_error(TcpListener::bind(address).await, ErrorKind::AddrInUse);
}

async fn connections_stay_in_the_kernel_until_they_are_accepted() {
    let (listener, address) = listen().await;
    assert!(timeout(PAUSE, listener.accept()).await.is_err());
    for _ in 0..5 {
        TcpStream::connect(address).await.unwrap();
    }
    listener.accept().await.unwrap();
    sleep(PAUSE).await;
    // The receive queue of a listening socket is its backlog.
    let SocketAddr::V4(address) = address else { unreachable!() };
    let row = format!(
        "{:08X}:{:04X} 00000000:0000 0A 00000000:00000004",
        u32::from_ne_bytes(address.ip().octets()),
        address.port()
    );
    // A read of the table can miss a row while other sockets open and close.
    assert!((0..10).any(|_| std::fs::read_to_string("/proc/net/tcp").unwrap().contains(&row)));
}

probes![
    port_zero_gives_different_ports,
    second_bind_fails_and_leaves_the_first_open,
    foreign_address_cannot_be_bound,
    dropped_listener_refuses_at_once,
    dropped_listener_resets_only_its_backlog,
    port_can_be_bound_again_at_once,
    aborted_server_and_cancelled_bind_free_the_port,
    backlog_keeps_the_order_and_the_input_of_closed_clients,
    client_that_resets_in_the_backlog_is_accepted,
    several_tasks_accept_from_one_listener,
    busy_tasks_do_not_run_between_all_accepts,
    all_forms_of_an_address_connect,
    malformed_address_is_invalid_input,
    ipv6_client_has_an_ipv6_address,
    missing_socket_file_is_not_found
];
real_probes![
    port_passes_to_other_code_without_an_await,
    connections_stay_in_the_kernel_until_they_are_accepted
];
