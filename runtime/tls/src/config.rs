//! The TLS settings of a process.

use crate::managed::ManagedCertificates;
use reactor::ClusterKey;
use reactor::tls::LinkTls;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The TLS settings of a process. All files are in PEM format, and are reloaded on SIGHUP or when they change.
///
/// With the default settings, the process has no certificate and cannot accept TLS connections. It can only connect to servers whose
/// certificates the operating system trusts.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TlsConfig {
    /// The certificates that listeners present. A client receives the certificate that matches the host name it requests (SNI), or the
    /// first certificate if none matches.
    pub certificates: Vec<CertificateFiles>,
    /// Listener certificates that the program adds and replaces while it runs. For the same host name, they take precedence over
    /// `certificates`. The set may be empty at startup.
    pub managed: Option<ManagedCertificates>,
    /// A file or directory of certificate authorities. If set, clients must present a certificate from one of these authorities.
    pub client_ca: Option<PathBuf>,
    /// Whether clients without a certificate are accepted even though `client_ca` is set. The TLS session of such a client has no identity.
    pub is_client_certificate_optional: bool,
    /// The application protocols (ALPN) of listeners, in order of preference. If the list is not empty, a client that
    /// offers only other protocols is refused.
    pub protocols: Vec<String>,
    /// The TLS versions that are allowed for incoming and outgoing connections.
    pub versions: TlsVersions,
    /// The maximum number of clients whose handshake is incomplete, divided evenly among the cores. At the limit, the client with the
    /// oldest incomplete handshake is disconnected to make room for a new client. The default is 10,000.
    pub handshakes_max: usize,
    /// The settings of outgoing connections, or `None` if the program dials no TLS server.
    pub dial: Option<DialConfig>,
    /// Further settings of outgoing connections, which a dial selects by the name of its [`Trust`](machine::Trust).
    pub named_dials: BTreeMap<String, DialConfig>,
    /// The certificates of links between nodes.
    pub links: Option<LinkConfig>,
    /// Whether links between nodes may also be unencrypted. This setting has no effect unless `links` is set, which
    /// `Runtime` does for a cluster that has a key.
    pub link_tls: LinkTls,
}

/// The paths of a certificate chain and its private key. Both paths may refer to the same file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    pub(crate) chain: PathBuf,
    pub(crate) key: PathBuf,
}

/// The versions of TLS that may be negotiated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsVersions {
    /// TLS 1.3, or TLS 1.2 for older peers.
    #[default]
    All,
    /// Only TLS 1.2.
    Tls12,
    /// Only TLS 1.3.
    Tls13,
}

/// The TLS settings of outgoing connections.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct DialConfig {
    /// A file or directory of the certificate authorities to trust, instead of those of the operating system.
    pub ca: Option<PathBuf>,
    /// The certificate to present if a server asks for one.
    pub certificate: Option<CertificateFiles>,
    /// If set, every outgoing connection requests and verifies this server name, instead of the name that it was dialled with.
    pub server_name: Option<String>,
    /// Whether any server certificate is accepted. Anyone on the network path can then read and change the traffic.
    pub skips_verification: bool,
    /// Whether every connection makes a full handshake, instead of resuming an earlier session.
    pub skips_resumption: bool,
    /// Whether a server's certificate needs no alternative names if it is itself listed in `ca`. If its common name is a host name or an
    /// address, that must match instead.
    #[doc(hidden)]
    pub accepts_common_name: bool,
}

/// The source of the certificates with which nodes authenticate each other. Links use TLS 1.3, and do not check host names.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum LinkConfig {
    /// Every node derives the same certificate authority from the cluster key, and issues its own certificate.
    Key(ClusterKey),
    /// The operator provides the certificates.
    Files {
        /// The cluster's certificate authority. It must issue certificates only to nodes, because any certificate that it has issued is
        /// accepted as a node's.
        ca: PathBuf,
        /// This node's certificate.
        certificate: CertificateFiles,
    },
}

impl CertificateFiles {
    /// `chain` holds the certificate and its intermediates, like certbot's `fullchain.pem`. `key` holds an unencrypted
    /// RSA, ECDSA or Ed25519 key.
    pub fn new(chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { chain: chain.into(), key: key.into() }
    }
}

impl TlsConfig {
    /// Returns the default settings, with one [certificate](CertificateFiles::new) for listeners to present.
    pub fn with_certificate(chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { certificates: vec![CertificateFiles::new(chain, key)], ..Self::default() }
    }

    /// Returns whether listeners have a source of certificates.
    pub(crate) fn can_accept(&self) -> bool {
        !self.certificates.is_empty() || self.managed.is_some()
    }

    /// Returns every file and directory that these settings refer to.
    #[must_use]
    pub fn paths(&self) -> Vec<&Path> {
        let mut certificates: Vec<&CertificateFiles> = self.certificates.iter().collect();
        let mut paths: Vec<&Path> = self.client_ca.as_deref().into_iter().collect();
        for dial in self.dial.iter().chain(self.named_dials.values()) {
            certificates.extend(&dial.certificate);
            paths.extend(dial.ca.as_deref());
        }
        if let Some(LinkConfig::Files { ca, certificate }) = &self.links {
            certificates.push(certificate);
            paths.push(ca);
        }
        paths.extend(certificates.into_iter().flat_map(|files| [&*files.chain, &*files.key]));
        paths
    }
}

impl Default for TlsConfig {
    fn default() -> Self {
        Self {
            certificates: Vec::new(),
            managed: None,
            client_ca: None,
            is_client_certificate_optional: false,
            protocols: Vec::new(),
            versions: TlsVersions::All,
            handshakes_max: 10_000,
            dial: Some(DialConfig::default()),
            named_dials: BTreeMap::new(),
            links: None,
            link_tls: LinkTls::Auto,
        }
    }
}
