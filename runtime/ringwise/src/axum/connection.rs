//! Runs hyper on one connection.

use super::application::Routes;
use super::task_group::TaskGroup;
use super::timer::CoreTimer;
use super::transport;
use crate::executor::LocalCore;
use crate::net::TcpStream;
use axum::body::Body;
use axum::extract::Request;
use futures_util::future::Either;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto;
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// A shutdown waits for the first request until a connection is this old, because clients do not retry on a new connection.
const FIRST_REQUEST_GRACE: Duration = Duration::from_secs(1);

/// The settings of HTTP/1 and HTTP/2 for the connections of one core.
pub(super) struct Protocols {
    builder: auto::Builder<TaskGroup>,
    tasks: TaskGroup,
    head_timeout: Duration,
}

impl Protocols {
    pub(super) fn new(tasks: TaskGroup, head_timeout: Duration) -> Self {
        // hyper takes the date from the system clock, which would make a simulation irreproducible.
        let has_date = !LocalCore::current().is_simulated;
        let mut builder = auto::Builder::new(tasks.clone());
        builder.http1().auto_date_header(has_date).timer(CoreTimer).header_read_timeout(head_timeout);
        builder.http2().auto_date_header(has_date).enable_connect_protocol();
        Self { builder, tasks, head_timeout }
    }

    pub(super) fn spawn(self: &Rc<Self>, stream: TcpStream, routes: impl Routes) {
        self.tasks.spawn(self.clone().serve(stream, routes));
    }

    async fn serve(self: Rc<Self>, stream: TcpStream, routes: impl Routes) {
        // hyper has no timeout while it detects the protocol, and none for HTTP/2.
        let first_head = RefCell::new(Some(Box::pin(crate::sleep(self.head_timeout))));
        let routes = RefCell::new(routes);
        let service = service_fn(|request: Request<Incoming>| {
            first_head.take();
            call(&mut *routes.borrow_mut(), request.map(Body::new))
        });
        let (socket, transport) = transport::new(stream);
        let result = {
            let mut connection =
                pin!(self.builder.serve_connection_with_upgrades(TokioIo::new(transport), service));
            let mut grace = pin!(crate::sleep(FIRST_REQUEST_GRACE));
            let mut is_closing = false;
            poll_fn(|cx| {
                let mut poll = socket.lend(|| connection.as_mut().poll(cx));
                // The first poll has started any request that had already arrived.
                if poll.is_pending()
                    && !is_closing
                    && self.tasks.is_draining()
                    && (first_head.borrow().is_none() || grace.as_mut().poll(cx).is_ready())
                {
                    is_closing = true;
                    connection.as_mut().graceful_shutdown();
                    poll = socket.lend(|| connection.as_mut().poll(cx));
                }
                match (poll, &mut *first_head.borrow_mut()) {
                    (Poll::Pending, Some(timer)) => {
                        Pin::new(timer).poll(cx).map(|()| Err("no request has arrived".into()))
                    }
                    (poll, _) => poll,
                }
            })
            .await
        };
        match result {
            Ok(()) => socket.spawn_relay(),
            Err(error) => log::debug!("a connection has failed: {error}"),
        }
    }
}

/// Starts a request. The routes are cloned only if they are not ready, because all cores share their reference count.
fn call<R: Routes>(
    routes: &mut R,
    request: Request,
) -> impl Future<Output = Result<R::Response, R::Error>> + use<R> {
    if routes.poll_ready(&mut Context::from_waker(Waker::noop())).is_ready() {
        return Either::Left(routes.call(request));
    }
    // The request takes the instance that was polled, which may hold a place in a queue.
    let mut waiting = std::mem::replace(routes, routes.clone());
    Either::Right(Box::pin(async move {
        poll_fn(|cx| waiting.poll_ready(cx)).await?;
        waiting.call(request).await
    }))
}
