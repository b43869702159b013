//! The methods with which a task opens connections, listeners and UDP sockets.

use super::handle::Core;
use super::net::{TcpListener, TcpStream, listening_address, remote_address};
use super::udp::UdpSocket;
use machine::udp::UdpId;
use machine::{Address, Dial, Tls};
use std::io;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

impl<S: 'static> Core<S> {
    /// Connects to an address such as `localhost:5432`, `[::1]:6379` or `unix:/run/app.sock`. Dropping the future ends the attempt.
    ///
    /// # Errors
    /// Fails if the address is malformed, or if no connection is established within 30 seconds.
    pub async fn connect(&self, address: impl ToString) -> io::Result<TcpStream> {
        self.dial(self.plain_dial(&address.to_string())?).await
    }

    /// Like [`connect`](Self::connect), with TLS. The server's certificate must name the host. This needs the feature `tls`.
    pub async fn connect_tls(&self, address: impl ToString) -> io::Result<TcpStream> {
        let dial = self.plain_dial(&address.to_string())?;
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
    /// Fails if the address is malformed or cannot be bound. The first attempt at a port that is in use blocks the core for up to
    /// about two seconds, in case a killed process is about to release it.
    pub async fn listen(&self, address: impl ToString) -> io::Result<TcpListener> {
        TcpListener::bind(listening_address(&address.to_string())?, false, self.socket_requests()).await
    }

    /// Like [`listen`](Self::listen), but clients must use TLS. `Runtime::tls` sets the certificate.
    pub async fn listen_tls(&self, address: impl ToString) -> io::Result<TcpListener> {
        TcpListener::bind(listening_address(&address.to_string())?, true, self.socket_requests()).await
    }

    /// Binds a UDP socket to an address such as `0.0.0.0:5353` or `[::1]:0`. A socket serves only one IP version.
    ///
    /// # Errors
    /// Fails if the address is malformed or cannot be bound.
    pub async fn bind_udp(&self, address: impl ToString) -> io::Result<UdpSocket> {
        UdpSocket::bind(UdpId(self.next_serial()), &address.to_string(), false, self.udp_queue()).await
    }

    /// Like [`bind_udp`](Self::bind_udp), but every core may bind the same address (`SO_REUSEPORT`). So may other processes of the same
    /// user, as a hot upgrade requires. All datagrams from one source go to one socket, until a socket is added or closed.
    pub async fn bind_udp_shared(&self, address: impl ToString) -> io::Result<UdpSocket> {
        UdpSocket::bind(UdpId(self.next_serial()), &address.to_string(), true, self.udp_queue()).await
    }

    fn plain_dial(&self, address: &str) -> io::Result<Dial> {
        Ok(Dial {
            to: remote_address(address)?,
            from: None,
            tls: None,
            by: self.read_clock() + CONNECT_TIMEOUT,
        })
    }
}
