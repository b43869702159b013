//! A service that relays the output of a child process to a client, called the reader. The child prints endlessly, and the reader connects
//! late. Output must not accumulate in memory before the reader connects, no output may be lost, and the child is killed when the reader
//! disconnects.

use crate::real::{DEADLINE, Server};
use crate::trial;
use libtest_mimic::Trial;
use machine::{
    ChildEvent, ChildId, Command, ConnId, Context, DisconnectReason, Input, Instant, Metrics, NodeId, Opened,
    PipeKind, READ_SLACK, Service, Signal,
};
use sim::{ChildScript, Counts, Faults, Setup, Simulation, for_seeds};
use std::io::Read as _;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The service. It runs the program `yes` as its child.
#[derive(Default)]
pub(crate) struct Pipe {
    child: Option<ChildId>,
    output: Option<ConnId>,
    reader: Option<ConnId>,
    /// The number of bytes that arrived while there was no reader.
    unread: usize,
}

impl Service for Pipe {
    type Config = SocketAddr;
    type Message = ();

    fn start(listen: &SocketAddr, cx: &mut impl Context<Message = ()>) -> Self {
        cx.listen(*listen);
        Self::default()
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = ()>) {
        let command = Command { program: "yes".into(), pipes: vec![PipeKind::Output], ..Command::default() };
        self.child = Some(cx.spawn(command));
    }

    fn on_open(&mut self, conn: ConnId, how: Opened, cx: &mut impl Context<Message = ()>) {
        match how {
            Opened::Pipe(..) => {
                self.output = Some(conn);
                if self.reader.is_none() {
                    cx.pause(conn);
                }
            }
            Opened::Accepted { .. } | Opened::Dialled => {
                self.reader = Some(conn);
                if let Some(output) = self.output {
                    cx.resume(output);
                }
            }
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = ()>) {
        if Some(conn) != self.output {
            return;
        }
        let Some(reader) = self.reader else {
            // The input is not consumed, so it will be delivered again.
            self.unread = input.bytes().len();
            assert!(self.unread <= READ_SLACK, "more than READ_SLACK bytes arrived after a pause");
            return;
        };
        cx.write(reader, input.bytes());
        input.consume(input.bytes().len());
        if cx.writable_bytes(reader) == 0 {
            cx.pause(conn);
        }
    }

    fn on_writable(&mut self, _: ConnId, cx: &mut impl Context<Message = ()>) {
        if let Some(output) = self.output {
            cx.resume(output);
        }
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = ()>) {
        let is_client = Some(conn) != self.output;
        self.on_close(conn, DisconnectReason::Closed, cx);
        if is_client {
            cx.abort(conn);
        }
    }

    fn on_close(&mut self, conn: ConnId, _: DisconnectReason, cx: &mut impl Context<Message = ()>) {
        if Some(conn) == self.output {
            self.output = None;
            return;
        }
        if let Some(child) = self.child {
            cx.signal(child, Signal::Kill);
        }
        self.reader = None;
        if let Some(output) = self.output {
            cx.pause(output);
        }
    }

    fn on_child(&mut self, _: ChildId, what: ChildEvent, cx: &mut impl Context<Message = ()>) {
        match what {
            ChildEvent::Started { .. } => {}
            ChildEvent::Killed(9) => cx.shutdown_complete(),
            ChildEvent::Unstarted(_)
            | ChildEvent::Exited(_)
            | ChildEvent::Killed(_)
            | ChildEvent::Stopped(_) => {
                panic!("the child should only end by SIGKILL: {what:?}")
            }
        }
    }

    fn on_shutdown(&mut self, _: Instant, cx: &mut impl Context<Message = ()>) {
        cx.shutdown_complete();
    }

    fn metrics(&self, into: &mut Metrics) {
        into.gauge("unread", "bytes that came while nobody read", self.unread as i64);
    }
}

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial("simulated::pipe".to_owned(), simulated), trial("real::pipe".to_owned(), real)]
}

fn simulated() {
    const ENOUGH: usize = 3 << 20;
    let mut counts = Counts::new();
    for_seeds(12, |seed| {
        let faults = if seed % 2 == 0 { Faults::none() } else { Faults::rough() };
        let listen = SocketAddr::from(([127, 0, 0, 1], 1));
        let mut simulation = Simulation::<Pipe>::new(seed, Setup::new(listen).faults(faults));
        simulation.children(|_, _| ChildScript::Prints(b"y\n".to_vec()));
        simulation.run_for(Duration::from_secs(1));
        let reader = simulation.connect(NodeId(0), 0);
        simulation.run_until(|simulation| simulation.received(reader).len() > ENOUGH / 2);
        simulation.stall(reader);
        simulation.run_for(Duration::from_millis(200));
        simulation.unstall(reader);
        simulation.run_until(|simulation| simulation.received(reader).len() > ENOUGH);
        let mut lines = simulation.received(reader).chunks(2);
        assert!(
            lines.all(|line| b"y\n".starts_with(line)),
            "the received data differs from the child's output"
        );
        simulation.reset(reader);
        simulation.run_until(|simulation| simulation.drained(NodeId(0)));
        assert_eq!(simulation.children_of(NodeId(0)), 0, "the child is still running");
        counts.add(simulation.counts());
    });
    counts.assert_all(&["on_open pipe", "on_room", "on_child killed", "fault: slack after a pause"]);
}

pub(crate) fn serve() -> ! {
    crate::real::serve::<Pipe>("pipe", 1, 1, None, |at| at[0])
}

fn real() {
    const WARM: usize = 64 << 20;
    const ENOUGH: usize = 512 << 20;
    let mut server = Server::start("pipe", &[]);
    // Without backpressure, the child could print gigabytes during this wait.
    std::thread::sleep(Duration::from_millis(500));
    let mut reader = TcpStream::connect(server.addresses[0]).expect("connect failed");
    reader.set_read_timeout(Some(DEADLINE)).expect("the timeout is not zero");
    let mut buffer = vec![0; 1 << 16];
    let lines = b"y\n".repeat(buffer.len());
    let (mut received, mut warm) = (0, None);
    while received < ENOUGH {
        let even = buffer.len() - received % 2;
        let count = reader.read(&mut buffer[..even]).expect("read failed or timed out");
        assert!(count > 0, "the stream ended early");
        let first = received % 2;
        assert!(buffer[..count] == lines[first..first + count]);
        received += count;
        if warm.is_none() && received > WARM {
            warm = Some(server.memory_peak());
            std::thread::sleep(Duration::from_millis(300));
        }
    }
    let grown = server.memory_peak().saturating_sub(warm.expect("the warm-up never finished"));
    assert!(grown < 4 << 20, "memory grew during a stall by {grown} bytes");
    drop(reader);
    assert!(server.ends(), "the server should kill the child and then exit successfully");
}
