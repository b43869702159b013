//! The local worker, which the service starts for each core with that core's share of the slots. A worker that exits is
//! restarted after a backoff. The backoff grows with each exit, and is reset when a worker registers.

use super::Dispatcher;
use crate::config::Workers;
use core::time::Duration;
use machine::{ChildEvent, ChildId, Command, ConnId, Context, Input, Instant, PipeKind, Signal};
use std::collections::BTreeMap;

/// The initial and maximum backoff before a restart.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Once an incomplete line of a worker's output exceeds this many bytes, it is logged without waiting for the rest.
const LINE_MAX: usize = 4096;

/// The worker's last line of output is shown as the reason for its exit, truncated to this many characters.
const REASON_CHARS: usize = 500;

#[derive(Debug, Default)]
pub(super) struct LocalWorker {
    child: Option<ChildId>,
    start_at: Option<Instant>,
    /// The number of exits since a worker last registered.
    failures: u32,
    /// The incomplete last line of each stderr pipe.
    pipes: BTreeMap<ConnId, Vec<u8>>,
    last_line: String,
    /// How the previous worker exited. It is cleared when a worker registers.
    ended: Option<String>,
}

impl LocalWorker {
    pub(super) fn on_registered(&mut self) {
        self.failures = 0;
        self.ended = None;
    }

    /// Removes a closed pipe. Returns `false` if `conn` is not one of the worker's pipes.
    pub(super) fn on_pipe_closed(&mut self, conn: ConnId) -> bool {
        self.pipes.remove(&conn).is_some()
    }
}

impl Dispatcher {
    /// Starts this core's worker, now that its socket is listening.
    pub(crate) fn on_listening(&mut self, cx: &mut impl Context) {
        self.local_worker.start_at = Some(cx.now());
        self.start_local_worker(cx);
    }

    /// Starts this core's worker if its start is due. Returns when to call this again.
    pub(crate) fn start_local_worker(&mut self, cx: &mut impl Context) -> Option<Instant> {
        let at = self.local_worker.start_at?;
        if at > cx.now() {
            return Some(at);
        }
        self.local_worker.start_at = None;
        let Workers::Local(local) = &self.config.workers else { return None };
        let (cores, core) = (cx.shard().cores, cx.core().0);
        let slots = local.slots / cores + u16::from(core < local.slots % cores);
        if slots == 0 || self.shutdown_by.is_some() {
            return None;
        }
        let mut args = local.args.clone();
        args.push("--push".into());
        args.push(slots.to_string().into());
        args.push(format!("unix:{}-{core}", local.socket_path).into());
        let (program, env) = (local.program.clone(), local.env.clone());
        let pipes = vec![PipeKind::Error];
        self.local_worker.child = Some(cx.spawn(Command { program, args, env, pipes, ..Command::default() }));
        None
    }

    /// Terminates this core's local worker. Returns `false` if none is running.
    pub(crate) fn stop_local_worker(&self, cx: &mut impl Context) -> bool {
        if let Some(child) = self.local_worker.child {
            cx.signal(child, Signal::Terminate);
        }
        self.local_worker.child.is_some()
    }

    pub(crate) fn on_child(&mut self, child: ChildId, event: ChildEvent, cx: &impl Context) {
        let worker = &mut self.local_worker;
        if worker.child != Some(child) {
            return;
        }
        let how = match event {
            ChildEvent::Started { .. } => return,
            ChildEvent::Unstarted(why) => format!("could not be started: {why}"),
            ChildEvent::Stopped(cause) => format!("was stopped: {cause}"),
            ChildEvent::Exited(status) => format!("ended with status {status}"),
            ChildEvent::Killed(signal) => format!("was ended by signal {signal}"),
        };
        worker.child = None;
        if self.shutdown_by.is_some() {
            return;
        }
        let pause = PAUSE.saturating_mul(1 << worker.failures.min(10)).min(PAUSE_MAX);
        worker.failures += 1;
        worker.start_at = Some(cx.now() + pause);
        let ended = format!("the worker of core {} {how}", cx.core().0);
        (self.config.log_line)(&format!("{ended}; restarting it"));
        worker.ended = Some(ended);
    }

    /// If the local worker is missing, returns how it exited and its last line of output.
    pub(crate) fn missing_worker(&self) -> Option<String> {
        let LocalWorker { ended, last_line, .. } = &self.local_worker;
        ended.as_ref().map(|ended| format!("{ended}: {last_line}"))
    }

    /// Registers the local worker's stderr pipe.
    pub(crate) fn on_pipe(&mut self, child: ChildId, conn: ConnId) {
        if self.local_worker.child == Some(child) {
            self.local_worker.pipes.insert(conn, Vec::new());
        }
    }

    /// Logs a local worker's output line by line. Returns `false` if `conn` is not one of its pipes.
    pub(crate) fn on_output(&mut self, conn: ConnId, input: &mut Input<'_>) -> bool {
        let (worker, log_line) = (&mut self.local_worker, self.config.log_line);
        let Some(held) = worker.pipes.get_mut(&conn) else { return false };
        held.extend_from_slice(input.bytes());
        input.consume(input.bytes().len());
        while let Some(end) = held.iter().position(|byte| *byte == b'\n') {
            let line = String::from_utf8_lossy(&held[..end]);
            log_line(&format!("worker: {line}"));
            worker.last_line = line.chars().take(REASON_CHARS).collect();
            held.drain(..=end);
        }
        if held.len() > LINE_MAX {
            log_line(&format!("worker: {}", String::from_utf8_lossy(held)));
            held.clear();
        }
        true
    }
}
