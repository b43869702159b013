//! Binds listening ports and enforces authentication on them. Every program binds its ports here, so one rule applies to all: an
//! address that other machines can reach requires authentication or `--insecure-open`. The TLS options and the limit on connections per
//! client address likewise apply to every port for clients.

use crate::network::free_ports::{self, LASTING};
use crate::options::Common;
use crate::options::ip_list::IpList;
use crate::process::logs::{self, Level};
use crate::security::tls_options::{self, AcceptOptions};
use reactor::{AddressLimit, ExitError, ListenAddresses, PortPolicy, TlsMode};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tls::{Credentials, TlsConfig};

/// The authentication that a port requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// The client must send a token from `--auth-file`. The value is `false` if no file was given.
    Token(bool),
    /// The peer must prove that it knows the cluster key from `--key-file`. The value is `false` if no file was given.
    Key(bool),
}

impl Guard {
    const fn is_enabled(self) -> bool {
        match self {
            Self::Token(is_enabled) | Self::Key(is_enabled) => is_enabled,
        }
    }

    /// Returns the option that enables the guard, and a phrase for error messages that describes what anyone could do without
    /// the guard.
    const fn description(self) -> (&'static str, &'static str) {
        match self {
            Self::Token(_) => ("--auth-file", "connect without authentication"),
            Self::Key(_) => ("--key-file", "pose as a node of the cluster"),
        }
    }
}

/// The ports of a program.
#[derive(Clone, Debug)]
pub struct Ports {
    addresses: ListenAddresses,
    /// The addresses of each option that takes a list.
    lists: Vec<(&'static str, IpList)>,
    /// Whether `--insecure-open` was given.
    is_open: bool,
    /// The TLS mode and the per-address connection limit of the ports for clients.
    policy: PortPolicy,
    /// The additional TLS port, if the main port is plain.
    tls_port: Option<u16>,
    credentials: Option<Arc<Credentials>>,
    low_port_advice: Option<String>,
}

impl Ports {
    /// Creates an empty set of ports.
    #[must_use]
    pub fn new(common: &Common) -> Self {
        Self::with(common, ListenAddresses::default())
    }

    /// Creates an empty set of ports, which binds each port of `--listen` on all of its addresses.
    #[must_use]
    pub fn on_all_addresses(common: &Common) -> Self {
        Self::new(common).with_list("--listen", &common.addresses())
    }

    /// Creates a set that starts with the listeners inherited from the previous process in a hot upgrade.
    #[must_use]
    pub fn with(common: &Common, addresses: ListenAddresses) -> Self {
        Self { addresses, is_open: common.insecure_open, ..Self::of_child() }
    }

    /// Creates an empty set for a child process. The set accepts any address, because the parent process has already checked
    /// the address.
    #[must_use]
    pub fn of_child() -> Self {
        Self {
            addresses: ListenAddresses::default(),
            lists: Vec::new(),
            is_open: true,
            policy: PortPolicy::default(),
            tls_port: None,
            credentials: None,
            low_port_advice: None,
        }
    }

    /// Makes [`bind`](Self::bind) use all addresses of `list` when it is called with `option` and the list's main address.
    #[must_use]
    pub fn with_list(mut self, option: &'static str, list: &IpList) -> Self {
        self.lists.push((option, list.clone()));
        self
    }

    /// Returns a handle to the same ports, whose error for a port below 1024 has `advice` instead of the advice to choose a higher one.
    #[must_use]
    pub fn with_low_port_advice(&self, advice: Option<String>) -> Self {
        Self { low_port_advice: advice, ..self.clone() }
    }

    fn list(&self, option: &str, main: IpAddr) -> IpList {
        let found = self.lists.iter().find(|(name, list)| *name == option && list.main() == main);
        found.map_or_else(|| IpList::new([main]), |(_, list)| list.clone())
    }

    /// Loads the certificates of `config`, and applies `options` to every port for clients that is bound afterwards.
    /// `port` is the value of `--port`, or `None` for `--port none`. Returns the number of the main port, which is the
    /// TLS port if there is no plain one.
    ///
    /// # Errors
    /// Fails with exit status 2 if a certificate or key is unusable.
    pub fn secure(
        &mut self,
        options: &AcceptOptions,
        config: TlsConfig,
        port: Option<u16>,
    ) -> Result<Option<u16>, ExitError> {
        self.tls_port =
            options.tls_port.filter(|tls_port| port.is_some_and(|port| port == 0 || port != *tls_port));
        self.policy.address_limit = AddressLimit::new(options.max_connections_per_address);
        self.policy.tls = match (options.has_tls() || config.managed.is_some(), self.tls_port) {
            (false, _) => TlsMode::Off,
            (true, Some(_)) => TlsMode::Optional,
            (true, None) => TlsMode::Required,
        };
        self.addresses.set_tls(self.credentials.insert(tls_options::load(config)?).clone());
        Ok(port.or(options.tls_port))
    }

    /// Allows all ports that are bound after this call to listen on any address, even without authentication. The caller must already
    /// have checked the addresses of the ports that need authentication.
    pub fn allow_public(&mut self) {
        self.is_open = true;
    }

    /// Returns the certificates that [`secure`](Self::secure) has loaded.
    #[must_use]
    pub fn credentials(&self) -> Option<Arc<Credentials>> {
        self.credentials.clone()
    }

    /// Returns whether every port for clients requires TLS.
    #[must_use]
    pub fn requires_tls(&self) -> bool {
        self.policy.tls == TlsMode::Required
    }

    /// Binds `--tls-port` in addition to `main`, which is already bound. The service's listener for `main` receives the clients
    /// of both. Returns the address for TLS clients, which is `main` itself if there is no plain port, or `None` without TLS.
    ///
    /// # Errors
    /// Fails if [`bind`](Self::bind) fails.
    pub fn bind_tls(&self, main: SocketAddr, guard: Guard) -> Result<Option<SocketAddr>, ExitError> {
        let Some(port) = self.tls_port else { return Ok(self.requires_tls().then_some(main)) };
        self.bind_tls_at(main, port, guard).map(Some)
    }

    /// Binds `port` for TLS in addition to the plain port `main`.
    pub fn bind_tls_at(&self, main: SocketAddr, port: u16, guard: Guard) -> Result<SocketAddr, ExitError> {
        let at = self.bind("--listen", "tls", SocketAddr::new(main.ip(), port), guard)?;
        let mut policy = self.policy.clone();
        policy.tls = TlsMode::Required;
        self.addresses.set_policy(at, policy.clone());
        policy.tls = TlsMode::Off;
        policy.second_port = Some(at);
        self.addresses.set_policy(main, policy);
        Ok(at)
    }

    /// Like [`bind_tls`](Self::bind_tls), but `main` accepts TLS too. This is needed because other nodes know only the port `main`, and
    /// redirect TLS clients to it.
    pub fn bind_tls_of_node(&self, main: SocketAddr, guard: Guard) -> Result<Option<SocketAddr>, ExitError> {
        let at = self.bind_tls(main, guard)?;
        let mut policy = self.policy.clone();
        policy.second_port = at.filter(|at| *at != main);
        self.addresses.set_policy(main, policy);
        Ok(at)
    }

    /// Refuses an address that other machines can reach, unless `guard` is enabled or `--insecure-open` was given.
    /// `option` is the option that set the address, for the error message.
    ///
    /// # Errors
    /// Fails with exit status 2, with a message that lists the options to add.
    pub fn check(&self, option: &str, ip: IpAddr, guard: Guard) -> Result<(), ExitError> {
        if is_loopback(ip) || self.is_open || guard.is_enabled() {
            return Ok(());
        }
        let (guard, risk) = guard.description();
        Err(ExitError::misuse(format!(
            "{option} {ip} would let everybody who can reach it {risk}; \
             restrict access with {guard}, or allow everybody with --insecure-open"
        )))
    }

    /// Binds an address and returns it. Port 0 is replaced by a free port.
    ///
    /// # Errors
    /// Fails if [`check`](Self::check) fails, or with exit status 4 if the port cannot be bound.
    #[expect(clippy::disallowed_methods, reason = "the guard is checked here")]
    pub fn bind(
        &self,
        option: &str,
        name: &str,
        at: SocketAddr,
        guard: Guard,
    ) -> Result<SocketAddr, ExitError> {
        self.check(option, at.ip(), guard)?;
        if name != "tls" && at.port() != 0 && Some(at.port()) == self.tls_port {
            return Err(ExitError::misuse(format!(
                "--tls-port {} is also the {name} port: change one of them",
                at.port()
            )));
        }
        let list = self.list(option, at.ip());
        let at = self.addresses.reserve_group(at, list.others(), self.low_port_advice.as_deref())?;
        if let Guard::Token(_) = guard {
            self.addresses.set_policy(at, self.policy.clone());
        }
        let guard = if guard.is_enabled() { guard.description().0 } else { "none" };
        logs::say(
            Level::Debug,
            &format!("port {name} at {} by {option}, guard: {guard}", list.urls("", at.port())),
        );
        Ok(at)
    }

    /// Binds `count` consecutive ports starting at `base`, or free ports if `base` is 0.
    ///
    /// # Errors
    /// Fails if [`bind`](Self::bind) fails, or with exit status 2 if the range would exceed port 65535.
    pub fn bind_each(
        &self,
        name: &str,
        listen: IpAddr,
        base: u16,
        count: usize,
        guard: Guard,
    ) -> Result<Vec<SocketAddr>, ExitError> {
        let port =
            |core: usize| if base == 0 { Some(0) } else { u16::try_from(usize::from(base) + core).ok() };
        let none = || ExitError::misuse(format!("--core-port {base} leaves too few ports for {count} cores"));
        let bind =
            |core: usize| self.bind("--listen", name, (listen, port(core).ok_or_else(none)?).into(), guard);
        (0..count).map(bind).collect()
    }

    /// Binds `count` free ports below the ephemeral range. The kernel does not assign these ports to other sockets, so they can be
    /// released and bound again later.
    ///
    /// # Errors
    /// Fails if too few ports are free, or if [`bind`](Self::bind) fails.
    pub fn bind_lasting(
        &self,
        name: &str,
        listen: IpAddr,
        count: usize,
        guard: Guard,
    ) -> Result<Vec<SocketAddr>, ExitError> {
        let mut free = free_ports::find_on_all(self.list("--listen", listen), LASTING);
        let too_few = || ExitError::machine(format!("fewer than {count} of the ports {LASTING:?} are free"));
        (0..count)
            .map(|_| self.bind("--listen", name, (listen, free.next().ok_or_else(too_few)?).into(), guard))
            .collect()
    }

    /// Returns the bound addresses for the reactor to listen on.
    #[must_use]
    pub fn into_addresses(self) -> ListenAddresses {
        self.addresses
    }
}

/// The value of `--port`: a number, or `none` for no plain port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MainPort(pub Option<u16>);

impl std::str::FromStr for MainPort {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "none" => Ok(Self(None)),
            _ => text
                .parse()
                .map(|port| Self(Some(port)))
                .map_err(|_| "it must be a number from 0 to 65535, or none".into()),
        }
    }
}

/// Returns the error for a program that has neither a plain port nor a TLS port.
#[must_use]
pub fn no_port() -> ExitError {
    ExitError::misuse("--port none leaves no port for clients: add --tls-port")
}

/// Formats the result of [`Ports::bind_tls`] with a leading space, as a field of the READY line that a program prints at startup.
#[must_use]
pub fn tls_field(at: Option<SocketAddr>) -> String {
    at.map_or_else(String::new, |at| format!(" tls={at}"))
}

/// Whether `ip` is a loopback address, including an IPv4-mapped one.
fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

/// Formats addresses as `127.0.0.1:7000-7001` if the ports are consecutive, or else as `127.0.0.1:7000,7003`.
#[must_use]
pub fn listed(at: &[SocketAddr]) -> String {
    let [first, rest @ ..] = at else { return String::new() };
    let in_a_row = at.windows(2).all(|pair| u32::from(pair[0].port()) + 1 == u32::from(pair[1].port()));
    match rest {
        [] => first.to_string(),
        [.., last] if in_a_row => format!("{first}-{}", last.port()),
        _ => rest.iter().fold(first.to_string(), |text, next| format!("{text},{}", next.port())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_formatted_as_a_range_or_a_list() {
        #[track_caller]
        fn check(ports: &[u16], expected: &str) {
            let at: Vec<SocketAddr> = ports.iter().map(|port| ([127, 0, 0, 1], *port).into()).collect();
            assert_eq!(listed(&at), expected);
        }
        check(&[7000], "127.0.0.1:7000");
        check(&[7000, 7001, 7002], "127.0.0.1:7000-7002");
        check(&[7000, 7003], "127.0.0.1:7000,7003");
        check(&[7001, 7000], "127.0.0.1:7001,7000");
    }

    #[test]
    fn public_addresses_need_a_guard_or_insecure_open() {
        let check = |is_open: bool, ip: &str, guard: Guard| {
            let ports = Ports { is_open, ..Ports::of_child() };
            ports.check("--here", ip.parse().expect("an address"), guard)
        };
        for own in ["127.0.0.1", "127.1.2.3", "::1", "::ffff:127.0.0.1"] {
            assert!(check(false, own, Guard::Token(false)).is_ok(), "{own}");
        }
        for reached in ["0.0.0.0", "::", "10.0.0.1", "::ffff:10.0.0.1"] {
            for (without, with) in
                [(Guard::Token(false), Guard::Token(true)), (Guard::Key(false), Guard::Key(true))]
            {
                let refused = check(false, reached, without).expect_err(reached);
                let names_both =
                    refused.sentence.contains("--here") && refused.sentence.contains(without.description().0);
                assert!(refused.status == 2 && names_both, "{refused}");
                assert!(
                    check(true, reached, without).is_ok() && check(false, reached, with).is_ok(),
                    "{reached}"
                );
            }
        }
    }
}
