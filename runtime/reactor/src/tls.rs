//! The interface between the reactor and a TLS implementation. A separate crate, `tls`, implements it with rustls, so a
//! program that does not use TLS compiles no cryptography. Every error is a message for the operator.

use machine::{Metrics, Tls, TlsRole, TlsSession};
use std::fmt::Debug;
use std::panic::RefUnwindSafe;
pub use wire::link_tls::LinkTls;

/// The purpose of a TLS connection, which determines the certificates that it presents and trusts.
#[derive(Clone, Copy, Debug)]
pub enum Purpose<'a> {
    /// A client has connected to a listener.
    Accept,
    /// The service connects to a server.
    Dial(&'a Tls),
    /// The service connects to a server, and offers this application protocol (ALPN).
    DialWithProtocol(&'a Tls, &'a str),
    /// The connection links two nodes of a cluster.
    Link(TlsRole),
}

/// The certificates and TLS settings of a process. A core uses the provider only to begin a handshake.
pub trait Provider: Debug + Send + Sync + RefUnwindSafe {
    /// Creates the TLS state of a new connection.
    fn begin(&self, purpose: Purpose<'_>) -> Result<Box<dyn Stream>, String>;

    /// Returns whether there is a certificate for [`Purpose::Accept`].
    fn can_accept(&self) -> bool;

    /// Returns whether links between nodes use TLS. The mode is `Off` if there is no certificate for [`Purpose::Link`].
    fn link_tls(&self) -> LinkTls;

    /// Returns how many accepted connections may be in their handshake at the same time, on all cores together.
    fn handshakes_max(&self) -> usize;

    /// Returns whether any certificate comes from a file, and can therefore be reloaded.
    fn has_files(&self) -> bool;

    /// Reads the files again. If they are unusable, the previous certificates stay in use. May return a warning to log.
    fn reload(&self) -> Option<String>;

    /// Like [`reload`](Self::reload), but only if the files have changed. The main thread calls this periodically.
    fn reload_if_changed(&self) -> Option<String>;

    /// Adds the metrics of the certificates.
    fn metrics(&self, into: &mut Metrics);
}

/// The TLS state of one connection. It performs no I/O. Instead, its methods append the TLS records for the peer to
/// `records`. A method that fails may also append records, namely the alert that reports the failure to the peer. A stream must
/// not be used after an error.
pub trait Stream {
    /// Processes bytes from the peer, and appends the application data to `plaintext`. If the input ends in the middle
    /// of a record, the stream keeps that part for the next call. The call may overwrite `input`.
    fn decrypt(
        &mut self,
        input: &mut [u8],
        plaintext: &mut Vec<u8>,
        records: &mut Vec<u8>,
    ) -> Result<Status, String>;

    /// Encrypts application data. The handshake must be complete.
    fn encrypt(&mut self, plaintext: &[u8], records: &mut Vec<u8>) -> Result<(), String>;

    /// Writes the `close_notify` alert. The stream can still decrypt input afterwards.
    fn close(&mut self, records: &mut Vec<u8>) -> Result<(), String>;

    /// Returns the number of received bytes that belong to an incomplete record.
    fn buffered_bytes(&self) -> usize;

    /// Returns the negotiated parameters. The handshake must be complete.
    fn session(&self) -> TlsSession;

    /// Returns the stream as a value that can move to another thread, or `None` if the implementation does not allow that. A connection
    /// with such a stream is closed when its service transfers it to another core.
    fn into_send(self: Box<Self>) -> Option<Box<dyn Stream + Send>> {
        None
    }
}

/// The state of a [`Stream`] after it has processed its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The handshake needs more input.
    Handshaking,
    /// The stream carries application data.
    Open,
    /// The peer has sent `close_notify`. The stream can still encrypt.
    PeerClosed,
}
