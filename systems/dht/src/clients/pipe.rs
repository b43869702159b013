//! A follower's record of the requests that it has forwarded to the leader for one client. Each such client has its own connection from the
//! follower to the leader, which is called a *pipe*.
//!
//! The record decides what happens when the connection to the leader ends. If the leader holds no state for the client and owes it no
//! reply, the client notices nothing. If the leader has declared that it did not execute the unanswered requests, those requests are sent
//! to the next leader. In all other cases the outcome is unknown, and the client is disconnected.

use dht_data::commands::needs::Change;
use dht_data::keyspace::waiters::Waiter;
use dht_data::protocol::reply_counter::{Farewell, ReplyCounter};
use machine::{ConnId, Context, Instant};
use std::collections::VecDeque;
use std::sync::Arc;

/// Up to this many bytes of unanswered requests are kept, so that they can be sent again to a new leader. If a client has more unanswered
/// bytes when the leader hands over its leadership, the client is disconnected.
const KEPT_BYTES_MAX: usize = 1024 * 1024;
/// The capacity, in bytes, that an idle pipe keeps in its buffers of unanswered requests.
const IDLE_CAPACITY_MAX: usize = 4096;

/// The kind of program at the other end of a session's connection.
#[derive(Debug, Default)]
pub(crate) struct Peer {
    pub(crate) origin: Origin,
    pub(crate) is_encrypted_pipe: bool,
    /// The client is one of the nodes of `--nodes`. Its requests are for this node's keys and are never forwarded.
    pub(crate) is_static_node: bool,
    /// The blocked command that was cancelled because the connection ends. The node at the other end of a pipe may continue it.
    pub(super) cancelled: Option<Arc<Waiter>>,
}

impl Peer {
    pub(super) fn is_node(&self) -> bool {
        self.is_static_node || self.origin != Origin::Direct
    }
}

/// How a session has reached this node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    #[default]
    Direct,
    /// The connection is a pipe from the node with this number in the Raft group. The number is 0 for a [pipe to a shard](super::relay).
    Pipe(u16),
    /// The connection is a pipe that is being closed, although its client stays connected to the follower.
    EndingPipe(Farewell),
}

#[derive(Debug)]
pub(crate) struct Pipe {
    /// This is `None` while unanswered requests wait for a new leader.
    pub(crate) link: Option<Link>,
    /// The time at which the pipe was created, or at which it last lost an open link.
    pub(crate) unlinked_at: Instant,
    /// The client has changed a setting that the leader must learn before the next request.
    pub(crate) has_new_settings: bool,
    /// The state that the leader will hold for this client once it has executed all forwarded requests.
    state: LeaderState,
    unanswered: u64,
    may_block: bool,
    /// The most recent of the unanswered requests, and their bytes.
    kept: VecDeque<Repeatable>,
    kept_bytes: VecDeque<u8>,
}

/// A connection to the leader. An encrypted connection goes to the leader's port for links between nodes, and a plain connection goes to
/// its port for clients.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) conn: ConnId,
    /// The term of the leader.
    pub(crate) term: u64,
    pub(crate) phase: Phase,
    /// The bytes that open the pipe: an authentication token and the preamble (see `Phase::Opening`). They are kept here until the
    /// connection has switched to TLS.
    pub(crate) after_upgrade: Option<Vec<u8>>,
    pub(crate) counter: ReplyCounter,
    /// Whether reading from the leader is paused until the client has accepted the replies that have already arrived.
    pub(crate) is_paused: bool,
}

impl Link {
    pub(super) fn set_paused(&mut self, is_paused: bool, cx: &mut impl Context) {
        match (core::mem::replace(&mut self.is_paused, is_paused), is_paused) {
            (false, true) => cx.pause(self.conn),
            (true, false) => cx.resume(self.conn),
            _ => {}
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The leader has yet to accept the preamble, so no request has been sent. The preamble is the first message on a pipe, and carries the
    /// client's login and settings.
    Opening,
    Open,
    /// The leader has been asked to end the pipe after its last reply.
    Ending,
    /// The client sends no more requests, so the write side is shut down.
    HalfClosed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct LeaderState {
    is_in_multi: bool,
    is_watching: bool,
    is_tracking: bool,
    /// Replies can no longer be matched with requests, so everything is forwarded until the pipe ends.
    is_opaque: bool,
}

#[derive(Clone, Copy, Debug)]
struct Repeatable {
    length: usize,
    /// The leader already held state for the client, such as a transaction or watches, when this request was forwarded.
    follows_state: bool,
    reads_from_end: bool,
}

impl Pipe {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            link: None,
            unlinked_at: now,
            has_new_settings: false,
            state: LeaderState::default(),
            unanswered: 0,
            may_block: false,
            kept: VecDeque::new(),
            kept_bytes: VecDeque::new(),
        }
    }

    pub(crate) fn phase(&self) -> Option<Phase> {
        self.link.as_ref().map(|link| link.phase)
    }

    /// Records a request that is being forwarded.
    pub(crate) fn on_request(&mut self, bytes: &[u8], change: Change) {
        let follows_state = self.has_state();
        let state = &mut self.state;
        match change {
            Change::Blocks | Change::BlocksAtEnd => self.may_block = true,
            // A command that changes a setting is forwarded only within MULTI, and takes effect only if EXEC succeeds. The follower then
            // cannot know the client's settings, so it must forward all further requests.
            Change::Setting | Change::Uncountable => state.is_opaque = true,
            Change::Multi => state.is_in_multi = true,
            Change::EndOfMulti if state.is_in_multi => {
                (state.is_in_multi, state.is_watching) = (false, false)
            }
            Change::Watch | Change::Unwatch if !state.is_in_multi => {
                state.is_watching = change == Change::Watch
            }
            Change::Tracking => state.is_tracking = true,
            Change::None | Change::EndOfMulti | Change::Watch | Change::Unwatch => {}
        }
        self.unanswered += 1;
        if self.state.is_opaque || self.kept_bytes.len() + bytes.len() > KEPT_BYTES_MAX {
            (self.kept, self.kept_bytes) = Default::default();
        } else {
            let reads_from_end = change == Change::BlocksAtEnd;
            self.kept.push_back(Repeatable { length: bytes.len(), follows_state, reads_from_end });
            self.kept_bytes.extend(bytes);
        }
    }

    /// Records complete replies. Returns false if there are more replies than requests.
    pub(crate) fn on_replies(&mut self, count: u64) -> bool {
        if self.state.is_opaque {
            return true;
        }
        let Some(unanswered) = self.unanswered.checked_sub(count) else { return false };
        self.unanswered = unanswered;
        let answered = self.kept.len().saturating_sub(unanswered as usize);
        let bytes: usize = self.kept.drain(..answered).map(|request| request.length).sum();
        self.kept_bytes.drain(..bytes);
        if unanswered == 0 {
            self.may_block = false;
            self.kept.shrink_to(IDLE_CAPACITY_MAX / size_of::<Repeatable>());
            self.kept_bytes.shrink_to(IDLE_CAPACITY_MAX);
        }
        true
    }

    /// Whether the leader has a transaction, watches, subscriptions or tracking for the client.
    pub(crate) fn has_state(&self) -> bool {
        self.state != LeaderState::default()
    }

    pub(crate) fn is_opaque(&self) -> bool {
        self.state.is_opaque
    }

    /// Whether all requests must be forwarded, including those that the follower normally answers itself.
    pub(crate) fn takes_all_requests(&self) -> bool {
        self.state.is_in_multi || self.state.is_opaque
    }

    /// Whether an unanswered request may be a blocking command.
    pub(crate) fn may_block(&self) -> bool {
        self.may_block
    }

    fn is_between_replies(&self) -> bool {
        self.link.as_ref().is_none_or(|link| link.counter.is_between_replies())
    }

    /// Whether the leader may still have to send all or part of a reply. An opaque pipe is always busy, because its replies are not
    /// counted.
    pub(crate) fn is_busy(&self) -> bool {
        self.unanswered > 0 || !self.is_between_replies()
    }

    /// Whether the pipe can end without any effect on the client.
    pub(crate) fn is_unused(&self) -> bool {
        !self.is_busy() && !self.has_state()
    }

    /// Whether the unanswered requests can be sent again. All of them must have been kept, and they must have the same meaning on a new
    /// connection.
    pub(crate) fn can_repeat(&self) -> bool {
        self.kept.len() as u64 == self.unanswered
            && self.kept.front().is_some_and(|first| !first.follows_state)
            && self.is_between_replies()
    }

    /// Handles the `Farewell::Retry` at the start of `bytes`. If the first unanswered request reads from the end of a stream, it is
    /// replaced by the leader's continuation, which has the resolved IDs. Returns false if that continuation has not arrived yet.
    pub(crate) fn adopt_continuation(&mut self, bytes: &[u8]) -> bool {
        let is_complete = self.kept.len() as u64 == self.unanswered;
        let Some(first) = self.kept.front_mut().filter(|first| is_complete && first.reads_from_end) else {
            return true;
        };
        let Some(continuation) = Farewell::continuation(bytes) else { return false };
        if !continuation.is_empty() {
            self.kept_bytes =
                continuation.iter().chain(self.kept_bytes.range(first.length..)).copied().collect();
            (first.length, first.reads_from_end) = (continuation.len(), false);
        }
        true
    }

    pub(crate) fn unanswered_requests(&self) -> Vec<u8> {
        self.kept_bytes.clone().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_repeated_only_as_a_whole() {
        let mut pipe = Pipe::new(Instant::ZERO);
        for (bytes, change) in
            [("a", Change::None), ("b", Change::Multi), ("c", Change::EndOfMulti), ("d", Change::None)]
        {
            pipe.on_request(bytes.as_bytes(), change);
        }
        for expected in [Some("abcd"), Some("bcd"), None, Some("d")] {
            assert_eq!(pipe.can_repeat().then(|| pipe.unanswered_requests()), expected.map(Vec::from));
            assert!(pipe.on_replies(1));
        }
        assert!(pipe.is_unused() && !pipe.on_replies(1));
    }

    #[test]
    fn requests_are_not_repeated_while_one_of_them_was_too_long_to_keep() {
        let mut pipe = Pipe::new(Instant::ZERO);
        pipe.on_request(&vec![0; KEPT_BYTES_MAX + 1], Change::None);
        pipe.on_request(b"short", Change::None);
        assert!(!pipe.can_repeat());
        assert!(pipe.on_replies(1) && pipe.can_repeat());
        assert_eq!(pipe.unanswered_requests(), b"short");
    }
}
