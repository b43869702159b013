//! The certificate authority for a cluster that has a cluster key but no certificate files. Every node derives the same
//! Ed25519 CA key from the cluster key, generates its own key pair, and signs its own certificate with the CA key.
//! Nothing is stored. The certificates are valid from 1975 to 4096, so a wrong clock cannot prevent two nodes from connecting.

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, PKCS_ED25519};
use reactor::ClusterKey;
use rustls::crypto::aws_lc_rs::sign::any_eddsa_type;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use std::error::Error;

/// The bytes that precede the 32-byte seed in the PKCS#8 form of an Ed25519 key (RFC 8410, section 7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// Returns the certificates of the authorities that `key` accepts, and a new certificate and key for this node.
pub(crate) fn issue(
    key: &ClusterKey,
) -> Result<(Vec<CertificateDer<'static>>, CertifiedKey), Box<dyn Error>> {
    let mut authority = named("Ringwise cluster");
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let mut trusted = Vec::new();
    for accepted in key.accepted() {
        trusted.push(authority.self_signed(&authority_key(accepted)?)?.into());
    }
    let node_key = KeyPair::generate_for(&PKCS_ED25519)?;
    let node =
        named("Ringwise node").signed_by(&node_key, &Issuer::from_params(&authority, authority_key(key)?))?;
    let node = CertifiedKey::new(vec![node.into()], any_eddsa_type(&node_key.serialize_der().into())?);
    Ok((trusted, node))
}

fn authority_key(key: &ClusterKey) -> Result<KeyPair, rcgen::Error> {
    let pkcs8 = [PKCS8_PREFIX, &key.authority_seed()].concat();
    KeyPair::from_pkcs8_der_and_sign_algo(&pkcs8.into(), &PKCS_ED25519)
}

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::ExplicitNoCa;
    params
}
