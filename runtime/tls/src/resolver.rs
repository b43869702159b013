//! Chooses a listener's certificate by the host name that the client requests (SNI).

use crate::certificate;
use crate::managed::ManagedCertificates;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;

thread_local! {
    /// The host name in the ClientHello that this thread has just processed. The unbuffered API of rustls passes that name only to the
    /// resolver, so the resolver stores it here for the connection to take.
    static REQUESTED_NAME: Cell<Option<Box<str>>> = const { Cell::new(None) };
}

/// Takes the requested host name, if this thread's last call to rustls has processed a client's hello.
pub(crate) fn take_requested_name() -> Option<Box<str>> {
    REQUESTED_NAME.take()
}

#[derive(Debug)]
pub(crate) struct Resolver {
    all: Vec<Arc<CertifiedKey>>,
    /// The certificates for each host name. A wildcard such as `*.example.com` is stored as `.example.com`.
    by_name: HashMap<String, Vec<Arc<CertifiedKey>>>,
    managed: Option<ManagedCertificates>,
}

impl Resolver {
    pub(crate) fn new(all: Vec<Arc<CertifiedKey>>, managed: Option<ManagedCertificates>) -> Self {
        let mut by_name = HashMap::<String, Vec<_>>::new();
        for key in &all {
            for name in certificate::parse(&key.cert[0]).iter().flat_map(certificate::host_names) {
                by_name.entry(name.trim_start_matches('*').into()).or_default().push(key.clone());
            }
        }
        Self { all, by_name, managed }
    }
}

impl ResolvesServerCert for Resolver {
    /// Prefers an exact name to a wildcard, and skips certificates whose kind of key the client does not support.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let exact = hello.server_name();
        REQUESTED_NAME.set(exact.map(Into::into));
        let wildcard = exact.and_then(|name| Some(&name[name.find('.')?..]));
        let matching = [exact, wildcard].into_iter().filter_map(|name| self.by_name.get(name?)).flatten();
        let managed = self.managed.as_ref().and_then(|managed| managed.get(exact?));
        managed
            .iter()
            .chain(matching)
            .chain(&self.all)
            .find(|key| key.key.choose_scheme(hello.signature_schemes()).is_some())
            .cloned()
    }
}
