//! The arguments and the lifetime of `ringwise::axum::serve`, on real and on simulated cores.

use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request};
use axum::response::{IntoResponse, Response};
use axum::{Router, ServiceExt, routing::get};
use futures_util::{FutureExt, future::join_all};
use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use ringwise::app::{App, Core};
use ringwise::axum::{Application, serve};
use ringwise::net::{TcpListener, TcpStream};
use ringwise::{Runtime, task};
use std::collections::BTreeSet;
use std::future::{Ready, pending, ready};
use std::io::{ErrorKind, Write, read_to_string};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::sync::{Barrier, oneshot};

const CORES: u16 = 3;

pub async fn bind() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Listens on a loopback host that no other process uses, so that the address stays free after the listener has closed.
async fn bind_own_host(port: u16) -> (TcpListener, SocketAddr) {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    let address = SocketAddr::from(([127, high | 0x80, middle, low], port));
    (TcpListener::bind(address).await.unwrap(), address)
}

pub async fn start(application: impl Application) -> SocketAddr {
    let (listener, address) = bind().await;
    ringwise::spawn(serve(listener, application).into_future());
    address
}

async fn request(address: SocketAddr) -> TcpStream {
    let mut client = TcpStream::connect(address).await.unwrap();
    client.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
    client
}

/// Returns `None` if the connection ends without a response.
async fn body(mut client: TcpStream) -> Option<String> {
    let mut response = String::new();
    client.read_to_string(&mut response).await.ok()?;
    Some(response.split_once("\r\n\r\n")?.1.to_owned())
}

async fn until_refused(address: SocketAddr) {
    while !TcpStream::connect(address).await.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    {
        ringwise::sleep(Duration::from_millis(1)).await;
    }
}

async fn every_core_serves() {
    let address = start(get(async || Core::current().shard().core.0.to_string())).await;
    let mut cores = BTreeSet::new();
    while cores.len() < CORES.into() {
        // The simulator prefers the core with the fewest connections, which include those of the clients.
        for core in task::cores() {
            let clients = move || join_all((0..CORES).map(move |_| request(address).then(body)));
            cores.extend(task::spawn_on(core, clients).await.unwrap().into_iter().map(Option::unwrap));
        }
    }
}

async fn connect_info_is_the_address_of_the_client() {
    let router = Router::new().route("/", get(async |client: ConnectInfo<SocketAddr>| client.to_string()));
    let client = request(start(router.into_make_service_with_connect_info::<SocketAddr>()).await).await;
    assert_eq!(client.local_addr().unwrap().to_string(), body(client).await.unwrap());
}

async fn address_in_use_is_an_error() {
    let (_listener, address) = bind().await;
    assert_eq!(serve(address, Router::new()).await.unwrap_err().kind(), ErrorKind::AddrInUse);
}

async fn graceful_shutdown_stops_accepting_and_waits_for_a_request() {
    let (listener, address) = bind_own_host(4711).await;
    let step = Arc::new(Barrier::new(2));
    let handler_step = step.clone();
    let route = get(|| async move {
        handler_step.wait().await;
        handler_step.wait().await;
        "done"
    });
    let (stop, stopped) = oneshot::channel();
    let server = serve(listener, route).with_graceful_shutdown(async { stopped.await.unwrap() });
    let server = ringwise::spawn(server.into_future());
    let client = request(address).await;
    step.wait().await;
    stop.send(()).unwrap();
    until_refused(address).await;
    assert!(!server.is_finished());
    step.wait().await;
    server.await.unwrap().unwrap();
    TcpListener::bind(address).await.unwrap();
    assert_eq!(body(client).await.unwrap(), "done");
}

async fn dropping_the_server_closes_listeners_and_connections() {
    let (listener, address) = bind_own_host(4712).await;
    let step = Arc::new(Barrier::new(2));
    let handler_step = step.clone();
    let route = get(|| async move {
        handler_step.wait().await;
        pending::<()>().await;
    });
    let server = ringwise::spawn(serve(listener, route).into_future());
    let client = request(address).await;
    step.wait().await;
    server.abort();
    assert_eq!(body(client).await, None);
    until_refused(address).await;
}

async fn requests_of_http2_run_concurrently() {
    #[derive(Clone)]
    struct Spawn;

    impl<F: Future + 'static> hyper::rt::Executor<F> for Spawn {
        fn execute(&self, task: F) {
            ringwise::spawn(task);
        }
    }

    let both = Arc::new(Barrier::new(2));
    let address = start(get(|body: String| async move {
        both.wait().await;
        body
    }));
    let stream = TcpStream::connect(address.await).await.unwrap();
    let (mut sender, connection) = http2::handshake(Spawn, TokioIo::new(stream)).await.unwrap();
    ringwise::spawn(connection);
    let send =
        |text| (text, sender.send_request(Request::get("http://site/").body(Body::from(text)).unwrap()));
    for (text, response) in ["one", "two"].map(send) {
        assert_eq!(to_bytes(Body::new(response.await.unwrap().into_body()), 3).await.unwrap(), text);
    }
}

async fn service_is_called_only_when_it_is_ready() {
    /// Becomes ready at its third poll, and responds with the number of polls.
    #[derive(Clone)]
    struct Slow(u8);

    impl tower_service::Service<Request> for Slow {
        type Response = Response;
        type Error = !;
        type Future = Ready<Result<Response, !>>;

        fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), !>> {
            self.0 += 1;
            cx.waker().wake_by_ref();
            if self.0 < 3 { Poll::Pending } else { Poll::Ready(Ok(())) }
        }

        fn call(&mut self, _: Request) -> Self::Future {
            ready(Ok(self.0.to_string().into_response()))
        }
    }

    let address = start(Slow(0).into_make_service()).await;
    assert_eq!(body(request(address).await).await.unwrap(), "3");
}

#[test]
fn shutdown_serves_the_clients_in_the_backlog() {
    // With a background task, the end of the main future begins a shutdown without cancelling the server.
    let app = App::new().background(async |_| pending().await);
    let clients = Runtime::new(app).block_on(async {
        let address = start(get(async || "served")).await;
        body(request(address).await).await.unwrap();
        [(); 100].map(|()| {
            let mut client = std::net::TcpStream::connect(address).unwrap();
            client.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
            client
        })
    });
    for client in clients.unwrap() {
        assert!(read_to_string(client).unwrap().ends_with("served"));
    }
}

#[ringwise::test(cores = CORES)]
async fn unspecified_address_of_ipv6_also_serves_ipv4() {
    // This socket keeps the kernel from assigning its port again, for both versions. It does not listen, so the server can bind.
    let holder = tokio::net::TcpSocket::new_v6().unwrap();
    holder.set_reuseaddr(true).unwrap();
    holder.bind(SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0))).unwrap();
    let address = holder.local_addr().unwrap();
    ringwise::spawn(serve(TcpListener::bind(address).await.unwrap(), get(async || "served")).into_future());
    for ip in [Ipv6Addr::LOCALHOST.into(), Ipv4Addr::LOCALHOST.into()] {
        assert_eq!(body(request(SocketAddr::new(ip, address.port())).await).await.unwrap(), "served");
    }
}

macro_rules! real_and_simulated {
    ($($test:ident,)*) => {$(
        mod $test {
            #[ringwise::test(cores = super::CORES)]
            async fn real() {
                super::$test().await;
            }

            #[ringwise::test(seeds = 10, cores = super::CORES)]
            async fn simulated() {
                super::$test().await;
            }
        }
    )*};
}

real_and_simulated![
    every_core_serves,
    connect_info_is_the_address_of_the_client,
    address_in_use_is_an_error,
    graceful_shutdown_stops_accepting_and_waits_for_a_request,
    dropping_the_server_closes_listeners_and_connections,
    requests_of_http2_run_concurrently,
    service_is_called_only_when_it_is_ready,
];
