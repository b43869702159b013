//! Delivers the result of an echo wave, a spanning tree, to an external program called the *receiver*. The service connects to
//! the program's WebSocket address, sends the tree and closes the connection.
//!
//! Any client that may start a wave can supply the address, and could misuse it to make the service connect to an arbitrary host.
//! The service therefore connects only to hosts that the operator has listed. As an exception, a client on the service's own
//! machine may also have the tree delivered to that machine.

use core::time::Duration;
use machine::{Address, ConnId, Context, Dial, Input, Instant, Rng, Tls};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use wire::Outcome;
use wire::http::{Asked, Limits, ResponseReader};
use wire::websocket::{Reason, Socket, request};

const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// A delivery is aborted if it has not finished within this time.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum number of concurrent deliveries. At this limit, a new delivery aborts the oldest one.
const OPEN_MAX: usize = 64;

/// The maximum length of an address in bytes.
const ADDRESS_MAX: usize = 1024;

/// The size limit for messages from a receiver. The limit is small because these messages are never read.
const MESSAGE_MAX: usize = 1024;

/// An address of the form `ws://HOST:PORT/PATH`, or `wss://HOST:PORT/PATH` for TLS. The schemes `http` and `https` mean the same as
/// `ws` and `wss`, because some clients write their WebSocket addresses that way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Receiver {
    to: Address,
    tls: Option<Tls>,
    host: String,
    path: String,
}

impl Receiver {
    /// Parses an address. Returns `None` unless the text is a URL with one of these schemes, a host and a port.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://")?;
        let is_tls = match scheme {
            "ws" | "http" => false,
            "wss" | "https" => true,
            _ => return None,
        };
        let (host, path) = rest.find('/').map_or((rest, "/"), |slash| rest.split_at(slash));
        let (name, port) = host.rsplit_once(':')?;
        // The host and path are written into the handshake, so they must be printable ASCII.
        let is_plain = text.len() <= ADDRESS_MAX && text.bytes().all(|byte| byte.is_ascii_graphic());
        let port = port.parse().ok().filter(|port| *port != 0 && is_plain && !name.is_empty())?;
        let ip = match name {
            "localhost" => Some(IpAddr::from(Ipv4Addr::LOCALHOST)),
            _ => name.trim_matches(['[', ']']).parse().ok(),
        };
        let to = ip.map_or_else(|| Address::Name(name.into(), port), |ip| Address::Ip((ip, port).into()));
        let tls = is_tls.then(|| Tls::new(name));
        Some(Self { to, tls, host: host.into(), path: path.into() })
    }

    pub(super) fn port(&self) -> u16 {
        match &self.to {
            Address::Ip(at) => at.port(),
            Address::Name(_, port) => *port,
            Address::Unix(_) => 0,
        }
    }

    /// Whether the receiver is known to be on this machine. See [`is_local`].
    pub(super) fn is_local(&self, own: &[SocketAddr]) -> bool {
        is_local(&self.to, own)
    }

    /// Whether the receiver is on one of these hosts.
    pub(super) fn is_on(&self, hosts: &[Box<str>]) -> bool {
        match &self.to {
            Address::Ip(at) => {
                hosts.iter().any(|host| host.parse().is_ok_and(|host: IpAddr| host == at.ip().to_canonical()))
            }
            Address::Name(name, _) => hosts.iter().any(|host| host.eq_ignore_ascii_case(name)),
            Address::Unix(_) => false,
        }
    }
}

/// Whether an address is known to be on this machine. `own` holds the addresses on which this service listens.
pub(super) fn is_local(address: &Address, own: &[SocketAddr]) -> bool {
    let Address::Ip(at) = address else { return false };
    let ip = at.ip().to_canonical();
    ip.is_loopback() || own.iter().any(|own| own.ip().to_canonical() == ip)
}

#[derive(Debug)]
struct Delivery {
    /// The deadline of the delivery.
    until: Instant,
    reader: ResponseReader,
    /// The expected `Sec-WebSocket-Accept` header of the response.
    accept: String,
    /// The message to deliver, or `None` once it has been sent.
    text: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Deliveries {
    open: BTreeMap<ConnId, Delivery>,
    nonces: Rng,
}

impl Deliveries {
    pub(super) fn new(nonces: Rng) -> Self {
        Self { open: BTreeMap::new(), nonces }
    }

    pub(super) fn owns(&self, conn: ConnId) -> bool {
        self.open.contains_key(&conn)
    }

    pub(super) fn send(&mut self, to: &Receiver, text: String, cx: &mut impl Context) {
        if self.open.len() >= OPEN_MAX
            && let Some(oldest) = self.open.iter().min_by_key(|(_, open)| open.until).map(|(conn, _)| *conn)
        {
            self.open.remove(&oldest);
            cx.abort(oldest);
        }
        let (by, until) = (cx.now() + DIAL_TIMEOUT, cx.now() + DELIVERY_TIMEOUT);
        let conn = cx.dial(Dial { to: to.to.clone(), from: None, tls: to.tls.clone(), by });
        let nonce = u128::from(self.nonces.next_u64()) << 64 | u128::from(self.nonces.next_u64());
        let (head, accept) = request(&to.host, &to.path, nonce.to_le_bytes());
        cx.write(conn, head.as_bytes());
        let reader = ResponseReader::new(Limits::default());
        self.open.insert(conn, Delivery { until, reader, accept, text: Some(text) });
    }

    /// Returns when [`abort_expired`](Self::abort_expired) must be called next.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.open.values().map(|delivery| delivery.until).min()
    }

    /// Aborts the deliveries that have timed out.
    pub(crate) fn abort_expired(&mut self, cx: &mut impl Context) {
        let now = cx.now();
        for (conn, _) in self.open.extract_if(.., |_, delivery| delivery.until <= now) {
            cx.abort(conn);
        }
    }

    pub(super) fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some(delivery) = self.open.get_mut(&conn) else { return };
        if delivery.text.is_some() {
            let is_accepted = match delivery.reader.next(input.bytes(), Asked::Upgrade) {
                Outcome::Partial { need: _ } => return,
                Outcome::Done { value, used: _ } => {
                    let shown = value.fields.get("sec-websocket-accept");
                    value.status == 101 && shown == Some(delivery.accept.as_bytes())
                }
                Outcome::Fault(_) => false,
            };
            if let Some(text) = delivery.text.take().filter(|_| is_accepted) {
                let (mut socket, mut bytes) = (Socket::client(MESSAGE_MAX), Vec::new());
                socket.text(&text, &mut bytes);
                socket.close(Reason::Normal, &mut bytes);
                cx.write(conn, &bytes);
                // Shut down only the write side, because a full close could discard the message while it is still in
                // transit. The receiver closes the connection after it has read the message.
                cx.close_write(conn);
            } else {
                self.open.remove(&conn);
                cx.abort(conn);
            }
        }
        input.consume(input.bytes().len());
    }

    pub(super) fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        if self.open.remove(&conn).is_some() {
            cx.close(conn);
        }
    }

    pub(super) fn on_close(&mut self, conn: ConnId) {
        self.open.remove(&conn);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_addresses_and_listed_hosts_are_allowed() {
        #[track_caller]
        fn check(text: &str, port: u16, is_allowed: bool) {
            let receiver = Receiver::parse(text).unwrap();
            let hosts: [Box<str>; 2] = ["tower".into(), "10.0.0.7".into()];
            let own: [SocketAddr; 1] = [([10, 0, 0, 9], 7999).into()];
            let found = receiver.is_local(&own) || receiver.is_on(&hosts);
            assert_eq!((receiver.port(), found), (port, is_allowed), "{text}");
        }
        check("ws://localhost:9000/ws", 9000, true);
        check("ws://127.0.0.1:9000", 9000, true);
        check("ws://[::1]:9000/a/b?c", 9000, true);
        check("ws://10.0.0.7:1/ws", 1, true);
        check("ws://Tower:1/ws", 1, true);
        check("ws://10.0.0.9:1/ws", 1, true);
        check("ws://10.0.0.8:1/ws", 1, false);
        check("ws://tower.example:1/ws", 1, false);
        check("ws://0.0.0.0:1/ws", 1, false);
    }

    #[test]
    fn http_schemes_mean_the_same_as_websocket_schemes() {
        assert_eq!(Receiver::parse("http://a:1/ws").unwrap(), Receiver::parse("ws://a:1/ws").unwrap());
        assert_eq!(Receiver::parse("https://a:1/ws").unwrap(), Receiver::parse("wss://a:1/ws").unwrap());
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in
            ["", "8001", "ftp://localhost:1/", "ws://localhost/ws", "ws://:1/", "ws://a:0/", "ws://a:1/ b"]
        {
            assert_eq!(Receiver::parse(text), None, "{text}");
        }
        assert_eq!(Receiver::parse("ws://a:1/\r\nHost: b"), None);
    }
}
