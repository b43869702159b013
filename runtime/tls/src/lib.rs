//! TLS 1.2 and 1.3 for the reactor, implemented with rustls.
//!
//! A [`TlsConfig`] lists the PEM files of a process. [`Credentials`] loads them, reloads them when they change, and creates the TLS state
//! of each connection. A connection keeps the certificates with which it began, so a reload does not affect open connections.

#![forbid(unsafe_code)]

mod aes_gcm;
mod blocking;
mod certificate;
mod cluster_authority;
mod config;
mod credentials;
mod errors;
mod key_exchange;
mod loaded;
mod managed;
mod pem;
mod resolver;
mod stream;
mod trust;

pub use blocking::BlockingStream;
pub use certificate::Expiry;
pub use config::{CertificateFiles, DialConfig, LinkConfig, TlsConfig, TlsVersions};
pub use credentials::Credentials;
pub use managed::{HostCertificate, ManagedCertificates};
