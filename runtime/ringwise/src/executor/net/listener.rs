//! The listener from which a task accepts streams.

use super::requests::{Backlog, Request, Requests, SharedBacklog};
use super::stream::TcpStream;
use crate::executor::{oneshot, runtime_ended};
use machine::Address;
use machine::task_sockets::Binding;
use std::{fmt, io};

/// A TCP listener of one core. Connections wait in the kernel's backlog until a task accepts them. Dropping the listener resets those
/// connections, and frees the port.
pub struct TcpListener {
    backlog: SharedBacklog,
    binding: Binding,
    requests: Requests,
}

impl TcpListener {
    pub(crate) async fn bind_once(at: Address, is_tls: bool, requests: &Requests) -> io::Result<Self> {
        let (sender, bound) = oneshot::channel();
        let backlog =
            SharedBacklog::new(Backlog { is_tls, bound: Some(sender).into(), ..Backlog::default() });
        // The listener exists from the start, so that a cancelled bind closes its socket.
        let binding = Binding { address: at.clone(), guard: None };
        let mut listener = Self { backlog: backlog.clone(), binding, requests: requests.clone() };
        requests.push(Request::Listen { backlog, at: at.into() });
        listener.binding = bound.await?;
        requests.accept_ahead(&listener.backlog);
        Ok(listener)
    }

    pub(crate) fn address(&self) -> &Address {
        &self.binding.address
    }

    fn has_outlived_runtime(&self) -> bool {
        self.backlog.changed.is_raised()
    }

    /// Waits for the next connection. Several tasks may wait at once.
    pub(crate) async fn next_stream(&self) -> io::Result<TcpStream> {
        while !self.has_outlived_runtime() {
            let next = self.backlog.accepted.borrow_mut().pop_front();
            if let Some(result) = next {
                self.requests.accept_ahead(&self.backlog);
                return Ok(TcpStream::new(result?, &self.requests));
            }
            self.requests.accept(&self.backlog);
            self.backlog.changed.wait().await;
        }
        Err(runtime_ended())
    }
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        self.requests.push(Request::StopListening(self.backlog.clone()));
    }
}

impl fmt::Debug for TcpListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TcpListener").field(self.address()).finish()
    }
}
