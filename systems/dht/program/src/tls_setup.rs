//! The TLS options that are specific to `dht serve`. They set the addresses that are advertised to TLS clients, and configure the
//! outgoing connections that the server opens to static nodes (those in the `--nodes` file), to a Redis primary, or for `--prompt` (the
//! built-in interactive client).

use super::listeners::Listeners;
use super::static_nodes::This;
use clap::Args;
use cli::options::values;
use cli::security::tls_options::{self, AcceptOptions, ClientAuth, DialOptions};
use dht::nodes::Rule;
use dht::{TlsAddress, TlsSetup};
use reactor::ExitError;
use std::path::PathBuf;
use std::sync::Arc;
use tls::{Credentials, DialConfig, TlsConfig, TlsVersions};

#[derive(Args)]
pub(super) struct TlsSetupOptions {
    /// Host name that this node advertises to cluster and Sentinel clients that use TLS. The certificate must contain this name
    /// [default: the host advertised to clients without TLS; a single node without --cluster-announce-ip gives cluster clients the name
    /// that they connected to]
    #[arg(long, env = "RINGWISE_CLUSTER_ANNOUNCE_HOSTNAME", value_name = "NAME", value_parser = values::host_name)]
    cluster_announce_hostname: Option<Box<str>>,
    /// Port that is advertised to cluster and Sentinel clients instead of this node's TLS port, for use behind a port mapping; 0 for
    /// the real port. For cluster clients, also set --cluster-announce node
    #[arg(long, env = "RINGWISE_CLUSTER_ANNOUNCE_TLS_PORT", default_value_t = 0, value_name = "PORT")]
    cluster_announce_tls_port: u16,
    #[command(flatten)]
    pub(super) dial: DialOptions,
}

impl TlsSetupOptions {
    /// Whether a host name or a port is advertised instead of the real one.
    pub(super) fn has_announcement(&self) -> bool {
        self.cluster_announce_hostname.is_some() || self.cluster_announce_tls_port != 0
    }

    /// Returns the settings for dialling static nodes or a Redis primary. As in Redis, a node by default presents its server
    /// certificate, and trusts the authority that issues its clients' certificates.
    pub(super) fn dial_config(&self, accept: &AcceptOptions) -> Result<DialConfig, ExitError> {
        let mut dial = self.dial.config()?;
        dial.certificate = dial.certificate.or(accept.config()?.certificates.into_iter().next());
        dial.ca = dial.ca.or_else(|| accept.tls_client_ca.clone());
        Ok(dial)
    }

    /// Returns the certificates with which `--prompt` connects, or `None` if it uses plain connections.
    pub(super) fn prompt_credentials(
        &self,
        accept: &AcceptOptions,
        setup: &TlsSetup,
    ) -> Result<Option<Arc<Credentials>>, ExitError> {
        if !(accept.has_tls() && setup.dials_nodes) {
            return Ok(None);
        }
        let mut dial = self.dial_config(accept)?;
        // Without a list of nodes, the prompt connects only to its own process. Verification is then skipped, so that the certificate
        // does not have to contain the local address.
        dial.skips_verification = setup.nodes.is_empty();
        let mut config = TlsConfig::default();
        config.dial = Some(dial);
        tls_options::load(config).map(Some)
    }

    /// Builds the service's TLS settings from the ports that were bound. `nodes` has the TLS addresses from the `--nodes` file.
    ///
    /// # Errors
    /// Status 2 if the other static nodes would redirect TLS clients to the wrong port.
    pub(super) fn setup(
        &self,
        accept: &AcceptOptions,
        listeners: &Listeners,
        this: Option<&This>,
        nodes: Vec<TlsAddress>,
    ) -> Result<TlsSetup, ExitError> {
        let listed = this.and_then(|this| nodes.get(usize::from(this.id.0))).cloned().unwrap_or_default();
        let port = listeners.tls.map(|at| at.port());
        let announced = TlsAddress {
            host: self.cluster_announce_hostname.as_deref().map(str::to_owned).or(listed.host),
            port: match self.cluster_announce_tls_port {
                0 => port,
                mapped => port.and(Some(mapped)),
            },
        };
        this.map_or(Ok(()), |this| check_listed_port(this, listed.port, announced.port))?;
        let all_have_tls = !nodes.is_empty() && nodes.iter().all(|node| node.port.is_some());
        let dials_nodes = all_have_tls || listeners.tls == Some(listeners.resp);
        Ok(TlsSetup { port, announced, nodes, dials_nodes, parameters: self.parameters(accept) })
    }

    /// Returns the options under the names that Redis uses in CONFIG GET.
    fn parameters(&self, accept: &AcceptOptions) -> Vec<(&'static str, String)> {
        let path = |path: Option<&PathBuf>| path.map_or_else(String::new, |path| path.display().to_string());
        let ca = accept.tls_client_ca.as_ref();
        let auth_clients = match (ca, accept.tls_auth_clients) {
            (None, _) | (_, Some(ClientAuth::No)) => "no",
            (Some(_), Some(ClientAuth::Optional)) => "optional",
            (Some(_), _) => "yes",
        };
        let protocols = match accept.tls_protocols {
            TlsVersions::Tls12 => "TLSv1.2",
            TlsVersions::Tls13 => "TLSv1.3",
            _ => "TLSv1.2 TLSv1.3",
        };
        vec![
            (
                "cluster-announce-hostname",
                self.cluster_announce_hostname.as_deref().unwrap_or_default().to_owned(),
            ),
            ("cluster-announce-tls-port", self.cluster_announce_tls_port.to_string()),
            ("tls-auth-clients", auth_clients.to_owned()),
            ("tls-ca-cert-dir", path(ca.filter(|ca| ca.is_dir()))),
            ("tls-ca-cert-file", path(ca.filter(|ca| !ca.is_dir()))),
            ("tls-cert-file", path(accept.tls_cert.first())),
            ("tls-client-cert-file", path(self.dial.tls_client_cert.as_ref())),
            ("tls-client-key-file", path(self.dial.tls_client_key.as_ref())),
            ("tls-key-file", path(accept.tls_key.first().or(accept.tls_cert.first()))),
            ("tls-protocols", protocols.to_owned()),
        ]
    }
}

/// Compares this node's TLS port with the field `"tls"` of its entry in the `--nodes` file. If that field is missing, nodes with
/// `--placement ring` redirect TLS clients to the port in `"resp"`, so the TLS port must then equal that port.
fn check_listed_port(this: &This, listed: Option<u16>, own: Option<u16>) -> Result<(), ExitError> {
    let id = this.id.0;
    let redirected_to = this.node().resp.filter(|_| this.placement == Rule::Ring);
    match (listed, own) {
        (Some(listed), _) if own != Some(listed) => Err(ExitError::misuse(format!(
            "--nodes gives node {id} the TLS port {listed}: start it with --tls-port {listed}"
        ))),
        (None, Some(own)) if redirected_to.is_some_and(|at| at.port() != own) => {
            Err(ExitError::misuse(format!(
                "the other nodes must know where to redirect TLS clients: add \"tls\": {own} to node {id} in --nodes"
            )))
        }
        _ => Ok(()),
    }
}
