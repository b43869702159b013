//! The methods with which a task opens connections, listeners and UDP sockets.

use super::handle::Core;
use super::net::{TcpListener, TcpStream, listening_address, remote_address};
use super::udp::{UdpSocket, udp_address};
use machine::udp::UdpId;
use machine::{Address, Dial, Ticket, Tls};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

impl<S: 'static> Core<S> {
    /// Connects to an address such as `localhost:5432`, `[::1]:6379` or `unix:/run/app.sock`. Dropping the future ends the attempt.
    ///
    /// # Errors
    /// Fails if the address is malformed, or if no connection is established within 30 seconds.
    pub async fn connect(&self, address: impl ToString) -> io::Result<TcpStream> {
        self.connect_to(remote_address(&address.to_string())?).await
    }

    pub(crate) async fn connect_to(&self, address: Address) -> io::Result<TcpStream> {
        self.dial(self.plain_dial(address)).await
    }

    /// Like [`connect`](Self::connect), with TLS. The server's certificate must name the host. This needs the feature `tls`.
    pub async fn connect_tls(&self, address: impl ToString) -> io::Result<TcpStream> {
        let dial = self.plain_dial(remote_address(&address.to_string())?);
        let server_name = match &dial.to {
            Address::Name(host, _) => host.clone(),
            Address::Ip(address) => address.ip().to_string().into(),
            Address::Unix(_) => "localhost".into(),
        };
        self.dial(Dial { tls: Some(Tls { server_name }), ..dial }).await
    }

    /// Like [`connect`](Self::connect), with a choice of the local address, the name in the certificate, and the deadline.
    pub async fn dial(&self, dial: Dial) -> io::Result<TcpStream> {
        TcpStream::dial(dial, self.socket_requests()).await
    }

    /// Listens at an address, which is written as for [`App::listen`](super::App::listen). If several cores listen at one address, they
    /// share its connections. Most servers use [`App::accept`](super::App::accept) instead.
    ///
    /// # Errors
    /// Fails if the address is malformed or cannot be bound. An address at which this core already listens is in use. If no live
    /// process can be found that holds the port, the task waits for up to two seconds, because a killed process may be releasing it.
    pub async fn listen(&self, address: impl ToString) -> io::Result<TcpListener> {
        self.bind(listening_address(&address.to_string())?, false).await
    }

    /// Like [`listen`](Self::listen), but clients must use TLS. `Runtime::tls` sets the certificate. The listener starts handshakes without
    /// being asked, until 16 completed connections wait for its task.
    pub async fn listen_tls(&self, address: impl ToString) -> io::Result<TcpListener> {
        self.bind(listening_address(&address.to_string())?, true).await
    }

    async fn bind(&self, address: Address, is_tls: bool) -> io::Result<TcpListener> {
        let bind = || TcpListener::bind(address.clone(), is_tls, self.socket_requests());
        match (bind().await, &address) {
            // The io_uring of a killed process keeps its listeners for a moment after the process has exited.
            (Err(error), &Address::Ip(at))
                if error.kind() == io::ErrorKind::AddrInUse && !self.is_simulated() =>
            {
                self.blocking(move || reactor::wait_for_dead_listeners(at.port()))
                    .await
                    .map_err(|_| error)?;
                bind().await
            }
            (result, _) => result,
        }
    }

    /// Returns the addresses of a host name, IPv4 first.
    pub(crate) async fn resolve(&self, host: Box<str>) -> io::Result<Vec<std::net::IpAddr>> {
        self.socket_requests().resolve(Ticket(self.next_serial()), host).await
    }

    /// Binds a UDP socket to an address such as `0.0.0.0:5353` or `[::1]:0`. A socket serves only one IP version.
    ///
    /// # Errors
    /// Fails if the address is malformed or cannot be bound.
    pub async fn bind_udp(&self, address: impl ToString) -> io::Result<UdpSocket> {
        self.bind_udp_at(udp_address(&address.to_string())?, false).await
    }

    /// Like [`bind_udp`](Self::bind_udp), but every core may bind the same address (`SO_REUSEPORT`). So may other processes of the same
    /// user, as a hot upgrade requires. All datagrams from one source go to one socket, until a socket is added or closed.
    pub async fn bind_udp_shared(&self, address: impl ToString) -> io::Result<UdpSocket> {
        self.bind_udp_at(udp_address(&address.to_string())?, true).await
    }

    pub(crate) async fn bind_udp_at(&self, at: SocketAddr, is_shared: bool) -> io::Result<UdpSocket> {
        UdpSocket::bind(UdpId(self.next_serial()), at, is_shared, self.udp_queue()).await
    }

    fn plain_dial(&self, to: Address) -> Dial {
        Dial { to, from: None, tls: None, by: self.read_clock() + CONNECT_TIMEOUT }
    }
}
