//! Turns the errors of rustls into messages that an operator can act on. The messages contain no times or addresses, so
//! the reactor can recognise a repeated failure and log it only once.

use crate::trust::COMMON_NAME;
use reactor::option_or_api;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

pub(crate) fn describe(error: &Error) -> String {
    match error {
        Error::NoCertificatesPresented => "the peer presented no certificate".into(),
        Error::InvalidCertificate(problem) => {
            format!("the peer's certificate {}", describe_certificate(problem))
        }
        Error::AlertReceived(alert) => format!("the peer {}", describe_alert(*alert)),
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => "the peer does not speak TLS".into(),
        Error::PeerIncompatible(detail) => {
            format!("the peer supports none of our TLS versions or ciphers ({detail:?})")
        }
        Error::General(detail) if detail == "no server certificate chain resolved" => {
            "there is no suitable certificate for the host name that the peer requested".into()
        }
        other => other.to_string(),
    }
}

/// Returns the advice that follows the description of `error`, if the server's certificate is for other names than the expected one.
pub(crate) fn name_advice(error: &Error) -> &'static str {
    match error {
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { presented, .. })
            if !presented.is_empty() =>
        {
            option_or_api(
                "; if this is the right server, set --tls-server-name to a name in its certificate",
                "",
            )
        }
        _ => "",
    }
}

pub(crate) fn describe_certificate(problem: &CertificateError) -> String {
    use CertificateError::*;
    match problem {
        Expired | ExpiredContext { .. } => "has expired".into(),
        NotValidYet | NotValidYetContext { .. } => "is not valid yet".into(),
        UnknownIssuer | BadSignature => "was not issued by a trusted certificate authority".into(),
        Other(other) if matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) => {
            "is self-signed or belongs to a certificate authority, and is not trusted".into()
        }
        NotValidForName => "has no subject alternative name".into(),
        NotValidForNameContext { expected, presented } => {
            match presented.first().and_then(|name| name.strip_prefix(COMMON_NAME)) {
                Some(own) => format!("is for {own}, not for {}", expected.to_str()),
                None => format!("does not have {} among its subject alternative names", expected.to_str()),
            }
        }
        other => format!("is invalid: {other}"),
    }
}

fn describe_alert(alert: AlertDescription) -> String {
    use AlertDescription::*;
    match alert {
        CertificateRequired => "requires a client certificate".into(),
        CertificateExpired => "refused our certificate, because it has expired".into(),
        UnknownCA => "does not trust the authority that issued our certificate".into(),
        BadCertificate | CertificateUnknown | UnsupportedCertificate => "refused our certificate".into(),
        other => format!("sent the alert {other:?}"),
    }
}

/// Returns an unencrypted error reply if the first byte received shows that the client has sent plain HTTP or RESP (the Redis protocol) to
/// a TLS port.
pub(crate) fn refusal_for_plain_client(first_byte: u8) -> Option<&'static [u8]> {
    const HTTP: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nContent-Length: 37\r\n\
                          Connection: close\r\n\r\nThis port requires TLS: use https://\n";
    match first_byte {
        b'*' => Some(b"-ERR this port requires TLS: use rediss:// or redis-cli --tls\r\n"),
        b'A'..=b'Z' => Some(HTTP),
        _ => None,
    }
}
