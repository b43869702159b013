//! Metrics for Prometheus, for services that speak no HTTP themselves. One thread answers one scrape at a time: it waits, and the
//! cores do not.

use machine::Metrics;
use reactor::MetricsCollector;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;

/// How long somebody who connects may say or take nothing.
const TIMEOUT: Duration = Duration::from_secs(5);
/// A longer request is none for metrics.
const REQUEST_MAX: usize = 8 * 1024;

/// How often a process tries the port that its predecessor still holds.
const BIND_INTERVAL: Duration = Duration::from_millis(100);

/// The port for metrics.
pub(crate) enum Port {
    Bound(TcpListener),
    /// After a hot upgrade, the previous process holds the port until it exits.
    Held(SocketAddr),
}

impl Port {
    pub(crate) fn open(at: SocketAddr, is_upgrade: bool) -> io::Result<Self> {
        match TcpListener::bind(at) {
            Err(error) if is_upgrade && error.kind() == io::ErrorKind::AddrInUse => Ok(Self::Held(at)),
            bound => bound.map(Self::Bound),
        }
    }

    fn wait(mut self) -> io::Result<TcpListener> {
        loop {
            match self {
                Self::Bound(listener) => return Ok(listener),
                Self::Held(at) => {
                    std::thread::sleep(BIND_INTERVAL);
                    self = Self::open(at, true)?;
                }
            }
        }
    }
}

/// Answers every request that comes there with what all cores count.
pub(crate) fn start(port: Port, cores: MetricsCollector) {
    let serve = move || {
        let listener = match port.wait() {
            Ok(listener) => listener,
            Err(error) => return log::error!("there are no metrics: {error}"),
        };
        // Who breaks off has no need of an answer.
        listener.incoming().flatten().for_each(|client| drop(answer(client, &cores)));
    };
    if let Err(error) = std::thread::Builder::new().name("metrics".to_owned()).spawn(serve) {
        log::error!("there are no metrics: {error}");
    }
}

fn answer(mut client: TcpStream, cores: &MetricsCollector) -> io::Result<()> {
    client.set_read_timeout(Some(TIMEOUT))?;
    client.set_write_timeout(Some(TIMEOUT))?;
    let mut request = Vec::new();
    let mut part = [0; 1024];
    while !request.windows(4).any(|end| end == b"\r\n\r\n") {
        let count = client.read(&mut part)?;
        if count == 0 || request.len() > REQUEST_MAX {
            return Ok(());
        }
        request.extend_from_slice(&part[..count]);
    }
    let text = Metrics::prometheus(&cores.gather());
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        text.len()
    );
    client.write_all(&[head.as_bytes(), text.as_bytes()].concat())
}
