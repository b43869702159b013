//! Whether connections use TLS, and with which certificates and server names.

use super::target::Target;
use crate::options::TlsArgs;
use reactor::ExitError;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use tls::{BlockingStream, CertificateFiles, Credentials, TlsConfig};

/// The default is plain TCP.
#[derive(Clone, Debug, Default)]
pub(crate) struct Transport {
    pub(crate) credentials: Option<Arc<Credentials>>,
    /// For each known address, the host name that resolved to it.
    hosts: BTreeMap<SocketAddr, Box<str>>,
}

impl Transport {
    /// Loads the certificates. `addresses` are the resolved addresses of `target`.
    pub(super) fn new(
        target: &Target<'_>,
        addresses: &[SocketAddr],
        args: &TlsArgs,
    ) -> Result<Self, ExitError> {
        if !target.is_tls {
            return match *args == TlsArgs::default() {
                true => Ok(Self::default()),
                false => {
                    Err(ExitError::misuse("the TLS options need an https:// or rediss:// target, or --tls"))
                }
            };
        }
        let mut config = TlsConfig::default();
        let dial = config.dial.get_or_insert_default();
        dial.ca = args.tls_ca.clone();
        dial.certificate = args
            .tls_client_cert
            .as_ref()
            .map(|chain| CertificateFiles::new(chain, args.tls_client_key.as_ref().unwrap_or(chain)));
        dial.server_name = args.tls_server_name.clone();
        dial.skips_verification = args.tls_insecure;
        dial.skips_resumption = !args.tls_resume;
        let hosts =
            target.addresses.iter().map(|address| address.rsplit_once(':').unwrap_or_default().0.into());
        let credentials = Credentials::load(config).map_err(ExitError::misuse)?;
        Ok(Self { credentials: Some(credentials), hosts: addresses.iter().copied().zip(hosts).collect() })
    }

    /// Records the host name that a cluster has announced for the nodes on one machine.
    pub(super) fn add_host(&mut self, ip: IpAddr, host: &str) {
        self.hosts.insert(SocketAddr::new(ip, 0), host.into());
    }

    /// Returns the name that the server's certificate must have, or `None` without TLS. An address that is discovered during the run has no
    /// recorded host name. For such an address, the result is the host name of another server with the same IP address, or else the IP
    /// address itself.
    pub(crate) fn server_name(&self, server: SocketAddr) -> Option<Box<str>> {
        self.credentials.as_ref()?;
        let same_machine =
            || self.hosts.iter().find_map(|(known, host)| (known.ip() == server.ip()).then_some(host));
        Some(
            self.hosts
                .get(&server)
                .or_else(same_machine)
                .cloned()
                .unwrap_or_else(|| server.ip().to_string().into()),
        )
    }

    /// Opens a blocking connection. `timeout` bounds the connect, and each later read or write.
    pub(crate) fn connect(&self, server: SocketAddr, timeout: Duration) -> io::Result<BlockingStream> {
        let socket = TcpStream::connect_timeout(&server, timeout)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        BlockingStream::new(
            socket,
            &self.server_name(server).unwrap_or_default(),
            self.credentials.as_deref(),
        )
    }
}
