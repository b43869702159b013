//! Drives the chunk store, which replicates the contents of files, and the workspaces, which are the working directories of jobs with
//! files. The node sends the chunk store's messages to other nodes, and passes the state of the cluster's members to the chunk store. The
//! node also proposes to Raft the file operations that the chunk store and the workspaces have queued.

use super::bulk::BULK_PART_MAX;
use super::{CORE, Node};
use crate::chunks::{Caller, Member};
use crate::message::{ChunkMessage, Cx, Message};
use crate::state_machine::Operation;
use machine::{Instant, NodeId};

/// Specifies which chunks must be copied to other nodes before a membership change may proceed. The goal stays fixed while the change
/// waits, so that new uploads cannot delay the change forever. Chunks that are uploaded later are stored on a majority of the current
/// members, so they survive one membership change.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CopyGoal {
    /// The version of the member list for which the goal was set.
    version: u64,
    /// The chunks that were added to the replicated list of chunks (`Catalog`) at or before this log index must be copied.
    index: u64,
}

impl Node {
    /// Continues all transfers of files. Returns whether this method should be called again at once.
    pub(super) fn step_files(&mut self, cx: &mut impl Cx) -> bool {
        let mut is_due = false;
        if !self.chunks.is_idle(&self.store) {
            is_due |= self.chunks.step(&self.store, &self.chunk_members(cx.now()), cx);
        }
        let is_for_workspace = |(caller, _): &mut (Caller, _)| matches!(caller, Caller::Workspace(_));
        for (caller, reply) in self.chunks.replies.extract_if(.., is_for_workspace) {
            if let Caller::Workspace(upload) = caller {
                self.workspaces.on_reply(upload, reply);
            }
        }
        let is_needed = |id| self.worker.as_ref().is_some_and(|worker| worker.needs(id, &self.store));
        is_due |= self.workspaces.step(is_needed, &self.store, &mut self.chunks, cx);
        for (to, message) in core::mem::take(&mut self.chunks.messages) {
            if to == self.me.node.0 {
                self.chunks.on_message(to, message, &[], cx);
                is_due = true;
            } else if self.peers.contains_key(&to) {
                cx.send_to_node(NodeId(to), CORE, Message::Chunk(message));
            }
        }
        self.send_chunks(cx);
        for operation in core::mem::take(&mut self.chunks.operations) {
            self.propose_operation(cx.now(), &Operation::File(operation));
        }
        for line in core::mem::take(&mut self.chunks.log_lines) {
            self.log(&line);
        }
        is_due || self.chunks.has_queued_fetches()
    }

    fn chunk_members(&self, now: Instant) -> Vec<Member> {
        let view = |node: NodeId| Member {
            id: node.0,
            is_reachable: self.is_reachable(node, now),
            is_leaving: self.is_leaving(node),
            counts: self.member_list().joined().any(|joined| joined == node),
        };
        self.members.iter().map(|member| view(member.node)).collect()
    }

    /// Sends as many parts of chunks as the links have room for.
    fn send_chunks(&mut self, cx: &mut impl Cx) {
        for (to, mut queue) in core::mem::take(&mut self.chunks.outgoing) {
            while self.has_bulk_room(NodeId(to))
                && let Some(chunk) = queue.front_mut()
            {
                let range = chunk.sent..chunk.bytes.len().min(chunk.sent + BULK_PART_MAX);
                let is_last = range.end == chunk.bytes.len();
                let part = ChunkMessage::Part { key: chunk.digest.0, offset: range.start as u32, is_last };
                chunk.sent = range.end;
                self.send_bulk(NodeId(to), &Message::Chunk(part), chunk.bytes.slice(range), cx);
                if is_last {
                    queue.pop_front();
                }
            }
            if !queue.is_empty() {
                self.chunks.outgoing.insert(to, queue);
            }
        }
    }

    pub(super) fn tick_files(&mut self, cx: &mut impl Cx) {
        let now = cx.now();
        self.chunks.forget_unreachable(|node| self.peers.get(&node).is_some_and(|peer| peer.is_alive(now)));
        let time = self.observe_cluster_time(cx.clocks()).wall;
        let report = self.chunks.tick(&self.store, self.leader.is_some(), (time, &self.clock_steps), cx);
        self.chunks.messages.extend(self.raft.leader().map(|leader| leader.0).zip(report));
        if self.copy_goal.version != self.member_list().version {
            self.copy_goal = CopyGoal { version: self.member_list().version, index: self.store.applied() };
        }
    }

    /// Whether a node must copy more files before the members may change. The answer is meaningful only on the leader, because nodes report
    /// their copies only to the leader.
    pub(super) fn lacks_files(&self, node: NodeId) -> bool {
        let is_current = self.copy_goal.version == self.member_list().version;
        !self.chunks.has_copies(node.0, if is_current { self.copy_goal.index } else { u64::MAX }, &self.store)
    }

    /// Whether the removal of a node must wait, because the remaining members that have all files are not yet a majority.
    pub(super) fn needs_more_copies(&self) -> bool {
        let lacking = self.staying_members().filter(|node| self.lacks_files(*node)).count();
        lacking > 0 && 2 * lacking >= self.staying_members().count()
    }
}
