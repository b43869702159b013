//! The messages between the nodes of a group.
//!
//! The Raft library's protobuf messages are never read from the network or from disk. A message arrives as a validated
//! rkyv archive. It is converted to the library's type only after its numbers are range-checked and its sender matches
//! the node that the link authenticated.
//!
//! The library trusts its peers and panics on inconsistent input. This module therefore rejects the messages that are
//! invalid regardless of the node's state, and [`Group`](crate::Group) rejects those that conflict with that state.

use crate::identity::{Cluster, ClusterId};
use crate::members::{MemberChange, MemberId, node_id};
use crate::payload::{Payload, archive_in_parts};
use bytes::Bytes;
use machine::blob::BLOB_MIN;
use raft::eraftpb::{self, EntryType, MessageType};
use rkyv::rancor::Error;
use rkyv::{Archive, Deserialize, Serialize};
use std::collections::BTreeSet;

/// The exclusive upper bound of terms and indexes. Larger values are rejected, so that arithmetic on them cannot
/// overflow.
pub(crate) const NUMBER_MAX: u64 = 1 << 56;

/// A message between the nodes of a group. The service only transports it and passes it to [`Group::on_message`].
///
/// [`Group::on_message`]: crate::Group::on_message
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The sender's term, or 0 for a request that has no term.
    pub term: u64,
    pub(crate) route: Route,
    pub(crate) body: Body,
}

/// The cluster of a message, and the member IDs of its sender and receiver. Each message carries them, because a link
/// identifies only the sender's node, not its cluster or member ID.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct Route {
    pub(crate) cluster: ClusterId,
    pub(crate) from: MemberId,
    pub(crate) to: MemberId,
}

/// Announces the sender's identity to another node. The sender may not know the receiver's member ID, so only `from` is
/// set in the message's [`Route`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    /// The sender's configured nodes, in ascending order.
    pub(crate) nodes: Vec<u16>,
    pub(crate) cluster: Option<Cluster>,
    pub(crate) is_leader: bool,
    pub(crate) wants_reply: bool,
}

/// The content of a message.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// Entries to append after the entry at `index`, whose term is `log_term`.
    Append {
        log_term: u64,
        index: u64,
        commit: u64,
        entries: Vec<Entry>,
    },
    /// Acknowledges that all entries up to `index` are durable, or, if `rejected` is set, rejects an append.
    Appended {
        index: u64,
        commit: u64,
        rejected: Option<Hint>,
    },
    Heartbeat {
        commit: u64,
        context: Vec<u8>,
    },
    HeartbeatResponse {
        commit: u64,
        context: Vec<u8>,
    },
    /// Requests a vote. A candidate first requests a pre-vote (`is_pre`), so that a node that cannot win does not
    /// disrupt the group.
    RequestVote {
        is_pre: bool,
        log_term: u64,
        index: u64,
        commit: u64,
        commit_term: u64,
        is_transfer: bool,
    },
    Vote {
        is_pre: bool,
        is_refused: bool,
        commit: u64,
        commit_term: u64,
    },
    /// Transfers leadership by making the receiver start an election immediately.
    TimeoutNow,
    ReadIndex {
        context: u64,
    },
    ReadIndexResponse {
        context: u64,
        index: u64,
    },
    /// A part of a snapshot of `total` bytes, starting at `offset`.
    Part {
        meta: Meta,
        offset: u64,
        total: u64,
        bytes: Vec<u8>,
    },
    /// Acknowledges the first `next` bytes of the snapshot at `index`.
    PartArrived {
        index: u64,
        next: u64,
    },
    Hello(Hello),
}

/// The hint that a follower sends when it rejects an append: the last position at which its log may match the leader's log.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hint {
    pub(crate) index: u64,
    pub(crate) term: u64,
}

/// An entry of the replicated log.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) kind: EntryKind,
}

/// The content of an entry.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub(crate) enum EntryKind {
    /// The empty entry that a new leader appends first.
    Nothing,
    /// The bytes that a service proposed.
    Bytes(Payload),
    /// A membership change.
    Change(MemberChange),
}

/// The metadata of a snapshot: the index and term of its last entry, and the group's members at that entry.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct Meta {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) voters: Vec<MemberId>,
    pub(crate) learners: Vec<MemberId>,
}

/// The reason why a message was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParseError {
    /// The message is invalid, so the sender is faulty or does not belong to this group. The message had no effect.
    /// Close the link.
    Malformed,
    /// The message contradicts this node's log, so either this node or the sender has lost data that its disk reported
    /// as durable. This node must stop, because continuing could make the replicas diverge.
    Contradiction,
}

impl core::fmt::Display for ParseError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::Malformed => "another node sent a malformed message",
            Self::Contradiction => {
                "this node's log contradicts the leader's, so a disk has lost durable data or was restored from an old copy, \
                 and this node's data may be the last copy of some entries"
            }
        })
    }
}

impl Entry {
    pub(crate) fn payload(&self) -> Option<&[u8]> {
        if let EntryKind::Bytes(Payload(bytes)) = &self.kind { Some(bytes) } else { None }
    }

    pub(crate) fn from_raft(entry: &eraftpb::Entry) -> Self {
        let kind = match entry.get_entry_type() {
            EntryType::EntryNormal if entry.data.is_empty() => EntryKind::Nothing,
            EntryType::EntryNormal => EntryKind::Bytes(Payload(entry.data.clone())),
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                EntryKind::Change(MemberChange::from_raft(&entry.data))
            }
        };
        Self { term: entry.term, index: entry.index, kind }
    }

    pub(crate) fn into_raft(self) -> eraftpb::Entry {
        let mut entry = eraftpb::Entry { term: self.term, index: self.index, ..Default::default() };
        match self.kind {
            EntryKind::Nothing => {}
            EntryKind::Bytes(Payload(bytes)) => entry.data = bytes,
            EntryKind::Change(change) => {
                entry.set_entry_type(EntryType::EntryConfChange);
                entry.data = change.to_raft().into();
            }
        }
        entry
    }
}

impl Meta {
    pub(crate) fn from_raft(meta: &eraftpb::SnapshotMetadata) -> Self {
        let state = meta.get_conf_state();
        Self {
            index: meta.index,
            term: meta.term,
            voters: state.get_voters().to_vec(),
            learners: state.get_learners().to_vec(),
        }
    }

    pub(crate) fn to_raft(&self) -> eraftpb::SnapshotMetadata {
        let mut meta = eraftpb::SnapshotMetadata { index: self.index, term: self.term, ..Default::default() };
        meta.set_conf_state(eraftpb::ConfState::from((self.voters.clone(), self.learners.clone())));
        meta
    }

    pub(crate) fn is_valid(&self) -> bool {
        let all: BTreeSet<_> =
            self.voters.iter().chain(&self.learners).copied().filter_map(node_id).collect();
        let count = self.voters.len() + self.learners.len();
        let numbers = self.index > 0 && self.term > 0 && self.index < NUMBER_MAX && self.term < NUMBER_MAX;
        !self.voters.is_empty() && all.len() == count && numbers
    }
}

impl ArchivedMessage {
    /// Returns whether the message carries log entries. A node that cannot store entries may drop such messages, and continue to handle
    /// messages without entries.
    #[must_use]
    pub fn has_entries(&self) -> bool {
        matches!(&self.body, ArchivedBody::Append { entries, .. } if !entries.is_empty())
    }

    /// Returns whether the message only answers a heartbeat, and is therefore no sign of activity in the group.
    #[must_use]
    pub fn is_heartbeat_response(&self) -> bool {
        matches!(self.body, ArchivedBody::HeartbeatResponse { .. })
    }

    /// Deserializes and validates the message.
    pub(crate) fn read(&self) -> Result<Message, ParseError> {
        let message = rkyv::deserialize::<Message, Error>(self).ok();
        message.filter(Message::is_valid).ok_or(ParseError::Malformed)
    }

    /// Like [`read`](Self::read), but long entries refer to `buffer`, which holds this archive.
    pub(crate) fn read_shared(&self, buffer: &Bytes) -> Result<Message, ParseError> {
        let ArchivedBody::Append { log_term, index, commit, entries } = &self.body else {
            return self.read();
        };
        let read_entry = |entry: &ArchivedEntry| match &entry.kind {
            ArchivedEntryKind::Bytes(bytes) if bytes.len() >= BLOB_MIN => {
                let kind = EntryKind::Bytes(Payload(buffer.slice_ref(bytes)));
                Some(Entry { term: entry.term.into(), index: entry.index.into(), kind })
            }
            _ => rkyv::deserialize::<Entry, Error>(entry).ok(),
        };
        let entries = entries.iter().map(read_entry).collect::<Option<_>>().ok_or(ParseError::Malformed)?;
        let body =
            Body::Append { log_term: log_term.into(), index: index.into(), commit: commit.into(), entries };
        let route = rkyv::deserialize::<Route, Error>(&self.route).map_err(|_| ParseError::Malformed)?;
        let message = Message { term: self.term.into(), route, body };
        message.is_valid().then_some(message).ok_or(ParseError::Malformed)
    }
}

impl Message {
    /// Calls `send` with slices whose concatenation is `head` and then the archive of this message. No entry is copied.
    pub fn archive_in_parts(&self, head: &[u8], send: impl FnOnce(&[&[u8]])) {
        let entries = if let Body::Append { entries, .. } = &self.body { &entries[..] } else { &[] };
        archive_in_parts(&[head], self, entries.iter().filter_map(Entry::payload), send);
    }

    fn is_valid(&self) -> bool {
        let in_range = |numbers: &[u64]| numbers.iter().all(|number| *number < NUMBER_MAX);
        let body = match &self.body {
            Body::Append { log_term, index, commit, entries } => {
                in_range(&[*log_term, *index, *commit]) && follows(*log_term, *index, entries, self.term)
            }
            Body::Appended { index, commit, rejected } => {
                let hint = rejected.unwrap_or(Hint { index: 0, term: 0 });
                in_range(&[*index, *commit, hint.index, hint.term])
            }
            Body::Heartbeat { commit, context } | Body::HeartbeatResponse { commit, context } => {
                in_range(&[*commit]) && matches!(context.len(), 0 | CONTEXT)
            }
            Body::RequestVote { log_term, index, commit, commit_term, .. } => {
                in_range(&[*log_term, *index, *commit, *commit_term])
            }
            Body::Vote { commit, commit_term, .. } => in_range(&[*commit, *commit_term]),
            Body::TimeoutNow | Body::ReadIndex { .. } => true,
            Body::ReadIndexResponse { index, .. } => in_range(&[*index]),
            Body::Part { meta, offset, total, bytes } => {
                let end = offset.checked_add(bytes.len() as u64);
                meta.is_valid() && in_range(&[*total]) && end.is_some_and(|end| end <= *total)
            }
            Body::PartArrived { index, next } => in_range(&[*index, *next]),
            Body::Hello(Hello { nodes, cluster, .. }) => {
                let has_these_nodes = |cluster: &Cluster| {
                    let founders =
                        cluster.founders.iter().map(|founder| node_id(*founder).map(|node| node.0));
                    founders.eq(nodes.iter().copied().map(Some))
                };
                cluster.as_ref().is_none_or(has_these_nodes)
            }
        };
        let has_term = self.term > 0 || matches!(self.body, Body::ReadIndex { .. } | Body::Hello(_));
        body && has_term && self.term < NUMBER_MAX
    }
}

/// The size in bytes of a context, which identifies a read index request.
pub(crate) const CONTEXT: usize = 8;

/// Returns whether `entries` are well-formed and can follow the entry at `index`, whose term is `log_term`. Their
/// indexes must be consecutive, and their terms must neither decrease nor exceed `term`.
fn follows(log_term: u64, index: u64, entries: &[Entry], term: u64) -> bool {
    let mut before = (log_term, index);
    entries.iter().all(|entry| {
        let next = entry.index == before.1 + 1 && entry.term >= before.0 && entry.term > 0;
        before = (entry.term, entry.index);
        let has_content = match &entry.kind {
            EntryKind::Nothing => true,
            EntryKind::Bytes(Payload(bytes)) => !bytes.is_empty(),
            EntryKind::Change(change) => node_id(change.member).is_some(),
        };
        next && entry.term <= term && has_content
    })
}

const TRANSFER: &[u8] = b"CampaignTransfer";

impl Message {
    /// Converts a message of the library. Returns `None` for its local messages and for snapshots, which are sent in
    /// parts.
    pub(crate) fn from_raft(message: &eraftpb::Message, route: Route) -> Option<Self> {
        let (log_term, index, commit) = (message.log_term, message.index, message.commit);
        let commit_term = message.commit_term;
        let number = |context: &[u8]| context.try_into().map_or(0, u64::from_le_bytes);
        let read_context = || message.entries.first().map_or(0, |entry| number(&entry.data));
        let kind = message.get_msg_type();
        let body = match kind {
            MessageType::MsgAppend => {
                let entries = message.entries.iter().map(Entry::from_raft).collect();
                Body::Append { log_term, index, commit, entries }
            }
            MessageType::MsgAppendResponse => {
                let hint = Hint { index: message.reject_hint, term: log_term };
                Body::Appended { index, commit, rejected: message.reject.then_some(hint) }
            }
            MessageType::MsgHeartbeat => Body::Heartbeat { commit, context: message.context.to_vec() },
            MessageType::MsgHeartbeatResponse => {
                Body::HeartbeatResponse { commit, context: message.context.to_vec() }
            }
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => Body::RequestVote {
                is_pre: kind == MessageType::MsgRequestPreVote,
                log_term,
                index,
                commit,
                commit_term,
                is_transfer: &message.context[..] == TRANSFER,
            },
            MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => Body::Vote {
                is_pre: kind == MessageType::MsgRequestPreVoteResponse,
                is_refused: message.reject,
                commit,
                commit_term,
            },
            MessageType::MsgTimeoutNow => Body::TimeoutNow,
            MessageType::MsgReadIndex => Body::ReadIndex { context: read_context() },
            MessageType::MsgReadIndexResp => Body::ReadIndexResponse { context: read_context(), index },
            MessageType::MsgSnapshot
            | MessageType::MsgHup
            | MessageType::MsgBeat
            | MessageType::MsgPropose
            | MessageType::MsgUnreachable
            | MessageType::MsgSnapStatus
            | MessageType::MsgCheckQuorum
            | MessageType::MsgTransferLeader => return None,
        };
        Some(Self { term: message.term, route, body })
    }

    /// Converts to a message of the library. Returns `None` for snapshot parts and `Hello`, which the library does not
    /// handle.
    pub(crate) fn into_raft(self) -> Option<eraftpb::Message> {
        let Route { from, to, .. } = self.route;
        let mut message = eraftpb::Message { from, to, term: self.term, ..Default::default() };
        let context_entries = |context: u64| {
            vec![eraftpb::Entry { data: context.to_le_bytes().to_vec().into(), ..Default::default() }]
        };
        let kind = match self.body {
            Body::Append { log_term, index, commit, entries } => {
                (message.log_term, message.index, message.commit) = (log_term, index, commit);
                message.set_entries(entries.into_iter().map(Entry::into_raft).collect::<Vec<_>>().into());
                MessageType::MsgAppend
            }
            Body::Appended { index, commit, rejected } => {
                (message.index, message.commit) = (index, commit);
                if let Some(hint) = rejected {
                    (message.reject, message.reject_hint, message.log_term) = (true, hint.index, hint.term);
                }
                MessageType::MsgAppendResponse
            }
            Body::Heartbeat { commit, context } => {
                (message.commit, message.context) = (commit, context.into());
                MessageType::MsgHeartbeat
            }
            Body::HeartbeatResponse { commit, context } => {
                (message.commit, message.context) = (commit, context.into());
                MessageType::MsgHeartbeatResponse
            }
            Body::RequestVote { is_pre, log_term, index, commit, commit_term, is_transfer } => {
                (message.log_term, message.index) = (log_term, index);
                (message.commit, message.commit_term) = (commit, commit_term);
                if is_transfer {
                    message.context = TRANSFER.to_vec().into();
                }
                if is_pre { MessageType::MsgRequestPreVote } else { MessageType::MsgRequestVote }
            }
            Body::Vote { is_pre, is_refused, commit, commit_term } => {
                (message.reject, message.commit, message.commit_term) = (is_refused, commit, commit_term);
                if is_pre {
                    MessageType::MsgRequestPreVoteResponse
                } else {
                    MessageType::MsgRequestVoteResponse
                }
            }
            Body::TimeoutNow => MessageType::MsgTimeoutNow,
            Body::ReadIndex { context } => {
                message.set_entries(context_entries(context).into());
                MessageType::MsgReadIndex
            }
            Body::ReadIndexResponse { context, index } => {
                message.index = index;
                message.set_entries(context_entries(context).into());
                MessageType::MsgReadIndexResp
            }
            Body::Part { .. } | Body::PartArrived { .. } | Body::Hello(_) => return None,
        };
        message.set_msg_type(kind);
        Some(message)
    }
}
