//! Runs clients that send random requests on the same keys at the same time, and records their requests and replies as a history.

use crate::dump::dump;
use crate::history::{Action, Ending, History, OPERATIONS_MAX, Operations, Required};
use crate::model::{HOUR_MS, Model};
use crate::resp::{Connection, Reply, Request};
use crate::workload::Workload;
use crate::{Dht, NODE};
use dht::{Config, Durability};
use machine::{Instant, Seed};
use sim::{Setup, Simulation};
use std::collections::VecDeque;
use std::time::Duration;

const CLIENTS: usize = 4;
const PIPELINE_MAX: usize = 3;
/// The maximum number of disconnections in one round. A disconnection can leave requests with an unknown outcome, and each such request
/// makes the search for a serial order much longer.
const DISCONNECTS_MAX: usize = 3;
/// An unanswered request of a disconnected client may race with this many later operations. The test then waits for `SETTLING_TIME`, after
/// which the request can no longer take effect.
const ABANDONED_FOR: usize = 12;
/// This much time is enough for the server to execute all requests that it has received.
pub(crate) const SETTLING_TIME: Duration = Duration::from_secs(1);

/// The rates of background events, each per thousand requests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Disturbances {
    /// The wall clock jumps ahead, so that keys and fields expire.
    pub(crate) clock_jump: u64,
    /// A client disconnects, possibly in the middle of a request.
    pub(crate) disconnect: u64,
    pub(crate) snapshot: u64,
    /// All clients pause for some milliseconds.
    pub(crate) pause: u64,
    /// The disk fills up, or has room again. It fills at most once in a round.
    pub(crate) full_disk: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Disk {
    NeverFull,
    Full,
    Freed,
}

/// A server with its clients. A test runs it in rounds, each of which has a history of its own.
pub(crate) struct Run {
    pub(crate) simulation: Simulation<Dht>,
    workload: Workload,
    disturbances: Disturbances,
    /// Whether replies wait for the log. A write whose waiting reply becomes an error has been executed.
    holds_replies: bool,
    disk: Disk,
    /// The length of the history when the server first replied with MISCONF, which means that it cannot write its log. If a
    /// request that is sent after that point also gets MISCONF, the server must not have executed it.
    first_failure: Option<usize>,
    /// The state at the start of the round.
    model: Model,
    history: History,
    /// Each entry has a point in time and the set of operations that had ended by then.
    timeline: Vec<(Instant, Operations)>,
    clients: Vec<Client>,
    disconnects: usize,
    /// The unanswered requests of disconnected clients.
    abandoned: Vec<usize>,
    pub(crate) refusals: usize,
}

struct Client {
    number: usize,
    connection: Connection,
    /// The unanswered requests, each with its index in the history.
    pending: VecDeque<(usize, Request)>,
    is_watching: bool,
    /// Set after a transaction has failed. The transaction may have contained a SELECT, so the client no longer knows which database is
    /// selected, and must send SELECT next.
    must_select: bool,
}

impl Run {
    pub(crate) fn new(seed: u64, setup: Setup<Config>, disturbances: Disturbances) -> Self {
        let holds_replies = matches!(setup.config.durability, Durability::Write | Durability::Sync);
        let simulation = Simulation::new(seed, setup);
        let now_ms = crate::wall_ms(&simulation);
        Self {
            simulation,
            workload: Workload::shared(Seed::new(seed).stream("requests"), 2 + seed % 3, now_ms),
            disturbances,
            holds_replies,
            disk: Disk::NeverFull,
            first_failure: None,
            model: Model::new(now_ms),
            history: History::default(),
            timeline: Vec::new(),
            clients: Vec::new(),
            disconnects: 0,
            abandoned: Vec::new(),
            refusals: 0,
        }
    }

    /// Adds scripts and blocking commands to the workload.
    pub(crate) fn with_scripts(mut self) -> Self {
        self.workload.has_scripts = true;
        self.simulation.set_work_duration(Duration::from_micros(10)..=Duration::from_millis(2));
        self
    }

    /// Sends requests until the history has about `count` operations. It does not wait for the replies to the last requests.
    pub(crate) fn send_requests(&mut self, count: usize) {
        self.clients = (0..CLIENTS).map(|number| self.connect(number)).collect();
        if self.workload.has_scripts {
            self.clients[0].connection.ask(&mut self.simulation, &self.workload.script_loads());
        }
        while self.history.len() < count.min(OPERATIONS_MAX - PIPELINE_MAX - 1) {
            match self.clients.iter().position(|client| client.pending.is_empty()) {
                Some(idle) => {
                    self.send_next(idle);
                    self.disturb();
                }
                None => self.wait_for_input(),
            }
        }
    }

    /// Waits until every request of a connected client has its reply.
    pub(crate) fn wait_for_replies(&mut self) {
        while self.clients.iter().any(|client| !client.pending.is_empty()) {
            self.wait_for_input();
        }
    }

    /// Records the replies that have arrived, and disconnects all clients.
    pub(crate) fn disconnect_all(&mut self) {
        self.receive();
        self.clients.drain(..).for_each(|client| self.simulation.reset(client.connection.client));
    }

    /// Returns the operations whose replies had arrived by `time - age`.
    pub(crate) fn ended_before(&self, time: Instant, age: Duration) -> Required {
        let always = self.timeline.iter().rfind(|(at, _)| *at + age <= time).map_or(0, |(_, ended)| *ended);
        Required { always, if_data_changed: 0 }
    }

    /// Returns the operations that must survive a restart if the durability is `sync`.
    pub(crate) fn all_acknowledged(&self) -> Required {
        match self.disk {
            // While the disk is full, reads do not wait for the log, so they can see a write that may never become durable.
            Disk::Full | Disk::Freed => Required { always: 0, if_data_changed: self.history.acknowledged() },
            Disk::NeverFull => Required { always: self.history.ended(), if_data_changed: 0 },
        }
    }

    /// Ends the round. Reads the server's data, and checks the history against it. The data must reflect all operations in `kept`.
    pub(crate) fn check(&mut self, kept: Required) {
        let found = dump(&mut self.simulation);
        let now_ms = self.workload.now_ms;
        let history = std::mem::take(&mut self.history);
        history.check(&self.model, kept, &found, now_ms).unwrap_or_else(|why| panic!("{why}"));
        self.model.advance_to(now_ms);
        self.model.data = found;
        self.timeline.clear();
        self.disconnects = 0;
        self.abandoned.clear();
        self.disk = Disk::NeverFull;
        self.first_failure = None;
    }

    fn connect(&mut self, number: usize) -> Client {
        let connection = Connection::open(&mut self.simulation);
        Client { number, connection, pending: VecDeque::new(), is_watching: false, must_select: false }
    }

    fn send_next(&mut self, index: usize) {
        let client = &mut self.clients[index];
        let workload = &mut self.workload;
        let requests = match (std::mem::take(&mut client.is_watching), self.simulation.workload().below(12)) {
            _ if std::mem::take(&mut client.must_select) => vec![Request::command("SELECT 0")],
            (true, 0) => vec![Request::command("UNWATCH")],
            (true, 3..) => vec![workload.transaction()],
            (_, 1) => {
                client.is_watching = true;
                vec![Request::command(&workload.expand("WATCH $key $key"))]
            }
            (_, 2 | 3) => (0..PIPELINE_MAX).map(|_| Request::Command(workload.keyed_command())).collect(),
            _ => vec![workload.request()],
        };
        client.connection.send(&mut self.simulation, &requests);
        for request in requests {
            let follows = client.pending.iter().map(|(index, _)| 1 << index).sum();
            let operation = self.history.begin(Action::Request(client.number, request.clone()), follows);
            client.pending.push_back((operation, request));
        }
    }

    fn disturb(&mut self) {
        let Disturbances { clock_jump, disconnect, snapshot, pause, full_disk } = self.disturbances;
        if self.simulation.workload().chance_per_mille(clock_jump) {
            self.simulation.move_wall(NODE, HOUR_MS * 1000);
            self.workload.now_ms += HOUR_MS;
            let operation = self.history.begin(Action::AdvanceTo(self.workload.now_ms), 0);
            self.history.end(operation, Ending::Replied(Reply::ok()));
        }
        if self.simulation.workload().chance_per_mille(disconnect) && self.disconnects < DISCONNECTS_MAX {
            self.disconnect();
        }
        if self.abandoned.first().is_some_and(|operation| operation + ABANDONED_FOR < self.history.len()) {
            self.simulation.run_for(SETTLING_TIME);
            self.abandoned.drain(..).for_each(|operation| self.history.end(operation, Ending::InDoubt));
            self.receive();
        }
        if self.simulation.workload().chance_per_mille(snapshot) {
            let client = self.simulation.client();
            self.simulation.send(client, "BGSAVE\r\n");
            self.simulation.finish(client);
        }
        if self.simulation.workload().chance_per_mille(full_disk) && self.disk != Disk::Freed {
            self.fill_or_free_disk();
        }
        if self.simulation.workload().chance_per_mille(pause) {
            self.run_for_up_to(Duration::from_millis(6));
        }
    }

    fn fill_or_free_disk(&mut self) {
        if self.disk == Disk::NeverFull {
            self.simulation.fill_disk(NODE);
            self.disk = Disk::Full;
        } else {
            self.simulation.free_disk(NODE);
            self.disk = Disk::Freed;
        }
        // The server notices the change only at its next attempt to write.
        let limit_ms = if self.disk == Disk::Full { 6 } else { 200 };
        self.run_for_up_to(Duration::from_millis(limit_ms));
    }

    /// Disconnects a random client and connects a new one in its place. If the old client is idle, it sends a truncated transaction before
    /// it disconnects. That transaction must have no effect.
    fn disconnect(&mut self) {
        let index = self.simulation.workload().below(CLIENTS as u64) as usize;
        let client = self.clients[index].connection.client;
        if self.clients[index].pending.is_empty() {
            let bytes = self.workload.transaction().encode();
            let missing = self.simulation.workload().between(2, 12) as usize;
            self.simulation.send(client, &bytes[..bytes.len() - missing]);
            self.simulation.finish(client);
        } else {
            self.run_for_up_to(Duration::from_micros(100));
            self.simulation.reset(client);
            self.abandoned.extend(self.clients[index].pending.iter().map(|(operation, _)| operation));
        }
        self.clients[index] = self.connect(CLIENTS + self.disconnects);
        self.disconnects += 1;
    }

    /// Runs the simulation for a random time below `limit`, and records the replies that have arrived.
    pub(crate) fn run_for_up_to(&mut self, limit: Duration) {
        let nanos = self.simulation.workload().below(limit.as_nanos() as u64);
        self.simulation.run_for(Duration::from_nanos(nanos));
        self.receive();
    }

    fn wait_for_input(&mut self) {
        let busy = || self.clients.iter().filter(|client| !client.pending.is_empty());
        let has_input = |simulation: &Simulation<Dht>| {
            busy().any(|client| !simulation.received(client.connection.client).is_empty())
        };
        let has_arrived = self.simulation.run_within(self.simulation.patience(), has_input);
        assert!(has_arrived, "no reply to {:?}", busy().map(|client| &client.pending).collect::<Vec<_>>());
        self.receive();
    }

    fn receive(&mut self) {
        for client in &mut self.clients {
            while let Some((operation, request)) = client.pending.front()
                && let Some(reply) = client.connection.poll(&mut self.simulation, request)
            {
                let has_failed = self.disk != Disk::NeverFull
                    && matches!(&reply, Reply::Error(text) if text.contains("MISCONF"));
                let ending = if has_failed {
                    let is_early = *operation < *self.first_failure.get_or_insert(self.history.len());
                    if is_early && self.holds_replies { Ending::InDoubt } else { Ending::Refused }
                } else if reply == Reply::Nil
                    && matches!(request, Request::Command(command) if command.0[0].starts_with(b"BL"))
                {
                    // A blocking command that timed out must have no effect. This test does not check whether an element was available to
                    // the command. The tests in `waiters` cover that.
                    Ending::Refused
                } else {
                    Ending::Replied(reply)
                };
                client.must_select = has_failed && matches!(request, Request::Transaction(_));
                self.refusals += usize::from(has_failed);
                self.history.end(*operation, ending);
                client.pending.pop_front();
            }
        }
        self.timeline.push((self.simulation.now(), self.history.ended()));
    }
}
