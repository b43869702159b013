//! Relays HTTP requests from running tasks to the service. This lets a task submit other tasks, even if it has no network access and no
//! token.
//!
//! A task connects to the relay's socket and authenticates with its slot's secret. For each such connection, the worker opens an upstream
//! connection to the service's dispatch port, which is the port for workers. The service hands that connection over to its REST interface.
//! A task is *blocked* while one of its requests waits for results. The Python client sends such a request in the background whenever it
//! has unfinished futures. The relay therefore sees that a task is blocked, no matter which call the task uses to wait.

use super::SlotPool;
use crate::dispatch::protocol::{OPENING, RELAY_OPENING};
use crate::uuid::Uuid;
use crate::worker::relayed_request::{self, refusal};
use crate::worker::slot::{KillReason, Stage};
use crate::worker::slot_protocol::{RelayHello, read_relay_hello};
use core::time::Duration;
use machine::{ConnId, Context, Input, Instant};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use wire::Outcome;
use wire::http::{Limits, RequestReader};

/// The maximum number of connections that have not authenticated. At this limit, a new connection causes the oldest of them to be closed.
const UNIDENTIFIED_MAX: usize = 256;

/// One slot may have at most this many connections to the relay. A Python client uses up to a dozen.
const CONNECTIONS_MAX: usize = 128;

/// When a task is stopped, the tasks that it has submitted (its *children*) are cancelled. The worker remembers at most this many children
/// of a task and forgets the oldest, which are then not cancelled.
const CHILDREN_MAX: usize = 100_000;

/// One cancellation request lists at most this many tasks, because the service accepts no more.
const CANCEL_STEP: usize = 10_000;

/// A service that is shutting down keeps its local workers, but refuses new connections. After this long, a task that needs a connection
/// is stopped and requeued. It would otherwise delay the shutdown, and then fail.
const REFUSED_MAX: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(in crate::worker) struct Relay {
    unidentified: VecDeque<ConnId>,
    tasks: BTreeMap<ConnId, TaskConnection>,
    upstreams: BTreeMap<ConnId, Upstream>,
    /// Since when the service has refused all upstream connections.
    refused_since: Option<Instant>,
}

/// A connection from a task.
#[derive(Debug)]
struct TaskConnection {
    launch: u64,
    /// Whether the connection carries the IDs of submitted tasks instead of requests.
    lists_children: bool,
    reader: RequestReader,
    body_left: u64,
    is_waiting: bool,
    upstream: Option<ConnId>,
}

/// A connection to the service.
#[derive(Debug)]
struct Upstream {
    /// The task's connection, to which the responses are forwarded. It is `None` if the worker itself sent the request.
    task: Option<ConnId>,
    /// The service begins each connection to its dispatch port with a preamble of `OPENING` bytes, which must not be forwarded to the task.
    /// This many bytes of the preamble have yet to be skipped.
    opening_left: usize,
}

impl Relay {
    pub(in crate::worker) fn owns(&self, conn: ConnId) -> bool {
        self.tasks.contains_key(&conn)
            || self.upstreams.contains_key(&conn)
            || self.unidentified.contains(&conn)
    }

    pub(in crate::worker) fn on_open(&mut self, conn: ConnId, cx: &mut impl Context) {
        if self.unidentified.len() == UNIDENTIFIED_MAX {
            self.close(self.unidentified[0], cx);
        }
        self.unidentified.push_back(conn);
    }

    pub(in crate::worker) fn on_writable(&self, conn: ConnId, cx: &mut impl Context) {
        if let Some(peer) = self.peer(conn) {
            cx.resume(peer);
        }
    }

    /// Closes a connection and its counterpart. The task's client then repeats its request.
    pub(super) fn close(&mut self, conn: ConnId, cx: &mut impl Context) {
        self.unidentified.retain(|other| *other != conn);
        for conn in self.peer(conn).into_iter().chain([conn]) {
            self.upstreams.remove(&conn);
            match self.tasks.remove(&conn) {
                Some(_) => cx.close(conn),
                None => cx.abort(conn),
            }
        }
    }

    /// Closes all upstream connections after the worker has disconnected from the service, because that service may never respond.
    pub(in crate::worker) fn on_service_lost(&mut self, cx: &mut impl Context) {
        self.refused_since = None;
        while let Some(&conn) = self.upstreams.keys().next() {
            self.close(conn, cx);
        }
    }

    fn peer(&self, conn: ConnId) -> Option<ConnId> {
        self.tasks.get(&conn).map_or_else(|| self.upstreams.get(&conn)?.task, |task| task.upstream)
    }

    fn on_response_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some(upstream) = self.upstreams.get_mut(&conn) else { return };
        self.refused_since = None;
        let (opening, bytes) = input.bytes().split_at(upstream.opening_left.min(input.bytes().len()));
        upstream.opening_left -= opening.len();
        input.consume(input.bytes().len());
        if let Some(to) = upstream.task
            && let Some(task) = self.tasks.get_mut(&to)
            && !bytes.is_empty()
        {
            task.is_waiting = false;
            forward(bytes, conn, to, cx);
        }
    }
}

/// Writes `bytes`, and stops reading from their source while the destination is congested.
fn forward(bytes: &[u8], from: ConnId, to: ConnId, cx: &mut impl Context) {
    cx.write(to, bytes);
    if cx.writable_bytes(to) == 0 {
        cx.pause(from);
    }
}

impl SlotPool {
    pub(super) fn on_relay_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        if self.relay.unidentified.contains(&conn) {
            match read_relay_hello(input.bytes()) {
                Outcome::Done { value, used } if self.admit(conn, &value, cx) => input.consume(used),
                Outcome::Partial { need } => return input.require(need),
                Outcome::Done { .. } | Outcome::Fault(_) => return self.relay.close(conn, cx),
            }
        }
        match self.relay.tasks.get(&conn) {
            None => self.relay.on_response_bytes(conn, input, cx),
            Some(task) if task.lists_children => self.add_children(task.launch, input),
            Some(_) => {
                if let Err(response) = self.relay_requests(conn, input, cx) {
                    cx.write(conn, &response);
                    self.relay.close(conn, cx);
                }
            }
        }
    }

    pub(super) fn on_relay_close(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Relay { tasks, upstreams, refused_since, .. } = &mut self.relay;
        if let Some(Upstream { task: Some(task), opening_left: OPENING }) = upstreams.get(&conn)
            && *refused_since.get_or_insert(cx.now()) + REFUSED_MAX <= cx.now()
            && let Some(task) = tasks.get(task)
            && let Some(at) = self.slots.iter().position(|slot| slot.launch == task.launch)
        {
            self.kill(at, KillReason::Stopped, cx);
        }
        self.relay.close(conn, cx);
    }

    /// Attaches a connection to its slot. Returns `false` if it is not from a running task, or if the slot already has
    /// `CONNECTIONS_MAX` connections.
    fn admit(&mut self, conn: ConnId, hello: &RelayHello, cx: &mut impl Context) -> bool {
        let launch = hello.slot.launch;
        let Some(slot) = self.slots.iter_mut().find(|slot| slot.launch == launch) else { return false };
        let Some(position) = slot.sent.iter().position(|task| task.id == hello.task) else { return false };
        let count = self.relay.tasks.values().filter(|task| task.launch == launch).count();
        if slot.secret != hello.slot.secret || count >= CONNECTIONS_MAX {
            return false;
        }
        if hello.retires && !slot.is_last_task {
            // The process exits after this task, so it never starts the tasks that it was sent in advance.
            slot.is_last_task = true;
            slot.inputs_left = 0;
            let unstarted = slot.sent.split_off(position + 1);
            self.requeue(unstarted, cx);
            self.zygote.import_client(cx);
        }
        let task = TaskConnection {
            launch,
            lists_children: hello.lists_children,
            reader: RequestReader::new(Limits::default()),
            body_left: 0,
            is_waiting: false,
            upstream: None,
        };
        self.relay.unidentified.retain(|other| *other != conn);
        self.relay.tasks.insert(conn, task);
        true
    }

    /// Forwards a task's requests to the service. If a request is refused, returns the HTTP response for the task as the
    /// error.
    fn relay_requests(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl Context,
    ) -> Result<(), Vec<u8>> {
        while !input.bytes().is_empty() {
            let upstream = self.relay.peer(conn).map_or_else(|| self.dial_upstream(Some(conn), cx), Ok)?;
            let Some(task) = self.relay.tasks.get_mut(&conn) else { break };
            task.upstream = Some(upstream);
            if task.body_left > 0 {
                let length = task.body_left.min(input.bytes().len() as u64);
                forward(&input.bytes()[..length as usize], conn, upstream, cx);
                input.consume(length as usize);
                task.body_left -= length;
                continue;
            }
            match task.reader.next(input.bytes()) {
                Outcome::Done { value, used } => {
                    let request = relayed_request::check(&value, &self.config.token)?;
                    input.consume(used);
                    forward(&request.head, conn, upstream, cx);
                    task.body_left = request.body_length;
                    task.is_waiting = request.is_wait;
                }
                Outcome::Partial { .. } => break,
                Outcome::Fault(_) => return Err(refusal(400, "the request is not valid HTTP")),
            }
        }
        Ok(())
    }

    fn dial_upstream(&mut self, task: Option<ConnId>, cx: &mut impl Context) -> Result<ConnId, Vec<u8>> {
        if self.service.session().is_none() {
            return Err(refusal(503, "the worker is not connected to the service"));
        }
        let conn = self.service.dial_relay(cx);
        cx.write(conn, &RELAY_OPENING);
        self.relay.upstreams.insert(conn, Upstream { task, opening_left: OPENING });
        Ok(conn)
    }

    fn add_children(&mut self, launch: u64, input: &mut Input<'_>) {
        let (ids, _) = input.bytes().as_chunks::<16>();
        input.consume(ids.as_flattened().len());
        if let Some(slot) = self.launched(launch) {
            slot.children.extend(ids.iter().map(|id| Uuid(u128::from_be_bytes(*id))));
            slot.children.drain(..slot.children.len().saturating_sub(CHILDREN_MAX));
        }
    }

    /// Cancels the children of the task that a slot was running when the slot ended. If the service is unreachable, the children are not
    /// cancelled.
    pub(super) fn cancel_children(&mut self, at: usize, cx: &mut impl Context) {
        let children = core::mem::take(&mut self.slots[at].children);
        let ids: Vec<String> = children.iter().map(Uuid::to_string).collect();
        for step in ids.chunks(CANCEL_STEP) {
            let Ok(conn) = self.dial_upstream(None, cx) else { return };
            let body = serde_json::json!({ "task_ids": step }).to_string();
            let head =
                relayed_request::write_head("POST", "/cancel", body.len() as u64, None, &self.config.token);
            cx.write(conn, &head);
            cx.write(conn, body.as_bytes());
            cx.close_write(conn);
        }
    }

    /// Counts the blocked tasks, and sends the count (capped at `BLOCKED_MAX`) to the service if it has changed.
    pub(super) fn count_blocked(&mut self, cx: &mut impl Context) {
        let relay = &self.relay;
        if relay.tasks.is_empty() && self.blocked == 0 {
            return;
        }
        let waiting = relay.tasks.values().filter(|task| task.is_waiting);
        let launches: BTreeSet<u64> = waiting.map(|task| task.launch).collect();
        self.blocked = 0;
        for slot in self.slots.iter_mut().filter(|slot| slot.stage == Stage::Ready) {
            slot.is_blocked = !slot.sent.is_empty() && launches.contains(&slot.launch);
            self.blocked += usize::from(slot.is_blocked);
        }
        self.service.send_blocked(self.freed_places() as u32, cx);
    }
}
