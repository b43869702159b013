//! The current certificates of a process, and their reloading.

use crate::certificate::Expiry;
use crate::config::TlsConfig;
use crate::loaded::Loaded;
use crate::stream;
use crate::trust::link_server_name;
use machine::{Metrics, Tls, TlsRole};
use reactor::option_or_api;
use reactor::tls::{LinkTls, Provider, Purpose, Stream};
use rustls::ClientConfig;
use rustls::pki_types::{ServerName, UnixTime};
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The loaded certificates of a process. Pass them to `ListenAddresses::set_tls`.
#[derive(Debug)]
pub struct Credentials {
    /// The lock is never held while files are read, so a core waits for it only briefly.
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    loaded: Arc<Loaded>,
    /// The stamp of each file, taken just before the last attempt to read the files. A different stamp shows that the file has changed
    /// since then.
    stamps: Vec<Option<Stamp>>,
    /// When the files were last checked for changes.
    checked_at: UnixTime,
    /// The error of the last reload, if it has not been reported yet. A certificate and its key are replaced one after the other, so a
    /// reload between the two replacements fails harmlessly. The error is therefore reported only if the files are still unchanged at the
    /// next check.
    unreported: Option<String>,
    reloads: u64,
    failed_reloads: u64,
    /// Whether the last reported reload failed.
    is_failing: bool,
}

/// If the wall clock moves further between two checks, it has been set, and the files are loaded again. Loading depends on the date, because
/// it leaves out expired authorities and refuses an invalid certificate for links.
const CLOCK_STEP_SECONDS: u64 = 300;

/// A file's inode, size and change time.
type Stamp = (u64, u64, i64, i64);

/// Returns the stamp of each file. Symbolic links are followed, because certbot and Kubernetes renew a certificate by
/// replacing a link.
fn stamps(config: &TlsConfig) -> Vec<Option<Stamp>> {
    let files = config.paths().into_iter().map(|path| path.metadata().ok());
    files.map(|file| file.map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()))).collect()
}

impl Credentials {
    /// Loads the certificates and keys from the files that `config` refers to.
    ///
    /// # Errors
    /// Returns a sentence that names the unusable file and its problem.
    pub fn load(config: TlsConfig) -> Result<Arc<Self>, String> {
        let stamps = stamps(&config);
        let loaded = Loaded::read(config)?.into();
        Ok(Arc::new(Self {
            state: State {
                loaded,
                stamps,
                checked_at: UnixTime::now(),
                unreported: None,
                reloads: 0,
                failed_reloads: 0,
                is_failing: false,
            }
            .into(),
        }))
    }

    /// Replaces the settings for new connections. A change to `handshakes_max` has no effect. Call this method on the main thread. Reloads
    /// run on that thread too, and a concurrent reload could restore the previous settings.
    ///
    /// # Errors
    /// Fails like [`load`](Self::load). The previous settings then stay in use.
    pub fn replace(&self, config: TlsConfig) -> Result<(), String> {
        let stamps = stamps(&config);
        let loaded = Loaded::read(config)?.into();
        let mut state = self.state();
        *state = State { loaded, stamps, unreported: None, reloads: state.reloads + 1, ..*state };
        Ok(())
    }

    /// Returns when the certificates of each file expire.
    #[must_use]
    pub fn expiries(&self) -> Vec<Expiry> {
        self.loaded().expiries.clone()
    }

    /// Returns each host name, wildcard and IP address in the listeners' certificate files, together with the expiry of the certificate
    /// that lists it.
    #[must_use]
    pub fn hosts(&self) -> Vec<(String, Expiry)> {
        self.loaded().hosts.clone()
    }

    pub(crate) fn dial_config(&self, tls: &Tls) -> Result<(Arc<ClientConfig>, ServerName<'static>), String> {
        let loaded = self.loaded();
        let named = |name| loaded.named_dials.get(name).cloned().zip(loaded.config.named_dials.get(name));
        let (config, dial) = named(&*tls.trust.name)
            .or_else(|| loaded.dial.clone().zip(loaded.config.dial.as_ref()))
            .ok_or_else(|| not_configured("outgoing connections", "dial"))?;
        let name = dial.server_name.as_deref().unwrap_or(&tls.server_name).trim_matches(['[', ']']);
        let parsed =
            ServerName::try_from(name).map_err(|_| format!("{name:?} is not a valid server name"))?;
        Ok((config, parsed.to_owned()))
    }

    /// Returns a warning if a certificate has expired.
    #[must_use]
    pub fn expiry_warning(&self) -> Option<String> {
        let expired = self.expiries().into_iter().find(|expiry| expiry.seconds_left() < 0)?;
        Some(format!("the certificate in {} expired on {}", expired.file.display(), expired.date))
    }

    /// Records the outcome of a reload, and returns the warning to log, if any.
    fn report(&self, outcome: Result<(), String>) -> Option<String> {
        let was_failing = std::mem::replace(&mut self.state().is_failing, outcome.is_err());
        if let Err(why) = outcome {
            self.state().failed_reloads += 1;
            return Some(format!("the previous certificates stay in use: {why}"));
        }
        self.expiry_warning().or_else(|| {
            was_failing.then(|| "the certificate files are usable again, and were reloaded".into())
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn loaded(&self) -> Arc<Loaded> {
        self.state().loaded.clone()
    }
}

fn not_configured(purpose: &str, field: &str) -> String {
    let advice = option_or_api(String::new(), format!(": set `TlsConfig::{field}`"));
    format!("TLS is not configured for {purpose}{advice}")
}

impl Provider for Credentials {
    fn begin(&self, purpose: Purpose<'_>) -> Result<Box<dyn Stream>, String> {
        match purpose {
            Purpose::Accept => {
                stream::server(self.loaded().accept.clone().ok_or("no certificate is configured")?)
            }
            Purpose::Dial(tls) => {
                self.dial_config(tls).and_then(|(config, name)| stream::client(config, name))
            }
            Purpose::DialWithProtocol(tls, protocol) => {
                let (mut config, name) = self.dial_config(tls)?;
                Arc::make_mut(&mut config).alpn_protocols = vec![protocol.into()];
                stream::client(config, name)
            }
            Purpose::Link(role) => {
                let (server, client) =
                    self.loaded().links.clone().ok_or_else(|| not_configured("links", "links"))?;
                match role {
                    TlsRole::Server => stream::server(server),
                    TlsRole::Client => stream::client(client, link_server_name()),
                }
            }
        }
    }

    fn can_accept(&self) -> bool {
        self.loaded().accept.is_some()
    }

    fn link_tls(&self) -> LinkTls {
        let loaded = self.loaded();
        if loaded.links.is_some() { loaded.config.link_tls } else { LinkTls::Off }
    }

    fn handshakes_max(&self) -> usize {
        self.loaded().config.handshakes_max
    }

    fn has_files(&self) -> bool {
        !self.state().stamps.is_empty()
    }

    fn reload(&self) -> Option<String> {
        self.report(self.replace(self.loaded().config.clone()))
    }

    fn reload_if_changed(&self) -> Option<String> {
        let config = &self.loaded().config;
        let stamps = stamps(config);
        let now = UnixTime::now();
        let checked_at = std::mem::replace(&mut self.state().checked_at, now);
        if self.state().stamps == stamps && now.as_secs().abs_diff(checked_at.as_secs()) <= CLOCK_STEP_SECONDS
        {
            let why = self.state().unreported.take()?;
            return self.report(Err(why));
        }
        self.state().stamps = stamps;
        if let Err(why) = self.replace(config.clone()) {
            self.state().unreported = Some(why);
            return None;
        }
        self.report(Ok(()))
    }

    fn metrics(&self, into: &mut Metrics) {
        let State { reloads, failed_reloads, .. } = *self.state();
        into.counter("tls_reloads_total", "times the certificates were reloaded", reloads);
        into.counter("tls_reloads_failed_total", "certificate reloads that failed", failed_reloads);
        for Expiry { file, unix_seconds, .. } in &self.loaded().expiries {
            let file = file.to_string_lossy().replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            let name = format!("tls_certificate_expiry_timestamp_seconds{{file=\"{file}\"}}");
            into.gauge(name, "Unix time at which a certificate expires", *unix_seconds);
        }
    }
}
