//! Reads the files of a [`TlsConfig`], and builds the rustls configuration for each kind of connection.

use crate::certificate::{self, Expiry};
use crate::config::{CertificateFiles, DialConfig, LinkConfig, TlsConfig, TlsVersions};
use crate::errors::describe_certificate;
use crate::key_exchange::{EveryGroup, ServerConfigs};
use crate::resolver::Resolver;
use crate::trust::{Authorities, ClientVerifier, ServerChecks, ServerVerifier, verify_both_roles};
use crate::{aes_gcm, cluster_authority, pem};
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, Error, ServerConfig, SupportedProtocolVersion};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The settings, and the rustls configurations that were built from their files.
#[derive(Debug)]
pub(crate) struct Loaded {
    pub(crate) config: TlsConfig,
    pub(crate) accept: Option<Arc<ServerConfigs>>,
    pub(crate) dial: Option<Arc<ClientConfig>>,
    pub(crate) named_dials: BTreeMap<String, Arc<ClientConfig>>,
    pub(crate) links: Option<(Arc<ServerConfigs>, Arc<ClientConfig>)>,
    pub(crate) expiries: Vec<Expiry>,
    pub(crate) hosts: Vec<(String, Expiry)>,
}

impl Loaded {
    pub(crate) fn read(config: TlsConfig) -> Result<Self, String> {
        refuse_shared_authority(&config)?;
        let mut loader = Loader {
            crypto: aes_gcm::provider().into(),
            expiries: Vec::new(),
            recorded_files: BTreeSet::new(),
            hosts: Vec::new(),
            trusted: BTreeMap::new(),
        };
        Ok(Self {
            accept: config.can_accept().then(|| loader.accept(&config)).transpose()?,
            dial: config.dial.as_ref().map(|dial| loader.dial(dial, config.versions)).transpose()?,
            named_dials: (config.named_dials.iter())
                .map(|(name, dial)| Ok((name.clone(), loader.dial(dial, config.versions)?)))
                .collect::<Result<_, String>>()?,
            links: config.links.as_ref().map(|links| loader.links(links)).transpose()?,
            expiries: loader.expiries,
            hosts: loader.hosts,
            config,
        })
    }
}

fn refuse_shared_authority(config: &TlsConfig) -> Result<(), String> {
    let (Some(client_ca), Some(LinkConfig::Files { ca, .. })) = (&config.client_ca, &config.links) else {
        return Ok(());
    };
    let of_clients = pem::read_authorities(client_ca)?;
    if pem::read_authorities(ca)?.iter().any(|authority| of_clients.contains(authority)) {
        return Err(format!(
            "the cluster CA {} and the client CA {} share a certificate, so a client's certificate would be valid on \
             links: use a separate authority for the cluster",
            ca.display(),
            client_ca.display()
        ));
    }
    Ok(())
}

struct Loader {
    crypto: Arc<CryptoProvider>,
    expiries: Vec<Expiry>,
    /// The files whose expiry has been recorded.
    recorded_files: BTreeSet<PathBuf>,
    hosts: Vec<(String, Expiry)>,
    /// The authorities for outgoing connections by their path, so that a large bundle is read only once.
    trusted: BTreeMap<Option<PathBuf>, Arc<Authorities>>,
}

impl Loader {
    fn accept(&mut self, config: &TlsConfig) -> Result<Arc<ServerConfigs>, String> {
        let keys: Vec<_> =
            config.certificates.iter().map(|files| self.certified_key(files)).collect::<Result<_, _>>()?;
        for (files, key) in config.certificates.iter().zip(&keys) {
            let Ok(parsed) = certificate::parse(&key.cert[0]) else { continue };
            let hosts = certificate::host_names(&parsed).into_iter().chain(certificate::addresses(&parsed));
            self.hosts.extend(hosts.map(|host| (host, Expiry::of(&files.chain, &parsed))));
        }
        let verifier: Arc<dyn ClientCertVerifier> = match &config.client_ca {
            Some(ca) => ClientVerifier::new(
                self.authorities(ca)?,
                config.is_client_certificate_optional,
                &self.crypto,
            ),
            None => Arc::new(NoClientAuth),
        };
        let resolver = Arc::new(Resolver::new(keys, config.managed.clone()));
        // All cores share these keys for session tickets. A reload replaces the keys, which invalidates all tickets. Otherwise, a client
        // whose CA has been removed could still resume its session.
        let ticketer =
            aws_lc_rs::Ticketer::new().map_err(|error| format!("cannot create ticket keys: {error}"))?;
        Ok(Arc::new(ServerConfigs::new(&self.crypto, |crypto| {
            let mut server = Self::server(crypto, config.versions, verifier.clone(), resolver.clone());
            server.alpn_protocols = config.protocols.iter().map(|name| name.as_bytes().into()).collect();
            server.ticketer = ticketer.clone();
            server.send_tls13_tickets = 1;
            server
        })))
    }

    fn dial(&mut self, dial: &DialConfig, versions: TlsVersions) -> Result<Arc<ClientConfig>, String> {
        let authorities = match (self.trusted.get(&dial.ca), &dial.ca) {
            (Some(known), _) => known.clone(),
            (None, Some(ca)) => self.authorities(ca)?,
            (None, None) => Authorities::new(rustls_native_certs::load_native_certs().certs, &self.crypto),
        };
        self.trusted.insert(dial.ca.clone(), authorities.clone());
        let checks = match (dial.skips_verification, dial.accepts_common_name) {
            (true, _) => ServerChecks::Nothing,
            (false, true) => ServerChecks::IssuerAndAnyName,
            (false, false) => ServerChecks::IssuerAndName,
        };
        let key = dial.certificate.as_ref().map(|files| self.certified_key(files)).transpose()?;
        let mut client = self.client(versions, ServerVerifier { authorities, checks }, key);
        client.kx_selector = &EveryGroup;
        if dial.skips_resumption {
            client.resumption = Resumption::disabled();
        }
        Ok(client.into())
    }

    fn links(&mut self, links: &LinkConfig) -> Result<(Arc<ServerConfigs>, Arc<ClientConfig>), String> {
        let (authorities, key) = match links {
            LinkConfig::Files { ca, certificate } => {
                (self.authorities(ca)?, self.certified_key(certificate)?)
            }
            LinkConfig::Key(cluster_key) => {
                let (trusted, key) = cluster_authority::issue(cluster_key)
                    .map_err(|error| format!("cannot derive a certificate from the cluster key: {error}"))?;
                (Authorities::new(trusted, &self.crypto), key.into())
            }
        };
        let of_clients = ClientVerifier::new(authorities.clone(), false, &self.crypto);
        let of_servers = ServerVerifier { authorities, checks: ServerChecks::Issuer };
        if let LinkConfig::Files { ca, certificate } = links
            && let Err(Error::InvalidCertificate(problem)) =
                verify_both_roles(&key.cert, &of_clients, &of_servers)
        {
            let [ca, chain] = [ca, &certificate.chain].map(|path| path.display());
            return Err(format!(
                "nodes that trust {ca} would refuse {chain}, because it {}",
                describe_certificate(&problem)
            ));
        }
        let resolver = Arc::new(Resolver::new(vec![key.clone()], None));
        let server = ServerConfigs::new(&self.crypto, |crypto| {
            Self::server(crypto, TlsVersions::Tls13, of_clients.clone(), resolver.clone())
        });
        Ok((server.into(), self.client(TlsVersions::Tls13, of_servers, Some(key)).into()))
    }

    /// Returns a server configuration with session resumption disabled. `accept` then enables session tickets for listeners.
    fn server(
        crypto: Arc<CryptoProvider>,
        versions: TlsVersions,
        verifier: Arc<dyn ClientCertVerifier>,
        resolver: Arc<Resolver>,
    ) -> ServerConfig {
        let mut server = ServerConfig::builder_with_provider(crypto)
            .with_protocol_versions(&protocol_versions(versions))
            .expect("AWS-LC supports both versions")
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(resolver);
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        server
    }

    fn client(
        &self,
        versions: TlsVersions,
        verifier: ServerVerifier,
        key: Option<Arc<CertifiedKey>>,
    ) -> ClientConfig {
        let builder = ClientConfig::builder_with_provider(self.crypto.clone())
            .with_protocol_versions(&protocol_versions(versions))
            .expect("AWS-LC supports both versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        match key {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => builder.with_no_client_auth(),
        }
    }

    fn certified_key(&mut self, files: &CertificateFiles) -> Result<Arc<CertifiedKey>, String> {
        let key = pem::read_certified_key(&files.chain, &files.key)?;
        self.record_expiry(&files.chain, &key.cert[..1]);
        Ok(key.into())
    }

    fn authorities(&mut self, path: &Path) -> Result<Arc<Authorities>, String> {
        let listed = pem::read_authorities(path)?;
        self.record_expiry(path, &listed);
        Ok(Authorities::new(listed, &self.crypto))
    }

    /// Records when the certificates in `file` expire. If there are several, the latest expiry is recorded, because a CA bundle often keeps
    /// an old authority beside its successor.
    fn record_expiry(&mut self, file: &Path, certificates: &[impl AsRef<[u8]>]) {
        if self.recorded_files.insert(file.into()) {
            let parsed = certificates.iter().filter_map(|der| certificate::parse(der.as_ref()).ok());
            self.expiries.extend(
                parsed.map(|parsed| Expiry::of(file, &parsed)).max_by_key(|expiry| expiry.unix_seconds),
            );
        }
    }
}

fn protocol_versions(versions: TlsVersions) -> Vec<&'static SupportedProtocolVersion> {
    match versions {
        TlsVersions::All => vec![&TLS13, &TLS12],
        TlsVersions::Tls12 => vec![&TLS12],
        TlsVersions::Tls13 => vec![&TLS13],
    }
}
