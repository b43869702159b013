//! What can be on the agenda, and who deals with it. Whatever belongs to a process carries which life of its node
//! it was made in, and finds nobody when that is over.

use super::Simulation;
use crate::net::Holder;
use machine::id::Key;
use machine::{
    Address, BlobRequest, ChildId, ConnId, CoreId, DisconnectReason, Instant, NodeId, Service, Ticket,
};

/// A life of a node.
pub(super) type Life = (NodeId, u64);

/// Something that will happen.
#[derive(Debug)]
pub(super) enum Event {
    /// Something of a node's process.
    Node(Life, NodeEvent),
    /// The front packet of what flies to that end arrives.
    Arrive(Key, usize),
    /// Somebody's request to connect arrives at this address.
    Knock(Holder, NodeId, Address),
    /// A connection that is closing on that side is to be looked at.
    Look(Key, usize),
    /// A client that reads slowly takes the next bytes.
    Reads(usize),
    /// A client learns how its connecting ended.
    ClientFails(usize, DisconnectReason),
    /// What flies from one node to another arrives.
    Link(NodeId, NodeId),
    /// Two nodes try to connect.
    LinkTry(NodeId, NodeId),
    /// A silent link is given up; it was this life of it.
    LinkDies(NodeId, NodeId, u64),
    /// A node (first) learns that its link to the other is no more.
    LinkDown(NodeId, NodeId, DisconnectReason),
    /// What was cut between two nodes is whole again.
    LinkHeals(NodeId, NodeId),
    /// A flapping link changes, so many times still.
    Flap(NodeId, NodeId, u8),
    /// What a server said with a delay.
    Said(usize, crate::server::Speech),
    /// A blow to nodes and links is due.
    Blow,
    /// A node that is down is started again.
    Restart(Life),
}

/// Something that will happen to a node's process, unless it is over by then.
#[derive(Debug)]
pub(super) enum NodeEvent {
    /// A core takes its turn.
    Turn(CoreId),
    /// A dial fails.
    DialFails(CoreId, ConnId, DisconnectReason),
    /// The next attempt of a dial to a name, or its deadline, may be due.
    AdvanceRace(CoreId, ConnId),
    /// A batch arrives on a lane.
    Lane(CoreId, CoreId),
    /// A core counts for another, whose ticket this is.
    Count(CoreId, Ticket, CoreId),
    /// The addresses of a name that a core has asked for arrive.
    Resolved(CoreId, Ticket, Box<str>),
    /// A request of the blob store is carried out.
    BlobStore(CoreId, BlobRequest),
    /// A commit ends.
    Commit(CoreId),
    /// A full disk is tried again.
    Retry(CoreId),
    /// A child comes to life, wakes or dies.
    ChildStarts(ChildId),
    ChildWakes(ChildId, u64),
    ChildDies(ChildId),
}

impl<S: Service> Simulation<S> {
    /// Has something happen to the process that a node runs now.
    pub(super) fn enter_on(&mut self, node: NodeId, at: Instant, event: NodeEvent) {
        self.enter(at, Event::Node((node, self.node(node).life), event));
    }

    pub(super) fn happen(&mut self, event: Event) {
        match event {
            Event::Node((node, life), event) => {
                if self.node(node).alive && self.node(node).life == life {
                    self.happen_on(node, event);
                }
            }
            Event::Arrive(wire, side) => self.arrive(wire, side),
            Event::Look(wire, side) => self.look_at_closing(wire, side),
            Event::Reads(client) => self.client_reads_on(client),
            Event::Knock(who, from, at) => self.knock(who, from, &at),
            Event::ClientFails(client, why) => self.client_ends(client, why),
            Event::Link(from, to) => self.link_delivers(from, to),
            Event::LinkTry(one, other) => self.link_try(one, other),
            Event::LinkDies(one, other, life) => {
                if self.links.life(one, other) == life && self.links.is_cut(one, other) {
                    self.link_ends(one, other, DisconnectReason::TimedOut);
                }
            }
            Event::LinkDown(node, other, why) => self.link_down(node, other, why),
            Event::LinkHeals(one, other) => self.heal_link(one, other),
            Event::Flap(one, other, left) => self.flap(one, other, left),
            Event::Said(client, speech) => self.speak(client, speech),
            Event::Blow => self.blow(),
            Event::Restart((node, life)) => {
                if !self.node(node).alive && self.node(node).life == life {
                    self.restart(node);
                }
            }
        }
    }

    fn happen_on(&mut self, node: NodeId, event: NodeEvent) {
        match event {
            NodeEvent::Turn(core) => {
                if self.node(node).cores[core.index()].turn_at == Some(self.time) {
                    self.turn(node, core);
                }
            }
            NodeEvent::DialFails(core, conn, why) => self.dial_fails(node, core, conn, why),
            NodeEvent::AdvanceRace(core, conn) => self.advance_race(node, core, conn),
            NodeEvent::Lane(from, to) => self.lane_arrives(node, from, to),
            NodeEvent::Count(asker, ticket, core) => self.count_for(node, asker, ticket, core),
            NodeEvent::Resolved(core, ticket, host) => self.resolved(node, core, ticket, &host),
            NodeEvent::BlobStore(core, request) => self.carry_out_blob_request(node, core, request),
            NodeEvent::Commit(core) => self.commit_ends(node, core),
            NodeEvent::Retry(core) => self.commit_begins(node, core),
            NodeEvent::ChildStarts(child) => self.child_starts(node, child),
            NodeEvent::ChildWakes(child, number) => self.child_wakes(node, child, number),
            NodeEvent::ChildDies(child) => self.child_dies(node, child),
        }
    }
}
