//! The authority's advice on when to renew a certificate (ACME Renewal Information, RFC 9773). An authority that must revoke certificates
//! asks for their early renewal in this way.
//!
//! The advice can only bring a renewal forward, and is not stored: a new process asks again.

use super::authority::Authority;
use super::schedule::{self, Millis, SECOND};
use super::transport::complete;
use instant_acme::{CertificateIdentifier, Error};
use std::ops::Range;
use tls::HostCertificate;

/// The bounds of the interval between questions, and its value if the authority names none.
const INTERVAL: Range<Millis> = 60 * SECOND..24 * 3600 * SECOND;
const INTERVAL_DEFAULT: Millis = 6 * 3600 * SECOND;

/// The latest advice on one certificate.
#[derive(Clone, Default)]
pub(super) struct Advice {
    /// A time within the window that the authority has suggested.
    pub(super) renew_at: Option<Millis>,
    /// The authority is not asked during this period, which also ends if the clock is set back to a time before it began.
    pub(super) pause: Range<Millis>,
}

impl Advice {
    /// Returns the advice for a certificate that has just been issued. Waiting before the first question keeps an authority that wants
    /// every certificate renewed at once from causing a rapid series of orders.
    pub(super) fn for_new_certificate() -> Self {
        let now = schedule::now();
        Self { renew_at: None, pause: now..now + INTERVAL_DEFAULT }
    }

    /// Returns when to ask again, which is `now` at the earliest.
    pub(super) fn ask_at(&self, now: Millis) -> Millis {
        if self.pause.contains(&now) { self.pause.end } else { now }
    }

    /// Asks the authority. After a failure, the earlier advice stays.
    pub(super) fn update(&mut self, authority: &Authority, certificate: &HostCertificate) {
        let window = complete(async {
            let id =
                identifier(certificate).ok_or(Error::Unsupported("certificates without an authority key"))?;
            let account = authority.stored_account().await?.ok_or(Error::Str("there is no account"))?;
            Ok::<_, Error>(account.renewal_info(&id).await?.0.suggested_window)
        });
        let interval = Some(authority.transport.take_retry_after()).filter(|delay| *delay > 0);
        let now = schedule::now();
        self.pause = now..now + interval.unwrap_or(INTERVAL_DEFAULT).clamp(INTERVAL.start, INTERVAL.end);
        if let Ok(window) = window {
            let [start, end] = [window.start, window.end].map(|time| time.unix_timestamp() * SECOND);
            // The serial number is random, and selects the same point of the window each time.
            let point = certificate
                .issuer_and_serial()
                .and_then(|(_, serial)| serial.last().copied())
                .unwrap_or_default();
            self.renew_at = (start < end).then(|| start + (end - start) / 256 * Millis::from(point));
        }
    }
}

pub(super) fn identifier(certificate: &HostCertificate) -> Option<CertificateIdentifier<'static>> {
    let (issuer, serial) = certificate.issuer_and_serial()?;
    Some(CertificateIdentifier::new(issuer.into(), serial.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authority_is_asked_again_after_the_clock_is_set_back() {
        let advice = Advice::for_new_certificate();
        let issued_at = advice.pause.start;
        assert_eq!(advice.ask_at(issued_at + SECOND), issued_at + INTERVAL_DEFAULT);
        assert_eq!(advice.ask_at(issued_at / 2), issued_at / 2);
    }
}
