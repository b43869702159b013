//! The older names that `tests/integration/app/wrappers.rs` still uses.

use super::Core;
use crate::net::{self, TcpStream, ToSocketAddrs};
use crate::time::{Duration, Sleep, sleep};
use std::io;
use std::net::SocketAddr;

/// The older form of [`net::TcpListener`].
#[derive(Debug)]
pub struct TcpListener(net::TcpListener);

impl TcpListener {
    /// See [`net::TcpListener::local_addr`].
    pub fn local_address(&self) -> SocketAddr {
        self.0.local_addr().expect("a listener has an address")
    }

    /// Like [`net::TcpListener::accept`], but panics after an error.
    pub async fn accept(&mut self) -> TcpStream {
        self.0.accept().await.expect("cannot accept a connection").0
    }
}

impl<S> Core<S> {
    /// See [`net::TcpListener::bind`].
    pub async fn listen(&self, address: impl ToSocketAddrs) -> io::Result<TcpListener> {
        net::TcpListener::bind(address).await.map(TcpListener)
    }

    /// See [`TcpStream::connect`].
    pub async fn connect(&self, address: impl ToSocketAddrs) -> io::Result<TcpStream> {
        TcpStream::connect(address).await
    }

    /// See [`sleep()`].
    pub fn sleep(&self, duration: Duration) -> Sleep {
        sleep(duration)
    }
}
