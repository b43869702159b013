//! Tests that an outgoing connection (a dial) to a host name tries the host's addresses until one of them accepts.

use machine::{Address, ConnId, Context, CoreId, Dial, DisconnectReason, Input, NodeId, Service};
use sim::{Client, Faults, Say};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Dials the host `app` when a client sends a line, and stores the outcome.
#[derive(Default)]
struct Dialler {
    dialled: Option<ConnId>,
    outcome: Option<Result<Vec<u8>, DisconnectReason>>,
}

impl Service for Dialler {
    type Config = ();
    type Message = ();

    fn start((): &(), cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(SocketAddr::from(([127, 0, 0, 1], 7000)));
        Self::default()
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        let Some(line) = input.line() else { return };
        if self.dialled == Some(conn) {
            self.outcome = Some(Ok(line.to_vec()));
        } else {
            let by = cx.now() + Duration::from_secs(5);
            let dialled = cx.dial(Dial { to: Address::Name("app".into(), 80), from: None, tls: None, by });
            cx.write(dialled, line);
            self.dialled = Some(dialled);
        }
    }

    fn on_close(&mut self, _: ConnId, reason: DisconnectReason, _: &mut impl Context<Message = ()>) {
        assert!(self.outcome.replace(Err(reason)).is_none(), "the dial had more than one outcome");
    }
}

/// Checks the outcome of a dial. `hosts` has one word for each address of the host `app`, which gives that address's behaviour: `serves`,
/// `refuses` or `hangs`.
fn check(hosts: &str, expected: Result<&[u8], DisconnectReason>) {
    sim::seeds(20).faults(Faults::rough()).run::<Dialler>((), |sim| {
        let addresses: Vec<IpAddr> =
            (1..).zip(hosts.split(' ')).map(|(last, _)| [10, 9, 0, last].into()).collect();
        for (address, behaviour) in addresses.iter().zip(hosts.split(' ')) {
            sim.set_unresponsive(*address, behaviour == "hangs");
            if behaviour == "serves" {
                let echo =
                    |_: Client, input: &mut Vec<u8>, reply: &mut Say| reply.bytes(&std::mem::take(input));
                sim.serve_at(SocketAddr::new(*address, 80), echo);
            }
        }
        sim.set_addresses("app", addresses);
        let client = sim.client();
        sim.send(client, "hello\n");
        sim.run_for(Duration::from_secs(30));
        assert_eq!(sim.shard(NodeId(0), CoreId(0)).outcome, Some(expected.map(<[u8]>::to_vec)), "{hosts}");
        assert_eq!(sim.served().len(), usize::from(expected.is_ok()), "{hosts}");
    });
}

#[test]
fn a_dial_connects_if_any_address_serves() {
    for hosts in ["serves serves", "refuses serves", "hangs serves", "hangs refuses hangs serves hangs"] {
        check(hosts, Ok(b"hello\n"));
    }
}

#[test]
fn a_dial_reports_one_failure_if_no_address_serves() {
    check("refuses refuses", Err(DisconnectReason::Refused));
    check("hangs refuses", Err(DisconnectReason::TimedOut));
}
