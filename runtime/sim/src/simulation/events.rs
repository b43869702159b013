//! The events of the simulation and their dispatch. A node's generation counts how often the node has been started. An event for a node's
//! process carries the generation for which it was scheduled, and is ignored if that run of the process has ended.

use super::Simulation;
use crate::faults::FaultId;
use crate::net::Owner;
use crate::sandbox::Deferred;
use crate::timer_waker::WokenTimer;
use crate::udp::SocketKey;
use core::time::Duration;
use machine::id::Key;
use machine::udp::{Datagram, UdpEvent};
use machine::{
    Address, ChildId, ConnId, CoreId, DisconnectReason, Instant, NodeId, Parcel, Service, Ticket, TimerId,
    Work,
};
use std::net::SocketAddr;

/// A crash that comes just after a request to the disk. Recoveries, commits and compactions are too brief for a random time to hit them.
#[derive(Clone, Copy, Debug)]
pub(super) struct AimedCrash {
    pub(super) fault: FaultId,
    pub(super) requests_left: u64,
    /// Whether writes count too. Otherwise, only the creation, renaming and removal of files do.
    pub(super) counts_writes: bool,
    pub(super) downtime: Duration,
}

/// A node and its generation, which together identify one run of its process.
pub(super) type Generation = (NodeId, u64);

/// A scheduled event.
#[derive(Debug)]
pub(super) enum Event {
    /// An event for a node's process.
    Node(Generation, NodeEvent),
    /// The oldest in-flight packet of a wire (a simulated connection) arrives. The fields are the wire and the receiving side.
    Arrive(Key, usize),
    /// A client's connection request arrives at this address.
    ConnectRequest(Owner, NodeId, Address),
    /// It is time to check the progress of a graceful close on this side of the wire.
    CheckClosing(Key, usize),
    /// It is time to check whether this side of the wire gives up on a peer that has been silent since this time.
    CheckSilence(Key, usize, Instant),
    /// A slow client reads its next bytes.
    Reads(usize),
    /// A client's connection attempt fails.
    ClientFails(usize, DisconnectReason),
    /// Messages from the first node arrive at the second.
    Link(NodeId, NodeId),
    /// A datagram from the first node arrives at this address of the second.
    Datagram(NodeId, NodeId, SocketAddr, Box<Datagram>),
    /// Two nodes try to connect.
    LinkTry(NodeId, NodeId),
    /// A cut link times out. The number is the link's generation at the time of the cut. A link gets a new generation each time it ends.
    /// The event is ignored if the generation has changed or the link is no longer cut.
    LinkDies(NodeId, NodeId, u64),
    /// The first node learns that its link to the second is down.
    LinkDown(NodeId, NodeId, DisconnectReason),
    /// A cut between two nodes is repaired.
    LinkHeals(NodeId, NodeId),
    /// A flapping link changes state. The number counts the remaining changes.
    Flap(NodeId, NodeId, u8),
    /// A delayed action of a mock server is due.
    ServerAction(usize, crate::server::ServerAction),
    /// A node fault is due.
    NodeFault,
    /// A node that is down is started again.
    Restart(Generation),
}

/// An event for a node's process. It is dropped if the process has ended.
#[derive(Debug)]
pub(super) enum NodeEvent {
    /// A core takes its turn.
    Turn(CoreId),
    /// A kill or power cut that follows a change to a directory is due.
    AimedCrash(AimedCrash),
    /// A waker makes a timer expire.
    TimerWoken(CoreId, TimerId),
    /// The heartbeats of a stalled core are due.
    Heartbeats(CoreId),
    /// The process ends because its service has called `fail` with this message.
    Fails(String),
    /// The process ends because its service has called `restart`.
    Restarts,
    /// The connection request of a dial (a service's outgoing connection) arrives at this address.
    DialArrives(CoreId, ConnId, Address),
    /// A dial fails.
    DialFails(CoreId, ConnId, DisconnectReason),
    /// A dial to a host name checks whether its next attempt is due or its deadline has passed.
    AdvanceRace(CoreId, ConnId),
    /// A batch of messages from the first core arrives at the second core. The queue between two cores is called a lane.
    Lane(CoreId, CoreId),
    /// A core reports its metrics. The fields are the requesting core, its ticket and the reporting core.
    Count(CoreId, Ticket, CoreId),
    /// A core's lookup of a host name completes.
    Resolved(CoreId, Ticket, Box<str>),
    /// The blob store carries out the oldest request of a core.
    BlobStore(CoreId),
    /// The duration of blocking work has passed, so its closure runs.
    WorkEnds(CoreId, Ticket, Work),
    /// The time has passed for which the closure of blocking work has slept.
    WorkReturns(CoreId, Ticket, Parcel, Deferred),
    /// The service learns that its blocking work was refused.
    WorkRefused(CoreId, Ticket, Parcel),
    /// The request for a file with this number ends.
    File(u64),
    /// A request of a UDP socket completes.
    Udp(SocketKey, UdpEvent),
    /// A commit (one write of the core's log to the disk) completes.
    Commit(CoreId),
    /// A write of snapshot parts completes.
    SnapshotWrite(CoreId),
    /// A commit that found the disk full is retried.
    Retry(CoreId),
    /// A child process starts.
    ChildStarts(ChildId),
    /// The timer of a child process expires.
    ChildWakes(ChildId, u64),
    /// A child process terminates.
    ChildDies(ChildId),
    /// It is time to check whether a child's lease, or the grace period that follows the lease, has ended.
    ChildLease(ChildId),
}

impl<S: Service> Simulation<S> {
    /// Schedules an event for the node's current process.
    pub(super) fn schedule_on(&mut self, node: NodeId, at: Instant, event: NodeEvent) {
        self.schedule_event(at, Event::Node((node, self.node(node).generation), event));
    }

    pub(super) fn schedule_woken_timers(&mut self) {
        while let Ok(WokenTimer { shard, generation, timer }) = self.woken_timers.1.try_recv() {
            self.schedule_event(
                self.time,
                Event::Node((shard.node, generation), NodeEvent::TimerWoken(shard.core, timer)),
            );
        }
    }

    pub(super) fn dispatch(&mut self, event: Event) {
        match event {
            Event::Node((node, generation), event) => {
                if self.node(node).alive && self.node(node).generation == generation {
                    self.dispatch_on(node, event);
                }
            }
            Event::Arrive(wire, side) => self.arrive(wire, side),
            Event::CheckClosing(wire, side) => self.check_closing(wire, side),
            Event::CheckSilence(wire, side, since) => self.check_silence(wire, side, since),
            Event::Reads(client) => self.client_reads_on(client),
            Event::ConnectRequest(caller, from, at) => self.connect_request(caller, from, &at),
            Event::ClientFails(client, why) => self.client_ends(client, why),
            Event::Link(from, to) => self.link_delivers(from, to),
            Event::Datagram(from, node, to, datagram) => self.datagram_arrives(from, node, to, *datagram),
            Event::LinkTry(one, other) => self.link_try(one, other),
            Event::LinkDies(one, other, generation) => {
                if self.links.generation(one, other) == generation && self.links.is_cut(one, other) {
                    self.link_ends(one, other, DisconnectReason::TimedOut);
                }
            }
            Event::LinkDown(node, other, why) => self.link_down(node, other, why),
            Event::LinkHeals(one, other) => self.end_random_cut(one, other),
            Event::Flap(one, other, left) => self.flap(one, other, left),
            Event::ServerAction(client, action) => self.apply_server_action(client, action),
            Event::NodeFault => self.inject_node_fault(),
            Event::Restart((node, generation)) => {
                let found = self.node(node);
                if !found.alive && !found.is_held_down && found.generation == generation && generation > 0 {
                    self.restart(node);
                }
            }
        }
    }

    fn dispatch_on(&mut self, node: NodeId, event: NodeEvent) {
        match event {
            NodeEvent::Turn(core) => {
                if self.node(node).cores[core.index()].turn_at == Some(self.time) {
                    self.turn(node, core);
                }
            }
            NodeEvent::AimedCrash(crash) => self.inject_aimed_crash(node, crash),
            NodeEvent::TimerWoken(core, timer) => self.expire_timer(node, core, timer),
            NodeEvent::Heartbeats(core) => self.send_heartbeats(node, core),
            NodeEvent::Fails(why) => self.fail_on_request(node, why),
            NodeEvent::Restarts => self.restart_on_request(node),
            NodeEvent::DialArrives(core, conn, at) => {
                self.connect_request(Owner::Service(node, core, conn), node, &at)
            }
            NodeEvent::DialFails(core, conn, why) => self.dial_fails(node, core, conn, why),
            NodeEvent::AdvanceRace(core, conn) => self.advance_race(node, core, conn),
            NodeEvent::Lane(from, to) => self.lane_arrives(node, from, to),
            NodeEvent::Count(asker, ticket, core) => self.report_metrics(node, asker, ticket, core),
            NodeEvent::Resolved(core, ticket, host) => self.resolved(node, core, ticket, &host),
            NodeEvent::BlobStore(core) => self.carry_out_blob_request(node, core),
            NodeEvent::WorkRefused(core, ticket, result) => self.report_work(node, core, ticket, result),
            NodeEvent::WorkEnds(core, ticket, work) => self.finish_work(node, core, ticket, work),
            NodeEvent::WorkReturns(core, ticket, result, deferred) => {
                self.visit(node, self.now_on(node), |_| deferred.0.map(|deliver| deliver()));
                self.release_thread(node, core, ticket, result);
            }
            NodeEvent::File(number) => self.finish_file_request(node, number),
            NodeEvent::Udp(socket, event) => self.report_udp(node, socket, event),
            NodeEvent::Commit(core) => self.commit_ends(node, core),
            NodeEvent::SnapshotWrite(core) => self.snapshot_write_ends(node, core),
            NodeEvent::Retry(core) => self.begin_log_writes(node, core),
            NodeEvent::ChildStarts(child) => self.child_starts(node, child),
            NodeEvent::ChildWakes(child, number) => self.child_wakes(node, child, number),
            NodeEvent::ChildLease(child) => self.check_child_lease(node, child),
            NodeEvent::ChildDies(child) => self.child_dies(node, child),
        }
    }
}
