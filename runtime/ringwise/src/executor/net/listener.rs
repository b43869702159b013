//! The listener from which a task accepts streams.

use super::requests::{Backlog, Request, Requests, SharedBacklog};
use super::stream::TcpStream;
use crate::executor::oneshot;
use machine::Address;
use machine::task_sockets::Binding;
use std::{fmt, io};

/// A TCP or Unix listener from [`Core::listen`](crate::app::Core::listen). Connections wait in the kernel's backlog until a task accepts
/// them. Dropping the listener resets those connections, and frees the port.
pub struct TcpListener {
    backlog: SharedBacklog,
    binding: Binding,
    requests: Requests,
}

impl TcpListener {
    pub(in crate::executor) async fn bind(
        at: Address,
        is_tls: bool,
        requests: &Requests,
    ) -> io::Result<Self> {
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

    /// Returns the bound address. If port 0 was requested, it has the assigned port.
    #[must_use]
    pub fn local_address(&self) -> &Address {
        &self.binding.address
    }

    /// Waits for the next connection. Dropping the future loses none. It also waits while the process has no free descriptor.
    ///
    /// A shutdown closes the port, and the future then stays pending; see [`Core::until_shutdown`](crate::app::Core::until_shutdown).
    pub async fn accept(&mut self) -> TcpStream {
        loop {
            // After an error, the runtime delays the next attempt.
            if let Ok(stream) = self.try_accept().await {
                return stream;
            }
        }
    }

    /// Like [`accept`](Self::accept), but returns errors. Several tasks may wait at once.
    pub(crate) async fn try_accept(&self) -> io::Result<TcpStream> {
        loop {
            let next = self.backlog.accepted.borrow_mut().pop_front();
            if let Some(result) = next {
                self.requests.accept_ahead(&self.backlog);
                return Ok(TcpStream::new(result?, &self.requests));
            }
            self.requests.accept(&self.backlog);
            self.backlog.changed.wait().await;
        }
    }
}

impl Drop for TcpListener {
    fn drop(&mut self) {
        self.requests.push(Request::StopListening(self.backlog.clone()));
    }
}

impl fmt::Debug for TcpListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TcpListener").field(self.local_address()).finish()
    }
}
