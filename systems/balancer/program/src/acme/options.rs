//! The options for automatic certificates.

use clap::Args;
use std::path::PathBuf;
use web::client::ClientRequest;

pub(super) const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

#[derive(Args, Clone)]
pub(crate) struct AcmeOptions {
    /// Obtain and renew a certificate for each application's host, and give the certificate authority this contact address. By
    /// setting this option, you accept the authority's terms of service. It also changes the defaults of --port and --tls-port to
    /// 80 and 443
    #[arg(long, env = "RINGWISE_ACME_EMAIL", value_name = "ADDRESS", value_parser = email)]
    pub(super) acme_email: Option<String>,
    /// Directory URL of the ACME certificate authority
    #[arg(long, env = "RINGWISE_ACME_DIRECTORY", default_value = LETS_ENCRYPT, value_name = "URL", value_parser = url)]
    pub(super) acme_directory: String,
    /// PEM file or directory with the authorities to trust in connections to --acme-directory [default: those of the
    /// operating system]
    #[arg(long, env = "RINGWISE_ACME_CA", value_name = "FILE")]
    pub(super) acme_ca: Option<PathBuf>,
}

impl AcmeOptions {
    pub(crate) fn is_enabled(&self) -> bool {
        self.acme_email.is_some()
    }
}

fn email(text: &str) -> Result<String, &'static str> {
    let text = text.trim().trim_start_matches("mailto:");
    let is_part = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_graphic() && !b"@,<>?".contains(&byte))
    };
    let is_valid = text.split_once('@').is_some_and(|(user, domain)| is_part(user) && is_part(domain));
    is_valid.then(|| text.into()).ok_or("it must be one email address, such as admin@shop.example")
}

fn url(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    // `instant-acme` panics on a URL that the `http` crate rejects.
    let is_valid = ClientRequest::get(text).tls_name().is_some() && text.parse::<http::Uri>().is_ok();
    is_valid
        .then(|| text.into())
        .ok_or("it must be an https:// URL, such as https://ca.internal/acme/directory")
}
