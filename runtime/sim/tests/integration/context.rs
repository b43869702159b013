//! Tests of single methods of `Context`, through a service that calls them on command.

mod budget;
mod connections;
mod cores;
mod file_sends;

use machine::{
    Address, Blob, ConnId, Context, CoreId, Dial, DisconnectReason, Input, NodeId, Opened, RuntimeRequests,
    RuntimeStatus, Service, TimerId, Tls,
};
use sim::{Client, Setup, Simulation};
use std::fs::File;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

const NODE: NodeId = NodeId(0);
const SECOND: Duration = Duration::from_secs(1);
const MIB: usize = 1 << 20;
const TLS_LISTENER: usize = 1;
const NODE_LISTENER: usize = 2;

type Sim = Simulation<Probe>;

#[derive(Clone, Default)]
struct Config {
    budget: Option<usize>,
    file: Option<Arc<File>>,
}

/// Executes lines of commands such as `write 100,close`, and records its other events.
struct Probe {
    config: Config,
    events: Vec<String>,
    blobs: Vec<Blob>,
    /// The value of `sent_bytes` at the end of the latest turn, before its output was flushed.
    sent_bytes: u64,
    waker: Waker,
}

fn at(port: u16) -> Address {
    SocketAddr::from(([127, 0, 0, 1], port)).into()
}

impl Probe {
    fn execute(&mut self, conn: ConnId, command: &str, cx: &mut impl Context) {
        let (name, argument) = command.split_once(' ').unwrap_or((command, "0"));
        let number: usize = argument.parse().unwrap();
        match name {
            "write" => cx.write(conn, &vec![b'x'; number]),
            "through" => cx.write_through(conn, &vec![b'x'; number]),
            "blob" => cx.write_blob(conn, vec![b'x'; number].into()),
            "shared-blob" => {
                let blob = Blob::from(vec![b'x'; number]);
                self.blobs.push(blob.clone());
                cx.write_blob(conn, blob);
            }
            "file-from" => cx.write_file(conn, self.config.file.clone().unwrap(), number as u64..MIB as u64),
            "charge" => cx.charge_buffers(conn, 0, number),
            "close" => cx.close(conn),
            "finish" => cx.close_write(conn),
            "abort" => cx.abort(conn),
            "keep" => cx.keep_input_after_reset(conn),
            "pause" => cx.pause(conn),
            "move" => assert!(cx.move_connection(conn, &at(9), CoreId(1))),
            "heartbeat" => cx.send_when_stalled(conn, (number > 0).then_some(&b"."[..])),
            "address" => cx.set_node_address(NodeId(1), (number > 0).then(|| at(9))),
            "reload" => cx.reload_config(),
            "dial" => {
                let tls = Some(Tls::new("node0"));
                cx.dial_with_protocol(Dial { to: at(2), from: None, tls, by: cx.now() + SECOND }, "h2");
            }
            "note" => self.events.push(command.to_owned()),
            query => cx.write(conn, format!("{}\n", answer(conn, query, cx)).as_bytes()),
        }
    }
}

fn answer(conn: ConnId, query: &str, cx: &impl Context) -> String {
    match query {
        "pressure?" => format!("{:?}", cx.runtime_status().buffer_pressure()),
        "user?" => format!("{:?}", cx.user(conn)),
        "writable?" => cx.writable_bytes(conn).to_string(),
        "files?" => cx.can_write_files(conn).to_string(),
        "core?" => cx.core().0.to_string(),
        "sent?" => cx.sent_bytes().to_string(),
        "busy?" => cx.runtime_status().busy_time().as_micros().to_string(),
        "idle?" => cx.runtime_status().idle_cpu_time().unwrap().as_secs().to_string(),
        "reloading?" => cx.runtime_status().is_reload_pending().to_string(),
        other => panic!("unknown command {other}"),
    }
}

impl Service for Probe {
    type Config = Config;
    type Message = ();

    fn start(config: &Config, cx: &mut impl Context) -> Self {
        cx.listen(at(1));
        cx.listen_tls(at(2));
        cx.runtime_requests().listen_for_nodes(at(3));
        if let Some(bytes) = config.budget {
            cx.runtime_requests().set_buffer_budget(bytes);
        }
        Self {
            config: config.clone(),
            events: Vec::new(),
            blobs: Vec::new(),
            sent_bytes: 0,
            waker: cx.runtime_status().timer_waker(TimerId(7)),
        }
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Context) {
        if let Opened::Accepted { listener: machine::ListenerId::MOVED, from, .. } = opened {
            self.events.push(format!("moved {from}"));
        }
        self.events.extend(cx.tls_session(conn).and_then(|session| session.protocol).map(String::from));
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some(line) =
            str::from_utf8(input.bytes()).unwrap().split_once('\n').map(|(line, _)| line.to_owned())
        else {
            return;
        };
        input.consume(line.len() + 1);
        line.split(',').for_each(|command| self.execute(conn, command, cx));
    }

    fn on_writable(&mut self, _: ConnId, _: &mut impl Context) {
        self.events.push("writable".into());
    }

    fn on_reset(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.events.push("reset".into());
        cx.resume(conn);
    }

    fn on_read_closed(&mut self, _: ConnId, _: &mut impl Context) {
        self.events.push("read closed".into());
    }

    fn on_close(&mut self, _: ConnId, reason: DisconnectReason, _: &mut impl Context) {
        self.events.push(format!("{reason:?}"));
    }

    fn on_turn_end(&mut self, cx: &mut impl Context) {
        self.sent_bytes = cx.sent_bytes();
    }

    fn on_timer(&mut self, timer: TimerId, _: &mut impl Context) {
        self.events.push(format!("timer {}", timer.0));
    }
}

fn setup() -> Setup<Config> {
    Setup::new(Config::default())
}

/// Sends a line, and returns the text that arrives within a second, without the output of `write`.
fn run(sim: &mut Sim, client: Client, line: &str) -> String {
    sim.send(client, format!("{line}\n"));
    sim.run_for(SECOND);
    String::from_utf8(sim.take_received(client)).unwrap().trim_matches(['x', '\n']).to_owned()
}

/// Connects a client that sends a line and reads nothing.
fn stalled(sim: &mut Sim, line: &str) -> Client {
    let client = sim.client();
    sim.stall(client);
    run(sim, client, line);
    client
}

fn events(sim: &Sim) -> &[String] {
    &sim.shard(NODE, CoreId(0)).events
}
