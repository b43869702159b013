//! The listener from which a task accepts streams.

use super::connection::register;
use super::requests::{Request, Requests, SharedBacklog};
use super::stream::TcpStream;
use crate::app::oneshot;
use machine::Address;
use std::future::poll_fn;
use std::task::Poll;
use std::{fmt, io};

/// A TCP or Unix listener from [`Core::listen`](crate::app::Core::listen). Dropping it closes the connections that it has not returned.
pub struct TcpListener {
    backlog: SharedBacklog,
    address: Address,
    requests: Requests,
}

impl TcpListener {
    pub(in crate::app) async fn bind(at: Address, is_tls: bool, requests: &Requests) -> io::Result<Self> {
        let (sender, bound) = oneshot::channel();
        let backlog = SharedBacklog::default();
        backlog.borrow_mut().bound = Some(sender);
        let mut listener = Self { backlog: backlog.clone(), address: at.clone(), requests: requests.clone() };
        requests.push(Request::Listen { backlog, at: at.into(), is_tls });
        listener.address = bound.await.map_err(|why| bind_error(&why))?;
        Ok(listener)
    }

    /// Returns the bound address. If port 0 was requested, it has the assigned port.
    #[must_use]
    pub fn local_address(&self) -> &Address {
        &self.address
    }

    /// Waits for the next connection. Dropping the future loses none. While 16,384 connections wait, further ones are reset.
    pub async fn accept(&mut self) -> TcpStream {
        poll_fn(|cx| {
            let mut backlog = self.backlog.borrow_mut();
            match backlog.connections.pop_front() {
                Some(connection) => Poll::Ready(TcpStream::new(connection, &self.requests)),
                None => register(&mut backlog.acceptor, cx.waker()),
            }
        })
        .await
    }
}

/// The runtime reports the failure only as text.
fn bind_error(why: &str) -> io::Error {
    let is_in_use = why.contains("another program listens") || why.contains("in use");
    io::Error::new(if is_in_use { io::ErrorKind::AddrInUse } else { io::ErrorKind::Other }, why)
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        self.requests.push(Request::StopListening(self.backlog.clone()));
    }
}

impl fmt::Debug for TcpListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TcpListener").field(&self.address).finish()
    }
}
