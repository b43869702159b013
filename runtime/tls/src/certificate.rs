//! Reads the fields of X.509 certificates that rustls does not expose.

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

/// The time at which the certificates of a file expire.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Expiry {
    /// The path of the file, as given in the configuration.
    pub file: PathBuf,
    /// The end of the validity period, in seconds since 1970.
    pub unix_seconds: i64,
    /// The same time as a date in UTC, such as `2027-03-01`.
    pub date: String,
}

impl Expiry {
    pub(crate) fn of(file: &Path, certificate: &X509Certificate<'_>) -> Self {
        let end = certificate.validity().not_after;
        Self { file: file.into(), unix_seconds: end.timestamp(), date: end.to_datetime().date().to_string() }
    }

    /// Returns the number of seconds until expiry. The result is negative once that time has passed.
    #[must_use]
    pub fn seconds_left(&self) -> i64 {
        self.unix_seconds - UnixTime::now().as_secs() as i64
    }
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) | Err(_) => Err(CertificateError::BadEncoding),
    }
}

pub(crate) fn check_validity(
    certificate: &X509Certificate<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let now = now.as_secs() as i64;
    if now < certificate.validity().not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now > certificate.validity().not_after.timestamp() {
        Err(CertificateError::Expired)
    } else {
        Ok(())
    }
}

/// Returns the common name, or else the first alternative name, or else the whole subject.
pub(crate) fn holder(certificate: &X509Certificate<'_>) -> String {
    let alternative = || {
        certificate.subject_alternative_name().ok()??.value.general_names.iter().find_map(|name| match name {
            GeneralName::DNSName(name) | GeneralName::URI(name) | GeneralName::RFC822Name(name) => {
                Some(*name)
            }
            _ => None,
        })
    };
    common_name(certificate)
        .or_else(alternative)
        .map_or_else(|| certificate.subject().to_string(), Into::into)
}

pub(crate) fn common_name<'a>(certificate: &'a X509Certificate<'_>) -> Option<&'a str> {
    certificate.subject().iter_common_name().next()?.as_str().ok()
}

/// Returns the certificate's IP addresses as text.
pub(crate) fn addresses(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return Vec::new() };
    let address = |name: &GeneralName<'_>| {
        let GeneralName::IPAddress(bytes) = *name else { return None };
        let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
        Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
    };
    extension.value.general_names.iter().filter_map(address).collect()
}

/// Returns the certificate's DNS names in lower case, or its common name if it has no alternative names.
pub(crate) fn host_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = certificate.subject_alternative_name() else {
        return common_name(certificate).map(str::to_ascii_lowercase).into_iter().collect();
    };
    let dns_name = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        _ => None,
    };
    extension.value.general_names.iter().filter_map(dns_name).collect()
}
