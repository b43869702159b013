//! The options for targets that use TLS.

use clap::Args;
use std::path::PathBuf;

#[derive(Args, Clone, Debug, Default, PartialEq)]
pub(crate) struct TlsArgs {
    /// Use TLS regardless of the scheme. https:// and rediss:// imply this option.
    #[arg(long)]
    pub(crate) tls: bool,

    /// TLS: a PEM file with the certificate authorities to trust [default: those of the operating system]
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,

    /// TLS: a PEM file with the client certificate.
    #[arg(long, alias = "tls-cert", value_name = "FILE")]
    pub(crate) tls_client_cert: Option<PathBuf>,

    /// TLS: a PEM file with the private key of the client certificate [default: the certificate's file]
    #[arg(long, alias = "tls-key", value_name = "FILE", requires = "tls_client_cert")]
    pub(crate) tls_client_key: Option<PathBuf>,

    /// TLS: the server name to request. The server's certificate must be valid for this name [default: the host in the target]
    #[arg(long, value_name = "NAME")]
    pub(crate) tls_server_name: Option<String>,

    /// TLS: accept any server certificate.
    #[arg(long)]
    pub(crate) tls_insecure: bool,

    /// TLS: resume earlier sessions where possible. By default, every connection makes a full handshake.
    #[arg(long)]
    pub(crate) tls_resume: bool,
}

impl TlsArgs {
    pub(crate) fn reads_files(&self) -> bool {
        self.tls_ca.is_some() || self.tls_client_cert.is_some()
    }
}
