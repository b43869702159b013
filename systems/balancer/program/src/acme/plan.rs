//! Decides which hosts get automatic certificates. Making a plan sends no request and creates no file.

use super::authority::Authority;
use super::options::{AcmeOptions, LETS_ENCRYPT};
use super::store::Store;
use super::transport::Transport;
use balancer::Https;
use cli::process::logs::{self, Level};
use cli::security::tls_options::DialOptions;
use reactor::ExitError;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tls::Credentials;

/// Suffixes of names that exist only in private networks.
const PRIVATE_SUFFIXES: [&str; 4] = [".localhost", ".local", ".internal", ".home.arpa"];
/// `balancer check` lists up to this many hosts by name. If there are more, it prints only their number.
const LISTED_HOSTS_MAX: usize = 10;

#[derive(Default)]
pub(crate) struct Plan {
    pub(super) authority: Option<Authority>,
    pub(super) automatic: BTreeSet<String>,
    /// The hosts that get no certificate, each with the reason.
    pub(super) unavailable: BTreeMap<String, &'static str>,
    pub(super) https: Https,
}

impl Plan {
    /// Decides which of the `hosts` get automatic certificates, and logs the reason for each host that does not. The
    /// names must be in lower case.
    pub(crate) fn new(
        options: &AcmeOptions,
        hosts: BTreeSet<String>,
        files: &Credentials,
        listen: IpAddr,
        state_directory: impl FnOnce() -> Result<PathBuf, ExitError>,
    ) -> Result<Self, ExitError> {
        let mut plan = Self::default();
        plan.https.hosts = Arc::new(files.hosts().into_iter().map(|(host, _)| host).collect());
        let is_public = options.acme_directory == LETS_ENCRYPT;
        let Some(email) = &options.acme_email else {
            if !is_public || options.acme_ca.is_some() {
                logs::say(Level::Warn, "--acme-directory and --acme-ca are ignored without --acme-email");
            }
            return Ok(plan);
        };
        plan.authority = Some(authority(options, email, &state_directory()?)?);
        if hosts.is_empty() {
            logs::say(
                Level::Warn,
                "--acme-email obtains no certificate, because no [app.NAME] section has a `host`",
            );
        } else if is_public && listen.is_loopback() {
            logs::say(
                Level::Warn,
                &format!(
                    "the certificate authority cannot reach {listen}: set listen = [\"0.0.0.0\", \"::\"]"
                ),
            );
        }
        for host in hosts {
            if plan.https.covers(&host) {
                logs::say(
                    Level::Info,
                    &format!("{host} uses its certificate from --tls-cert, which you must renew yourself"),
                );
            } else if let Some(why) = obstacle(&host, is_public) {
                logs::say(
                    Level::Warn,
                    &format!("{host} is served only over HTTP unless you add a --tls-cert for it: {why}"),
                );
                plan.unavailable.insert(host, why);
            } else {
                plan.automatic.insert(host);
            }
        }
        Arc::make_mut(&mut plan.https.hosts).extend(plan.automatic.iter().cloned());
        Ok(plan)
    }

    /// Creates the local directory for the ACME account and the certificates, so that a wrong path is reported immediately.
    pub(crate) fn create_store(&self) -> Result<(), ExitError> {
        let Some(authority) = &self.authority else { return Ok(()) };
        authority.store.open().map(drop).map_err(|why| ExitError::misuse(format!("--state-directory: {why}")))
    }

    /// Returns the line for `balancer check`, if any certificate would be ordered.
    pub(crate) fn summary(&self) -> Option<String> {
        let authority = self.authority.as_ref()?;
        let hosts = match self.automatic.len() {
            0 => return None,
            1..=LISTED_HOSTS_MAX => Vec::from_iter(self.automatic.iter().map(String::as_str)).join(", "),
            count => format!("{count} hosts"),
        };
        Some(format!(
            "certificates for {hosts} from {}, stored in {}",
            authority.url,
            authority.store.directory.display()
        ))
    }
}

fn authority(options: &AcmeOptions, email: &str, state_directory: &Path) -> Result<Authority, ExitError> {
    let mut dial = DialOptions::default();
    dial.tls_ca = options.acme_ca.clone();
    let trusted =
        dial.credentials().map_err(|error| ExitError::misuse(format!("--acme-ca: {}", error.sentence)))?;
    Ok(Authority {
        url: options.acme_directory.clone(),
        email: email.into(),
        store: Store::new(state_directory, &options.acme_directory),
        transport: Transport::new(trusted),
    })
}

/// Returns why no certificate can be ordered for `host`, or `None` if one can. A name that passes this check is safe to use in a
/// file name and in a metric's label. Private names such as `localhost` pass only if the authority is not Let's Encrypt.
fn obstacle(host: &str, is_public_authority: bool) -> Option<&'static str> {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_private = !host.contains('.') || PRIVATE_SUFFIXES.iter().any(|suffix| host.ends_with(suffix));
    if host.starts_with('*') {
        Some("a wildcard certificate requires a DNS challenge, which the balancer does not support")
    } else if host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        Some("the balancer does not request certificates for IP addresses")
    } else if !host.split('.').all(is_label) {
        Some("a name in a certificate may contain only letters, digits, hyphens and dots")
    } else if is_private && is_public_authority {
        Some("a public authority issues no certificates for local names")
    } else {
        None
    }
}
