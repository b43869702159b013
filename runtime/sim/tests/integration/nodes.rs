//! Tests nodes that have individual settings, that restart themselves, and that communicate over ordinary connections instead of links.

use machine::{
    Address, ConnId, Context, CoreId, Dial, DisconnectReason, Input, NodeId, Opened, Recovered, Service,
    StorageEvent, TimerId,
};
use sim::Simulation;
use std::net::SocketAddr;
use std::time::Duration;

const SERVER: NodeId = NodeId(0);
const DIALLER: NodeId = NodeId(1);
const TICK: Duration = Duration::from_millis(100);
const SECOND: Duration = Duration::from_secs(1);

/// A service that accepts connections and executes the commands that arrive on them. If a host is configured, the service also dials that
/// host and writes a byte to it on every tick.
#[derive(Default)]
struct Member {
    dialled: Option<ConnId>,
    accepted: Option<(Address, Option<SocketAddr>)>,
    closed: Option<DisconnectReason>,
    received: usize,
    ticks: usize,
    recovered: usize,
    is_durable: bool,
}

impl Service for Member {
    type Config = Option<&'static str>;
    type Message = ();

    fn start(host: &Self::Config, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(SocketAddr::from(([0, 0, 0, 0], 7000)));
        cx.set_timer(TimerId(0), TICK);
        let by = cx.now() + SECOND;
        let dial =
            |host: &str| cx.dial(Dial { to: Address::Name(host.into(), 7000), from: None, tls: None, by });
        Self { dialled: host.map(dial), ..Self::default() }
    }

    fn on_recover(&mut self, _: Recovered<'_>) {
        self.recovered += 1;
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context<Message = ()>) {
        if let Opened::Accepted { from, .. } = opened {
            self.accepted = Some((from, cx.local_address(conn)));
        }
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = ()>) {
        self.ticks += 1;
        cx.set_timer(timer, TICK);
        if let Some(conn) = self.dialled {
            cx.write(conn, b"\n");
        }
    }

    fn on_bytes(&mut self, _: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        while let Some(line) = input.line() {
            self.received += 1;
            match line.trim_ascii() {
                b"restart" => cx.restart("deposed"),
                b"fail" => cx.fail("wrong cluster"),
                b"append" => _ = cx.append_record(b"record"),
                _ => {}
            }
        }
    }

    fn on_storage(&mut self, _: StorageEvent, _: &mut impl Context<Message = ()>) {
        self.is_durable = true;
    }

    fn on_close(&mut self, _: ConnId, reason: DisconnectReason, _: &mut impl Context<Message = ()>) {
        self.closed = Some(reason);
    }
}

/// Runs `test` once the dialler has connected to the server. A third node is never started.
fn check(test: impl Fn(&mut Simulation<Member>)) {
    sim::seeds(10).nodes(3).stopped().run::<Member>(None, |sim| {
        sim.set_config(DIALLER, Some("node0"));
        sim.restart(SERVER);
        sim.restart(DIALLER);
        sim.run_until(|sim| member(sim, SERVER).received > 0);
        test(sim);
        sim.stop_faults();
        assert!(!sim.is_alive(NodeId(2)));
    });
}

fn member(sim: &Simulation<Member>, node: NodeId) -> &Member {
    sim.shard(node, CoreId(0))
}

fn command(sim: &mut Simulation<Member>, line: &str) {
    let client = sim.connect(SERVER, 0);
    sim.send(client, line);
    sim.run_for(SECOND);
}

#[test]
fn an_accepted_connection_has_the_addresses_of_both_nodes() {
    check(|sim| {
        let Some((Address::Ip(from), local)) = member(sim, SERVER).accepted else { panic!("not accepted") };
        assert_eq!(from.ip(), sim.ip_address(DIALLER));
        assert_eq!(local, Some(SocketAddr::new(sim.ip_address(SERVER), 7000)));
    });
}

#[test]
fn a_cut_link_blocks_data_resets_and_dials() {
    check(|sim| {
        sim.cut_link(DIALLER, SERVER, false);
        sim.run_for(SECOND);
        assert_eq!(member(sim, SERVER).received, 1);
        sim.kill(DIALLER);
        sim.restart(DIALLER);
        sim.run_for(2 * SECOND);
        assert_eq!(member(sim, DIALLER).closed, Some(DisconnectReason::TimedOut));
        assert_eq!(member(sim, SERVER).closed, None);
        sim.heal_link(DIALLER, SERVER);
        sim.run_until(|sim| member(sim, SERVER).closed == Some(DisconnectReason::Reset));
    });
}

#[test]
fn a_power_cut_is_silent_until_the_node_is_back() {
    check(|sim| {
        sim.power_cut(SERVER);
        sim.run_for(5 * SECOND);
        assert_eq!(member(sim, DIALLER).closed, None);
        sim.restart(SERVER);
        sim.run_until(|sim| member(sim, DIALLER).closed == Some(DisconnectReason::Reset));
    });
}

#[test]
fn a_node_restarts_itself_with_another_number_of_cores() {
    check(|sim| {
        command(sim, "append\n");
        sim.set_cores(SERVER, 3);
        command(sim, "restart\n");
        assert_eq!(sim.counts().of("restart requested"), 1);
        assert_eq!(sim.shard(SERVER, CoreId(2)).recovered, 1);
        assert_eq!(member(sim, DIALLER).closed, Some(DisconnectReason::Reset));
    });
}

#[test]
fn an_allowed_failure_stops_only_its_node() {
    check(|sim| {
        sim.allow_failures();
        command(sim, "fail\n");
        assert_eq!(sim.failures(), [(SERVER, "wrong cluster".to_owned())]);
        assert!(!sim.is_alive(SERVER) && sim.is_alive(DIALLER));
    });
}

#[test]
fn a_slow_disk_delays_commits() {
    check(|sim| {
        sim.set_disk_delay(SERVER, 2 * SECOND);
        command(sim, "append\n");
        assert!(!member(sim, SERVER).is_durable);
        sim.run_until(|sim| member(sim, SERVER).is_durable);
    });
}

#[test]
fn timers_follow_a_drifting_clock() {
    check(|sim| {
        sim.set_clock_drift(SERVER, 100_000);
        sim.set_clock_drift(DIALLER, -100_000);
        sim.run_for(10 * SECOND + TICK / 2);
        assert_eq!([SERVER, DIALLER].map(|node| member(sim, node).ticks), [111, 91]);
    });
}
