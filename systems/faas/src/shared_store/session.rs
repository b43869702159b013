//! Sends operations to the store in order, and turns its replies and published messages (*notices*) into events. An *exchange* is the
//! recurring operation in which a core reports results and claims tasks.

use super::script::{self, Operation, Reply, split_ids};
use super::worker_list::read_summary;
use crate::config::{self, Limits};
use crate::counts_by_name::CountsByName;
use crate::failure_log::FailureLog;
use crate::redis::{self, Condition, Problem, Redis, Value};
use crate::tasks::Outcome;
use crate::uuid::Uuid;
use core::time::Duration;
use machine::{Context, Instant};
use std::collections::VecDeque;

/// Once the unanswered requests total this many bytes, further requests are queued in the session instead of being sent.
const IN_FLIGHT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Clients get status 503 while the session's queue of unsent requests exceeds either of these limits.
const UNSENT_BYTES_MAX: usize = 256 * 1024 * 1024;
const UNSENT_MAX: usize = 100_000;

/// Identifies a request, or an upload or download of large data. The store executes requests in the order of their tickets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

/// Why a request failed, as a sentence for the client. The request may have been executed nevertheless.
#[derive(Clone, Debug)]
pub(crate) struct Unavailable(pub Problem);

#[derive(Debug)]
pub(super) enum Event {
    Connected,
    Disconnected,
    Answer(Ticket, Result<Reply, Unavailable>),
    /// Tasks have become ready. If a request from this core made them ready, the event carries that request's ticket.
    Work(Option<Ticket>),
    /// These tasks have ended.
    Ended(Vec<Uuid>),
    /// These tasks have new output.
    Output(Vec<Uuid>),
    /// The store has taken these tasks away from the cores that held them.
    Revoked(Vec<Uuid>),
    /// The store was found empty.
    Reset,
}

/// The state of the whole store, as of the latest reply.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Totals {
    /// The counters of all services, in the order of `COUNTERS` in `lua/main.lua`.
    pub counters: [u64; 9],
    /// The number of tasks for each `StateName`.
    pub states: [u64; 8],
    pub functions: u64,
    pub task_bytes: u64,
    pub result_bytes: u64,
    pub data_bytes: u64,
}

/// How a request is sent. Chunks of large data are read by plain commands, because a script would copy them twice.
#[derive(Clone, Copy, Debug)]
enum Via {
    Script,
    /// Like `Script`, but a refusal for lack of memory causes no eviction, because no client needs the room.
    Probe,
    Command,
}

#[derive(Debug)]
pub(super) struct Session {
    pub redis: Redis,
    prefix: String,
    channel: String,
    /// The random ID under which this core holds tasks.
    caller: String,
    limits: String,
    failure_log: FailureLog,
    last_ticket: Ticket,
    unsent: VecDeque<(Ticket, Via, Operation)>,
    unsent_bytes: usize,
    in_flight: VecDeque<(Ticket, Via)>,
    events: VecDeque<Event>,
    pub totals: Totals,
    /// This core's contribution to `totals.counters`.
    pub own_counters: [u64; 9],
    pub by_name: CountsByName,
    /// The earliest time at which the store has background work to do, according to the replies that have arrived since the last exchange
    /// began.
    pub work_due: Option<Instant>,
    /// Whether the store has refused a request other than a probe for lack of memory since the last exchange began.
    pub is_full: bool,
}

impl Session {
    pub(super) fn new(store: &config::SharedStore, limits: &Limits, log: fn(&str), caller: u64) -> Self {
        let url = &store.url;
        let channel = format!("{}notices", url.channel_prefix());
        Self {
            redis: Redis::new(store, vec![script::SOURCE.into()], vec![channel.as_str().into()], log),
            prefix: url.key_prefix().to_string(),
            channel,
            caller: format!("{caller:016x}"),
            limits: script::limits(limits),
            failure_log: FailureLog(log),
            last_ticket: Ticket::default(),
            unsent: VecDeque::new(),
            unsent_bytes: 0,
            in_flight: VecDeque::new(),
            events: VecDeque::new(),
            totals: Totals::default(),
            own_counters: [0; 9],
            by_name: CountsByName::default(),
            work_due: None,
            is_full: false,
        }
    }

    pub(super) fn reload(&mut self, limits: &Limits) {
        self.limits = script::limits(limits);
    }

    /// Checks that the session can take a client's request.
    pub(super) fn check(&self) -> Result<(), Unavailable> {
        if !self.redis.is_connected() && self.redis.has_tried() {
            return Err(self.outage());
        }
        if self.unsent_bytes > UNSENT_BYTES_MAX || self.unsent.len() > UNSENT_MAX {
            return Err(Unavailable(
                Condition::Overloaded.problem("the store cannot keep up with the requests; try again"),
            ));
        }
        Ok(())
    }

    pub(super) fn outage(&self) -> Unavailable {
        Unavailable(self.redis.problem())
    }

    pub(super) fn new_ticket(&mut self) -> Ticket {
        self.last_ticket.0 += 1;
        self.last_ticket
    }

    pub(super) fn run(&mut self, operation: Operation) -> Ticket {
        self.enqueue(Via::Script, operation)
    }

    pub(super) fn probe(&mut self) -> Ticket {
        self.enqueue(Via::Probe, Operation::new("probe"))
    }

    /// Reads the element of a list at `index`.
    pub(super) fn read(&mut self, key: &str, index: usize) -> Ticket {
        let command = Operation::new("LINDEX").joined([&*self.prefix, key]).text(index);
        self.enqueue(Via::Command, command)
    }

    fn enqueue(&mut self, via: Via, operation: Operation) -> Ticket {
        let ticket = self.new_ticket();
        self.unsent_bytes += operation.size();
        self.unsent.push_back((ticket, via, operation));
        ticket
    }

    /// Sends the waiting requests. Returns when the connection needs attention next.
    pub(super) fn flush(&mut self, cx: &mut impl Context) -> Option<Instant> {
        // At startup, requests stay queued until the initial attempt to connect is over.
        while self.redis.has_tried()
            && self.redis.pending_bytes() < IN_FLIGHT_BYTES_MAX
            && let Some((ticket, via, operation)) = self.unsent.pop_front()
        {
            let head = [operation.name, &self.caller, &self.channel, &self.limits].map(str::as_bytes);
            let words = |count| head.into_iter().take(count).chain(operation.arguments()).collect::<Vec<_>>();
            match via {
                Via::Script | Via::Probe => self.redis.eval(0, &[&self.prefix], &words(head.len()), cx),
                Via::Command => self.redis.send(&words(1), cx),
            }
            self.unsent_bytes -= operation.size();
            self.in_flight.push_back((ticket, via));
        }
        self.redis.poll(cx)
    }

    pub(super) fn next_event(&mut self, now: Instant) -> Option<Event> {
        while self.events.is_empty() {
            match self.redis.next_event()? {
                redis::Event::Connected => return Some(Event::Connected),
                redis::Event::Disconnected => return Some(Event::Disconnected),
                redis::Event::Reply(value) => return Some(self.on_reply(Some(value), now)),
                redis::Event::Failed => return Some(self.on_reply(None, now)),
                redis::Event::Message(payload) => {
                    // Skip the messages that this core's own requests have published, because the replies to those
                    // requests carry the same notices.
                    if let Some((sender, notices)) = payload.split_at_checked(self.caller.len())
                        && sender != self.caller.as_bytes()
                    {
                        self.on_notices(notices, None);
                    }
                }
            }
        }
        self.events.pop_front()
    }

    fn on_reply(&mut self, value: Option<Value>, now: Instant) -> Event {
        let (ticket, via) = self.in_flight.pop_front().expect("each command has one reply");
        let answer = match (value, via) {
            (None, _) => Err(self.outage()),
            (Some(Value::Error(error)), _) if Condition::of(&error) == Condition::OutOfMemory => {
                self.is_full |= !matches!(via, Via::Probe);
                Err(Unavailable(
                    Condition::OutOfMemory
                        .problem("the store is full: fetch results or raise its maxmemory, then try again"),
                ))
            }
            (Some(Value::Error(error)), _) => Err(Unavailable(
                Condition::of(&error).problem(format!("the store returned an error: {error}")),
            )),
            (Some(value), Via::Command) => Ok(value.into()),
            (Some(value), Via::Script | Via::Probe) => Ok(self.open_envelope(ticket, value.into(), now)),
        };
        Event::Answer(ticket, answer)
    }

    /// Reads the fields that `lua/main.lua` adds to the reply of every operation.
    fn open_envelope(&mut self, ticket: Ticket, mut envelope: Reply, now: Instant) -> Reply {
        let reply = envelope.list();
        self.on_notices(&envelope.bytes(), Some(ticket));
        let due = envelope.optional_number().map(|micros| now + Duration::from_micros(micros));
        self.work_due = self.work_due.into_iter().chain(due).min();
        for (counter, increment) in self.own_counters.iter_mut().zip(envelope.numbers::<9>()) {
            *counter += increment;
        }
        let counters = envelope.numbers();
        let states = envelope.numbers();
        let [functions, task_bytes, result_bytes, data_bytes] = envelope.numbers();
        self.totals = Totals { counters, states, functions, task_bytes, result_bytes, data_bytes };
        for mut incident in envelope.list().each(Reply::list) {
            let log = if incident.text() == "failed" { FailureLog::failed } else { FailureLog::interrupted };
            log(self.failure_log, incident.id(), &incident.text(), &incident.text());
        }
        for mut row in envelope.list().each(Reply::list) {
            let name = row.text();
            for outcome in [Outcome::Completed, Outcome::Failed, Outcome::Cancelled, Outcome::Dead] {
                self.by_name.add_ended(&name, outcome, row.number());
            }
            self.by_name.add_retried(&name, row.number());
        }
        read_summary(envelope.list()).log(self.failure_log);
        reply
    }

    fn on_notices(&mut self, notices: &[u8], cause: Option<Ticket>) {
        let lines = str::from_utf8(notices).unwrap_or_default().lines();
        for (kind, ids) in lines.filter_map(|line| line.split_once(' ')) {
            let ids = split_ids(ids.as_bytes());
            self.events.push_back(match kind {
                "work" => Event::Work(cause),
                "ended" => Event::Ended(ids),
                "output" => Event::Output(ids),
                "revoked" => Event::Revoked(ids),
                "reset" => Event::Reset,
                _ => continue,
            });
        }
    }
}
