//! The options that encrypt the links between the nodes of a cluster.

use clap::{Args, ValueEnum};
use reactor::ExitError;
use std::path::PathBuf;
use tls::{CertificateFiles, LinkConfig, TlsConfig};
use wire::cluster_auth::Key;
use wire::link_tls::LinkTls;

#[expect(missing_docs, reason = "clap would show the comment as the description of the command")]
#[derive(Args)]
pub struct LinkOptions {
    /// Whether the links between nodes use mutual TLS. Links without --key-file are always plain
    #[arg(long, env = "RINGWISE_TLS_LINKS", default_value = "auto", value_name = "WHEN")]
    tls_links: Mode,
    /// PEM file or directory with the cluster's certificate authority. The authority must issue certificates only to the
    /// nodes of this cluster [default: an authority derived from --key-file]
    #[arg(long, env = "RINGWISE_TLS_CLUSTER_CA", value_name = "FILE")]
    tls_cluster_ca: Option<PathBuf>,
    /// PEM file with this node's certificate from --tls-cluster-ca [default: the first --tls-cert]
    #[arg(long, env = "RINGWISE_TLS_CLUSTER_CERT", value_name = "FILE")]
    tls_cluster_cert: Option<PathBuf>,
    /// PEM file with the private key of --tls-cluster-cert [default: the certificate's file]
    #[arg(long, env = "RINGWISE_TLS_CLUSTER_KEY", value_name = "FILE")]
    tls_cluster_key: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Mode {
    /// Use TLS with nodes that offer it, and refuse plain links once all members have used TLS
    Auto,
    /// Always refuse plain links
    Required,
    /// Use TLS with nodes that offer it, and always accept plain links
    Optional,
    /// Use only plain links
    Off,
}

impl LinkOptions {
    /// Returns the value of `--tls-links`.
    pub fn mode(&self) -> LinkTls {
        match self.tls_links {
            Mode::Auto => LinkTls::Auto,
            Mode::Required => LinkTls::Required,
            Mode::Optional => LinkTls::Optional,
            Mode::Off => LinkTls::Off,
        }
    }

    /// Returns the file with the private key of `--tls-cluster-cert`.
    fn private_key(&self) -> Option<&PathBuf> {
        self.tls_cluster_key.as_ref().or(self.tls_cluster_cert.as_ref())
    }

    /// Adds the settings for links to `config`, which must already contain the TLS settings for clients.
    ///
    /// # Errors
    /// Fails with exit status 2 if the options contradict each other.
    pub fn add_to(&self, config: &mut TlsConfig, key: Option<&Key>) -> Result<(), ExitError> {
        config.links = self.certificates(config, key).map_err(ExitError::misuse)?;
        config.link_tls = self.mode();
        Ok(())
    }

    fn certificates(
        &self,
        config: &TlsConfig,
        key: Option<&Key>,
    ) -> Result<Option<LinkConfig>, &'static str> {
        if self.tls_cluster_key.is_some() && self.tls_cluster_cert.is_none() {
            return Err("--tls-cluster-key needs --tls-cluster-cert");
        }
        if self.tls_cluster_cert.is_some() && self.tls_cluster_ca.is_none() {
            return Err("--tls-cluster-cert needs --tls-cluster-ca");
        }
        if key.is_none() && (self.tls_links == Mode::Required || self.tls_cluster_ca.is_some()) {
            return Err("TLS between nodes needs a cluster key: give all nodes the same --key-file");
        }
        let Some(key) = key.filter(|_| self.tls_links != Mode::Off) else { return Ok(None) };
        let Some(ca) = self.tls_cluster_ca.clone() else { return Ok(Some(LinkConfig::Key(key.clone()))) };
        let own = self.tls_cluster_cert.as_ref().zip(self.private_key());
        let certificate = own
            .map(|(chain, key)| CertificateFiles::new(chain, key))
            .or_else(|| config.certificates.first().cloned())
            .ok_or("--tls-cluster-ca needs this node's certificate: add --tls-cluster-cert and --tls-cluster-key")?;
        Ok(Some(LinkConfig::Files { ca, certificate }))
    }
}
