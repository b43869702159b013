//! A Prometheus endpoint for services that do not serve HTTP themselves. A dedicated thread handles one scrape at a
//! time with blocking I/O, so the cores never wait for it.

use machine::Metrics;
use reactor::MetricsCollector;
use reactor::fatal::ExitOnPanic;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::time::Duration;

/// The read and write timeout of a scrape.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The size limit of a request, in bytes. Longer requests are dropped.
const REQUEST_MAX: usize = 8 * 1024;

/// After a hot upgrade, the previous process holds the port until it exits. The new process tries to bind the port at this interval.
const BIND_INTERVAL: Duration = Duration::from_millis(100);

/// The port for metrics.
pub(crate) enum Port {
    Bound(TcpListener),
    /// After a hot upgrade, the previous process holds the port until it exits.
    Held(SocketAddr),
}

/// A guard that frees the port on drop, which ends the thread. It holds the listener as a stream, because only streams have `shutdown`.
pub(crate) struct Closer(TcpStream);

impl Drop for Closer {
    fn drop(&mut self) {
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

impl Port {
    pub(crate) fn closer(&self) -> Option<Closer> {
        let Self::Bound(listener) = self else { return None };
        Some(Closer(OwnedFd::from(listener.try_clone().ok()?).into()))
    }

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

/// Starts a thread that responds to every request on `port` with the metrics of all cores.
pub(crate) fn start(port: Port, cores: MetricsCollector) {
    let serve = move || {
        let _exit = ExitOnPanic::default();
        let listener = match port.wait() {
            Ok(listener) => listener,
            Err(error) => return log::error!("cannot serve metrics: {error}"),
        };
        let is_open = |client: &io::Result<TcpStream>| {
            !client.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput)
        };
        // Any other error affects only that client, so it is ignored.
        listener.incoming().take_while(is_open).flatten().for_each(|client| drop(respond(client, &cores)));
    };
    if let Err(error) = std::thread::Builder::new().name("metrics".to_owned()).spawn(serve) {
        log::error!("cannot serve metrics: {error}");
    }
}

fn respond(mut client: TcpStream, cores: &MetricsCollector) -> io::Result<()> {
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
