//! Moves one core through the stages of a run: connecting, preloading the keys, running, draining the requests in flight, and reading the
//! keys back. Event handlers end with a call to [`Client::advance`], which does the work that the current stage allows.

use super::{Client, END_TIMER, PACING_TIMER, RAMP_TIMER, TICK_TIMER};
use crate::client::dialler::{NextDial, dial};
use crate::client::key_scan::KeyScan;
use crate::client::message::Message;
use crate::measurement::{ErrorKind, TICK};
use crate::options::Arrival;
use crate::plan::{Capture, MeasurementWindow, Pacing, Stage};
use machine::{Context, CoreId, Instant};
use std::time::Duration;

/// Each connection is checked for a timeout once in this many ticks. Each tick checks only a share of the connections, because replacing
/// many timed-out connections at once would delay other requests. For example, replacing fifty connections takes milliseconds.
const OVERDUE_TICKS: u64 = 100;
/// The delay between announcing a stage and beginning it, so that every core receives the message in time.
const START_AHEAD: Duration = Duration::from_millis(10);
/// The maximum number of dials in one turn of the event loop before the run. The next event or tick continues. If an earlier run has left
/// thousands of ports in TIME_WAIT, the kernel can search for half a millisecond to find the port of each dial.
const TURN_DIALS_MAX: usize = 8;
/// The number of requests that preloading keeps in flight, across all connections of a core.
const PRELOAD_IN_FLIGHT: usize = 64;
/// The time limit for reading the keys back after the run. If a server was killed during the run, it usually restarts within this time.
const READ_BACK_MAX: Duration = Duration::from_secs(30);

impl Client {
    pub(super) fn advance(&mut self, cx: &mut impl Context<Message = Message>) {
        match self.stage {
            Stage::Connecting => {
                self.dial(cx);
                if self.dialler.is_idle() {
                    self.report_stage(cx);
                }
            }
            Stage::Preloading | Stage::ReadingBack => self.send_keys(cx),
            Stage::Running => self.send_due(cx),
            Stage::Draining => {
                self.send_queued(cx);
                self.open_resting(cx);
                if self.in_flight() == 0 {
                    self.read_back(cx);
                }
            }
            Stage::Finished => {}
        }
    }

    pub(super) fn dial(&mut self, cx: &mut impl Context<Message = Message>) {
        while self.stage != Stage::Connecting || self.dials_in_turn < TURN_DIALS_MAX {
            match self.dialler.next(cx.now()) {
                NextDial::Now(index) => {
                    if let Some(node) = self.retired_node(index) {
                        node.parked.push(index);
                        self.dialler.on_dial_ended();
                        continue;
                    }
                    self.dials_in_turn += 1;
                    let to = self.cluster_node(index).map(|node| node.address);
                    let conn =
                        self.sessions.dial(dial(&self.load, index, to, cx.now() + self.load.timeout), cx);
                    self.connections.on_dialled(index, conn, cx.now());
                }
                NextDial::NotBefore(at) => return cx.set_timer_at(RAMP_TIMER, at),
                NextDial::Idle => return,
            }
        }
    }

    /// Reports to core 0, once per stage, that this core has finished the stage.
    pub(super) fn report_stage(&mut self, cx: &mut impl Context<Message = Message>) {
        if !self.is_stage_reported {
            self.is_stage_reported = true;
            let connections = (self.connections.open + self.resting.len()) as u64;
            cx.send_to_core(CoreId(0), Message::StageFinished { connections });
        }
    }

    pub(super) fn begin_on_all_cores(&mut self, stage: Stage, cx: &mut impl Context<Message = Message>) {
        let at_nanos = (cx.now() + START_AHEAD).nanos();
        cx.send_to_all_cores(Message::BeginStage { stage: stage as u8, at_nanos });
    }

    pub(super) fn begin(&mut self, stage: Stage, at: Instant, cx: &mut impl Context<Message = Message>) {
        if self.stage >= Stage::Draining {
            return;
        }
        self.is_stage_reported = false;
        self.stage = stage;
        match stage {
            Stage::Preloading => {
                self.deepen_pipelines();
                self.advance(cx);
            }
            Stage::Running => {
                self.connections.set_depth(self.load.pipeline as usize);
                self.result.started_us = Some((cx.wall_time() + at.since(cx.now())).micros());
                let from = at + self.load.warm_up;
                let until = self.load.duration.map(|duration| from + duration);
                self.window = MeasurementWindow { start: at, from, until };
                self.pacing = Pacing::of_load(&self.load, self.core, self.cores, at);
                self.result.connected = (self.connections.open + self.resting.len()) as u64;
                if !self.load.think_time.is_zero() {
                    self.connections.start_thinking(self.load.think_time, at, self.core, self.cores);
                    self.resting.retain(|index| !self.connections.opens_after_thinking(*index));
                }
                self.dialler.end_ramp();
                self.set_pacing_timer(at, cx);
                cx.set_timer_at(END_TIMER, until);
            }
            Stage::Connecting | Stage::Draining | Stage::ReadingBack | Stage::Finished => self.finish(cx),
        }
    }

    /// Raises the pipeline depth for preloading or reading back.
    fn deepen_pipelines(&mut self) {
        let open = self.connections.open.max(1);
        self.connections.set_depth((self.load.pipeline as usize).max(PRELOAD_IN_FLIGHT / open));
    }

    /// Stops sending new requests. Requests that were due before `until` but were not sent are counted as unsent.
    pub(super) fn drain(&mut self, until: Instant, early: bool, cx: &mut impl Context<Message = Message>) {
        let from = self.window.from;
        let unsent = if self.requests_left == Some(0) { 0 } else { self.pacing.untaken(from, until) };
        let rate = self.load.rate.map_or(1.0, |rate| rate.per_second() / f64::from(self.cores));
        self.result.record_unsent(unsent, self.load.capture().and_then(Capture::rate).unwrap_or(rate));
        self.discard_backlog(cx.now());
        self.result.offered = self.pacing.is_open_loop().then_some(self.taken + unsent);
        self.result.measured = Some(until.since(from));
        self.result.cut_short = early;
        self.window.until = Some(until);
        self.stage = Stage::Draining;
        // Give the last requests their full timeout, plus the ticks that are needed to detect a timeout.
        let grace_period = self.load.timeout + TICK * (2 * OVERDUE_TICKS as u32);
        self.give_up_at = Some(self.give_up_at.unwrap_or(cx.now() + grace_period));
        self.advance(cx);
    }

    /// A run with `--requests` lasts until its last reply. At a constant rate, it also includes the gap after its last request, because
    /// ten requests at 10/s would otherwise take 0.9 s.
    fn extend_to_last_reply(&mut self) {
        let (Some(requests), Some(measured)) = (self.load.requests, &mut self.result.measured) else {
            return;
        };
        *measured = (*measured).max(self.last_reply.since(self.window.from));
        if let (Some(rate), Arrival::Constant, Some(0)) =
            (self.load.rate, self.load.arrival, self.requests_left)
        {
            let gaps = requests.min(self.taken * u64::from(self.cores));
            *measured = (*measured).max(Duration::from_secs_f64(gaps as f64 / rate.per_second()));
        }
    }

    /// Called when no request is left in flight. Starts reading back every key if the load requires it, or else
    /// finishes.
    fn read_back(&mut self, cx: &mut impl Context<Message = Message>) {
        self.extend_to_last_reply();
        if !self.load.read_back || self.result.cut_short {
            return self.finish(cx);
        }
        self.stage = Stage::ReadingBack;
        self.keys = KeyScan::new(self.load.keys, self.core, self.cores);
        self.deepen_pipelines();
        self.give_up_at = Some(cx.now() + READ_BACK_MAX);
        let closed = (0..self.connections.count()).filter(|index| self.connections.conn(*index).is_none());
        self.dialler.want_only(closed);
        self.routing.iter_mut().flat_map(|routing| &mut routing.nodes).for_each(|node| node.parked.clear());
        self.advance(cx);
    }

    pub(super) fn finish(&mut self, cx: &mut impl Context<Message = Message>) {
        if self.stage == Stage::Finished && self.is_stage_reported {
            return;
        }
        self.stage = Stage::Finished;
        self.is_stage_reported = true;
        for timer in [TICK_TIMER, PACING_TIMER, END_TIMER, RAMP_TIMER] {
            cx.cancel_timer(timer);
        }
        self.result.timeline.finish();
        cx.shutdown_complete();
    }

    pub(super) fn tick(&mut self, cx: &mut impl Context<Message = Message>) {
        let delay = self.stalls.tick(cx.now(), self.result.written, self.result.received);
        if self.stage == Stage::Running {
            if cx.now() >= self.window.from {
                self.result.record_tick(delay, cx.now().since(self.window.from));
            }
            self.result.timeline.advance_to(self.window.second(cx.now()));
        }
        if matches!(self.stage, Stage::Running | Stage::Draining) {
            self.result.timeline.elapsed = cx.now().since(self.window.start);
        }
        self.ticks += 1;
        let timeout = machine::time::nanos(self.load.timeout);
        let then = Instant::from_nanos(cx.now().nanos().saturating_sub(timeout));
        self.close_overdue(then, cx);
        if self.ticks.is_multiple_of(OVERDUE_TICKS) {
            self.expire_queued(then, cx.now());
            self.keys.allow_retries();
        }
        self.check_topology(cx);
        self.dialler.start_retries(cx.now());
        self.dial(cx);
        if self.give_up_at.is_some_and(|at| at <= cx.now()) {
            match self.stage {
                Stage::Draining => self.give_up(cx),
                Stage::ReadingBack => return self.finish(cx),
                Stage::Connecting | Stage::Preloading | Stage::Running | Stage::Finished => {}
            }
        }
        self.advance(cx);
        if self.stage != Stage::Finished {
            cx.set_timer(TICK_TIMER, TICK);
        }
    }

    /// Counts all requests that are still in flight as timeouts.
    fn give_up(&mut self, cx: &mut impl Context<Message = Message>) {
        for index in 0..self.connections.count() {
            if let Some(conn) = self.connections.conn(index) {
                cx.abort(conn);
                self.on_connection_lost(index, ErrorKind::Timeout, cx.now());
            }
        }
        self.expire_queued(cx.now() + TICK, cx.now());
    }

    /// Checks this tick's share of the connections, and closes each connection whose oldest unanswered request was sent
    /// before `then`. With HTTP/2, only the overdue streams are closed.
    fn close_overdue(&mut self, then: Instant, cx: &mut impl Context<Message = Message>) {
        let (count, part) = (u64::from(self.connections.count()), self.ticks % OVERDUE_TICKS);
        let [from, until] = [part, part + 1].map(|part| (count * part).div_ceil(OVERDUE_TICKS) as u32);
        let mut is_overdue = false;
        for index in from..until {
            let Some(conn) = self.connections.conn(index) else { continue };
            if self.sessions.is_http2() {
                is_overdue |= self.cancel_overdue_streams(index, conn, then, cx);
            } else if self.connections.oldest(index).is_some_and(|request| request.sent < then) {
                cx.abort(conn);
                self.on_connection_lost(index, ErrorKind::Timeout, cx.now());
                is_overdue = true;
            }
        }
        if is_overdue && self.last_reply == Instant::ZERO {
            self.on_silent_server(cx);
        }
    }

    /// Stops early, because a request has timed out and the server has never replied.
    fn on_silent_server(&mut self, cx: &mut impl Context<Message = Message>) {
        match self.stage {
            Stage::Connecting => self.dialler.want_only(core::iter::empty()),
            Stage::Running => self.drain(cx.now(), true, cx),
            Stage::Preloading | Stage::Draining | Stage::ReadingBack | Stage::Finished => {}
        }
    }
}
