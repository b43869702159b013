//! The client service of one core. This file receives the events and dispatches them.
//!
//! To avoid distorting the measurement, the client allocates nothing per request, uses one periodic timer per core instead of a
//! timer per request, and reads the replies that have arrived before it sends new requests.

mod cluster;
#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod http2_tests;
mod http_endings;
#[cfg(test)]
mod http_tests;
#[cfg(test)]
mod known_times_tests;
mod redis;
#[cfg(test)]
mod replay_tests;
mod replies;
mod sending;
mod stages;
mod streams;
#[cfg(test)]
mod tests;
mod topology;

use super::cluster_routing::ClusterRouting;
use super::connections::Connections;
use super::dialler::Dialler;
use super::key_scan::KeyScan;
use super::map_queries::MapQueries;
use super::message::{ArchivedMessage, Message};
use super::request::{Purpose, Reply, Request};
use crate::measurement::{CommandStatistics, ErrorKind, History, StallDetector, Statistics, TICK};
use crate::options::without_arguments;
use crate::plan::{CoreRange, Load, MeasurementWindow, Operations, Pacing, Stage, StageBarrier};
use machine::{
    ConnId, Context, CoreId, DisconnectReason, Input, Instant, Metrics, Opened, Peer, Service, ShardInfo,
    TimerId,
};
use redis::RedisRequests;
use std::collections::{BTreeMap, VecDeque};
use wire::Outcome;

const TICK_TIMER: TimerId = TimerId(0);
/// Fires when the next request is due.
const PACING_TIMER: TimerId = TimerId(1);
/// Fires when the measurement ends.
const END_TIMER: TimerId = TimerId(2);
/// Fires when the next dial is due.
const RAMP_TIMER: TimerId = TimerId(3);

/// The HTTP status that Node.js and HAProxy send before they close an idle connection.
const REQUEST_TIMEOUT_STATUS: u16 = 408;

#[derive(Debug)]
pub(crate) struct Client {
    shard: ShardInfo,
    /// The index of this core among all cores of the run, across all machines.
    core: u16,
    cores: u16,
    load: Load,
    stage: Stage,
    /// Whether this core has reported to core 0 that it has finished the current stage.
    is_stage_reported: bool,
    /// Tracks which cores have finished the current stage. Only core 0 uses it.
    barrier: StageBarrier,
    connections: Connections,
    sessions: streams::Sessions,
    dialler: Dialler,
    dials_in_turn: usize,
    /// Present only if the target is a cluster.
    routing: Option<ClusterRouting>,
    map_queries: MapQueries,
    /// Requests to resend before any new request.
    resend_queue: VecDeque<Request>,
    /// For each operation that is following HTTP redirects, the bytes of the request that it sent last. The map key is the operation's
    /// `version`, which is unique within a run.
    redirected: BTreeMap<u64, Vec<u8>>,
    /// Connections that the server closed gracefully. They are reopened when a request is due.
    resting: VecDeque<u32>,
    operations: Operations,
    /// Present only with `--command` or `--replay`.
    redis: Option<Box<RedisRequests>>,
    pacing: Pacing,
    pacing_timer: Option<Instant>,
    /// The number of requests that were in flight when this turn of the event loop began.
    in_flight_before_turn: usize,
    window: MeasurementWindow,
    /// The number of measured requests for which `pacing` has returned a due time.
    taken: u64,
    /// The number of measured requests still to be sent, if `--requests` was given.
    requests_left: Option<u64>,
    /// The keys to preload, or to read back after the run.
    keys: KeyScan,
    ticks: u64,
    stalls: StallDetector,
    last_reply: Instant,
    /// When to stop waiting for replies.
    give_up_at: Option<Instant>,
    pub(crate) result: Statistics,
    // Buffers for the request that is being written.
    message: Vec<u8>,
    key: Vec<u8>,
    value: Vec<u8>,
}

impl Service for Client {
    type Config = Load;
    type Message = Message;

    fn start(load: &Load, cx: &mut impl Context<Message = Message>) -> Self {
        let (shard, now) = (cx.shard(), cx.now());
        let only_machine = CoreRange { first: 0, total: shard.cores };
        let CoreRange { first, total: cores } = load.core_range.unwrap_or(only_machine);
        let core = first + shard.core.0;
        // Every core needs a connection to every node of a cluster.
        let nodes = if load.slot_owners.is_some() { load.targets.len() } else { 0 };
        let connections = Load::share(u64::from(load.connections), core, cores).max(nodes as u64);
        Self {
            shard,
            core,
            cores,
            load: load.clone(),
            stage: Stage::Connecting,
            is_stage_reported: false,
            barrier: StageBarrier::new(shard.cores, load.preload),
            connections: Connections::new(load, connections as usize, load.pipeline as usize, nodes.max(1)),
            sessions: streams::Sessions::new(load),
            dialler: Dialler::new(load, connections as u32, core, cores, now),
            dials_in_turn: 0,
            routing: load.slot_owners.as_ref().map(|owners| ClusterRouting::new(&load.targets, owners)),
            map_queries: MapQueries::new(load),
            resend_queue: VecDeque::new(),
            redirected: BTreeMap::new(),
            resting: VecDeque::new(),
            operations: Operations::new(load, core, cores),
            redis: RedisRequests::new(load, core, cores),
            pacing: Pacing::Closed,
            pacing_timer: None,
            in_flight_before_turn: 0,
            window: MeasurementWindow { start: Instant::ZERO, from: Instant::ZERO, until: None },
            taken: 0,
            requests_left: load.requests.map(|requests| Load::share(requests, core, cores)),
            keys: KeyScan::new(load.keys, core, cores),
            ticks: 0,
            stalls: StallDetector::new(now),
            last_reply: Instant::ZERO,
            give_up_at: None,
            result: Statistics {
                connections,
                history: load.record_history.then(|| History::new(core)),
                commands: CommandStatistics::new(load.redis.as_ref().map_or(0, |redis| redis.names().len())),
                ..Statistics::default()
            },
            message: Vec::with_capacity(load.key_size + load.value_sizes.max() + 64),
            key: Vec::with_capacity(load.key_size),
            value: Vec::with_capacity(load.value_sizes.max()),
        }
    }

    fn on_ready(&mut self, cx: &mut impl Context<Message = Message>) {
        // Allocating the connections took time. Restart the dialler and the stall detector, so that the dials do not begin behind the
        // schedule of `--ramp`, and the delay is not reported as a stall.
        self.dialler = Dialler::new(&self.load, self.connections.count(), self.core, self.cores, cx.now());
        self.stalls = StallDetector::new(cx.now());
        cx.set_timer(TICK_TIMER, TICK);
        self.advance(cx);
    }

    fn on_open(&mut self, conn: ConnId, _opened: Opened, cx: &mut impl Context<Message = Message>) {
        let Some(index) = self.connections.index_of(conn) else {
            return self.map_queries.on_open(conn, &self.load, cx);
        };
        if let Some(node) = self.cluster_node(index) {
            node.dial_error = None;
        }
        self.sessions.on_open(index, conn, cx);
        self.redis.iter_mut().for_each(|redis| redis.on_connection_opened(index));
        let first = self.send_setup(conn, cx);
        let dialled_at = self.connections.on_open(index, &first, cx.now());
        if !first.iter().any(|request| request.purpose == Purpose::Ping) {
            self.dialler.on_dial_ended();
        }
        self.result.latencies.connect.saturating_record(cx.now().nanos_since(dialled_at) / 1000);
        self.advance(cx);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context<Message = Message>) {
        let Some(index) = self.connections.index_of(conn) else { return self.on_map_bytes(conn, input, cx) };
        if matches!(self.stage, Stage::Running | Stage::Draining) {
            self.result.timeline.advance_to(self.window.second(cx.now()));
        }
        if self.sessions.is_http2() {
            return self.on_frames(index, conn, input, cx);
        }
        if self.redis.is_some() {
            return self.read_command_replies((index, conn), input, cx);
        }
        let (received, flushed) = (input.received_at, input.sent_at);
        let before = input.bytes().len();
        while !input.bytes().is_empty() {
            let answered = match self.connections.reader(index).next(input.bytes()) {
                Outcome::Done { value, used } => {
                    let request = self.connections.on_reply(index, received, flushed);
                    if request.is_none() && value.status() == Some(REQUEST_TIMEOUT_STATUS) {
                        cx.abort(conn);
                        self.on_server_end(index, ErrorKind::Closed, cx);
                        break;
                    }
                    request.map(|request| (request, value, used))
                }
                Outcome::Partial { need } => {
                    match self.connections.reader(index).http() {
                        Some(http) => input.consume(http.take_read()),
                        None if need >= machine::blob::BLOB_MIN => input.require(need),
                        None => {}
                    }
                    break;
                }
                Outcome::Fault(_) => None,
            };
            let Some((request, reply, used)) = answered else {
                cx.abort(conn);
                self.on_connection_lost(index, ErrorKind::Malformed, cx.now());
                break;
            };
            input.consume(used);
            if let Reply::Error(message) = reply {
                if self.on_cluster_error(index, request, message, cx) {
                    continue;
                }
                let is_login = request.purpose == Purpose::Preparation;
                self.result.record_refusal(if is_login { without_arguments(message) } else { message });
            }
            let http = self.connections.reader(index).http();
            if http.is_some_and(|http| http.is_last || http.location.is_some()) {
                if self.on_http_response(index, request, reply, received, cx) {
                    // Abort, because a graceful close would leave the port in TIME_WAIT for a minute.
                    cx.abort(conn);
                    break;
                }
                continue;
            }
            self.on_reply(index, request, reply, received, cx.now());
            if self.load.reconnect && self.stage == Stage::Running && request.purpose == Purpose::Operation {
                cx.abort(conn);
                self.on_graceful_close(index);
                break;
            }
        }
        self.count_bytes(before - input.bytes().len(), input.received_at);
        self.advance(cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Context<Message = Message>) {
        let Some(index) = self.connections.index_of(conn) else { return };
        cx.abort(conn);
        self.on_server_end(index, ErrorKind::Closed, cx);
        self.advance(cx);
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context<Message = Message>) {
        let Some(index) = self.connections.index_of(conn) else { return self.map_queries.on_close(conn) };
        let kind = match self.connections.is_open(index) {
            true => ErrorKind::of_connection(reason),
            false => ErrorKind::of_dial(reason),
        };
        self.on_server_end(index, kind, cx);
        self.advance(cx);
    }

    fn on_message(&mut self, _: Peer, message: &ArchivedMessage, cx: &mut impl Context<Message = Message>) {
        match message {
            ArchivedMessage::StageFinished { connections } => {
                match self.barrier.core_finished(connections.to_native()) {
                    // With `--agents`, the run is spread over several machines, and must not start until all of them are ready. To wait for
                    // them, this core requests a configuration reload. `loadgen agent` has installed a reload function that blocks until
                    // the coordinating machine starts the run. The runtime then calls `on_reload`.
                    Some(Stage::Running) if self.load.core_range.is_some() => cx.reload_config(),
                    Some(stage) => self.begin_on_all_cores(stage, cx),
                    None => {}
                }
            }
            ArchivedMessage::BeginStage { stage, at_nanos } => {
                if let Some(stage) = Stage::from_number(*stage) {
                    self.begin(stage, Instant::from_nanos(at_nanos.to_native()), cx);
                }
            }
        }
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Context<Message = Message>) {
        match timer {
            TICK_TIMER => self.tick(cx),
            PACING_TIMER => {
                self.pacing_timer = None;
                self.advance(cx);
            }
            END_TIMER if self.stage == Stage::Running => {
                // Send the requests that are already due.
                self.advance(cx);
                if let (Stage::Running, Some(until)) = (self.stage, self.window.until) {
                    self.drain(until, false, cx);
                }
            }
            RAMP_TIMER => self.dial(cx),
            _ => {}
        }
    }

    fn on_turn_end(&mut self, cx: &mut impl Context<Message = Message>) {
        self.dials_in_turn = 0;
        self.defer_requests(cx);
    }

    /// Called when the agents on all machines are ready.
    fn on_reload(&mut self, _load: &Load, cx: &mut impl Context<Message = Message>) {
        if self.shard.core == CoreId(0) && matches!(self.stage, Stage::Connecting | Stage::Preloading) {
            self.begin_on_all_cores(Stage::Running, cx);
        }
    }

    fn on_reload_failed(&mut self, _why: &str, cx: &mut impl Context<Message = Message>) {
        self.result.cut_short = true;
        self.finish(cx);
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Context<Message = Message>) {
        match self.stage {
            Stage::Finished => {}
            Stage::Connecting | Stage::Preloading | Stage::ReadingBack => {
                self.result.cut_short |= self.stage != Stage::ReadingBack;
                self.finish(cx);
            }
            Stage::Running | Stage::Draining => {
                let margin = machine::time::nanos(TICK * 10);
                self.give_up_at = Some(Instant::from_nanos(by.nanos().saturating_sub(margin)));
                if self.stage == Stage::Running {
                    self.drain(cx.now().max(self.window.from), true, cx);
                }
            }
        }
    }

    fn metrics(&self, into: &mut Metrics) {
        let (second, errors, response) = self.result.timeline.last_second();
        let all_errors = self.result.errors.sum() + self.result.errors_before.sum();
        into.gauge("loadgen_stage", "this core's current stage of the run", self.stage as i64);
        into.gauge("loadgen_second", "the last whole second of the run", second as i64);
        into.gauge("loadgen_open", "open connections", self.connections.open as i64);
        into.gauge("loadgen_second_errors", "errors in the last whole second", errors as i64);
        let answered = self.result.timeline.last_answered() as i64;
        into.gauge("loadgen_second_answered", "successful replies in the last whole second", answered);
        into.counter("loadgen_loaded_total", "keys written before the run", self.result.preloaded);
        into.counter("loadgen_answered_total", "measured requests answered", self.result.answered);
        into.counter("loadgen_errors_total", "errors, including those before the measurement", all_errors);
        into.histogram("loadgen_second_response_us", "response times in the last whole second", response);
    }
}
