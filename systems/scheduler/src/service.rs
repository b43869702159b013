//! The scheduler's `Service` implementation, which only routes events to the components that handle them.

use crate::api::{Api, COMPUTATION};
use crate::chunks::CHECKS;
use crate::config::Config;
use crate::download::DOWNLOADS;
use crate::message::{ArchivedMessage, Cx, Message};
use crate::node::{ADVANCE, CONFINED_RUNS, CORE, DISK_MARKER, Node, RAFT, TICK, UNLOGGED_STARTS};
use crate::workspace::WORKSPACES;
use machine::{
    Blob, BlobEvent, ChildEvent, ChildId, ConnId, Context, DisconnectReason, Input, Instant, LinkEvent,
    ListenerId, Listening, Metrics, NodeId, Opened, Parcel, Peer, Recovered, Service, StorageEvent, Ticket,
    TimerId,
};

/// One core of a node. Only the first core does any work, because the replicated log is sequential.
pub struct Scheduler {
    node: Option<Box<Node>>,
    api: Api,
}

impl Scheduler {
    /// Returns the node, or `None` on any core but the first.
    #[must_use]
    pub fn node(&self) -> Option<&Node> {
        self.node.as_deref()
    }

    /// Responds to requests whose outcome is now known. Other follow-up work runs after the current batch of events.
    fn finish_event(&mut self, cx: &mut impl Context) {
        if let Some(node) = &mut self.node {
            self.api.respond(node, cx);
            node.schedule_advance(cx);
        }
    }

    fn deliver(&mut self, from: Peer, message: &ArchivedMessage, blob: Option<Blob>, cx: &mut impl Cx) {
        if let (Some(node), Peer::Node(from, _)) = (&mut self.node, from) {
            node.on_message(from, message, blob, cx);
            self.finish_event(cx);
        }
    }

    /// Handles a closed connection. Returns whether it was a child's pipe or a connection to a webhook.
    fn on_own_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Context) -> bool {
        let is_own = self.node.as_mut().is_some_and(|node| {
            let is_webhook = node.webhooks.client.owns(conn);
            node.webhooks.client.on_close(conn, reason, cx);
            is_webhook || node.on_pipe_close(conn, reason)
        });
        if is_own {
            self.finish_event(cx);
        }
        is_own
    }
}

impl Service for Scheduler {
    type Config = Config;
    type Message = Message;

    fn start(config: &Config, cx: &mut impl Cx) -> Self {
        let node = (cx.core() == CORE).then(|| Box::new(Node::new(config, cx.shard(), cx.seed())));
        Self { node, api: Api::new(&config.api.access) }
    }

    fn on_recover(&mut self, stored: Recovered<'_>) {
        let (Recovered::SnapshotPart(bytes) | Recovered::Record(bytes)) = stored;
        if let Some(node) = &mut self.node {
            node.on_recover(bytes);
        }
    }

    fn on_ready(&mut self, cx: &mut impl Cx) {
        if let Some(node) = &mut self.node {
            node.start(cx);
            self.finish_event(cx);
        }
    }

    fn on_open(&mut self, conn: ConnId, opened: Opened, cx: &mut impl Cx) {
        match opened {
            Opened::Accepted { from, .. } => self.api.on_open(conn, &from, cx),
            Opened::Pipe(child, kind) => {
                if let Some(node) = &mut self.node {
                    node.on_pipe(conn, (child, kind), cx);
                }
                self.finish_event(cx);
            }
            Opened::Dialled => {
                if let Some(node) = &mut self.node {
                    node.webhooks.client.on_open(conn, cx);
                }
            }
        }
    }

    fn on_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Cx) {
        let Some(node) = &mut self.node else { return };
        if node.webhooks.client.owns(conn) {
            node.webhooks.client.on_bytes(conn, input, cx);
            self.finish_event(cx);
        } else if !node.on_pipe_bytes(conn, input) {
            self.api.on_bytes(conn, input, node, cx);
            self.finish_event(cx);
        } else if !node.workspaces.is_empty() {
            // The bytes came from a child's pipe. If its job has `keep_output`, `advance` must write them to a file in the job's directory.
            node.schedule_advance(cx);
        }
    }

    fn on_writable(&mut self, conn: ConnId, cx: &mut impl Cx) {
        if let Some(node) = self.node.as_mut().filter(|node| node.webhooks.client.owns(conn)) {
            return node.webhooks.client.on_writable(conn, cx);
        }
        self.api.server.on_writable(conn, cx);
        self.finish_event(cx);
    }

    fn on_read_closed(&mut self, conn: ConnId, cx: &mut impl Cx) {
        if !self.on_own_close(conn, DisconnectReason::Closed, cx) {
            self.api.server.on_read_closed(conn, cx);
        }
    }

    fn on_close(&mut self, conn: ConnId, reason: DisconnectReason, cx: &mut impl Cx) {
        if !self.on_own_close(conn, reason, cx) {
            self.api.on_close(conn, reason, cx);
        }
    }

    fn on_message(&mut self, from: Peer, message: &ArchivedMessage, cx: &mut impl Cx) {
        self.deliver(from, message, None, cx);
    }

    fn on_message_with_blob(&mut self, from: Peer, message: &ArchivedMessage, blob: Blob, cx: &mut impl Cx) {
        self.deliver(from, message, Some(blob), cx);
    }

    fn on_link(&mut self, node: NodeId, link: LinkEvent, cx: &mut impl Cx) {
        if let Some(own) = &mut self.node {
            own.on_link(cx.now(), node, link);
        }
        self.finish_event(cx);
    }

    fn on_timer(&mut self, timer: TimerId, cx: &mut impl Cx) {
        let Some(node) = &mut self.node else { return };
        match timer {
            ADVANCE => node.advance(cx),
            RAFT => node.on_raft_timer(cx),
            TICK => {
                node.tick(cx);
                self.api.tick(node, cx);
                node.schedule_advance(cx);
            }
            other if node.webhooks.client.on_timer(other, cx) => node.schedule_advance(cx),
            other => assert!(self.api.server.on_timer(other, cx), "unknown timer {other:?}"),
        }
        if self.api.respond(node, cx) {
            // `respond` may have created a Raft proposal, which `advance` must send. A request to retry a job first reads the job, and
            // proposes the retry only when that read has completed.
            node.schedule_advance(cx);
        }
    }

    fn on_blob_store(&mut self, event: BlobEvent, cx: &mut impl Cx) {
        if let Some(node) = &mut self.node {
            node.chunks.on_blob_store(event);
            self.finish_event(cx);
        }
    }

    fn on_storage(&mut self, event: StorageEvent, cx: &mut impl Cx) {
        if let Some(node) = &mut self.node {
            node.on_storage(event, cx);
            self.finish_event(cx);
        }
    }

    fn on_child(&mut self, child: ChildId, event: ChildEvent, cx: &mut impl Cx) {
        if let Some(node) = &mut self.node {
            node.on_child(child, &event, cx);
        }
        self.finish_event(cx);
    }

    fn on_listen(&mut self, _: ListenerId, event: Listening, _: &mut impl Cx) {
        if let (Listening::Failed(why), Some(node)) = (event, &self.node) {
            (node.config.process.fail)(&why);
        }
    }

    fn on_work_done(&mut self, ticket: Ticket, result: Parcel, cx: &mut impl Cx) {
        let Some(node) = &mut self.node else { return };
        match ticket {
            CHECKS => node.chunks.on_work_done(result, cx),
            WORKSPACES => node.workspaces.on_work_done(result),
            UNLOGGED_STARTS => node.unlogged_starts.on_work_done(result, cx),
            CONFINED_RUNS => node.confined_runs.on_work_done(result, cx.now()),
            DISK_MARKER => node.disk_marker.on_work_done(result),
            DOWNLOADS => self.api.downloads.on_work_done(result, &mut self.api.server, cx),
            COMPUTATION => self.api.on_computed(result, node, cx),
            other => unreachable!("unknown work {other:?}"),
        }
        self.finish_event(cx);
    }

    fn on_metrics(&mut self, ticket: Ticket, cores: &[Metrics], cx: &mut impl Cx) {
        self.api.on_metrics(ticket, cores, cx);
    }

    fn on_shutdown(&mut self, by: Instant, cx: &mut impl Cx) {
        self.api.server.drain(cx);
        match &mut self.node {
            Some(node) => node.on_shutdown(by, cx),
            None => cx.shutdown_complete(),
        }
    }

    fn metrics(&self, into: &mut Metrics) {
        self.api.server.metrics(into);
        if let Some(node) = &self.node {
            node.metrics(into);
        }
    }
}
