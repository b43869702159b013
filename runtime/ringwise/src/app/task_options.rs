//! The methods of [`App`] that add tasks other than HTTP handlers.

use super::builder::{App, Listener, Placement, Protocol, factory, factory_with};
use super::error::HttpError;
use super::failures::log_stream_result;
use super::handle::Core;
use crate::executor::net::TcpStream;
use std::io;

impl<S: 'static> App<S> {
    /// Listens at an [address](Self::listen) on every core, and runs `handler` as a task for each connection.
    ///
    /// An error or a panic ends only that task, and is logged unless it means that a peer has disconnected. A shutdown waits for these
    /// tasks until its timeout; see [`until_shutdown`](crate::task::until_shutdown).
    pub fn accept(
        self,
        address: impl ToString,
        handler: impl AsyncFn(TcpStream, Core<S>) -> io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        self.add_stream_handler(&address.to_string(), false, handler)
    }

    /// Like [`accept`](Self::accept), but the handler starts after a TLS handshake. `Runtime::tls` sets the certificate.
    pub fn accept_tls(
        self,
        address: impl ToString,
        handler: impl AsyncFn(TcpStream, Core<S>) -> io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        self.add_stream_handler(&address.to_string(), true, handler)
    }

    /// Limits the memory for the buffers of all streams and accepted HTTP connections, on all cores together. By default, only each single
    /// stream has limits. A blob from [`read_owned`](TcpStream::read_owned), or an unshared one that is passed to
    /// [`write_owned`](TcpStream::write_owned), counts for its stream until it is dropped or the stream is closed.
    ///
    /// Above a quarter of the budget, all connections use smaller buffers. Above all of it, connections fail with `OutOfMemory` and lose
    /// their unread input, starting with those that have held the most bytes for the longest time.
    /// Each core reports its use in steps of 512 KiB.
    pub fn buffer_budget(mut self, bytes: usize) -> Self {
        self.settings.executor.buffer_budget = Some(bytes);
        self
    }

    /// Adds a background task, such as a loop that removes expired entries. Core 0 starts it after the stored data is loaded. In a
    /// cluster, every node runs it; see [`background_on_leader`](Self::background_on_leader).
    ///
    /// If the task fails or panics, the error is logged and the task starts again a second later. If it returns `Ok`,
    /// it does not run again. A shutdown cancels the task at its current `await`.
    pub fn background(
        mut self,
        task: impl AsyncFn(Core<S>) -> Result<(), HttpError> + Send + Sync + 'static,
    ) -> Self {
        self.background.push((Placement::FirstCore, factory(task)));
        self
    }

    /// Like [`background`](Self::background), but every core runs the task.
    pub fn background_on_each_core(
        mut self,
        task: impl AsyncFn(Core<S>) -> Result<(), HttpError> + Send + Sync + 'static,
    ) -> Self {
        self.background.push((Placement::EachCore, factory(task)));
        self
    }

    fn add_stream_handler(
        mut self,
        address: &str,
        is_tls: bool,
        handler: impl AsyncFn(TcpStream, Core<S>) -> io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        let protocol = Protocol::Stream(self.stream_handlers.len());
        self.settings.listeners.extend(Listener::list(address, is_tls, protocol));
        self.stream_handlers.push(factory_with(handler, |handler, (stream, core)| {
            Box::pin(async move { log_stream_result((**handler)(stream, core).await) })
        }));
        self
    }
}
