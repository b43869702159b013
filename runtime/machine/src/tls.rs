//! The TLS information that is available to a service. The runtime performs the handshakes and the encryption, so a
//! service reads and writes plain bytes.

use crate::event::Identity;

/// The parameters that a TLS handshake has negotiated. See [`Context::tls_session`](crate::Context::tls_session).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsSession {
    /// The host name that the client of an accepted connection requested (SNI), in lower case.
    pub server_name: Option<Box<str>>,
    /// The application protocol (ALPN), such as `http/1.1`.
    pub protocol: Option<Box<str>>,
    /// The identity in the peer's certificate.
    pub identity: Option<Identity>,
    /// The peer's certificate in DER form. The simulator has no certificates, and leaves this field empty.
    pub certificate: Option<Box<[u8]>>,
}

/// The role of one end of a connection in a TLS handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum TlsRole {
    Client,
    Server,
}
