//! Tests host name lookups through the system's resolver.

use crate::run_alone;
use machine::{ConnId, Context, Input, LookupError, Service, Ticket};
use reactor::RuntimeConfig;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Collects the lookups' results by ticket.
#[derive(Default)]
struct Asker(BTreeMap<u64, Result<Vec<IpAddr>, LookupError>>);

impl Service for Asker {
    type Config = ();
    type Message = ();

    fn start((): &(), cx: &mut impl Context<Message = ()>) -> Self {
        // The last name is invalid, so it fails without a DNS query.
        for (ticket, host) in [(1, "localhost"), (2, "::1"), (3, "a\0b")] {
            cx.resolve(Ticket(ticket), host);
        }
        Self::default()
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}

    fn on_resolved(
        &mut self,
        ticket: Ticket,
        found: Result<Vec<IpAddr>, LookupError>,
        cx: &mut impl Context<Message = ()>,
    ) {
        self.0.insert(ticket.0, found);
        if self.0.len() == 3 {
            cx.shutdown_complete();
        }
    }
}

#[test]
fn lookup_returns_addresses_or_an_error() {
    let _alone = run_alone();
    let mut config = RuntimeConfig::new("names", ());
    config.cores = reactor::allowed_cores()[..1].to_vec();
    let services = reactor::run::<Asker>(config).unwrap();
    let [Asker(answers)] = &services[..] else { panic!("there is one core") };
    let local = answers[&1].as_ref().unwrap();
    assert!(!local.is_empty() && local.iter().all(IpAddr::is_loopback), "{local:?}");
    assert!(local.is_sorted_by_key(IpAddr::is_ipv6), "{local:?}");
    assert_eq!(answers[&2], Ok(vec!["::1".parse().unwrap()]));
    assert!(answers[&3].as_ref().is_err_and(|why| !why.message.is_empty()), "{answers:?}");
}
