//! Runs each unit as a separate process.
//!
//! The first process, called the balancer, serves the web page and starts a process for each unit. The code refers to each of
//! these processes, including the balancer, as a *member*. Every process runs the [`Waves`] service as if it were one core, and
//! messages to other cores go to other processes instead. Wave messages arrive at the unit's `/ws` as JSON (`wave/json.rs`). All
//! other messages use a binary format (`packet.rs`).
//!
//! Unlike a core, a process can die. Each process that was waiting for a reply from the dead process then generates a substitute
//! reply for itself (`pending_replies.rs`).

mod config;
mod connections;
mod context;
mod delivery;
mod packet;
mod pending_replies;
mod processes;

pub use config::{MemberConfig, SocketDirectory};

use crate::api::MemberMessage;
use crate::message::{COORDINATOR, Cx, Message, ReplyTo};
use crate::service::Waves;
use crate::topology::request::ChangeRequest;
use crate::topology::{NetworkChange, UnitId};
use crate::wave::json::JsonCodec;
use connections::{Connections, Frame};
use context::MemberContext;
use delivery::{Deliveries, Delivery};
use machine::{
    ChildEvent, ChildId, ConnId, Context, CoreId, DisconnectReason, Input, Instant, Metrics, Now, Opened,
    Parcel, PipeKind, Service, ShardInfo, Ticket, TimerId,
};
use packet::Packet;
use pending_replies::PendingReplies;
use processes::Processes;
use std::collections::VecDeque;

/// The maximum number of unit processes. If the units form a line, their spanning tree has two levels of JSON nesting
/// per unit, and the JSON parser accepts at most 128 levels.
pub const PROCESSES_MAX: usize = 60;

/// The timer for reconnecting to other processes. The `Waves` service uses the timer IDs below this one.
const REDIAL: TimerId = TimerId(8);

/// One process of a network of units.
#[derive(Debug)]
pub struct MemberProcess {
    config: MemberConfig,
    waves: Waves,
    connections: Connections,
    pending_replies: PendingReplies,
    codec: JsonCodec,
    processes: Processes,
    /// The `RequestChange` messages that the balancer has not handled yet, with their senders. Requests accumulate only
    /// between a SIGKILL and the exit of that process.
    change_requests: VecDeque<(u16, Packet)>,
    redial_at: Option<Instant>,
    is_shutting_down: bool,
    /// Whether the `Waves` service has completed its shutdown. The process may still be waiting for its child processes to exit.
    is_complete: bool,
}

impl Service for MemberProcess {
    type Config = MemberConfig;
    type Message = Message;

    fn start(config: &MemberConfig, cx: &mut impl Cx) -> Self {
        let (mut deliveries, mut is_complete) = (Deliveries::new(), false);
        let connections = Connections::new(cx.seed().stream("nonces"), config);
        let shard = shard(config.member, cx);
        let mut member_cx =
            MemberContext { cx, shard, deliveries: &mut deliveries, is_complete: &mut is_complete };
        Self {
            waves: Waves::start(&config.waves, &mut member_cx),
            config: config.clone(),
            connections,
            pending_replies: PendingReplies::default(),
            codec: JsonCodec::default(),
            processes: Processes::default(),
            change_requests: VecDeque::new(),
            redial_at: None,
            is_shutting_down: false,
            is_complete: false,
        }
    }

    fn on_ready(&mut self, cx: &mut impl Cx) {
        self.run(cx, |waves, cx| waves.on_ready(cx));
        for change in &core::mem::take(&mut self.config.changes) {
            self.waves.apply(change, cx.now());
        }
        if self.config.is_late {
            // Reviving the unit sets its start time to now, so that it takes no part in older waves.
            self.waves.apply(&NetworkChange::Revive(u32::from(self.config.member) - 1), cx.now());
            self.waves.number_waves_after(initial_wave_number(cx.clocks()));
        }
        if self.config.member == COORDINATOR.0 {
            for unit in 0..self.waves.network.graph.units().len() as u32 {
                self.processes.start(UnitId(unit), &self.config, false, cx);
            }
        }
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Cx) {
        match opened {
            Opened::Accepted { .. } => self.run(cx, |waves, cx| waves.on_open(conn, opened, cx)),
            Opened::Dialled => {}
            Opened::Pipe(child, kind) => self.on_pipe(conn, child, kind, cx),
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Cx) {
        if self.processes.logs.contains_key(&conn) {
            let (graph, warn) = (&self.waves.network.graph, self.config.warn);
            self.processes.read_log(conn, input, |unit, line| {
                warn(&format!("{}: {line}", graph.spec(unit).map_or("", |spec| &spec.name)));
            });
        } else if self.connections.owns(conn) {
            let own_unit = UnitId(u32::from(self.config.member.saturating_sub(1)));
            let frames = self.connections.on_bytes(conn, input, cx);
            let messages = frames.into_iter().filter_map(|frame| match frame {
                Frame::Text(text) => Some(MemberMessage::Wave(own_unit, serde_json::from_str(&text).ok()?)),
                Frame::Binary(bytes) => Some(MemberMessage::Binary(bytes)),
            });
            let deliveries = messages.filter_map(|message| self.read(message, cx.clocks())).collect();
            self.deliver(deliveries, cx);
        } else {
            self.run(cx, |waves, cx| waves.on_bytes(conn, input, cx));
        }
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Cx) {
        self.run(cx, |waves, cx| waves.on_writable(conn, cx));
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Cx) {
        if self.connections.owns(conn) {
            cx.abort(conn);
            self.connections.on_close(conn, cx);
            self.deliver(Deliveries::new(), cx);
        } else if self.processes.logs.remove(&conn).is_none() {
            self.run(cx, |waves, cx| waves.on_read_closed(conn, cx));
        }
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Cx) {
        if self.connections.owns(conn) {
            self.connections.on_close(conn, cx);
            self.deliver(Deliveries::new(), cx);
        } else if self.processes.logs.remove(&conn).is_none() {
            self.run(cx, |waves, cx| waves.on_close(conn, reason, cx));
        }
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Cx) {
        if timer == REDIAL {
            self.redial_at = None;
            self.connections.redial(cx);
            self.deliver(Deliveries::new(), cx);
        } else {
            self.run(cx, |waves, cx| waves.on_timer(timer, cx));
        }
    }

    fn on_child(&mut self, child: ChildId, event: ChildEvent, cx: &mut impl Cx) {
        let what = match event {
            ChildEvent::Started { .. } => return,
            ChildEvent::Unstarted(why) => format!("could not be started: {why}"),
            ChildEvent::Stopped(cause) => format!("was stopped: {cause}"),
            ChildEvent::Exited(status) => format!("ended with status {status}"),
            ChildEvent::Killed(signal) => format!("was ended by signal {signal}"),
        };
        let Some((unit, _)) = self.processes.units.remove(&child) else { return };
        if self.waves.network.is_alive(unit) {
            let spec = &self.waves.network.graph.units()[unit.index()];
            if !self.is_shutting_down {
                (self.config.warn)(&format!("unit {} {what}", spec.name));
            }
            let (request, reply_to) = (ChangeRequest::Kill(spec.port), ReplyTo::NOBODY);
            let packet = Packet::new(&Message::RequestChange { request, reply_to }, None);
            // Handle this request first. Otherwise it could kill the new process that a queued `Revive` starts for this unit.
            self.change_requests.push_front((COORDINATOR.0, packet));
        }
        self.deliver(Deliveries::new(), cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Cx) {
        self.run(cx, |waves, cx| waves.on_metrics(ticket, cores, cx));
    }

    fn on_work_done(&mut self, ticket: Ticket, result: Parcel, cx: &mut impl Cx) {
        self.run(cx, |waves, cx| waves.on_work_done(ticket, result, cx));
    }

    fn on_reload(&mut self, config: &MemberConfig, cx: &mut impl Cx) {
        self.run(cx, |waves, cx| waves.on_reload(&config.waves, cx));
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Cx) {
        self.is_shutting_down = true;
        self.processes.terminate_all(cx);
        self.run(cx, |waves, cx| waves.on_shutdown(by, cx));
    }

    fn metrics(&self, into: &mut Metrics) {
        self.waves.metrics(into);
    }
}

/// Returns the number after which a revived process numbers its waves. The other units remember the waves of the previous process,
/// and would drop a new wave with the same ID. Like TCP's initial sequence number, this number therefore follows a clock that
/// advances faster than a process can run waves. It wraps after three hours, well below the numbers that `JsonCodec` assigns.
fn initial_wave_number(now: Now) -> u32 {
    const TICK_US: u64 = 10;
    (now.wall.micros() / TICK_US % (1 << 30)) as u32
}

/// Returns a `ShardInfo` that makes process `member` look like a core to the service. The core count is the maximum
/// number of processes, including the balancer's.
fn shard(member: u16, cx: &impl Context) -> ShardInfo {
    ShardInfo { core: CoreId(member), cores: PROCESSES_MAX as u16 + 1, ..cx.shard() }
}

impl MemberProcess {
    /// Passes an event to the service, and delivers the messages that it sends.
    fn run<C: Cx>(&mut self, cx: &mut C, event: impl FnOnce(&mut Waves, &mut MemberContext<'_, C>)) {
        let mut deliveries = Deliveries::new();
        self.run_with(&mut deliveries, cx, event);
        self.deliver(deliveries, cx);
    }

    /// Passes an event to the service. Messages that it sends are added to `deliveries`.
    fn run_with<C: Cx>(
        &mut self,
        deliveries: &mut Deliveries,
        cx: &mut C,
        event: impl FnOnce(&mut Waves, &mut MemberContext<'_, C>),
    ) {
        let shard = shard(self.config.member, cx);
        let is_complete = &mut self.is_complete;
        event(&mut self.waves, &mut MemberContext { cx, shard, deliveries, is_complete });
    }

    /// Completes the shutdown if the service has finished and all child processes have exited.
    fn finish_shutdown(&mut self, cx: &mut impl Cx) {
        if self.is_complete && self.processes.units.is_empty() {
            cx.shutdown_complete();
        }
    }

    /// Handles a newly opened pipe to a unit's process. If the pipe is the process's standard input, writes the unit's
    /// configuration to it. If the pipe is standard error, registers it so that its lines are logged.
    fn on_pipe(&mut self, conn: ConnId, child: ChildId, kind: PipeKind, cx: &mut impl Cx) {
        let Some(&(unit, is_late)) = self.processes.units.get(&child) else { return };
        match kind {
            PipeKind::Output => {}
            PipeKind::Error => drop(self.processes.logs.insert(conn, (unit, Vec::new()))),
            PipeKind::Input => {
                let network = &self.waves.network;
                let changes = network.damage().filter(|change| *change != NetworkChange::Kill(unit.0));
                let changes: Vec<NetworkChange> = changes.collect();
                self.config.waves.network = network.graph.clone();
                cx.write(conn, self.config.write(unit, &changes, is_late).as_bytes());
                cx.close_write(conn);
                if self.waves.has_listeners(COORDINATOR) {
                    // A client is watching live events, so subscribe to the events of the new process. That process is not
                    // listening yet, so the message is queued until a connection to it can be opened.
                    let packet = Packet::new(&Message::Subscribe(true), None);
                    self.deliver(Deliveries::from([Delivery::To(unit.0 as u16 + 1, packet)]), cx);
                }
            }
        }
    }
}
