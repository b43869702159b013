//! A service that performs `Context` operations on command and reports the events that it receives. The transcripts in
//! `promises/` drive it, both in the simulator and on the reactor.
//!
//! Commands are lines sent to the first listener. Events from the second listener, dials, timers, children and the log
//! are recorded as *facts*, and `await FACT` replies once that fact is recorded. Connections to the second listener are
//! named d0, d1 and so on. Dials are named e0, e1 and so on. Pipes are named `input`, `output` and `error`.
//!
//! The probe also asserts what a transcript cannot observe: no timer fires early, at most `READ_SLACK` bytes arrive
//! after a pause, log positions increase, and messages between cores stay in order.

use machine::{
    Address, Archived, Blob, ChildEvent, ChildId, Command, ConnId, Context, CoreId, Dial, DisconnectReason,
    EventTiming, Input, Instant, ListenerId, Listening, LogPosition, Metrics, Opened, Peer, PipeKind,
    READ_SLACK, Service, ShardInfo, Signal, StorageEvent, Ticket, TimerId,
};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The probe's control and data listeners, and an address on which nothing listens.
#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    pub(crate) control: SocketAddr,
    pub(crate) data: SocketAddr,
    pub(crate) nobody: SocketAddr,
}

/// A message between the probe's cores.
#[derive(rkyv::Archive, rkyv::Serialize)]
pub(crate) struct Message {
    number: u64,
    of: u64,
    /// Whether the message is returning to its original sender.
    back: bool,
}

pub(crate) struct Probe {
    shard_info: ShardInfo,
    addresses: Addresses,
    control: Option<ConnId>,
    data: BTreeMap<String, Data>,
    opened: [usize; 2],
    facts: Vec<String>,
    awaited: Vec<String>,
    timers: BTreeMap<u64, Instant>,
    next_count: Vec<u64>,
    returned: Vec<u64>,
    log_position: LogPosition,
    children: Vec<ChildId>,
    /// How many facts had been recorded when the probe last requested metrics.
    facts_at_request: i64,
}

#[derive(Debug)]
struct Data {
    conn: ConnId,
    received: Vec<u8>,
    need: usize,
    /// The number of bytes received since the connection was paused, or `None` if it is not paused.
    since_pause: Option<usize>,
    open: bool,
}

impl Service for Probe {
    type Config = Addresses;
    type Message = Message;

    fn start(addresses: &Addresses, cx: &mut impl Context<Message = Message>) -> Self {
        let shard_info = cx.shard();
        let cores = usize::from(shard_info.cores);
        Self {
            shard_info,
            addresses: addresses.clone(),
            control: None,
            data: BTreeMap::new(),
            opened: [0; 2],
            facts: Vec::new(),
            awaited: Vec::new(),
            timers: BTreeMap::new(),
            next_count: vec![0; cores],
            returned: vec![0; cores],
            log_position: LogPosition::default(),
            children: Vec::new(),
            facts_at_request: 0,
        }
    }

    fn on_recover(&mut self, _: machine::Recovered<'_>) {}

    fn on_ready(&mut self, cx: &mut impl Context<Message = Message>) {
        if self.shard_info.core == CoreId(0) {
            cx.listen(Address::Ip(self.addresses.control));
            cx.listen(Address::Ip(self.addresses.data));
        }
    }

    fn on_open(&mut self, conn: ConnId, how: Opened, cx: &mut impl Context<Message = Message>) {
        let name = match how {
            Opened::Accepted { listener: ListenerId(0), .. } => {
                self.control = Some(conn);
                return;
            }
            Opened::Accepted { .. } => {
                self.opened[0] += 1;
                format!("d{}", self.opened[0] - 1)
            }
            Opened::Dialled => {
                let name = self.name_of(conn);
                assert!(!self.data[&name].open, "a dial was opened twice");
                name
            }
            Opened::Pipe(_, PipeKind::Input) => "input".to_owned(),
            Opened::Pipe(_, PipeKind::Output) => "output".to_owned(),
            Opened::Pipe(_, PipeKind::Error) => "error".to_owned(),
        };
        self.data.insert(name.clone(), Data::new(conn, true));
        self.fact(&format!("open {name}"), cx);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        assert!(!input.bytes().is_empty(), "on_bytes was called with empty input");
        if Some(conn) == self.control {
            while let Some(end) = input.bytes().iter().position(|byte| *byte == b'\n') {
                let line = String::from_utf8_lossy(&input.bytes()[..end]).trim_end().to_owned();
                input.consume(end + 1);
                self.command(&line, cx);
            }
            return;
        }
        let name = self.name_of(conn);
        let data = self.data.get_mut(&name).expect("bytes arrived on an unknown connection");
        assert!(data.open, "bytes arrived before on_open or after on_close");
        if data.need > 0 {
            if input.bytes().len() < data.need {
                input.require(data.need);
                return;
            }
            let blob = input.take(data.need);
            data.need = 0;
            data.received.extend_from_slice(&blob);
            self.fact(&format!("blob {name} {}", blob.len()), cx);
        }
        self.on_rest(&name, input, cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        if Some(conn) == self.control {
            return cx.close_write(conn);
        }
        let name = self.name_of(conn);
        self.fact(&format!("half {name}"), cx);
    }

    fn on_close(&mut self, conn: ConnId, why: DisconnectReason, cx: &mut impl Context<Message = Message>) {
        if Some(conn) == self.control {
            return;
        }
        let name = self.name_of(conn);
        if let Some(data) = self.data.get_mut(&name) {
            data.open = false;
        }
        assert_eq!(cx.writable_bytes(conn), 0, "a closed connection should not be writable");
        cx.write(conn, b"dropped without a word");
        self.fact(&format!("gone {name} {why:?}"), cx);
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        let name = self.name_of(conn);
        assert!(cx.writable_bytes(conn) > 0, "on_writable was called for a full connection");
        self.fact(&format!("room {name}"), cx);
    }

    fn on_message_with_blob(
        &mut self,
        from: Peer,
        message: &Archived<Message>,
        blob: Blob,
        cx: &mut impl Context<Message = Message>,
    ) {
        let Peer::Core(from) = from else { unreachable!("one node") };
        let (number, of) = (message.number.to_native(), message.of.to_native());
        assert_eq!(blob[..], number.to_le_bytes(), "the blob does not match its message");
        if message.back {
            let next = &mut self.returned[from.index()];
            assert_eq!(number, *next, "a message returned out of order");
            *next = (number + 1) % of;
            if number + 1 == of {
                self.fact(&format!("counted {}", from.0), cx);
            }
        } else {
            let next = &mut self.next_count[from.index()];
            assert_eq!(number, *next, "a message arrived out of order");
            *next = (number + 1) % of;
            let blob = Blob::from(number.to_le_bytes().to_vec());
            cx.send_with_blob(Peer::Core(from), Message { number, of, back: true }, blob);
        }
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = Message>) {
        let at = self.timers.remove(&timer.0).expect("a timer fired twice or without being set");
        assert!(cx.now() >= at, "a timer fired early");
        self.fact(&format!("timer {}", timer.0), cx);
    }

    fn on_storage(&mut self, what: StorageEvent, cx: &mut impl Context<Message = Message>) {
        match what {
            StorageEvent::LogDurable(upto) if upto >= self.log_position => self.fact("logged", cx),
            StorageEvent::LogDurable(_) => {}
            StorageEvent::SnapshotCommitted(_) => self.fact("saved", cx),
            StorageEvent::SnapshotAborted => self.fact("unsaved", cx),
            StorageEvent::DiskFull => self.fact("full", cx),
            StorageEvent::DiskFailed => self.fact("failed", cx),
        }
    }

    fn on_child(&mut self, child: ChildId, what: ChildEvent, cx: &mut impl Context<Message = Message>) {
        assert!(self.children.contains(&child), "received an event for an unknown child");
        match what {
            ChildEvent::Started { .. } => {
                assert!(!self.has("open output"), "a pipe opened before the start event");
                self.fact("started", cx);
            }
            ChildEvent::Unstarted(_) => self.fact("unstarted", cx),
            ChildEvent::Stopped(cause) => self.fact(&format!("stopped: {cause}"), cx),
            ChildEvent::Exited(status) => self.fact(&format!("exited {status}"), cx),
            ChildEvent::Killed(signal) => self.fact(&format!("killed {signal}"), cx),
        }
    }

    fn on_listen(&mut self, _: ListenerId, what: Listening, cx: &mut impl Context<Message = Message>) {
        match what {
            Listening::Bound(_) => self.fact("bound", cx),
            Listening::Failed(_) => self.fact("unbound", cx),
        }
    }

    fn on_shutdown(&mut self, _: Instant, cx: &mut impl Context<Message = Message>) {
        cx.shutdown_complete();
    }

    fn on_event_timed(&mut self, what: EventTiming, cx: &mut impl Context<Message = Message>) {
        assert!(what.count > 0 && !what.took.is_zero(), "{what:?}");
        // The command `facts WORD` lists all facts that contain the word. The event name is in uppercase so that a command such as
        // `facts timer` does not list this fact too.
        let fact = format!("spent {}", what.event.name().to_ascii_uppercase());
        if !self.facts.contains(&fact) {
            self.fact(&fact, cx);
        }
    }

    fn on_metrics(&mut self, ticket: Ticket, gauges: &[Metrics], cx: &mut impl Context<Message = Message>) {
        assert_eq!(gauges.len(), usize::from(self.shard_info.cores), "every core should report metrics");
        for (core, gauges) in gauges.iter().enumerate() {
            assert_eq!(gauges.number("probe_core"), core as i64, "metrics should be ordered by core");
        }
        let counted = gauges[self.shard_info.core.index()].number("probe_facts");
        assert!(counted >= self.facts_at_request, "the metrics omit facts from before the request");
        self.fact(&format!("gathered {}", ticket.0), cx);
    }

    fn metrics(&self, into: &mut Metrics) {
        into.gauge("probe_core", "which core counted", i64::from(self.shard_info.core.0));
        into.gauge("probe_facts", "facts known", self.facts.len() as i64);
    }
}

impl Data {
    fn new(conn: ConnId, open: bool) -> Self {
        Self { conn, received: Vec::new(), need: 0, since_pause: None, open }
    }
}

impl Probe {
    fn name_of(&self, conn: ConnId) -> String {
        let found = self.data.iter().rev().find(|(_, data)| data.conn == conn);
        found.map_or_else(|| panic!("{conn:?} is unknown"), |(name, _)| name.clone())
    }

    fn has(&self, fact: &str) -> bool {
        self.facts.iter().any(|known| known == fact)
    }

    fn on_rest(&mut self, name: &str, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        let data = self.data.get_mut(name).expect("the connection is known");
        let count = input.bytes().len();
        if let Some(since_pause) = &mut data.since_pause {
            *since_pause += count;
            assert!(*since_pause <= READ_SLACK, "more than READ_SLACK bytes arrived after a pause");
        }
        data.received.extend_from_slice(input.bytes());
        input.consume(count);
        let received = data.received.len();
        self.awaited.retain(|awaited| {
            let reached = awaited.strip_prefix("heard ").and_then(|rest| rest.split_once(' '));
            let reached = reached.is_some_and(|(of, count)| {
                of == name && count.parse().is_ok_and(|count: usize| received >= count)
            });
            if reached && let Some(control) = self.control {
                cx.write(control, format!("{awaited}\r\n").as_bytes());
            }
            !reached
        });
    }

    /// Records a fact, and replies to a pending `await` for it.
    fn fact(&mut self, fact: &str, cx: &mut impl Context<Message = Message>) {
        self.facts.push(fact.to_owned());
        if let Some(at) = self.awaited.iter().position(|awaited| awaited == fact) {
            self.awaited.remove(at);
            self.answer(fact, cx);
        }
    }

    fn answer(&self, line: &str, cx: &mut impl Context<Message = Message>) {
        if let Some(control) = self.control {
            cx.write(control, format!("{line}\r\n").as_bytes());
        }
    }

    fn command(&mut self, line: &str, cx: &mut impl Context<Message = Message>) {
        let words: Vec<&str> = line.split(' ').collect();
        match words[..] {
            ["await", "heard", name, count] => self.await_heard(name, count, cx),
            ["await", ..] => {
                let fact = &line[6..];
                if self.has(fact) { self.answer(fact, cx) } else { self.awaited.push(fact.to_owned()) }
            }
            ["never", ..] => {
                let never = !self.has(&line[6..]);
                self.answer(if never { "never" } else { "it happened" }, cx);
            }
            ["facts", about] => {
                let facts: Vec<_> = self.facts.iter().filter(|fact| fact.contains(about)).cloned().collect();
                self.answer(&facts.join(", "), cx);
            }
            ["count", number] => self.count(number.parse().expect("invalid number"), cx),
            ["dial", "nobody"] => self.dial(self.addresses.nobody, cx),
            ["dial", "data"] => self.dial(self.addresses.data, cx),
            ["wake", timer, after] => {
                let timer = timer.parse().expect("invalid timer ID");
                let at = after.parse().ok().map(|millis| cx.now() + Duration::from_millis(millis));
                assert!(at.is_some() || after == "never", "the delay must be milliseconds or `never`");
                self.timers.remove(&timer);
                self.timers.extend(at.map(|at| (timer, at)));
                cx.set_timer_at(TimerId(timer), at);
            }
            ["log", text] => {
                let log_position = cx.append_record(text.as_bytes());
                assert!(log_position > self.log_position, "the log position did not increase");
                self.log_position = log_position;
            }
            ["gather", ticket] => {
                self.facts_at_request = self.facts.len() as i64;
                cx.collect_metrics(Ticket(ticket.parse().expect("invalid ticket")));
            }
            ["signal", signal] => {
                let signal = if signal == "kill" { Signal::Kill } else { Signal::Terminate };
                cx.signal(*self.children.last().expect("no child was spawned"), signal);
            }
            ["spawn", program, ref args @ ..] => self.spawn(program, args, cx),
            [verb, name, ref rest @ ..] => self.act(verb, name, rest, cx),
            _ => self.answer("what?", cx),
        }
    }

    fn await_heard(&mut self, name: &str, count: &str, cx: &mut impl Context<Message = Message>) {
        let line = format!("heard {name} {count}");
        let received = self.data.get(name).map_or(0, |data| data.received.len());
        if received >= count.parse().expect("invalid count") {
            self.answer(&line, cx);
        } else {
            self.awaited.push(line);
        }
    }

    /// Sends the numbers `0..of` to every core, including this one. Each core sends them back.
    fn count(&mut self, of: u64, cx: &mut impl Context<Message = Message>) {
        for number in 0..of {
            for core in self.shard_info.all_cores() {
                let blob = Blob::from(number.to_le_bytes().to_vec());
                cx.send_with_blob(Peer::Core(core), Message { number, of, back: false }, blob);
            }
        }
    }

    fn dial(&mut self, to: SocketAddr, cx: &mut impl Context<Message = Message>) {
        // The deadline is so distant that the dial never times out.
        let by = Instant::from_nanos(u64::MAX);
        let conn = cx.dial(Dial { to: Address::Ip(to), from: None, tls: None, by });
        cx.write(conn, b"early");
        self.data.insert(format!("e{}", self.opened[1]), Data::new(conn, false));
        self.opened[1] += 1;
    }

    fn spawn(&mut self, program: &str, args: &[&str], cx: &mut impl Context<Message = Message>) {
        self.facts.retain(|fact| !fact.ends_with("put"));
        let child = cx.spawn(Command {
            program: program.into(),
            args: args.iter().map(|arg| (*arg).into()).collect(),
            pipes: vec![PipeKind::Input, PipeKind::Output],
            ..Command::default()
        });
        self.children.push(child);
    }

    /// Runs a command on the named connection.
    fn act(&mut self, verb: &str, name: &str, rest: &[&str], cx: &mut impl Context<Message = Message>) {
        let number = |at: usize| rest.get(at).and_then(|word| word.parse::<u64>().ok()).unwrap_or(0);
        let Some(data) = self.data.get_mut(name) else {
            return self.answer(&format!("no {name}"), cx);
        };
        let conn = data.conn;
        match verb {
            "pause" => {
                data.since_pause = Some(0);
                cx.pause(conn);
            }
            "resume" => {
                data.since_pause = None;
                cx.resume(conn);
            }
            "need" => data.need = number(0) as usize,
            "write" => cx.write(conn, &vec![b'x'; number(0) as usize]),
            "say" => cx.write(conn, rest.join(" ").as_bytes()),
            "finish" => cx.close_write(conn),
            "close" if rest == ["now"] => cx.abort(conn),
            "close" => cx.close(conn),
            "full" => {
                let answer = if cx.writable_bytes(conn) == 0 { "full" } else { "room" };
                self.answer(answer, cx);
            }
            "got" => {
                let got = format!("got {name} {} {}", data.received.len(), data.received.escape_ascii());
                self.answer(&got, cx);
            }
            _ => self.answer("what?", cx),
        }
    }
}
