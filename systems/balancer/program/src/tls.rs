//! The balancer's TLS settings, for clients and for replicas.

use super::acme::Plan;
use super::options::{DriverName, HttpsRedirect, Section, Serve};
use cli::options;
use cli::options::values;
use cli::security::tls_options::AcceptOptions;
use machine::Address;
use machine::Trust;
use reactor::ExitError;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use tls::{Credentials, DialConfig, ManagedCertificates, TlsConfig};

const HTTP: &str = "http://";
const HTTPS: &str = "https://";
const DEFAULT_PORT: u16 = 5000;
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

const SOCKET_PATH_MAX: usize = 107;

impl Serve {
    /// Returns `--port` or its default, or `None` for `--port none`.
    pub(super) fn port(&self) -> Option<u16> {
        let default = if self.acme.is_enabled() { HTTP_PORT } else { DEFAULT_PORT };
        self.port.map_or(Some(default), |port| port.0)
    }

    pub(super) fn tls_port(&self) -> Option<u16> {
        self.tls.tls_port.or(self.acme.is_enabled().then_some(HTTPS_PORT))
    }

    /// Returns the TLS port if the balancer also listens on a separate plain port.
    pub(super) fn second_port(&self) -> Option<u16> {
        self.tls_port().filter(|port| self.port().is_some_and(|main| main == 0 || main != *port))
    }

    pub(super) fn accept_options(&self) -> AcceptOptions {
        let mut accept = self.tls.clone();
        accept.tls_port = self.tls_port();
        accept
    }

    fn has_tls(&self) -> bool {
        self.tls.has_tls() || self.acme.is_enabled()
    }

    /// Returns the status of the redirect to HTTPS, if there is one.
    pub(super) fn https_redirect(&self) -> Result<Option<u16>, ExitError> {
        if self.https_redirect.and_then(HttpsRedirect::status).is_some() && self.second_port().is_none() {
            return Err(ExitError::misuse(
                "--https-redirect needs a plain port and a TLS port: add --acme-email, or --tls-cert and --tls-port",
            ));
        }
        let default = self.acme.is_enabled().then_some(HttpsRedirect::On);
        Ok(self.https_redirect.or(default).and_then(HttpsRedirect::status))
    }

    /// Decides where each host's certificate comes from. `files` holds the certificates of `--tls-cert`.
    pub(super) fn certificate_plan(&self, files: &Credentials) -> Result<Plan, ExitError> {
        let hosts = self.sections.iter().flatten().flat_map(|section| &section.route.hosts);
        let hosts = hosts.map(ToString::to_string).collect();
        Plan::new(&self.acme, hosts, files, self.common.main_address(), || self.state_directory())
    }

    /// Returns the advice for a privileged port if ACME is enabled. The runtime advises choosing a higher port. That advice does not work
    /// with ACME, because the certificate authority connects to port 80.
    pub(super) fn low_port_advice(&self) -> Option<String> {
        self.acme.is_enabled().then(|| {
            let program = options::own_program().unwrap_or_else(|_| "balancer".into());
            format!(
                "run `sudo setcap cap_net_bind_service=+ep {program}`, use the packaged service, or forward ports 80 and 443 to a \
                 higher --port and --tls-port"
            )
        })
    }

    /// Returns whether connections to replicas use TLS. The setting applies to all replicas, including those added later through the `/add`
    /// endpoint.
    pub(super) fn has_replica_tls(&self) -> Result<bool, ExitError> {
        let is_https = |address: &str| after_scheme(address, HTTPS).is_some();
        if self.replica_tls && self.addresses().any(|address| after_scheme(address, HTTP).is_some()) {
            return Err(ExitError::misuse(format!("--replica-address has {HTTP}, but --replica-tls is on")));
        }
        if self.replica_tls || self.driver_name()? != DriverName::Static || !self.addresses().any(is_https) {
            return Ok(self.replica_tls);
        }
        self.addresses().find(|address| !is_https(address)).map_or(Ok(true), |plain| {
            Err(ExitError::misuse(format!(
                "--replica-address {plain} lacks {HTTPS}, but either all replicas use TLS or none does"
            )))
        })
    }

    pub(super) fn tls_config(&self) -> Result<TlsConfig, ExitError> {
        if self.acme.is_enabled() && self.second_port().is_none() {
            return Err(ExitError::misuse(
                "--acme-email needs a plain port for the authority's challenges: set a --port that differs from --tls-port",
            ));
        }
        let mut config = self.tls.config_with(self.acme.is_enabled().then(ManagedCertificates::default))?;
        config.protocols = vec!["http/1.1".into(), "http/1.0".into()];
        if self.http2 {
            config.protocols.insert(0, "h2".into());
        }
        // If the file has `[app.NAME]` sections, outgoing TLS is always set up. An earlier version of an application may use TLS
        // even if the current configuration does not.
        if self.sections.is_some() || self.has_replica_tls()? || self.handling.has_tls_service() {
            config.dial = Some(self.dial_config()?);
        }
        let sections = self.sections.iter().flatten();
        for Section { place, args, .. } in sections.filter(|section| section.args.dial != self.dial) {
            config
                .named_dials
                .insert(place.name.to_string(), args.dial_config().map_err(|error| place.locate(error))?);
        }
        self.check_dial_options_are_used()?;
        Ok(config)
    }

    /// Fails if there are options for outgoing TLS that no connection uses, because their author expects encryption. A section may keep
    /// them with `replica-tls = false`, for an earlier version that uses TLS.
    fn check_dial_options_are_used(&self) -> Result<(), ExitError> {
        let mut is_used = self.sections.as_ref().is_some_and(Vec::is_empty)
            || self.handling.has_tls_service()
            || (self.sections.is_none() && self.has_replica_tls()?);
        for Section { place, args, routes, .. } in self.sections.iter().flatten() {
            let is_chosen =
                place.sets("replica-tls") || args.has_replica_tls().map_err(|error| place.locate(error))?;
            if let Some(key) = place.keys().find(|key| key.starts_with("tls-")).filter(|_| !is_chosen) {
                return Err(place.error_at(key, &unused_option(key)));
            }
            let mut all = routes.iter().map(|route| &route.args).chain([args]);
            is_used |= is_chosen || all.any(|args| args.handling.has_tls_service());
        }
        let unused = self.dial.first_given().filter(|_| !is_used);
        unused.map_or(Ok(()), |option| Err(ExitError::misuse(unused_option(option))))
    }

    fn dial_config(&self) -> Result<DialConfig, ExitError> {
        let mut config = self.dial.config()?;
        // The certificates that appliances create for themselves often have no alternative names. One that is merely among the
        // system's authorities must not stand in for every server.
        config.accepts_common_name = config.ca.is_some();
        Ok(config)
    }

    /// Returns the top-level reference to these options for outgoing TLS. Its fingerprint also changes if one of their files does.
    pub(super) fn replica_trust(&self) -> Trust {
        let mut hasher = DefaultHasher::new();
        self.dial.tls_server_name.hash(&mut hasher);
        for path in [&self.dial.tls_ca, &self.dial.tls_client_cert] {
            let file = path.as_ref().and_then(|path| path.metadata().ok());
            (path, file.map(|file| (file.ino(), file.ctime(), file.ctime_nsec()))).hash(&mut hasher);
        }
        Trust { name: Box::default(), fingerprint: hasher.finish() }
    }

    /// Fails if a reload would switch TLS on or off. Applying only the other changes could send plain text where the
    /// operator expects TLS.
    pub(super) fn check_tls_is_kept(&self, first: &Self) -> Result<(), ExitError> {
        if self.acme.is_enabled() != first.acme.is_enabled() {
            return Err(ExitError::misuse("adding or removing --acme-email requires a restart or SIGUSR2"));
        }
        if self.has_tls() == first.has_tls()
            && (self.sections.is_some() || self.has_replica_tls()? == first.has_replica_tls()?)
        {
            return Ok(());
        }
        Err(ExitError::misuse(
            "switching TLS on or off, for clients or for replicas, requires a restart or SIGUSR2",
        ))
    }
}

fn unused_option(name: &str) -> String {
    format!(
        "{name} is for outgoing TLS, but the replicas would get plain HTTP: use {HTTPS} addresses or set replica-tls, or remove the option"
    )
}

fn after_scheme<'a>(url: &'a str, scheme: &str) -> Option<&'a str> {
    let (start, rest) = url.split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then_some(rest)
}

/// Parses `HOST:PORT`, `unix:PATH`, `http[s]://HOST[:PORT][/]`, or nginx's `http://unix:PATH[:/]`.
pub(super) fn replica_address(text: &str) -> Result<Address, String> {
    let schemes = [(HTTP, HTTP_PORT), (HTTPS, HTTPS_PORT)];
    let url = schemes.into_iter().find_map(|(scheme, port)| Some((after_scheme(text, scheme)?, port)));
    let Some((rest, port)) = url else { return bare_address(text) };
    if rest.contains('@') && !rest.starts_with("unix:/") {
        return Err("a URL cannot have a user or a password; send them with the request-header `Authorization: Basic …`".into());
    }
    let end = match rest.strip_prefix("unix:/") {
        Some(socket) => socket.find(':').map(|colon| "unix:/".len() + colon),
        None => rest.find(['/', '?', '#']),
    };
    let (host, path) = rest.split_at(end.unwrap_or(rest.len()));
    match path.trim_start_matches(':').trim_end_matches('/') {
        "" => bare_address(host).or_else(|why| values::address(&format!("{host}:{port}")).map_err(|_| why)),
        path if path.contains(['?', '#', '$']) => {
            Err("a URL ends after the port; replicas get the request's path and query".into())
        }
_ => Err(r#"a URL cannot have a path; to put one such as /v1 before each request's path, add a route with rewrite = "/v1{path}""#.into()),
    }
}

fn bare_address(text: &str) -> Result<Address, String> {
    match balancer::parse_address(text) {
        Address::Unix(path) if (1..=SOCKET_PATH_MAX).contains(&path.len()) => Ok(Address::Unix(path)),
        Address::Unix(_) => Err(format!("the path of a Unix socket has 1 to {SOCKET_PATH_MAX} bytes")),
        _ if text.starts_with('$') && !text.contains(['{', ':']) => {
            Err("write an environment variable with braces around its name".into())
        }
        _ if text.contains("://") => Err(format!(
            "a URL begins with {HTTP} or {HTTPS}; replica-protocol selects HTTP/2, gRPC or FastCGI"
        )),
        Address::Ip(_) | Address::Name(..) => values::address(text),
    }
}
