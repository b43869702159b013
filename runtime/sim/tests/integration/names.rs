//! A host name resolves to its current addresses, without duplicates and with IPv4 first. An unknown name fails.

use machine::{ConnId, Context, CoreId, Input, LookupError, NodeId, Service, Ticket, TimerId};
use sim::{Faults, Setup, Simulation, for_seeds};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// Resolves three names at startup and the first one again later. Stores the results by ticket.
#[derive(Default)]
struct Resolver(BTreeMap<u64, Option<Vec<IpAddr>>>);

impl Service for Resolver {
    type Config = ();
    type Message = ();

    fn start((): &(), cx: &mut impl Context<Message = ()>) -> Self {
        for (ticket, host) in [(1, "app"), (2, "nobody"), (3, "10.0.0.3")] {
            cx.resolve(Ticket(ticket), host);
        }
        cx.set_timer(TimerId(0), Duration::from_secs(10));
        Self::default()
    }

    fn on_bytes(&mut self, _: ConnId, _: &mut Input<'_>, _: &mut impl Context<Message = ()>) {}

    fn on_timer(&mut self, _: TimerId, cx: &mut impl Context<Message = ()>) {
        cx.resolve(Ticket(4), "app");
    }

    fn on_resolved(
        &mut self,
        ticket: Ticket,
        found: Result<Vec<IpAddr>, LookupError>,
        _: &mut impl Context<Message = ()>,
    ) {
        assert!(self.0.insert(ticket.0, found.ok()).is_none(), "a ticket was answered twice");
    }
}

fn addresses(text: &str) -> Vec<IpAddr> {
    text.split_whitespace().map(|address| address.parse().unwrap()).collect()
}

#[test]
fn a_name_resolves_to_its_current_addresses() {
    for_seeds(10, |seed| {
        let mut simulation: Simulation<Resolver> =
            Simulation::new(seed, Setup::new(()).faults(Faults::none()));
        let answers = |simulation: &Simulation<Resolver>| simulation.shard(NodeId(0), CoreId(0)).0.clone();
        simulation.set_addresses("app", addresses("::1 10.0.0.2 10.0.0.1 10.0.0.2"));
        simulation.run_until(|simulation| answers(simulation).len() == 3);
        simulation.set_addresses("app", addresses("10.0.0.4"));
        simulation.run_until(|simulation| answers(simulation).len() == 4);
        let expected = [Some("10.0.0.2 10.0.0.1 ::1"), None, Some("10.0.0.3"), Some("10.0.0.4")];
        let found: Vec<_> = answers(&simulation).into_values().collect();
        assert_eq!(found, expected.map(|text| text.map(addresses)));
    });
}
