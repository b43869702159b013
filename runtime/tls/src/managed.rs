//! Listener certificates that the program adds and replaces while it runs, such as those from an ACME authority.

use crate::{certificate, pem};
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use x509_parser::extensions::ParsedExtension;

/// A set of certificates by host name. Clones share the set. A change applies to the next handshake on every core, and
/// affects neither open connections nor session tickets.
#[derive(Clone, Debug, Default)]
pub struct ManagedCertificates(Arc<Mutex<BTreeMap<String, Arc<CertifiedKey>>>>);

/// A certificate chain and its key, for one host name.
#[derive(Clone, Debug)]
pub struct HostCertificate {
    host: String,
    key: Arc<CertifiedKey>,
    validity: Range<i64>,
}

impl HostCertificate {
    /// Reads a PEM file that holds both the chain and the key. `host` must be in lower case.
    ///
    /// # Errors
    /// Fails if the file is unusable, or if the certificate does not list `host`. The error is a sentence that includes the file's path.
    pub fn read(host: &str, file: &Path) -> Result<Self, String> {
        let key = Arc::new(pem::read_certified_key(file, file)?);
        let parsed = certificate::parse(&key.cert[0])
            .ok()
            .filter(|parsed| certificate::host_names(parsed).iter().any(|name| name == host))
            .ok_or_else(|| format!("the certificate in {} is not for {host}", file.display()))?;
        let validity = parsed.validity().not_before.timestamp()..parsed.validity().not_after.timestamp();
        Ok(Self { host: host.into(), key, validity })
    }

    /// Returns the validity period, in seconds since 1970.
    #[must_use]
    pub fn validity(&self) -> Range<i64> {
        self.validity.clone()
    }

    /// Returns the authority's key identifier and the serial number, by which an ACME authority identifies the certificate (RFC 9773).
    #[doc(hidden)]
    #[must_use]
    pub fn issuer_and_serial(&self) -> Option<(Vec<u8>, Vec<u8>)> {
        let parsed = certificate::parse(&self.key.cert[0]).ok()?;
        let issuer = parsed.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref(),
            _ => None,
        })?;
        Some((issuer.0.to_vec(), parsed.raw_serial().to_vec()))
    }
}

impl ManagedCertificates {
    /// Adds a certificate, and replaces any earlier one for its host.
    pub fn insert(&self, certificate: &HostCertificate) {
        self.lock().insert(certificate.host.clone(), certificate.key.clone());
    }

    /// Removes the certificates of the hosts for which `keep` returns false.
    pub fn retain(&self, keep: impl Fn(&str) -> bool) {
        self.lock().retain(|host, _| keep(host));
    }

    pub(crate) fn get(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        self.lock().get(host).cloned()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Arc<CertifiedKey>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
