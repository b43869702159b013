//! The ports and the Unix socket of `dht serve`.

use super::nodes_file::FRAME_PORT;
use super::picked_ports::PickedPorts;
use super::redis_options::RedisOptions;
use super::static_nodes::This;
use clap::Args;
use cli::network::free_ports::LASTING;
use cli::network::ports::{self, Guard, MainPort, Ports};
use cli::process::logs::{self, Level};
use cli::security::tls_options::AcceptOptions;
use reactor::fatal::STATUS_TAKEN;
use reactor::{ExitError, ListenAddresses};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use tls::TlsConfig;

/// The default port for RESP.
const PORT: u16 = 6379;
/// Each core can have its own port for Redis cluster clients, and this is the default port of the first core. A replicated node has a
/// single port for cluster clients instead, with the same default.
const CORE_PORT: u16 = 7000;
/// The default port for the status page and metrics.
const METRICS_PORT: u16 = 9121;
/// By default, a replicated node accepts links from other nodes on its RESP port plus this offset.
const LINK_OFFSET: u16 = 10_000;
/// The lowest port that needs no privileges.
const UNPRIVILEGED_MIN: u16 = 1024;

#[derive(Args)]
pub(super) struct PortOptions {
    /// Port for Redis clients (RESP); 0 picks a free port, shown in the READY line. With `none`, Redis clients can connect
    /// only through --tls-port or --unixsocket. Without --tls-port, `none` also turns off all other TCP ports, unless you set
    /// --frame-port or --metrics-port explicitly [default: 6379, or the port in --nodes]
    #[arg(long, env = "RINGWISE_PORT", value_name = "PORT")]
    port: Option<MainPort>,
    /// Port for the framed text protocol, which `dht client` uses [default: 5050; with --key-file, --port minus 1329; with --port 0, a free
    /// port]
    #[arg(long, env = "RINGWISE_FRAME_PORT", value_name = "PORT")]
    pub(super) frame_port: Option<u16>,
    /// Port of the first core, for Redis cluster clients; further cores use consecutive ports. They are open only in cluster mode,
    /// which any port but 0 turns on [default: 7000, or free ports if --port is 0 or the range would include --port or --tls-port]
    #[arg(long, env = "RINGWISE_CORE_PORT", value_name = "PORT")]
    pub(super) core_port: Option<u16>,
    /// Port for Redis cluster clients of a replicated node (--key-file). CLUSTER SLOTS reports this port, and clients that connect to it
    /// are redirected with MOVED [default: --port plus 621, normally 7000; a free port if that port is taken or --port is 0]
    #[arg(long, env = "RINGWISE_CLUSTER_CLIENT_PORT", value_name = "PORT")]
    pub(super) cluster_client_port: Option<u16>,
    /// Port on which a replicated node (--key-file) acts only as a Redis Sentinel, for clients that check a Sentinel's ROLE; 0 picks a
    /// free port. Other Sentinel clients can use --port [default: none]
    #[arg(long, env = "RINGWISE_SENTINEL_PORT", value_name = "PORT")]
    pub(super) sentinel_port: Option<u16>,
    /// Port for the status page, /metrics, /healthz and /readyz [default: 9121; with --key-file, --port plus 2742; with --port 0, a free port]
    #[arg(long, env = "RINGWISE_METRICS_PORT", value_name = "PORT")]
    metrics_port: Option<u16>,
    /// The program was called as redis-server, so it opens the ports for framed text and metrics only on request
    #[arg(long, hide = true)]
    pub(super) as_redis_server: bool,
    /// The program runs in the container image, so it serves private and directly connected networks without a password
    #[arg(long, hide = true)]
    pub(super) open_nearby: bool,
    #[command(flatten)]
    pub(super) tls: AcceptOptions,
}

/// The addresses that were bound. `Display` writes them for the READY line, which the server prints once it has started.
pub(super) struct Listeners {
    /// The RESP address. Its port is 0 if RESP is served only on the Unix socket.
    pub(super) resp: SocketAddr,
    /// The RESP address for TLS clients. It equals `resp` if there is no plain port.
    pub(super) tls: Option<SocketAddr>,
    pub(super) cores: Vec<SocketAddr>,
    pub(super) frame: Option<SocketAddr>,
    pub(super) metrics: Option<SocketAddr>,
    pub(super) links: Option<SocketAddr>,
    pub(super) cluster_clients: Option<SocketAddr>,
    pub(super) sentinel: Option<SocketAddr>,
    unix: Option<String>,
}

/// Binds `count` default ports from `first` on. A static node takes free ports instead if its list needs one of them, or if one is taken
/// and the list has other nodes on the same address. Nobody relies on these ports, because they are not in the list.
fn bind_default<T>(
    this: Option<&This>,
    first: u16,
    count: usize,
    bind: impl Fn(u16) -> Result<T, ExitError>,
) -> Result<T, ExitError> {
    let ports = usize::from(first)..usize::from(first) + count;
    if this.is_some_and(|this| this.lists_any(&ports)) {
        return bind(0);
    }
    match bind(first) {
        Err(error) if error.status == STATUS_TAKEN && this.is_some_and(This::shares_address) => bind(0),
        result => result,
    }
}

impl PortOptions {
    /// Returns whether RESP is served over TCP.
    pub(super) fn has_tcp(&self) -> bool {
        self.port != Some(MainPort(None)) || self.tls.tls_port.is_some()
    }

    /// Returns the value of `--port`, if it is a number.
    pub(super) fn given_port(&self) -> Option<u16> {
        self.port?.0
    }

    /// Returns the main RESP port that the options ask for, apart from `--nodes`, or `None` without TCP.
    pub(super) fn requested_port(&self) -> Option<u16> {
        self.port.map_or(Some(PORT), |port| port.0).or(self.tls.tls_port)
    }

    /// Loads the certificates of `config` into `ports`. Returns the number of the main RESP port, or `None` without TCP.
    pub(super) fn secure(
        &self,
        ports: &mut Ports,
        config: TlsConfig,
        this: Option<&This>,
    ) -> Result<Option<u16>, ExitError> {
        if self.port == Some(MainPort(Some(0))) && self.tls.tls_port.is_some_and(|port| port != 0) {
            let warning =
                "unlike in Redis, --port 0 opens a free plain port: use --port none to accept only TLS";
            logs::say(Level::Warn, warning);
        }
        let default = this.and_then(|this| this.node().resp).map_or(PORT, |at| at.port());
        ports.secure(&self.tls, config, self.port.map_or(Some(default), |port| port.0))
    }

    /// Binds the TCP ports. `main` is the result of [`secure`](Self::secure), and `core_count` is the number of per-core ports.
    pub(super) fn bind(
        &self,
        ports: &Ports,
        main: Option<u16>,
        listen: IpAddr,
        guard: Guard,
        this: Option<&This>,
        core_count: usize,
    ) -> Result<Listeners, ExitError> {
        let bind = |name, port: u16| ports.bind("--listen", name, SocketAddr::new(listen, port), guard);
        let bind_if = |name, port: Option<u16>| port.map(|port| bind(name, port)).transpose();
        let Some(main) = this.map_or(Ok(main), |this| this.resp_port(main))? else {
            return Ok(Listeners {
                resp: (listen, 0).into(),
                tls: None,
                cores: Vec::new(),
                frame: bind_if("frame", self.frame_port)?,
                metrics: bind_if("metrics", self.metrics_port)?,
                cluster_clients: None,
                links: None,
                sentinel: None,
                unix: None,
            });
        };
        let default = |port: u16| if main == 0 { 0 } else { port };
        let optional = |port| (!self.as_redis_server).then_some(default(port));
        let resp = match self.port.is_some() || this.is_some_and(|this| this.node().resp.is_some()) {
            true => bind("resp", main)?,
            false => bind_default(this, main, 1, |port| bind("resp", port))?,
        };
        let tls = ports.bind_tls(resp, guard)?;
        let listed_frame_port = this.map(|this| this.node().frame.port());
        let frame = bind_if("frame", self.frame_port.or(listed_frame_port).or(optional(FRAME_PORT)))
            .map_err(|mut error| {
                if this.is_some_and(This::shares_address) {
                    error.sentence += " (--id selects another node of the list)";
                }
                error
            })?;
        // Redis cluster nodes often use ports from 7000 on, so the RESP port may collide with the default core ports. The
        // cores then use free ports.
        let is_core_port = |at: SocketAddr| {
            at.port().checked_sub(CORE_PORT).is_some_and(|core| usize::from(core) < core_count)
        };
        let overlaps = is_core_port(resp) || tls.is_some_and(is_core_port);
        let bind_cores = |first| ports.bind_each("core", listen, first, core_count, guard);
        let cores = match self.core_port.or(overlaps.then_some(0)) {
            Some(first) => bind_cores(first)?,
            None => bind_default(this, default(CORE_PORT), core_count, bind_cores).map_err(|mut error| {
                error.sentence += " (--core-port sets the ports of the cores)";
                error
            })?,
        };
        let metrics = match (self.metrics_port, optional(METRICS_PORT)) {
            (None, Some(port)) => Some(bind_default(this, port, 1, |port| bind("metrics", port))?),
            (given, _) => bind_if("metrics", given)?,
        };
        Ok(Listeners {
            resp,
            tls,
            cores,
            frame,
            metrics,
            links: None,
            cluster_clients: None,
            sentinel: None,
            unix: None,
        })
    }

    /// Binds the TCP ports of a replicated node. All defaults depend on `--port`, so that several nodes can run on one machine.
    pub(super) fn bind_replicated(
        &self,
        ports: &Ports,
        main: u16,
        listen: IpAddr,
        guard: Guard,
        link_port: Option<u16>,
        picked: &mut PickedPorts,
    ) -> Result<Listeners, ExitError> {
        ports.check("--listen", listen, guard)?;
        let bind_at = |name, port, guard| ports.bind("--listen", name, SocketAddr::new(listen, port), guard);
        // Other nodes compute this node's link port from the RESP port in their `--join` option. A free RESP port is therefore picked
        // only if the corresponding link port is free too.
        let with_link_port = |port| {
            if let (None, Some(link_port)) = (link_port, link_port_of(port)) {
                bind_at("link", link_port, Guard::Key(true))?;
            }
            bind_at("resp", port, guard)
        };
        let resp = match main {
            0 => picked.bind("resp", listen, LASTING.start..LASTING.end - LINK_OFFSET, with_link_port)?,
            port => bind_at("resp", port, guard)?,
        };
        let mut bind = |name, port, guard| match port {
            0 => picked.bind(name, listen, LASTING, |port| bind_at(name, port, guard)),
            port => bind_at(name, port, guard),
        };
        let link_port = link_port.or(link_port_of(resp.port())).ok_or_else(|| {
            ExitError::misuse(format!(
                "--port {} plus 10000 exceeds 65535: choose a lower port, or set --link-port",
                resp.port()
            ))
        })?;
        let links = bind("link", link_port, Guard::Key(true))?;
        let frame = bind("frame", self.frame_port.unwrap_or(shifted(FRAME_PORT, main)), guard)?;
        let metrics = bind("metrics", self.metrics_port.unwrap_or(shifted(METRICS_PORT, main)), guard)?;
        let sentinel = self.sentinel_port.map(|port| bind("sentinel", port, guard)).transpose()?;
        let tls = if self.tls.tls_port == Some(0) && !ports.requires_tls() {
            Some(picked.bind("tls", listen, LASTING, |port| ports.bind_tls_at(resp, port, guard))?)
        } else {
            ports.bind_tls(resp, guard)?
        };
        let all = [&[resp, links, frame, metrics], sentinel.as_slice()].concat();
        if let Some(at) = all.iter().find(|at| all.iter().filter(|other| other == at).count() > 1) {
            let sentence = format!(
                "port {} has two uses: --port, --link-port, --frame-port, --metrics-port and --sentinel-port must differ",
                at.port()
            );
            return Err(ExitError::misuse(sentence));
        }
        Ok(Listeners {
            resp,
            tls,
            cores: Vec::new(),
            frame: Some(frame),
            metrics: Some(metrics),
            links: Some(links),
            cluster_clients: None,
            sentinel,
            unix: None,
        })
    }

    /// Binds the cluster client port of a replicated node, after its other ports.
    pub(super) fn bind_cluster_client_port(
        &self,
        ports: &Ports,
        main: u16,
        others: &Listeners,
        guard: Guard,
        picked: &mut PickedPorts,
    ) -> Result<SocketAddr, ExitError> {
        let listen = others.resp.ip();
        let bind = |port| {
            let at = SocketAddr::new(listen, port);
            let taken = [others.tls, others.frame, others.metrics, others.links, others.sentinel];
            if at == others.resp || taken.contains(&Some(at)) {
                return Err(ExitError::misuse(format!(
                    "port {port} has two uses: change --cluster-client-port"
                )));
            }
            ports.bind("--listen", "cluster", at, guard)
        };
        let mut pick = || picked.bind("cluster", listen, LASTING, bind);
        match (self.cluster_client_port, shifted(CORE_PORT, main)) {
            (Some(0), _) | (None, 0) => pick(),
            (Some(port), _) => bind(port),
            (None, default) => bind(default).or_else(|_| pick()),
        }
    }
}

/// Returns the default link port of the node with this RESP port.
pub(super) fn link_port_of(port: u16) -> Option<u16> {
    port.checked_add(LINK_OFFSET)
}

/// Shifts a default port by the difference between `resp` and the default RESP port. Returns 0, which requests a free port, if `resp` is 0
/// or the result is out of range.
fn shifted(default: u16, resp: u16) -> u16 {
    let port = u16::try_from(i32::from(default) + i32::from(resp) - i32::from(PORT));
    port.ok().filter(|port| resp != 0 && *port >= UNPRIVILEGED_MIN).unwrap_or(0)
}

impl Listeners {
    /// Creates the Unix socket, if `--unixsocket` is set. It serves clients in the same way as the RESP port.
    pub(super) fn add_unix_socket(
        &mut self,
        options: &RedisOptions,
        addresses: &ListenAddresses,
    ) -> Result<(), ExitError> {
        self.unix = options.unixsocket.clone().filter(|path| !path.is_empty());
        let mode = (options.unixsocketperm != 0).then_some(options.unixsocketperm);
        match &self.unix {
            Some(path) => addresses.reserve_unix(path, mode, self.resp),
            None if self.resp.port() == 0 => Err(ExitError::misuse(
                "--port none (`port 0` in a redis.conf) turns TCP off, so it requires a unixsocket or a tls-port"
                    .to_owned(),
            )),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Listeners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = [
            ("resp", (self.resp.port() != 0).then(|| self.resp.to_string())),
            ("cores", (!self.cores.is_empty()).then(|| ports::listed(&self.cores))),
            ("frame", self.frame.map(|at| at.to_string())),
            ("metrics", self.metrics.map(|at| at.to_string())),
            ("links", self.links.map(|at| at.to_string())),
            ("cluster", self.cluster_clients.map(|at| at.to_string())),
            ("sentinel", self.sentinel.map(|at| at.to_string())),
            ("tls", self.tls.map(|at| at.to_string())),
            ("unixsocket", self.unix.clone()),
        ];
        let fields = fields.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value?)));
        f.write_str(&fields.collect::<Vec<_>>().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_ports_shift_with_the_resp_port() {
        for (resp, frame, metrics) in
            [(6379, 5050, 9121), (6381, 5052, 9123), (0, 0, 0), (2000, 0, 4742), (65_000, 63_671, 0)]
        {
            assert_eq!((shifted(FRAME_PORT, resp), shifted(METRICS_PORT, resp)), (frame, metrics));
        }
    }
}
