//! The options of `waves` for TLS and logins. If each unit (a vertex of the network) runs as its own process, `waves up` passes
//! these options on to those processes.

use clap::Args;
use cli::network::ports::{Ports, no_port};
use cli::process::temporary::TemporaryFolder;
use cli::security::login_options::LoginOptions;
use cli::security::tls_options::{AcceptOptions, DialOptions};
use reactor::{ExitError, ListenAddresses};
use std::net::{IpAddr, SocketAddr};
use waves::{MemberConfig, SocketDirectory};
use web::Tokens;

/// The options that `waves up` passes on to `waves unit`.
#[derive(Args, Debug)]
pub(crate) struct SecurityOptions {
    #[command(flatten)]
    logins: LoginOptions,
    #[command(flatten)]
    tls: AcceptOptions,
    #[command(flatten)]
    dial: DialOptions,
}

/// The options of `waves unit`.
#[derive(Args, Debug)]
pub(crate) struct UnitOptions {
    #[command(flatten)]
    security: SecurityOptions,
    /// Whether the unit's port refuses plain connections
    #[arg(long)]
    requires_tls: bool,
    /// Directory with the Unix sockets of the network's processes
    #[arg(long, value_name = "DIR")]
    socket_directory: Option<String>,
    /// Addresses of the unit's port
    #[arg(long, value_delimiter = ',', value_name = "HOST")]
    pub(crate) listen: Vec<IpAddr>,
}

impl SecurityOptions {
    /// Loads the certificates and the read-only tokens. Returns the number of the main port, and the tokens that requests need.
    ///
    /// # Errors
    /// Fails with exit status 2 if an option or a file is unusable.
    pub(crate) fn apply(
        &self,
        ports: &mut Ports,
        port: Option<u16>,
        tokens: &[Box<str>],
    ) -> Result<(u16, Tokens), ExitError> {
        let mut config = self.tls.config()?;
        config.protocols = vec!["http/1.1".into(), "http/1.0".into()];
        // Outgoing TLS is set up only if a TLS option is given. The setup loads the operating system's certificate authorities,
        // which would slow down the start of every unit's process. A network can have up to 60 such processes.
        if self.tls.has_tls() || self.dial.is_given() {
            config.dial = Some(self.dial.config()?);
        }
        let tokens = self.logins.tokens(tokens)?;
        Ok((ports.secure(&self.tls, config, port)?.ok_or_else(no_port)?, tokens))
    }

    /// Sets the arguments of the units' processes. TLS, tokens or a connection limit could prevent those processes from
    /// connecting to each other over TCP. If any of these is configured, the processes use Unix sockets instead, and this
    /// function returns the directory of the sockets. Dropping the returned value removes the directory, so the caller must keep
    /// it.
    ///
    /// # Errors
    /// Fails with exit status 3 if the directory cannot be created.
    pub(crate) fn prepare_units(
        &self,
        ports: &Ports,
        member: &mut MemberConfig,
    ) -> Result<Option<TemporaryFolder>, ExitError> {
        let is_restricted =
            self.tls.has_tls() || self.tls.max_connections_per_address > 0 || !member.waves.tokens.is_empty();
        let folder = is_restricted.then(|| TemporaryFolder::new("ringwise-waves-", 0o700)).transpose()?;
        let path = folder.as_ref().map(|folder| folder.path().to_string_lossy());
        member.socket_directory = path.as_deref().map(|path| SocketDirectory(path.into()));
        let mut words = self.tls_arguments();
        words.extend(path.map(|path| format!("--socket-directory={path}")));
        words.extend(member.waves.tls_port.map(|port| format!("--tls-port={port}")));
        words.extend(ports.requires_tls().then(|| "--requires-tls".to_owned()));
        member.unit_arguments.extend(words.into_iter().map(Into::into).chain(self.logins.arguments()));
        Ok(folder)
    }

    fn tls_arguments(&self) -> Vec<String> {
        let dial = &self.dial;
        let mut words = self.tls.arguments();
        for (option, file) in [
            ("ca", &dial.tls_ca),
            ("client-cert", &dial.tls_client_cert),
            ("client-key", &dial.tls_client_key),
        ] {
            words.extend(file.iter().map(|file| format!("--tls-{option}={}", file.display())));
        }
        words.extend(dial.tls_server_name.iter().map(|name| format!("--tls-server-name={name}")));
        words
    }
}

impl UnitOptions {
    /// Like [`SecurityOptions::apply`], in the process of a unit. Completes `member` with these options.
    ///
    /// # Errors
    /// Fails with exit status 2 if a file has become unusable.
    pub(crate) fn apply(&self, ports: &mut Ports, member: &mut MemberConfig) -> Result<(), ExitError> {
        // The `port` argument determines whether the unit's own port accepts plain connections. `None` stands for `--port none`, so the
        // unit requires TLS. `Some` means that there is a plain main port, so the unit accepts plain connections too. The number 0 is only
        // a placeholder, because a unit does not bind the main port.
        let port = (!self.requires_tls).then_some(0);
        (_, member.waves.tokens) = self.security.apply(ports, port, &member.full_tokens)?;
        member.waves.tls_port = self.security.tls.tls_port;
        member.socket_directory = self.socket_directory.as_deref().map(|path| SocketDirectory(path.into()));
        Ok(())
    }
}

/// If this process has a Unix socket, makes the listener at `at` accept connections from that socket too.
///
/// # Errors
/// Fails with exit status 4 if the socket cannot be created.
pub(crate) fn listen_privately(
    addresses: &ListenAddresses,
    member: &MemberConfig,
    at: SocketAddr,
) -> Result<(), ExitError> {
    let Some(directory) = &member.socket_directory else { return Ok(()) };
    addresses.reserve_unix(&directory.socket_of(member.member), None, at)
}
