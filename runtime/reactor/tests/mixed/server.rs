//! The test server. Depending on the kind of request, it responds immediately, through another core, after a timer, or after a log write.
//! It also runs a periodic timer and a child process with endless output, and reads that output only at intervals.

use machine::{
    Address, ChildEvent, ChildId, Command, ConnId, Context, CoreId, Input, Instant, LogPosition, Opened,
    Peer, PipeKind, Recovered, Service, Signal, StorageEvent, TimerId,
};
use reactor::{ProcessSupervisor, RuntimeConfig, fatal};
use rkyv::{Archive, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;

/// The size of a request or response: the request's kind, followed by bytes that the server echoes.
pub(crate) const FRAME: usize = 16;
/// The first byte of a request selects how the server responds: `E` at once, `H` through another core, `T` after a timer, and `L` after a
/// log write.
pub(crate) const KINDS: [u8; 4] = *b"EHTL";
/// The delay before a `T` request is answered.
pub(crate) const TIMER: Duration = Duration::from_millis(10);

const CHATTER_TIMER: TimerId = TimerId(0);
const CHATTER_PERIOD: Duration = Duration::from_millis(50);
const CHATTER_MAX: usize = 64 * 1024;

#[derive(Default)]
pub(crate) struct Server {
    child: Option<ChildId>,
    chatter: Option<ConnId>,
    chattered: usize,
    chatter_total: u64,
    delayed: BTreeMap<u64, (ConnId, Frame)>,
    next_timer: u64,
    logging: VecDeque<(LogPosition, ConnId, Frame)>,
    answers: u64,
}

type Frame = [u8; FRAME];

#[derive(Archive, Serialize)]
pub(crate) enum Message {
    Request(u64, Frame),
    Answer(u64, Frame),
}

impl Server {
    fn answer(&mut self, conn: ConnId, frame: &Frame, cx: &mut impl Context<Message = Message>) {
        self.answers += 1;
        cx.write(conn, frame);
    }

    fn handle(&mut self, conn: ConnId, frame: Frame, cx: &mut impl Context<Message = Message>) {
        match frame[0] {
            b'E' => self.answer(conn, &frame, cx),
            b'H' => {
                let next = CoreId((cx.core().0 + 1) % cx.shard().cores);
                cx.send_to_core(next, Message::Request(conn.to_bits(), frame));
            }
            b'T' => {
                self.next_timer += 1;
                self.delayed.insert(self.next_timer, (conn, frame));
                cx.set_timer(TimerId(self.next_timer), TIMER);
            }
            b'L' => {
                let position = cx.append_record(&frame);
                self.logging.push_back((position, conn, frame));
            }
            _ => cx.abort(conn),
        }
    }
}

impl Service for Server {
    type Config = SocketAddr;
    type Message = Message;

    fn start(at: &SocketAddr, cx: &mut impl Context<Message = Message>) -> Self {
        cx.listen(Address::Ip(*at));
        Self::default()
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = Message>) {
        cx.set_timer(CHATTER_TIMER, CHATTER_PERIOD);
        self.child = Some(cx.spawn(Command {
            program: "yes".into(),
            args: vec!["a child that writes without end".into()],
            pipes: vec![PipeKind::Output],
            ..Command::default()
        }));
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, _: &mut impl Context<Message = Message>) {
        if let Opened::Pipe(..) = opened {
            self.chatter = Some(conn);
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        if self.chatter == Some(conn) {
            let count = input.bytes().len();
            input.consume(count);
            self.chattered += count;
            self.chatter_total += count as u64;
            if self.chattered > CHATTER_MAX {
                cx.pause(conn);
            }
            return;
        }
        let (frames, _) = input.bytes().as_chunks::<FRAME>();
        for frame in frames {
            self.handle(conn, *frame, cx);
        }
        input.consume(frames.len() * FRAME);
    }

    fn on_message(
        &mut self,
        from: Peer,
        message: &ArchivedMessage,
        cx: &mut impl Context<Message = Message>,
    ) {
        match message {
            ArchivedMessage::Request(conn, frame) => {
                cx.send(from, Message::Answer(conn.to_native(), *frame));
            }
            ArchivedMessage::Answer(conn, frame) => {
                self.answer(ConnId::from_bits(conn.to_native()), frame, cx);
            }
        }
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = Message>) {
        if timer == CHATTER_TIMER {
            cx.set_timer(CHATTER_TIMER, CHATTER_PERIOD);
            self.chattered = 0;
            self.chatter.inspect(|conn| cx.resume(*conn));
        } else if let Some((conn, frame)) = self.delayed.remove(&timer.0) {
            self.answer(conn, &frame, cx);
        }
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Context<Message = Message>) {
        let StorageEvent::LogDurable(upto) = event else { panic!("the log reports {event:?}") };
        while self.logging.front().is_some_and(|(position, ..)| *position <= upto) {
            let (_, conn, frame) = self.logging.pop_front().expect("the queue is not empty");
            self.answer(conn, &frame, cx);
        }
    }

    fn on_recover(&mut self, _: Recovered<'_>) {}

    fn on_child(&mut self, _: ChildId, event: ChildEvent, _: &mut impl Context<Message = Message>) {
        if let ChildEvent::Unstarted(why) = event {
            panic!("{why}");
        }
    }

    fn on_shutdown(&mut self, _: Instant, cx: &mut impl Context<Message = Message>) {
        cx.cancel_timer(CHATTER_TIMER);
        self.child.inspect(|child| cx.signal(*child, Signal::Kill));
        cx.shutdown_complete();
    }
}

pub(crate) fn main() {
    let cores = reactor::allowed_cores();
    let supervisor = ProcessSupervisor::fork(cores.len()).unwrap_or_else(|error| fatal::exit(error));
    reactor::doctor::raise_open_files().expect("cannot raise the limit on open files");
    let mut config = RuntimeConfig::new("mixed", SocketAddr::from(([127, 0, 0, 1], 0)));
    config.config = config.listen.reserve(config.config).unwrap_or_else(|error| fatal::exit(error));
    config.supervisor = Some(supervisor);
    // Use a tmpfs, so that the disk's latency is not measured.
    let data = std::path::PathBuf::from(format!("/dev/shm/ringwise-mixed-{}", std::process::id()));
    std::fs::create_dir_all(&data).expect("cannot create the data directory in /dev/shm");
    config.data = Some(data.clone());
    let at = config.config;
    config.on_ready = Box::new(move || {
        println!("READY {at}");
        std::io::stdout().flush().expect("cannot flush stdout");
    });
    let services = reactor::run::<Server>(config).unwrap_or_else(|error| fatal::exit(error));
    let _ = std::fs::remove_dir_all(data);
    let answers: u64 = services.iter().map(|service| service.answers).sum();
    let chatter: u64 = services.iter().map(|service| service.chatter_total).sum();
    println!("{answers} answers, {} MiB of chatter", chatter >> 20);
}
