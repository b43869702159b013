//! Decides whether a peer's certificate is trusted.
//!
//! rustls verifies chains by the rules of the public web. Those rules refuse two kinds of certificates that the usual
//! `openssl` commands create, and that OpenSSL accepts. This module accepts them too:
//!
//! - A certificate that is itself listed among the trusted authorities, such as a self-signed one from `openssl req -x509`.
//! - An X.509 version 1 certificate that a listed authority has signed directly. `openssl x509 -req` creates such a certificate when it is
//!   given no extensions.

use crate::certificate::{self, check_validity};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{
    CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::{X509Certificate, X509Version};

/// Marks a common name among the names in an error.
pub(crate) const COMMON_NAME: &str = "CN=";

/// A set of certificate authorities.
#[derive(Debug)]
pub(crate) struct Authorities {
    listed: Vec<CertificateDer<'static>>,
    /// The listed certificates that [may issue](may_issue) others.
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Authorities {
    pub(crate) fn new(listed: Vec<CertificateDer<'static>>, crypto: &CryptoProvider) -> Arc<Self> {
        let mut roots = RootCertStore::empty();
        let issuers =
            listed.iter().filter(|der| certificate::parse(der).is_ok_and(|parsed| may_issue(&parsed)));
        roots.add_parsable_certificates(issuers.cloned());
        Arc::new(Self { listed, roots: roots.into(), algorithms: crypto.signature_verification_algorithms })
    }

    /// Verifies the two kinds of certificates that rustls refuses, and calls `verify_chain` for all others.
    fn verify(
        &self,
        der: &CertificateDer<'_>,
        now: UnixTime,
        verify_chain: impl FnOnce() -> Result<(), Error>,
    ) -> Result<(), Error> {
        let peer = certificate::parse(der)?;
        if !self.listed.contains(der) {
            if peer.version() != X509Version::V1 {
                return verify_chain();
            }
            if !self.has_issued(&peer) {
                return Err(CertificateError::UnknownIssuer.into());
            }
        }
        Ok(check_validity(&peer, now)?)
    }

    /// Returns whether a listed authority signed `peer` directly. Authorities with name constraints are skipped, because
    /// this function does not check those constraints.
    fn has_issued(&self, peer: &X509Certificate<'_>) -> bool {
        self.listed.iter().filter_map(|der| certificate::parse(der).ok()).any(|authority| {
            authority.subject().as_raw() == peer.issuer().as_raw()
                && may_issue(&authority)
                && matches!(authority.name_constraints(), Ok(None))
                && has_signed(
                    &authority,
                    self.algorithms.all,
                    peer.tbs_certificate.as_ref(),
                    &peer.signature_value.data,
                )
        })
    }

    fn verify_tls12(
        &self,
        message: &[u8],
        der: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let peer = certificate::parse(der)?;
        let is_valid = self.algorithms.mapping.iter().any(|(scheme, algorithms)| {
            *scheme == signed.scheme && has_signed(&peer, algorithms, message, signed.signature())
        });
        is_valid.then(HandshakeSignatureValid::assertion).ok_or_else(|| CertificateError::BadSignature.into())
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        der: &[u8],
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let peer = certificate::parse(der)?;
        verify_tls13_signature_with_raw_key(message, &peer.public_key().raw.into(), signed, &self.algorithms)
    }
}

/// Returns whether a listed certificate is an authority that has not expired. Any other listed certificate is accepted only when a peer
/// presents that very certificate. Its signature on another certificate is not trusted.
fn may_issue(listed: &X509Certificate<'_>) -> bool {
    let Ok(may_sign) = listed.key_usage().map(|usage| usage.map(|usage| usage.value.key_cert_sign())) else {
        return false;
    };
    let is_authority = listed.basic_constraints().is_ok_and(|constraints| match constraints {
        Some(constraints) => constraints.value.ca && may_sign != Some(false),
        // Old root certificates lack the basic constraints extension. Like OpenSSL, accept those of version 1 and those whose key usage
        // allows signing.
        None => {
            listed.subject().as_raw() == listed.issuer().as_raw()
                && may_sign.unwrap_or(listed.version() == X509Version::V1)
        }
    });
    is_authority && check_validity(listed, UnixTime::now()) != Err(CertificateError::Expired)
}

/// Returns whether the key of `signer` has signed `message` with one of the algorithms.
fn has_signed(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}

/// Implements the three methods that the verifiers of servers and clients have in common.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.authorities.verify_tls12(message, der, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.authorities.verify_tls13(message, der, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.authorities.algorithms.supported_schemes()
        }
    };
}

/// The parts of a server's certificate that are verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerChecks {
    Nothing,
    Issuer,
    IssuerAndName,
    /// Like `IssuerAndName`, but a listed certificate without alternative names is identified by its common name.
    IssuerAndAnyName,
}

#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) authorities: Arc<Authorities>,
    pub(crate) checks: ServerChecks,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Authorities { roots, algorithms, .. } = &*self.authorities;
        if self.checks != ServerChecks::Nothing {
            self.authorities.verify(der, now, || {
                verify_server_cert_signed_by_trust_anchor(
                    &der.try_into()?,
                    roots,
                    intermediates,
                    now,
                    algorithms.all,
                )
            })?;
        }
        if self.checks == ServerChecks::IssuerAndAnyName
            && self.authorities.listed.contains(der)
            && matches_common_name(&certificate::parse(der)?, name)?
        {
            return Ok(ServerCertVerified::assertion());
        }
        if matches!(self.checks, ServerChecks::IssuerAndName | ServerChecks::IssuerAndAnyName) {
            // Parsing fails for a version 1 certificate, which cannot have alternative names.
            let parsed = ParsedCertificate::try_from(der).map_err(|_| CertificateError::NotValidForName)?;
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}

/// Returns whether a certificate lacks alternative names and suits `name`, and fails if its common name is that of another host. A common
/// name such as `Office printer` suits every host, because no setting could match it.
fn matches_common_name(
    listed: &X509Certificate<'_>,
    name: &ServerName<'_>,
) -> Result<bool, CertificateError> {
    if !matches!(listed.subject_alternative_name(), Ok(None)) {
        return Ok(false);
    }
    let own = certificate::common_name(listed).unwrap_or_default();
    let is_suitable = match (own.strip_prefix("*."), name) {
        (Some(domain), ServerName::DnsName(host)) => {
            host.as_ref().split_once('.').is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(domain))
        }
        (Some(_), _) => false,
        (None, _) => ServerName::try_from(own).ok().is_none_or(|own| own == *name),
    };
    is_suitable.then_some(true).ok_or_else(|| CertificateError::NotValidForNameContext {
        expected: name.to_owned(),
        presented: vec![format!("{COMMON_NAME}{own}")],
    })
}

#[derive(Debug)]
pub(crate) struct ClientVerifier {
    authorities: Arc<Authorities>,
    /// The verifier of rustls for ordinary certificate chains. It is `None` if none of the listed certificates may issue others.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    /// The subjects of the listed certificates. They are sent to the client, which uses them to choose the certificate to present.
    hints: Vec<DistinguishedName>,
    is_optional: bool,
}

impl ClientVerifier {
    pub(crate) fn new(
        authorities: Arc<Authorities>,
        is_optional: bool,
        crypto: &Arc<CryptoProvider>,
    ) -> Arc<Self> {
        let chains =
            WebPkiClientVerifier::builder_with_provider(authorities.roots.clone(), crypto.clone()).build();
        let listed = authorities.listed.iter().filter_map(|der| certificate::parse(der).ok());
        let hints = listed.map(|parsed| parsed.subject().as_raw().to_vec().into()).collect();
        Arc::new(Self { authorities, chains: chains.ok(), hints, is_optional })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        !self.is_optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.authorities.verify(der, now, || {
            let chains = self.chains.as_ref().ok_or(CertificateError::UnknownIssuer)?;
            chains.verify_client_cert(der, intermediates, now).map(drop)
        })?;
        Ok(ClientCertVerified::assertion())
    }

    signature_methods!();
}

/// Verifies a node's own certificate chain as the other nodes would. A node can be either end of a link, so the chain must be valid both as
/// a client certificate and as a server certificate.
pub(crate) fn verify_both_roles(
    chain: &[CertificateDer<'_>],
    of_clients: &ClientVerifier,
    of_servers: &ServerVerifier,
) -> Result<(), Error> {
    let (own, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
    of_clients.verify_client_cert(own, intermediates, UnixTime::now())?;
    of_servers.verify_server_cert(own, intermediates, &link_server_name(), &[], UnixTime::now()).map(drop)
}

/// Returns a placeholder server name for links between nodes. rustls requires a name, although links do not check it.
pub(crate) fn link_server_name() -> ServerName<'static> {
    IpAddr::V4(Ipv4Addr::UNSPECIFIED).into()
}
