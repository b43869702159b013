//! One host's certificate, and the steps that obtain or renew it. The `acme` module describes how an order is split
//! into steps.

use super::advice::{self, Advice};
use super::authority::Authority;
use super::schedule::{self, Failure, Millis, Progress, SECOND};
use super::store::Store;
use super::transport::complete;
use balancer::{CertificateOrigin, CertificateStatus};
use cli::options;
use cli::process::logs::{self, Level};
use std::ops::Range;
use tls::HostCertificate;

#[derive(Clone)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) certificate: Option<HostCertificate>,
    pub(super) progress: Progress,
    advice: Advice,
    /// Whether the configuration was reloaded since the last step. If so, the next step skips the back-off, because the operator
    /// may have fixed the cause of the failure.
    is_retry_requested: bool,
}

impl Host {
    pub(super) fn load(name: &str, store: &Store) -> Self {
        let certificate = store.certificate(name).unwrap_or_else(|why| {
            logs::say(Level::Warn, &format!("the certificate of {name} will be replaced: {why}"));
            None
        });
        let mut host = Self {
            name: name.into(),
            certificate,
            progress: Progress::default(),
            advice: Advice::default(),
            is_retry_requested: false,
        };
        if host.needs_certificate() {
            host.progress = store.progress(name);
            // Another process may be in the middle of a step. It has then stored a provisional back-off, which it removes if the
            // step succeeds. Ignoring the stored back-off here is safe, because this process's first step reads the stored progress again
            // while holding the store's lock.
            host.progress.skip_back_off();
        }
        host
    }

    pub(super) fn request_retry(&mut self) {
        self.is_retry_requested = true;
        self.advice.pause = Range::default();
        self.progress.skip_back_off();
    }

    /// Returns the time of the next step towards a new certificate.
    fn due_at(&self, now: Millis) -> Millis {
        let usual = self.progress.due_at(self.validity().as_ref(), now);
        self.advice.renew_at.map_or(usual, |advised| usual.min(advised.max(self.progress.due_at(None, now))))
    }

    /// Returns when [`step`](Self::step) must be called, to take that step or to ask for the authority's advice.
    pub(super) fn wakes_at(&self, now: Millis) -> Millis {
        if self.needs_certificate() {
            self.due_at(now)
        } else {
            self.due_at(now).min(self.advice.ask_at(now))
        }
    }

    pub(super) fn challenge_response(&self, token: &str) -> Option<String> {
        let response = self.progress.order.as_ref()?.key_authorization.as_ref()?;
        (response.split_once('.')?.0 == token).then(|| response.clone())
    }

    pub(super) fn status(&self, now: Millis) -> CertificateStatus {
        let mut status = CertificateStatus::default();
        status.host.clone_from(&self.name);
        status.source = CertificateOrigin::Acme;
        status.expires_at = self.validity().map(|validity| validity.end);
        status.next_attempt_at = Some(self.due_at(now) / SECOND);
        status.failures = self.progress.failures;
        status.error.clone_from(&self.progress.error);
        status
    }

    /// Takes the next step, unless another process has already taken it.
    pub(super) fn step(&mut self, authority: &Authority) {
        if let Some(certificate) = self.certificate.as_ref().filter(|_| !self.needs_certificate()) {
            // Any failures are from a time when a wrong clock made the certificate look due.
            self.progress = Progress::default();
            return self.advice.update(authority, certificate);
        }
        let failures = self.progress.failures;
        if let Err(why) = self.step_under_lock(authority) {
            // The store cannot be written, so the failure count on disk never grows. The step may have loaded that stale count.
            // Restore the count from memory, so that the back-off still grows with each failure.
            self.progress.failures = failures;
            self.fail(Failure::Temporary(why), 0);
        }
    }

    /// Fails only if the store cannot be written.
    fn step_under_lock(&mut self, authority: &Authority) -> Result<(), String> {
        let store = &authority.store;
        let _lock = store.lock()?;
        if let Ok(Some(certificate)) = store.certificate(&self.name) {
            self.set_certificate(certificate);
        }
        self.progress = store.progress(&self.name);
        if std::mem::take(&mut self.is_retry_requested) {
            self.progress.skip_back_off();
        }
        let now = schedule::now();
        if self.due_at(now) > now {
            return Ok(());
        }
        // Store a failure before the step begins, and overwrite it with the real outcome afterwards. If the process crashes
        // during the step, the next process finds the failure and backs off.
        let mut interrupted = self.progress.clone();
        let failure = Failure::Temporary("the last attempt was interrupted".into());
        interrupted.fail(failure, self.validity().as_ref(), 0, now);
        store.save_progress(&self.name, &interrupted)?;

        let replaced =
            self.certificate.as_ref().filter(|_| self.advice.renew_at.is_some()).and_then(advice::identifier);
        let outcome = complete(authority.step(&self.name, replaced, &mut self.progress.order));
        let retry_after = authority.transport.take_retry_after();
        match outcome {
            Ok(Some(pem)) => self.accept(&pem, store).unwrap_or_else(|failure| self.fail(failure, 0)),
            Ok(None) => {
                self.progress.poll_later(schedule::now());
                self.progress.wait_at_least(retry_after);
            }
            Err(failure) => self.fail(failure, retry_after),
        }
        store.save_progress(&self.name, &self.progress)
    }

    fn accept(&mut self, pem: &str, store: &Store) -> Result<(), Failure> {
        let certificate = store.save_certificate(&self.name, pem).map_err(Failure::Temporary)?;
        let validity = certificate.validity();
        self.set_certificate(certificate);
        // Without this check, a clock that is far ahead would cause an endless series of orders.
        if self.needs_certificate() {
            return Err(Failure::Refused(
                "the new certificate is already due for renewal; check this machine's clock".into(),
            ));
        }
        self.progress = Progress::default();
        let end = wire::http::timestamp((validity.end * SECOND).unsigned_abs());
        logs::say(Level::Info, &format!("obtained a certificate for {}, valid until {end}", self.name));
        Ok(())
    }

    fn set_certificate(&mut self, certificate: HostCertificate) {
        if self.certificate.as_ref().and_then(HostCertificate::issuer_and_serial)
            != certificate.issuer_and_serial()
        {
            self.advice = Advice::for_new_certificate();
        }
        self.certificate = Some(certificate);
    }

    fn fail(&mut self, failure: Failure, retry_after: Millis) {
        let now = schedule::now();
        let [jitter] = options::random().unwrap_or_default();
        self.progress.fail(failure, self.validity().as_ref(), jitter, now);
        self.progress.wait_at_least(retry_after);
        let seconds = (self.due_at(now) - now + SECOND / 2) / SECOND;
        let why = self.progress.error.as_deref().unwrap_or_default();
        logs::say(
            Level::Warn,
            &format!("cannot obtain a certificate for {} (next attempt in {seconds}s): {why}", self.name),
        );
    }

    fn needs_certificate(&self) -> bool {
        let now = schedule::now();
        self.validity().is_none_or(|validity| schedule::renewal_time(&validity) <= now)
            || self.advice.renew_at.is_some_and(|at| at <= now)
    }

    fn validity(&self) -> Option<Range<i64>> {
        self.certificate.as_ref().map(HostCertificate::validity)
    }
}
