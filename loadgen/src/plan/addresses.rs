//! Chooses among the addresses of a host name. `localhost` often resolves to ::1 first, but many servers do not listen
//! on ::1, so every address is tried.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

/// Connects to the first address that accepts within `timeout`. Returns the last error if none does.
pub(crate) fn connect(host: impl ToSocketAddrs, timeout: Duration) -> io::Result<TcpStream> {
    let mut last_error = no_address();
    for address in host.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Returns the first address that accepts a connection, or simply the first address if none accepts. Addresses of the same family (IPv4 or
/// IPv6) as `preferred` are tried first. If the host has only one address, that address is returned without connecting.
pub(super) fn resolve(
    host: impl ToSocketAddrs,
    preferred: Option<IpAddr>,
    timeout: Duration,
) -> io::Result<SocketAddr> {
    let mut all: Vec<_> = host.to_socket_addrs()?.collect();
    all.sort_by_key(|address| preferred.is_some_and(|ip| ip.is_ipv4() != address.is_ipv4()));
    match all[..] {
        [] => Err(no_address()),
        [only] => Ok(only),
        [first, ..] => Ok(connect(&all[..], timeout).and_then(|stream| stream.peer_addr()).unwrap_or(first)),
    }
}

fn no_address() -> io::Error {
    io::Error::other("the host has no address")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    const TIMEOUT: Duration = Duration::from_secs(5);

    #[test]
    fn an_address_that_refuses_is_skipped() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let open = listener.local_addr().unwrap();
        // The test needs a port that refuses connections. Use the local port of an open connection, because that port has no listener and
        // no other test can take it.
        let client = TcpStream::connect(open).unwrap();
        let closed = client.local_addr().unwrap();
        assert_eq!(resolve(&[closed, open][..], None, TIMEOUT).unwrap(), open);
        assert_eq!(resolve(&[closed, closed][..], None, TIMEOUT).unwrap(), closed);
        assert_eq!(connect(&[closed, open][..], TIMEOUT).unwrap().peer_addr().unwrap(), open);
    }
}
