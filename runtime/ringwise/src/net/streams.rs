//! Opens streams and listeners on the current core.

use super::address::{ToSocketAddrs, lookup_host, try_each};
use crate::executor::LocalCore;
use crate::executor::net::{self, TcpStream, UnixStream};
use machine::Address;
use std::io;
use std::net::SocketAddr;
use std::os::unix::net::SocketAddr as UnixAddr;
use std::path::Path;

/// A TCP listener of one core. Connections wait in the kernel's backlog until they are accepted. Dropping the listener frees its port.
#[derive(Debug)]
pub struct TcpListener(pub(crate) net::TcpListener);

impl TcpListener {
    /// Binds the first address that is free. Port 0 picks a free port, and `[::]` serves only IPv6.
    ///
    /// The other cores may bind the [resulting address](Self::local_addr) too, and then share its connections.
    ///
    /// # Errors
    /// Fails as [`Core::listen`](crate::app::Core::listen) does, or if a host name is unknown.
    pub async fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        try_each(lookup_host(address).await?, async |address| {
            LocalCore::current().listen(Address::Ip(address), false).await
        })
        .await
        .map(Self)
    }

    /// Waits for a connection, and returns it with the address of its client. Dropping the future loses none.
    ///
    /// A [shutdown](crate::signal::shutdown) of the runtime closes the port, and the future then stays pending.
    ///
    /// # Errors
    /// Fails if descriptors or memory have run out. The listener stays usable, and delays its next attempt by 100 ms.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let stream = self.0.try_accept().await?;
        stream.peer_addr().map(|address| (stream, address))
    }

    /// Returns the bound address, with its actual port. It never fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        let Address::Ip(address) = self.0.local_address() else { unreachable!("an IP address was bound") };
        Ok(*address)
    }
}

impl TcpStream {
    /// Connects to the first address that accepts. Dropping the future ends the attempt.
    ///
    /// # Errors
    /// Fails as [`Core::connect`](crate::app::Core::connect) does.
    pub async fn connect(address: impl ToSocketAddrs) -> io::Result<Self> {
        try_each(address.to_addresses()?, async |address| LocalCore::current().connect(address).await).await
    }
}

/// Like a [`TcpListener`], for a Unix socket. Dropping it leaves its file behind.
#[derive(Debug)]
pub struct UnixListener(net::TcpListener);

impl UnixListener {
    /// Creates a socket file, or replaces one at which nothing listens. Unlike tokio's function, this one is `async`.
    ///
    /// # Errors
    /// Fails if the path is in use, cannot be created, or is not UTF-8.
    pub async fn bind(path: impl AsRef<Path>) -> io::Result<Self> {
        LocalCore::current().listen(unix_address(path.as_ref())?, false).await.map(Self)
    }

    /// Like [`TcpListener::accept`]. The address of the client is always unnamed.
    pub async fn accept(&self) -> io::Result<(UnixStream, UnixAddr)> {
        Ok((self.0.try_accept().await?.into_unix(), UnixAddr::from_pathname("")?))
    }

    /// Returns the bound path.
    pub fn local_addr(&self) -> io::Result<UnixAddr> {
        let Address::Unix(path) = self.0.local_address() else { unreachable!("a path was bound") };
        UnixAddr::from_pathname(&**path)
    }
}

impl UnixStream {
    /// Connects to a socket file.
    ///
    /// # Errors
    /// Fails as [`Core::connect`](crate::app::Core::connect) does, or if the path is not UTF-8.
    pub async fn connect(path: impl AsRef<Path>) -> io::Result<Self> {
        LocalCore::current().connect(unix_address(path.as_ref())?).await.map(TcpStream::into_unix)
    }
}

fn unix_address(path: &Path) -> io::Result<Address> {
    let address = path.to_str().map(|path| Address::Unix(path.into()));
    address.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the path of a socket must be UTF-8"))
}
