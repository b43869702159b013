//! Serves an axum application on every core. The [guide](crate::guide::axum) explains what runs where.
//!
//! Each core accepts its own connections, and runs hyper and the handlers for them. Only the start and the end of a server involve
//! other cores.

mod application;
mod connection;
mod task_group;
mod timer;
mod transport;
mod worker;

pub use application::Application;

use crate::executor::LocalCore;
use crate::net::{TcpListener, ToSocketAddrs};
use crate::signal;
use std::future::pending;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::time::Duration;
use std::{fmt, io};
use worker::Workers;

/// Must exceed the 60 s for which load balancers commonly keep idle connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(75);

type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Serves a router on every core, with HTTP/1, HTTP/2 and upgrades. `listener` is an address or a [`TcpListener`].
/// At `[::]`, the server also binds `0.0.0.0`, and logs a warning if that fails.
///
/// On SIGTERM or Ctrl-C, or when the runtime shuts down for another reason, the server stops accepting, closes its idle connections,
/// lets its requests finish, and returns `Ok`. Responses that are unfinished shortly before the
/// [shutdown timeout](crate::Runtime::shutdown_timeout) are cut off. Dropping the future stops the server without waiting for requests.
///
/// As with `axum::serve`, an upgraded connection belongs to its handler. The server neither waits for it nor closes it.
///
/// # Errors
/// The future fails if the address cannot be bound. An error or a panic within a connection affects only that connection.
pub fn serve<'a, A: Application>(listener: impl IntoListener + 'a, application: A) -> Serve<'a, A> {
    Serve {
        listener: Box::pin(listener.into_listener()),
        application,
        signal: Box::pin(async { _ = signal::shutdown().await }),
        head_timeout: HEAD_TIMEOUT,
    }
}

/// A server from [`serve`]. It starts when it is awaited.
#[must_use = "a server does nothing unless it is awaited"]
pub struct Serve<'a, A> {
    listener: BoxFuture<'a, io::Result<TcpListener>>,
    application: A,
    signal: BoxFuture<'a, ()>,
    head_timeout: Duration,
}

impl<'a, A: Application> Serve<'a, A> {
    /// Shuts the server down when `signal` completes, and leaves SIGTERM and Ctrl-C to the program. As with `axum::serve`, the server
    /// then waits for its requests without a deadline, unless the runtime shuts down too.
    pub fn with_graceful_shutdown(self, signal: impl Future<Output = ()> + 'a) -> Self {
        Self { signal: Box::pin(signal), ..self }
    }

    /// Sets how long a connection may take to send the head of a request. The default is 75 s.
    ///
    /// With HTTP/1, this also limits the idle time between requests, so it should exceed the idle timeout of a proxy in front of the
    /// server. With HTTP/2, it applies only to the first request.
    pub fn head_timeout(self, timeout: Duration) -> Self {
        Self { head_timeout: timeout.min(timer::TIMEOUT_MAX), ..self }
    }

    async fn run(self) -> io::Result<()> {
        let mut signal = std::pin::pin!(crate::task::until_shutdown(self.signal));
        // The signal is polled first, so that it has installed its handlers before a client can connect.
        let listeners = tokio::select! {
            biased;
            _ = &mut signal => return Ok(()),
            listeners = async { with_ipv4(self.listener.await?).await } => listeners?,
        };
        let (workers, accepting) =
            Workers::start(listeners, self.application.into_factory(), self.head_timeout);
        let drain = async {
            signal.await;
            drop(accepting);
            // If the runtime begins its shutdown only now, it must still wait for this task.
            LocalCore::current().shutdown_began().await;
            pending().await
        };
        tokio::select! {
            biased;
            never = drain => never,
            result = workers => result,
        }
    }
}

/// Adds a listener at `0.0.0.0` to a listener at `[::]`, which serves both IP versions with tokio.
async fn with_ipv4(listener: TcpListener) -> io::Result<Vec<TcpListener>> {
    let address = listener.local_addr()?;
    let mut listeners = vec![listener];
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        match TcpListener::bind(SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()))).await {
            Ok(listener) => listeners.push(listener),
            Err(error) => log::warn!("the server at {address} serves only IPv6: {error}"),
        }
    }
    Ok(listeners)
}

impl<'a, A: Application> IntoFuture for Serve<'a, A> {
    type Output = io::Result<()>;
    type IntoFuture = BoxFuture<'a, io::Result<()>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl<A> fmt::Debug for Serve<'_, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Serve").field("head_timeout", &self.head_timeout).finish_non_exhaustive()
    }
}

/// The first argument of [`serve`]: a [`TcpListener`], or an address for [`TcpListener::bind`].
#[diagnostic::on_unimplemented(
    note = "pass an address or a `ringwise::net::TcpListener`, not a listener of tokio"
)]
pub trait IntoListener {
    #[doc(hidden)]
    fn into_listener(self) -> impl Future<Output = io::Result<TcpListener>>;
}

impl IntoListener for TcpListener {
    async fn into_listener(self) -> io::Result<TcpListener> {
        Ok(self)
    }
}

#[diagnostic::do_not_recommend]
impl<A: ToSocketAddrs> IntoListener for A {
    async fn into_listener(self) -> io::Result<TcpListener> {
        TcpListener::bind(self).await
    }
}
