//! The part of `doctor` that checks TLS certificates and shows when they expire.

use crate::options;
use crate::security::tls_options::certificate_files;
use clap::{Args, CommandFactory};
use reactor::ExitError;
use reactor::doctor::Finding;
use std::path::PathBuf;
use tls::{Credentials, Expiry, TlsConfig};

const SECONDS_PER_DAY: i64 = 86_400;
/// The pairs of server options that specify a certificate and its key.
const PAIR_OPTIONS: [(&str, &str); 3] =
    [("tls_cert", "tls_key"), ("tls_client_cert", "tls_client_key"), ("tls_cluster_cert", "tls_cluster_key")];
const AUTHORITY_OPTIONS: [&str; 3] = ["tls_client_ca", "tls_ca", "tls_cluster_ca"];

/// The options of `doctor` that select the certificates to check.
#[derive(Args, Clone, Debug)]
pub struct Certificates {
    /// Check this certificate, and show when it expires. Repeatable
    #[arg(long, aliases = ["tls-client-cert", "tls-cluster-cert"], env = "RINGWISE_TLS_CERT", value_name = "FILE")]
    tls_cert: Vec<PathBuf>,
    /// Private key of --tls-cert [default: the certificate's file]
    #[arg(long, aliases = ["tls-client-key", "tls-cluster-key"], env = "RINGWISE_TLS_KEY", value_name = "FILE")]
    tls_key: Vec<PathBuf>,
    /// Check this file of certificate authorities. Repeatable
    #[arg(long, visible_aliases = ["tls-ca", "tls-cluster-ca"], env = "RINGWISE_TLS_CLIENT_CA", value_name = "FILE")]
    tls_client_ca: Vec<PathBuf>,
    /// Check the certificates that are listed in this configuration file
    #[arg(long = "config", value_name = "FILE")]
    server_config: Option<PathBuf>,
}

impl Certificates {
    /// Returns a finding for each file. `Cli` is the program's command line.
    ///
    /// # Errors
    /// Fails with exit status 2 if the configuration file is invalid.
    pub fn findings<Cli: CommandFactory>(self) -> Result<Vec<Finding>, ExitError> {
        let mut pairs = certificate_files(&self.tls_cert, &self.tls_key);
        let mut authorities = self.tls_client_ca;
        if let Some(file) = &self.server_config {
            let values = options::values_in_file::<Cli>(file)?;
            let paths = |option| -> Vec<PathBuf> {
                values.try_get_many(option).into_iter().flatten().flatten().cloned().collect()
            };
            pairs.extend(
                PAIR_OPTIONS
                    .into_iter()
                    .flat_map(|(chain, key)| certificate_files(&paths(chain), &paths(key))),
            );
            authorities.extend(AUTHORITY_OPTIONS.into_iter().flat_map(paths));
        }
        authorities.dedup();
        let of_pairs = pairs.into_iter().map(|pair| check(|config| config.certificates.push(pair)));
        let of_authorities = authorities
            .into_iter()
            .map(|ca| check(|config| config.dial.get_or_insert_default().ca = Some(ca)));
        Ok(of_pairs.chain(of_authorities).collect())
    }
}

/// Checks one certificate or certificate authority by loading it. `add` must put that file into an empty TLS configuration.
fn check(add: impl FnOnce(&mut TlsConfig)) -> Finding {
    let mut config = TlsConfig::default();
    config.dial = None;
    add(&mut config);
    let (found, fix) = match Credentials::load(config) {
        Ok(credentials) => describe(&credentials.expiries()[0]),
        Err(why) => (why, Some("correct the file or the option, because a server cannot start with it")),
    };
    Finding { name: "certificate", ok: fix.is_none(), found, mend: fix.map(Into::into) }
}

fn describe(expiry: &Expiry) -> (String, Option<&'static str>) {
    let file = expiry.file.display();
    match expiry.seconds_left() {
        ..0 => (
            format!("{file} expired on {}", expiry.date),
            Some("replace the file; a running server reloads it"),
        ),
        left => (format!("{file} expires on {}, in {} days", expiry.date, left / SECONDS_PER_DAY), None),
    }
}
