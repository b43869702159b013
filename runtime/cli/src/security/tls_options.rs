//! The TLS options that all programs share.

use crate::process::logs::{self, Level};
use clap::{Args, Command, ValueEnum, value_parser};
use reactor::ExitError;
use std::path::PathBuf;
use std::sync::Arc;
use tls::{CertificateFiles, Credentials, DialConfig, ManagedCertificates, TlsConfig, TlsVersions};

/// The options for the connections of clients: TLS, and the limits that apply before a client has authenticated.
#[derive(Args, Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct AcceptOptions {
    /// PEM file with the server's certificate and its intermediates. All ports for clients then require TLS, unless
    /// --tls-port is given. Repeatable: each client gets the certificate for the host name that it requests
    #[arg(long, env = "RINGWISE_TLS_CERT", value_name = "FILE")]
    pub tls_cert: Vec<PathBuf>,
    /// PEM file with the unencrypted private key of --tls-cert. Repeat it for each certificate [default: the certificate's file]
    #[arg(long, env = "RINGWISE_TLS_KEY", value_name = "FILE")]
    pub tls_key: Vec<PathBuf>,
    /// Require TLS clients to present a certificate from one of the authorities in this PEM file or directory
    #[arg(long, env = "RINGWISE_TLS_CLIENT_CA", value_name = "FILE")]
    pub tls_client_ca: Option<PathBuf>,
    /// Whether TLS clients must present a certificate [default: yes with --tls-client-ca, otherwise no]
    #[arg(long, env = "RINGWISE_TLS_AUTH_CLIENTS", value_name = "WHEN", ignore_case = true)]
    pub tls_auth_clients: Option<ClientAuth>,
    /// Serve TLS on this port, and keep the main port plain. The program's other ports then accept both TLS and plain connections. With
    /// `--port none`, all ports require TLS. 0 picks a free port
    #[arg(long, env = "RINGWISE_TLS_PORT")]
    pub tls_port: Option<u16>,
    /// TLS versions to allow
    #[arg(long, env = "RINGWISE_TLS_PROTOCOLS", default_value = "TLSv1.2 TLSv1.3", value_name = "LIST", value_parser = versions)]
    pub tls_protocols: TlsVersions,
    /// Maximum number of TLS handshakes in progress. At the limit, a new client replaces the one that has waited longest
    #[arg(long, env = "RINGWISE_MAX_TLS_HANDSHAKES", default_value_t = TlsConfig::default().handshakes_max as u32,
          value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub max_tls_handshakes: u32,
    /// Maximum number of client connections from one IPv4 address or IPv6 /64 network. Further connections are closed
    /// immediately. 0 means no limit
    #[arg(long, env = "RINGWISE_MAX_CONNECTIONS_PER_ADDRESS", default_value_t = 0, value_name = "N")]
    pub max_connections_per_address: u32,
}

/// The values of `--tls-auth-clients`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum ClientAuth {
    /// A client needs a valid certificate
    Yes,
    /// A client needs no certificate, but an invalid one is refused
    Optional,
    /// No certificate is requested
    No,
}

/// The options for outgoing TLS connections.
#[derive(Args, Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct DialOptions {
    /// PEM file or directory with the authorities to trust in outgoing TLS connections [default: those of the operating system]
    #[arg(long, env = "RINGWISE_TLS_CA", value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// PEM file with the certificate to present in outgoing TLS connections
    #[arg(long, env = "RINGWISE_TLS_CLIENT_CERT", value_name = "FILE")]
    pub tls_client_cert: Option<PathBuf>,
    /// PEM file with the private key of --tls-client-cert [default: the certificate's file]
    #[arg(long, env = "RINGWISE_TLS_CLIENT_KEY", value_name = "FILE")]
    pub tls_client_key: Option<PathBuf>,
    /// Name that the server's certificate must have in outgoing TLS connections [default: the host in the server's address]
    #[arg(long, env = "RINGWISE_TLS_SERVER_NAME", value_name = "NAME")]
    pub tls_server_name: Option<String>,
}

impl AcceptOptions {
    /// Returns whether clients can use TLS.
    #[must_use]
    pub fn has_tls(&self) -> bool {
        !self.tls_cert.is_empty()
    }

    /// Returns the TLS settings for listeners. The caller may add settings for outgoing connections and for links between nodes.
    ///
    /// # Errors
    /// Fails with exit status 2 if the options contradict each other.
    pub fn config(&self) -> Result<TlsConfig, ExitError> {
        self.config_with(None)
    }

    /// Like [`config`](Self::config), for a program that may also obtain certificates itself through ACME.
    pub fn config_with(&self, managed: Option<ManagedCertificates>) -> Result<TlsConfig, ExitError> {
        self.check(self.has_tls() || managed.is_some()).map_err(ExitError::misuse)?;
        let mut config = TlsConfig::default();
        config.managed = managed;
        config.certificates = certificate_files(&self.tls_cert, &self.tls_key);
        config.client_ca =
            self.tls_client_ca.clone().filter(|_| self.tls_auth_clients != Some(ClientAuth::No));
        config.is_client_certificate_optional = self.tls_auth_clients == Some(ClientAuth::Optional);
        config.versions = self.tls_protocols;
        config.handshakes_max = self.max_tls_handshakes as usize;
        config.dial = None;
        Ok(config)
    }

    /// Returns the arguments that give a child process the same options, except for `--tls-port`.
    #[must_use]
    pub fn arguments(&self) -> Vec<String> {
        let mut words = vec![
            format!("--max-tls-handshakes={}", self.max_tls_handshakes),
            format!("--max-connections-per-address={}", self.max_connections_per_address),
        ];
        let files: [(&str, &[PathBuf]); 3] =
            [("cert", &self.tls_cert), ("key", &self.tls_key), ("client-ca", self.tls_client_ca.as_slice())];
        for (name, paths) in files {
            // Do not resolve symbolic links. Renewing a certificate can point a link at a new file, and the child must then load
            // that file.
            let paths = paths.iter().map(|path| std::path::absolute(path).unwrap_or_else(|_| path.clone()));
            words.extend(paths.map(|path| format!("--tls-{name}={}", path.display())));
        }
        let auth_clients = self.tls_auth_clients.and_then(|when| when.to_possible_value());
        words.extend(auth_clients.map(|when| format!("--tls-auth-clients={}", when.get_name())));
        words.extend((self.tls_protocols == TlsVersions::Tls12).then(|| "--tls-protocols=1.2".into()));
        words.extend((self.tls_protocols == TlsVersions::Tls13).then(|| "--tls-protocols=1.3".into()));
        words
    }

    fn check(&self, has_certificates: bool) -> Result<(), &'static str> {
        let verifies_clients = matches!(self.tls_auth_clients, Some(ClientAuth::Yes | ClientAuth::Optional));
        if !self.tls_key.is_empty() && self.tls_key.len() != self.tls_cert.len() {
            Err("--tls-key must be given once for each --tls-cert")
        } else if self.tls_port.is_some() && !has_certificates {
            Err("--tls-port needs a certificate: add --tls-cert and --tls-key")
        } else if self.tls_client_ca.is_some() && !has_certificates {
            Err("--tls-client-ca needs a server certificate: add --tls-cert and --tls-key")
        } else if verifies_clients && self.tls_client_ca.is_none() {
            Err(
                "--tls-auth-clients needs the authority that issues the clients' certificates: add --tls-client-ca",
            )
        } else {
            Ok(())
        }
    }
}

impl DialOptions {
    /// Returns whether any of these options is set.
    #[must_use]
    pub fn is_given(&self) -> bool {
        *self != Self::default()
    }

    /// Returns the name of the first of these options that is set, such as `--tls-ca`.
    #[must_use]
    pub fn first_given(&self) -> Option<&'static str> {
        let options = [
            ("--tls-ca", self.tls_ca.is_some()),
            ("--tls-client-cert", self.tls_client_cert.is_some()),
            ("--tls-client-key", self.tls_client_key.is_some()),
            ("--tls-server-name", self.tls_server_name.is_some()),
        ];
        options.into_iter().find_map(|(name, is_set)| is_set.then_some(name))
    }

    /// Returns the settings for outgoing connections.
    ///
    /// # Errors
    /// Fails with exit status 2 if there is a key without a certificate.
    pub fn config(&self) -> Result<DialConfig, ExitError> {
        let mut config = DialConfig::default();
        config.ca = self.tls_ca.clone();
        config.server_name = self.tls_server_name.clone();
        config.certificate = match (&self.tls_client_cert, &self.tls_client_key) {
            (Some(chain), key) => Some(CertificateFiles::new(chain, key.as_ref().unwrap_or(chain))),
            (None, Some(_)) => return Err(ExitError::misuse("--tls-client-key needs --tls-client-cert")),
            (None, None) => None,
        };
        Ok(config)
    }

    /// Loads the certificates and the key for a program that makes outgoing TLS connections but accepts none.
    ///
    /// # Errors
    /// Fails with exit status 2 if an option or a file is unusable.
    pub fn credentials(&self) -> Result<Arc<Credentials>, ExitError> {
        let mut config = TlsConfig::default();
        config.dial = Some(self.config()?);
        load(config)
    }
}

/// Pairs each certificate with its key. If no key file is given for a certificate, the certificate's file must also contain the key.
pub(crate) fn certificate_files(chains: &[PathBuf], keys: &[PathBuf]) -> Vec<CertificateFiles> {
    let pair = |(index, chain)| CertificateFiles::new(chain, keys.get(index).unwrap_or(chain));
    chains.iter().enumerate().map(pair).collect()
}

/// Adds option aliases to the subcommands that are only clients. `--tls-cert` and `--tls-key` stand for `--tls-client-cert` and
/// `--tls-client-key`. `--cacert`, as in curl and redis-cli, stands for `--tls-ca`.
pub(crate) fn with_client_aliases(command: Command) -> Command {
    let is_server = command.get_arguments().any(|arg| arg.get_id() == "tls_cert");
    command.mut_subcommands(with_client_aliases).mut_args(|arg| match arg.get_id().as_str() {
        "tls_client_cert" if !is_server => arg.alias("tls-cert"),
        "tls_client_key" if !is_server => arg.alias("tls-key"),
        "tls_ca" if !is_server => arg.alias("cacert"),
        _ => arg,
    })
}

/// Loads the files of `config`. An expired certificate causes only a warning, because it can be replaced without a restart.
pub fn load(config: TlsConfig) -> Result<Arc<Credentials>, ExitError> {
    let credentials = Credentials::load(config).map_err(ExitError::misuse)?;
    if let Some(warning) = credentials.expiry_warning() {
        logs::say(Level::Warn, &warning);
    }
    Ok(credentials)
}

/// Parses a list of versions in the syntax of Redis and nginx. Versions before 1.2 may be listed, but are never used.
fn versions(text: &str) -> Result<TlsVersions, String> {
    let text = text.to_ascii_lowercase();
    let words = text.split([' ', ',']).filter(|word| !word.is_empty());
    let listed: Vec<&str> = words.map(|word| word.trim_start_matches("tlsv")).collect();
    let are_known = listed.iter().all(|version| ["1", "1.1", "1.2", "1.3"].contains(version));
    match (are_known, listed.contains(&"1.2"), listed.contains(&"1.3")) {
        (true, true, true) => Ok(TlsVersions::All),
        (true, true, false) => Ok(TlsVersions::Tls12),
        (true, false, true) => Ok(TlsVersions::Tls13),
        (false, _, _) | (true, false, false) => Err("it must list TLSv1.2, TLSv1.3 or both".into()),
    }
}
