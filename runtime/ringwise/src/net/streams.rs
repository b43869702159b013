//! Opens streams and listeners on the current core.

use super::address::{ToSocketAddrs, lookup_host, try_each};
use crate::executor::net::{TcpListener, TcpStream, UnixStream};
use crate::executor::{LocalCore, Name, Operation, join_handle};
use crate::task::JoinHandle;
use machine::{Address, CoreId, Dial, Tls};
use std::io;
use std::net::SocketAddr;
use std::os::unix::net::SocketAddr as UnixAddr;
use std::panic::Location;
use std::path::Path;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

impl TcpListener {
    /// Binds the first address that is free. Port 0 picks a free port, and `[::]` serves only IPv6.
    ///
    /// The other cores may bind the [resulting address](Self::local_addr) too, and then share its connections.
    ///
    /// # Errors
    /// Fails if the address is malformed or unknown, or cannot be bound. An address at which this core already listens is in use. If no
    /// live process can be found that holds the port, the task waits for up to two seconds, because a killed process may be releasing it.
    pub async fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        try_each(lookup_host(address).await?, async |at| Self::open(Address::Ip(at), false).await).await
    }

    /// Like [`bind`](Self::bind), but clients must use TLS. `Builder::tls` or `Runtime::tls` sets the certificate. The listener
    /// starts handshakes without being asked, until 16 completed connections wait for its task.
    pub async fn bind_tls(address: impl ToSocketAddrs) -> io::Result<Self> {
        try_each(lookup_host(address).await?, async |at| Self::open(Address::Ip(at), true).await).await
    }

    /// Waits for a connection, and returns it with the address of its client. Dropping the future loses none.
    ///
    /// A [shutdown](crate::signal::shutdown) of the runtime closes the port, and the future then stays pending.
    ///
    /// # Errors
    /// Fails if descriptors or memory have run out. The listener stays usable, and delays its next attempt by 100 ms.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let stream = self.next_stream().await?;
        stream.peer_addr().map(|address| (stream, address))
    }

    /// Returns the bound address, with its actual port. It never fails.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        let Address::Ip(address) = self.address() else { unreachable!("an IP address was bound") };
        Ok(*address)
    }

    /// Listens at an IP address. Within the library, the address may also be that of a Unix socket.
    pub(crate) async fn open(address: Address, is_tls: bool) -> io::Result<Self> {
        let core = LocalCore::current();
        let bind = || Self::bind_once(address.clone(), is_tls, &core.sockets);
        match (bind().await, &address) {
            // The io_uring of a killed process keeps its listeners for a moment after the process has exited.
            (Err(error), &Address::Ip(at))
                if error.kind() == io::ErrorKind::AddrInUse && !core.is_simulated =>
            {
                core.try_blocking(move || reactor::wait_for_dead_listeners(at.port()))
                    .await
                    .map_err(|_| error)?;
                bind().await
            }
            (result, _) => result,
        }
    }
}

impl TcpStream {
    /// Connects to the first address that accepts. Dropping the future ends the attempt.
    ///
    /// # Errors
    /// Fails if the address is malformed, or if no connection is established within 30 seconds.
    pub async fn connect(address: impl ToSocketAddrs) -> io::Result<Self> {
        try_each(address.to_addresses()?, async |to| Self::open(to, false).await).await
    }

    /// Like [`connect`](Self::connect), with TLS. The server's certificate must name the host. This needs the feature `tls`.
    pub async fn connect_tls(address: impl ToSocketAddrs) -> io::Result<Self> {
        try_each(address.to_addresses()?, async |to| Self::open(to, true).await).await
    }

    /// Like [`connect`](Self::connect), with a choice of the local address, the name in the certificate, and the deadline. To compute
    /// the deadline, convert a [`time::Instant`](crate::time::Instant) with `into`.
    pub async fn dial(dial: Dial) -> io::Result<Self> {
        Self::dial_through(dial, &LocalCore::current().sockets).await
    }

    /// Moves the stream to a core, with its TLS state, its unread input and its unsent output. `serve` continues there as a new task, as
    /// with [`spawn_on`](crate::task::spawn_on). It runs even if the connection fails on the way.
    ///
    /// # Panics
    /// Panics if there is no such core.
    #[track_caller]
    pub fn move_to<T: Send + 'static>(
        self,
        core: CoreId,
        serve: impl AsyncFnOnce(Self) -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let (completion, handle) = join_handle::channel();
        let here = LocalCore::current();
        here.assert_exists(core);
        let place = Location::caller();
        let task = |stream| completion.into_task(async { serve(stream).await }).named(Name::SpawnedAt(place));
        here.queue(Operation::Move(self, core, Box::new(task)));
        handle
    }

    async fn open(to: Address, is_tls: bool) -> io::Result<Self> {
        let tls = is_tls.then(|| {
            Tls::new(match &to {
                Address::Name(host, _) => host.clone(),
                Address::Ip(address) => address.ip().to_string().into(),
                Address::Unix(_) => "localhost".into(),
            })
        });
        Self::dial(Dial { to, from: None, tls, by: LocalCore::current().read_clock() + CONNECT_TIMEOUT })
            .await
    }
}

/// Like a [`TcpListener`], for a Unix socket. Dropping it leaves its file behind.
#[derive(Debug)]
pub struct UnixListener(TcpListener);

impl UnixListener {
    /// Creates a socket file, or replaces one at which nothing listens. Unlike tokio's function, this one is `async`.
    ///
    /// # Errors
    /// Fails if the path is in use, cannot be created, or is not UTF-8.
    pub async fn bind(path: impl AsRef<Path>) -> io::Result<Self> {
        TcpListener::open(unix_address(path.as_ref())?, false).await.map(Self)
    }

    /// Like [`TcpListener::accept`]. The address of the client is always unnamed.
    pub async fn accept(&self) -> io::Result<(UnixStream, UnixAddr)> {
        Ok((self.0.next_stream().await?.into_unix(), UnixAddr::from_pathname("")?))
    }

    /// Returns the bound path.
    pub fn local_addr(&self) -> io::Result<UnixAddr> {
        let Address::Unix(path) = self.0.address() else { unreachable!("a path was bound") };
        UnixAddr::from_pathname(&**path)
    }
}

impl UnixStream {
    /// Connects to a socket file.
    ///
    /// # Errors
    /// Fails as [`TcpStream::connect`] does, or if the path is not UTF-8.
    pub async fn connect(path: impl AsRef<Path>) -> io::Result<Self> {
        TcpStream::open(unix_address(path.as_ref())?, false).await.map(TcpStream::into_unix)
    }

    /// Like [`TcpStream::move_to`].
    #[track_caller]
    pub fn move_to<T: Send + 'static>(
        self,
        core: CoreId,
        serve: impl AsyncFnOnce(Self) -> T + Send + 'static,
    ) -> JoinHandle<T> {
        self.into_stream().move_to(core, async |stream| serve(stream.into_unix()).await)
    }
}

fn unix_address(path: &Path) -> io::Result<Address> {
    let address = path.to_str().map(|path| Address::Unix(path.into()));
    address.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the path of a socket must be UTF-8"))
}
