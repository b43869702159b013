//! Tokens, cluster keys and TLS.

pub mod auth;
pub mod key_file;
pub mod link_options;
pub mod login_options;
pub mod tls_options;
