//! The thread that orders certificates, and the state that it shares with the cores and the main thread. An order advances in short steps,
//! each of which sends a few requests to the certificate authority.

use super::authority::Authority;
use super::host::Host;
use super::plan::Plan;
use super::schedule::{self, Millis};
use balancer::{CertificateOrigin, CertificateSource, CertificateStatus, Https};
use cli::process::logs::{self, Level};
use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use reactor::ExitError;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tls::{Credentials, ManagedCertificates, TlsConfig};

pub(crate) struct CertificateManager {
    /// The lock is never held during disk or network I/O, because the cores also take this lock and must not block.
    state: Mutex<State>,
    /// The timer that wakes the thread. It follows the wall clock, so it fires on time even if the clock is changed or the
    /// machine is suspended. The timer is set only while `state` is locked, so that one thread cannot overwrite a wake-up that
    /// another has just requested.
    alarm: TimerFd,
    served: ManagedCertificates,
    credentials: Arc<Credentials>,
    https_port: u16,
}

#[derive(Default)]
struct State {
    authority: Option<Arc<Authority>>,
    hosts: BTreeMap<String, Host>,
    unavailable: BTreeMap<String, &'static str>,
    /// Whether failing hosts should be retried now. The thread handles this flag between steps. A step works on a copy of its
    /// host and writes the copy back, so it would undo a change that was made to the host directly.
    is_retry_requested: bool,
    is_stopped: bool,
}

impl State {
    fn has_store_of(&self, authority: &Authority) -> bool {
        self.authority.as_ref().is_some_and(|current| current.store == authority.store)
    }
}

impl CertificateManager {
    pub(crate) fn new(
        served: ManagedCertificates,
        credentials: Arc<Credentials>,
        https_port: u16,
    ) -> Result<Arc<Self>, ExitError> {
        let alarm = TimerFd::new(ClockId::CLOCK_REALTIME, TimerFlags::TFD_CLOEXEC)
            .map_err(|error| ExitError::machine(format!("cannot create the timer for renewals: {error}")))?;
        Ok(Arc::new(Self { state: Mutex::default(), alarm, served, credentials, https_port }))
    }

    /// Reloads the certificate files. The automatic certificates stay in use.
    pub(crate) fn replace_files(&self, mut config: TlsConfig) -> Result<(), ExitError> {
        config.managed = config.managed.map(|_| self.served.clone());
        self.credentials.replace(config).map_err(ExitError::misuse)
    }

    /// Applies a configuration, and returns the settings for the cores. Certificates that are already on disk are loaded and in
    /// use before this method returns.
    pub(crate) fn apply(self: &Arc<Self>, plan: Plan) -> Https {
        let Plan { authority, automatic, unavailable, mut https } = plan;
        if let Some(authority) = authority {
            self.set_hosts(authority, &automatic);
        }
        self.state().unavailable = unavailable;
        https.port = self.https_port;
        https.source = Some(self.clone());
        https
    }

    fn set_hosts(&self, authority: Authority, names: &BTreeSet<String>) {
        let is_same_store = self.state().has_store_of(&authority);
        let added = names.iter().filter(|name| !is_same_store || !self.state().hosts.contains_key(*name));
        let added: Vec<Host> = added.map(|name| Host::load(name, &authority.store)).collect();
        let mut state = self.state();
        state.authority = Some(authority.into());
        state.hosts.retain(|name, _| names.contains(name));
        self.served.retain(|name| names.contains(name));
        added.into_iter().for_each(|host| self.publish(&mut state, host));
        self.set_alarm(schedule::now());
    }

    /// Starts the thread if there is an authority. Call this method after the cores have begun to accept connections. The
    /// thread is never joined. The process may exit in the middle of a step, because another process can continue from the
    /// stored progress.
    pub(crate) fn start(self: Arc<Self>) {
        let has_authority = self.state().authority.is_some();
        if has_authority
            && let Err(error) = std::thread::Builder::new().name("acme".into()).spawn(move || self.run())
        {
            logs::say(Level::Error, &format!("cannot start the thread that obtains certificates: {error}"));
        }
    }

    fn run(&self) {
        while !self.state().is_stopped {
            let Some((authority, mut host)) = self.next_due() else {
                self.alarm.wait().expect("a blocking timer can be read");
                continue;
            };
            host.step(&authority);
            let mut state = self.state();
            // A reload during the step may have removed the host or selected another authority.
            if state.has_store_of(&authority) && state.hosts.contains_key(&host.name) {
                self.publish(&mut state, host);
            }
        }
    }

    /// Returns a host whose step is due. If none is due, sets the alarm for the next one. Among the due hosts, those with fewer
    /// failures go first, so that failing hosts cannot delay the others. Then hosts with a pending order are preferred, so that
    /// few orders are open at a time.
    fn next_due(&self) -> Option<(Arc<Authority>, Host)> {
        let mut state = self.state();
        if std::mem::take(&mut state.is_retry_requested) {
            state.hosts.values_mut().for_each(Host::request_retry);
        }
        let now = schedule::now();
        let priority =
            |host: &&Host| (host.wakes_at(now), host.progress.failures, host.progress.order.is_none());
        let host = state.hosts.values().min_by_key(priority)?;
        if host.wakes_at(now) > now {
            self.set_alarm(host.wakes_at(now));
            return None;
        }
        Some((state.authority.clone()?, host.clone()))
    }

    fn publish(&self, state: &mut State, host: Host) {
        if let Some(certificate) = &host.certificate {
            self.served.insert(certificate);
        }
        state.hosts.insert(host.name.clone(), host);
    }

    fn set_alarm(&self, at: Millis) {
        let flags = TimerSetTimeFlags::TFD_TIMER_ABSTIME | TimerSetTimeFlags::TFD_TIMER_CANCEL_ON_SET;
        let at = TimeSpec::from_duration(Duration::from_millis(at.unsigned_abs()));
        let set = |flags| self.alarm.set(Expiration::OneShot(at), flags);
        // gVisor refuses the second flag. The error ECANCELED only reports a change of the wall clock, and the timer is then set.
        if set(flags).is_err_and(|error| error != nix::errno::Errno::ECANCELED)
            && let Err(error) = set(TimerSetTimeFlags::TFD_TIMER_ABSTIME)
        {
            logs::say(Level::Error, &format!("cannot set the timer that renews certificates: {error}"));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CertificateSource for CertificateManager {
    fn challenge_response(&self, host: &str, token: &str) -> Option<String> {
        self.state().hosts.get(host)?.challenge_response(token)
    }

    fn statuses(&self) -> Vec<CertificateStatus> {
        let of_files = self.credentials.hosts().into_iter().map(|(host, expiry)| CertificateStatus {
            host,
            source: CertificateOrigin::File,
            expires_at: Some(expiry.unix_seconds),
            ..CertificateStatus::default()
        });
        let state = self.state();
        let unavailable = state.unavailable.iter().map(|(host, why)| CertificateStatus {
            host: host.clone(),
            error: Some((*why).into()),
            ..CertificateStatus::default()
        });
        let now = schedule::now();
        state.hosts.values().map(|host| host.status(now)).chain(of_files).chain(unavailable).collect()
    }

    fn retry(&self) {
        let mut state = self.state();
        state.is_retry_requested = true;
        self.set_alarm(schedule::now());
    }

    fn stop(&self) {
        self.state().is_stopped = true;
    }
}

/// Omits the state, which contains private keys.
impl fmt::Debug for CertificateManager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateManager").finish_non_exhaustive()
    }
}
