//! Blocking connections for the command-line clients. If a host name has several addresses, they are tried in the same way
//! as for the runtime's outgoing connections.

use machine::address_race::AddressRace;
use machine::{DisconnectReason, Instant};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc;
use std::time::Duration;
pub use tls::BlockingStream as Stream;

/// Returns the first connection that is established to one of the addresses. Each attempt runs on its own thread, so that an
/// address that never answers does not delay the other attempts. Each thread ends within `timeout`.
///
/// # Errors
/// Returns `TimedOut` if no connection is established within `timeout`. If all attempts fail earlier, the error is
/// `ConnectionRefused` if any attempt was refused, and otherwise the first error.
pub fn to_any(addresses: impl IntoIterator<Item = SocketAddr>, timeout: Duration) -> io::Result<TcpStream> {
    let started = std::time::Instant::now();
    let now = || Instant::ZERO + started.elapsed();
    let mut race = AddressRace::new(&Vec::from_iter(addresses), None, Instant::ZERO + timeout);
    let (sender, outcomes) = mpsc::channel();
    let mut failure: Option<io::Error> = None;
    loop {
        match race.poll(now()) {
            Ok(Some(to)) => {
                let sender = sender.clone();
                std::thread::Builder::new()
                    .spawn(move || drop(sender.send(TcpStream::connect_timeout(&to, timeout))))?;
            }
            Ok(None) => {}
            Err(DisconnectReason::TimedOut) => return Err(ErrorKind::TimedOut.into()),
            Err(_) => {
                return Err(
                    failure.unwrap_or_else(|| io::Error::new(ErrorKind::NotFound, "it has no address"))
                );
            }
        }
        match outcomes.recv_timeout(race.wake_at().since(now())) {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => {
                race.attempt_failed(DisconnectReason::Unreachable);
                if failure.is_none() || error.kind() == ErrorKind::ConnectionRefused {
                    failure = Some(error);
                }
            }
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn connects_to_the_next_address_if_one_refuses_or_hangs() {
        let listen = || TcpListener::bind("127.0.0.1:0").unwrap();
        let (full, serving) = (listen(), listen());
        let [hangs, serves] = [&full, &serving].map(|listener| listener.local_addr().unwrap());
        let refuses = SocketAddr::new([127, 0, 0, 2].into(), serves.port());
        // The kernel drops connection requests once the backlog is full.
        while TcpStream::connect_timeout(&hangs, Duration::from_millis(200)).is_ok() {}
        let timeout = Duration::from_secs(30);
        assert_eq!(to_any([refuses, hangs, serves], timeout).unwrap().peer_addr().unwrap(), serves);
        assert_eq!(to_any([refuses], timeout).unwrap_err().kind(), ErrorKind::ConnectionRefused);
        assert_eq!(to_any([hangs], Duration::from_millis(50)).unwrap_err().kind(), ErrorKind::TimedOut);
    }
}
