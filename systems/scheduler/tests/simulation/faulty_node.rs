//! Wraps the real node and breaks one of its guarantees, to show that the tests detect the defect.

use machine::message::{Batch, Message as _};
use machine::{
    Blob, ChildEvent, ChildId, ConnId, DisconnectReason, Input, Instant, LinkEvent, ListenerId, Listening,
    Metrics, NodeId, Opened, Parcel, Peer, Recovered, Service, StorageEvent, Ticket, TimerId,
};
use scheduler::{
    ArchivedMessage, Change, Config, Cx, JobId, Member, MemberList, Message, Node, Origin, Scheduler,
};
use std::collections::BTreeMap;

/// The guarantee that the node breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defect {
    None,
    /// A job is acknowledged as soon as it arrives, before it is committed.
    AcknowledgesEarly,
    /// The result of an earlier attempt is accepted as the result of the last attempt.
    AcceptsOldAttempts,
}

#[derive(Clone, Debug)]
pub(crate) struct FaultyConfig {
    pub(crate) node: Config,
    pub(crate) defect: Defect,
    /// Per-node member lists, which override the member list in `node`.
    pub(crate) lists: BTreeMap<NodeId, Vec<Member>>,
    /// The member list that each node received when it joined the cluster.
    pub(crate) joined: BTreeMap<NodeId, MemberList>,
    /// The machine's host name.
    pub(crate) host: Option<String>,
}

impl FaultyConfig {
    pub(crate) fn new(node: Config, defect: Defect) -> Self {
        Self { node, defect, lists: BTreeMap::new(), joined: BTreeMap::new(), host: None }
    }
}

pub(crate) struct FaultyNode {
    inner: Scheduler,
    defect: Defect,
    /// The number of timer events in which the node filled the snapshot's write buffer. Each is one step of writing a snapshot.
    pub(crate) snapshot_steps: usize,
}

impl FaultyNode {
    pub(crate) fn node(&self) -> &Node {
        self.inner.node().expect("the first core should run the node")
    }

    /// Rewrites the result of an earlier attempt so that it appears to come from the last attempt.
    fn falsified(&self, message: &ArchivedMessage) -> Option<Message> {
        let ArchivedMessage::Propose { origin, change } = message else { return None };
        let change = rkyv::deserialize::<Change, rkyv::rancor::Error>(change).ok()?;
        let Change::Ended { id, attempt, result, .. } = change else { return None };
        let job = self.node().store().job(id);
        let job = job.filter(|job| job.state.is_with_worker() && job.attempt != attempt)?;
        let change = Change::Ended { id, attempt: job.attempt, worker: job.worker?, result };
        let origin = rkyv::deserialize::<Origin, rkyv::rancor::Error>(origin).ok()?;
        Some(Message::Propose { origin, change })
    }
}

/// Forwards events unchanged to the real node.
macro_rules! pass_on {
    ($($event:ident($($name:ident: $type:ty),*);)*) => {
        $(fn $event(&mut self, $($name: $type,)* cx: &mut impl Cx) {
            self.inner.$event($($name,)* cx);
        })*
    };
}

impl Service for FaultyNode {
    type Config = FaultyConfig;
    type Message = Message;

    fn start(config: &FaultyConfig, cx: &mut impl Cx) -> Self {
        let mut own = config.node.clone();
        if let Some(members) = config.lists.get(&cx.shard().node) {
            own.cluster.members.clone_from(members);
        }
        own.cluster.joined = config.joined.get(&cx.shard().node).cloned();
        own.worker.labels.extend(config.host.clone().map(|host| ("host".into(), host)));
        own.worker.keeps_host_names = true;
        let inner = Scheduler::start(&own, cx);
        Self { inner, defect: config.defect, snapshot_steps: 0 }
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        self.inner.on_recover(stored);
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Cx) {
        if self.defect == Defect::AcknowledgesEarly
            && let Some(id) = submitted_job(input.bytes())
        {
            let body = format!("{{\"id\":\"{id}\",\"state\":\"accepted\"}}");
            let head = format!("HTTP/1.1 201 Created\r\nContent-Length: {}\r\n\r\n", body.len());
            cx.write(conn, (head + &body).as_bytes());
        }
        self.inner.on_bytes(conn, input, cx);
    }

    fn on_message(&mut self, from: Peer, message: &ArchivedMessage, cx: &mut impl Cx) {
        let accepts_old = self.defect == Defect::AcceptsOldAttempts;
        let falsified = accepts_old.then(|| self.falsified(message)).flatten();
        let Some(falsified) = falsified else { return self.inner.on_message(from, message, cx) };
        let mut batch = Batch::new();
        falsified.write(&mut batch, false);
        let envelope = batch.envelopes().next().expect("the batch should have one envelope");
        let message = Message::access(envelope.archive).expect("the message should be valid");
        self.inner.on_message(from, message, cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Cx) {
        let had_room = cx.snapshot_bytes_free() > 0;
        self.inner.on_timer(timer, cx);
        self.snapshot_steps += usize::from(had_room && cx.snapshot_bytes_free() == 0);
    }

    pass_on! {
        on_ready();
        on_open(conn: ConnId, opened: Opened);
        on_writable(conn: ConnId);
        on_read_closed(conn: ConnId);
        on_close(conn: ConnId, reason: DisconnectReason);
        on_message_with_blob(from: Peer, message: &ArchivedMessage, blob: Blob);
        on_link(node: NodeId, link: LinkEvent);
        on_blob_store(event: machine::BlobEvent);
        on_storage(event: StorageEvent);
        on_child(child: ChildId, event: ChildEvent);
        on_listen(listener: ListenerId, event: Listening);
        on_metrics(ticket: Ticket, cores: &[Metrics]);
        on_work_done(ticket: Ticket, result: Parcel);
        on_shutdown(by: Instant);
    }

    fn metrics(&self, into: &mut Metrics) {
        self.inner.metrics(into);
    }
}

/// Returns the ID of the job that a complete request submits.
fn submitted_job(bytes: &[u8]) -> Option<JobId> {
    let text = core::str::from_utf8(bytes).ok()?.strip_prefix("POST /api/v1/jobs ")?;
    let (_, rest) = text.split_once("Idempotency-Key: ")?;
    text.ends_with('}').then(|| JobId::from_key(rest.lines().next().unwrap_or_default()))
}
