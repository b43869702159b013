//! Probes with which core 0 checks whether a replica is healthy or a port is free.
//!
//! Each probe opens a new connection, because a replica that serves old connections but accepts no new ones is not
//! healthy. Only HTTP/2 checks may share a connection. A probe produces exactly one result unless it is cancelled.
//!
//! Some applications accept only their own host name, and others answer health checks only under their address. Without `health-host`, a
//! check therefore names the address, and is repeated with the application's host if the replica refuses that. Once a replica has passed, it
//! always gets the same host, so that another virtual host cannot hide a later failure.

use crate::config::{HealthCheck, response_limits};
use crate::http2;
use crate::message::Context;
use crate::replica_id::{ReplicaIndex, ReplicaInstance};
use machine::{Address, ConnId, Dial, Input, Instant};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use web::client::{ClientError, ClientErrorKind, ClientRequest, ResponseDecoder};
use wire::Outcome;
use wire::http::{Asked, sloppy};

/// The connect timeout when checking a local port.
const PORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The statuses with which servers refuse an unknown host: Django and ASP.NET use 400, Rails and Vite 403, and virtual hosts 404 or 421.
const HOST_REFUSALS: [u16; 4] = [400, 403, 404, 421];

/// The result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// Whether the port is free.
    Port(ReplicaInstance, bool),
    /// The outcome of a health check.
    Health(ReplicaInstance, Result<(), CheckFailure>),
}

/// Why a health check failed. Its `Display` text is written to follow the replica's name, as in "Server-1 did not
/// accept a connection".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckFailure {
    /// The action that the replica failed to perform, such as `accept a connection at 127.0.0.1:20001`.
    DidNot(String),
    /// What the replica did wrong, such as `answered GET /up with status 404, expected 200 to 399`.
    Did(String),
}

impl CheckFailure {
    /// Returns the failure of a replica that did not respond at all.
    pub(crate) fn no_response(check: &HealthCheck, at: &Address) -> Self {
        Self::DidNot(match check {
            HealthCheck::Connect => format!("accept a connection at {at}"),
            HealthCheck::Http { path, .. } => format!("answer GET {path} at {at}"),
        })
    }

    /// Describes this failure for a replica that did not become healthy in time. `start` is the start timeout.
    pub(crate) fn within(&self, start: Duration) -> String {
        let limit = format!("within {} s (--start-timeout)", start.as_secs_f64());
        match self {
            Self::DidNot(_) => format!("{self} {limit}"),
            Self::Did(_) => format!("{self}, and was not healthy {limit}"),
        }
    }
}

impl fmt::Display for CheckFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DidNot(what) => write!(f, "did not {what}"),
            Self::Did(what) => f.write_str(what),
        }
    }
}

/// How a health check is sent.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckStyle {
    pub(crate) is_http2: bool,
    /// Whether the request looks like that of a visitor who uses HTTPS.
    pub(crate) is_as_https: bool,
    /// The application's host, unless the check has a configured host.
    pub(crate) app_host: Option<Box<str>>,
}

#[derive(Debug)]
struct Probe {
    replica: ReplicaInstance,
    kind: ProbeKind,
}

#[derive(Debug)]
enum ProbeKind {
    /// Checks whether a local port is in use.
    Port,
    /// Checks whether the replica accepts a connection at this address.
    Connect(Address),
    /// Checks the replica's response to an HTTP request.
    Http(Box<HttpProbe>),
}

#[derive(Debug)]
struct HttpProbe {
    dial: Dial,
    style: CheckStyle,
    host: Box<str>,
    /// Whether the replica has passed a check with this host and path.
    has_passed: bool,
    path: Box<str>,
    statuses: Vec<(u16, u16)>,
    decoder: ResponseDecoder,
    is_open: bool,
}

impl HttpProbe {
    /// Sends the request on a new connection.
    fn send(&mut self, cx: &mut impl Context) -> ConnId {
        self.decoder = ResponseDecoder::new(0);
        self.is_open = false;
        let conn = http2::dial(self.dial.clone(), self.style.is_http2, cx);
        let mut request =
            ClientRequest::get(&self.path).header("Host", &*self.host).header("Connection", "close");
        if self.style.is_as_https {
            request = request.header("X-Forwarded-Proto", "https");
        }
        match request.to_bytes() {
            Ok(bytes) => cx.write(conn, &bytes),
            // The path or the host is invalid, which the option parser normally prevents. No request is sent, so the check fails.
            Err(_) => cx.close_write(conn),
        }
        conn
    }

    fn may_be_refused_host(&self) -> bool {
        !self.has_passed && HOST_REFUSALS.contains(&self.decoder.response.status)
    }

    /// Returns the end of a failure's message, if another host might pass. Without an application's host, 404 rather means a wrong path.
    fn host_advice(&self) -> String {
        let status = self.decoder.response.status;
        // A server that someone else deploys can begin to check hosts after it has passed.
        let is_refusal = HOST_REFUSALS.contains(&status) && status != 404;
        if is_refusal || (self.style.app_host.is_some() && !self.has_passed) {
            format!(" (for the host {}, which --health-host changes)", self.host)
        } else {
            String::new()
        }
    }

    /// Decodes the response. A sloppy head is repaired, as it is for a visitor.
    fn decode(&mut self, input: &mut Input<'_>) -> Result<bool, ClientError> {
        loop {
            let decoded = self.decoder.read(input);
            if decoded.is_ok() || self.decoder.response.status != 0 {
                return decoded;
            }
            match sloppy::repair_head(input.bytes(), Asked::Plain, response_limits()) {
                Outcome::Done { value, used } => {
                    input.consume(used);
                    self.decoder = ResponseDecoder::new(0);
                    self.decoder.read(&mut Input::lent(&value, input.received_at, None))?;
                }
                Outcome::Partial { need: _ } => return Ok(false),
                Outcome::Fault(_) => return decoded,
            }
        }
    }

    /// Returns the outcome of the check once the response head is complete.
    fn read(&mut self, input: &mut Input<'_>) -> Option<Result<(), CheckFailure>> {
        let error = self.decode(input).err();
        let is_expected =
            |status: u16| self.statuses.iter().any(|(first, last)| (*first..=*last).contains(&status));
        // Only the status matters, so errors in the body are ignored.
        let wrong = match self.decoder.response.status {
            0 => match error?.kind() {
                ClientErrorKind::InvalidResponse(rule) => format!("invalid HTTP: {rule}"),
                other => format!("an error: {other}"),
            },
            status if is_expected(status) => return Some(Ok(())),
            status => {
                format!("status {status}, expected {}{}", format_statuses(&self.statuses), self.host_advice())
            }
        };
        Some(Err(CheckFailure::Did(format!("answered GET {} with {wrong}", self.path))))
    }
}

/// Formats status ranges, such as `200 to 204 or 301`.
fn format_statuses(statuses: &[(u16, u16)]) -> String {
    let range = |(first, last): &(u16, u16)| {
        if first == last { first.to_string() } else { format!("{first} to {last}") }
    };
    statuses.iter().map(range).collect::<Vec<_>>().join(" or ")
}

#[derive(Debug)]
struct PassedCheck {
    /// Identifies the server. The ID of its run would not, because a static replica gets a new one after each failure.
    at: Address,
    host: Box<str>,
    path: Box<str>,
}

/// The probes in progress.
#[derive(Debug, Default)]
pub struct Probes {
    by_conn: BTreeMap<ConnId, Probe>,
    /// The latest HTTP check that each replica has passed.
    passed: BTreeMap<ReplicaIndex, PassedCheck>,
}

impl Probes {
    /// Whether `conn` belongs to a probe.
    #[must_use]
    pub fn has(&self, conn: ConnId) -> bool {
        self.by_conn.contains_key(&conn)
    }

    /// Returns the connections of all probes in ascending order.
    pub(crate) fn connections(&self) -> impl Iterator<Item = ConnId> {
        self.by_conn.keys().copied()
    }

    /// Checks whether a local port is in use on either 127.0.0.1 or ::1.
    pub fn check_port(&mut self, replica: ReplicaInstance, port: u16, cx: &mut impl Context) {
        for localhost in [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()] {
            let to = Address::Ip(SocketAddr::new(localhost, port));
            let conn = cx.dial(Dial { to, from: None, tls: None, by: cx.now() + PORT_TIMEOUT });
            self.by_conn.insert(conn, Probe { replica, kind: ProbeKind::Port });
        }
    }

    /// Starts a health check of the replica at `at`. `by` is the deadline for connecting.
    pub fn check_health(
        &mut self,
        replica: ReplicaInstance,
        at: Address,
        check: &HealthCheck,
        by: Instant,
        cx: &mut impl Context,
    ) {
        self.check_health_over(
            Dial { to: at, from: None, tls: None, by },
            CheckStyle::default(),
            replica,
            check,
            cx,
        );
    }

    /// Starts a health check on the connection that `dial` describes.
    pub(crate) fn check_health_over(
        &mut self,
        dial: Dial,
        style: CheckStyle,
        replica: ReplicaInstance,
        check: &HealthCheck,
        cx: &mut impl Context,
    ) {
        let at = dial.to.clone();
        let (conn, kind) = match check {
            HealthCheck::Connect => (http2::dial(dial, style.is_http2, cx), ProbeKind::Connect(at)),
            HealthCheck::Http { path, host, statuses } => {
                let usual = host.clone().unwrap_or_else(|| at.to_string().into());
                let passed = self.passed.get(&replica.index).filter(|passed| {
                    let is_current = passed.host == usual || Some(&passed.host) == style.app_host.as_ref();
                    passed.at == at && passed.path == *path && is_current
                });
                let mut http = Box::new(HttpProbe {
                    dial,
                    style,
                    host: passed.map_or(usual, |passed| passed.host.clone()),
                    has_passed: passed.is_some(),
                    path: path.clone(),
                    statuses: statuses.clone(),
                    decoder: ResponseDecoder::new(0),
                    is_open: false,
                });
                (http.send(cx), ProbeKind::Http(http))
            }
        };
        self.by_conn.insert(conn, Probe { replica, kind });
    }

    /// Ends all probes of a replica without a result.
    pub(crate) fn cancel(&mut self, replica: ReplicaInstance, cx: &mut impl Context) {
        let probes = self.by_conn.iter().filter(|(_, probe)| probe.replica.index == replica.index);
        let conns: Vec<ConnId> = probes.map(|(conn, _)| *conn).collect();
        for conn in conns {
            self.by_conn.remove(&conn);
            cx.abort(conn);
        }
    }

    /// Handles an established connection. A finished probe closes its connection gracefully, because simple servers
    /// write a log message when a connection is reset.
    pub fn on_open(&mut self, conn: ConnId, cx: &mut impl Context) -> Option<ProbeResult> {
        let probe = self.by_conn.get_mut(&conn)?;
        let replica = probe.replica;
        let result = match &mut probe.kind {
            ProbeKind::Port => ProbeResult::Port(replica, false),
            ProbeKind::Connect(_) => ProbeResult::Health(replica, Ok(())),
            ProbeKind::Http(http) => {
                http.is_open = true;
                return None;
            }
        };
        self.by_conn.remove(&conn);
        cx.close(conn);
        // A port check connects over both IPv4 and IPv6. One success shows that the port is in use, so the other
        // connection is cancelled.
        self.cancel(replica, cx);
        Some(result)
    }

    /// Handles bytes of a response.
    pub fn on_bytes(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl Context,
    ) -> Option<ProbeResult> {
        let probe = self.by_conn.get_mut(&conn)?;
        let ProbeKind::Http(http) = &mut probe.kind else { return None };
        let outcome = http.read(input)?;
        input.consume(input.bytes().len());
        cx.close(conn);
        let Probe { replica, kind: ProbeKind::Http(mut http) } = self.by_conn.remove(&conn)? else {
            return None;
        };
        if outcome.is_ok() {
            self.passed
                .insert(replica.index, PassedCheck { at: http.dial.to, host: http.host, path: http.path });
        } else if http.may_be_refused_host()
            && let Some(host) = http.style.app_host.clone().filter(|host| *host != http.host)
        {
            http.host = host;
            self.by_conn.insert(http.send(cx), Probe { replica, kind: ProbeKind::Http(http) });
            return None;
        }
        Some(ProbeResult::Health(replica, outcome))
    }

    /// Handles a health check whose TLS connection has failed. The runtime has logged the cause.
    pub(crate) fn on_tls_failed(&mut self, conn: ConnId) -> Option<ProbeResult> {
        let why = "failed the TLS handshake (the log has the cause; see --tls-ca, --tls-server-name and --tls-client-cert)";
        Some(ProbeResult::Health(self.by_conn.remove(&conn)?.replica, Err(CheckFailure::Did(why.into()))))
    }

    /// Ends the probes of a replica because the balancer has lacked a descriptor, a port or memory for one of them. Returns the replica.
    pub(crate) fn on_exhausted(&mut self, conn: ConnId, cx: &mut impl Context) -> Option<ReplicaInstance> {
        let replica = self.by_conn.get(&conn)?.replica;
        self.cancel(replica, cx);
        Some(replica)
    }

    /// Handles a connection that was closed or could not be established.
    pub fn on_close(&mut self, conn: ConnId, cx: &mut impl Context) -> Option<ProbeResult> {
        let Probe { replica, kind } = self.by_conn.remove(&conn)?;
        cx.abort(conn);
        let failure = match kind {
            ProbeKind::Port => {
                let is_last = self.by_conn.values().all(|probe| probe.replica != replica);
                return is_last.then_some(ProbeResult::Port(replica, true));
            }
            ProbeKind::Http(http) if http.is_open => CheckFailure::Did(format!(
                "ended the connection of GET {} without a response{}",
                http.path,
                http.host_advice()
            )),
            ProbeKind::Connect(at) => CheckFailure::no_response(&HealthCheck::Connect, &at),
            ProbeKind::Http(http) => CheckFailure::no_response(&HealthCheck::Connect, &http.dial.to),
        };
        Some(ProbeResult::Health(replica, Err(failure)))
    }
}
