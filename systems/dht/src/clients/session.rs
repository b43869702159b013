//! The state of a client's connection: its protocol, its user and its outstanding replies.
//!
//! Several independent conditions decide whether a connection is read, paused or closed, such as outstanding replies, a
//! full output buffer, or a close that either side requested. Each has its own field, and [`Session::is_blocked`],
//! [`Session::can_resume`] and [`Session::is_finished`] combine them.

use super::Port;
use crate::arrangement::Arrangement;
use crate::clients::client_info::{ClientInfo, Login};
use crate::clients::forwarding::Forwarding;
use crate::clients::pace::Pace;
use crate::clients::pipe::{Origin, Pipe};
use crate::clients::relay::Routing;
use crate::clients::subscribers::Subscriptions;
use crate::clients::tracking::{Mode, Tracking};
use crate::clients::waiting_replies::WaitingReplies;
use crate::execution::transaction::{Queued, WatchedKeys};
use dht_data::commands::needs::is_sentinel_topic;
use dht_data::commands::request::RequestTracking;
use dht_data::commands::row::Command;
use dht_data::commands::server_command::{Acknowledgements, ClientFilter, ReplyMode, SyncOptions};
use dht_data::config::Limits;
use dht_data::keyspace::directory::TopicKind;
use dht_data::keyspace::waiters::{WaitToken, Waiter};
use dht_data::protocol::buffer::{Buffer, Mark};
use dht_data::protocol::errors::Error;
use dht_data::protocol::reply::{ReplyFormat, ReplyTo};
use machine::{ConnId, Context, CoreId, Instant, ReplyQueue, Ticket};
use std::sync::Arc;
use wire::resp::{self, Reader, Version};

/// One connection.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) conn: ConnId,
    protocol: Protocol,
    /// Keeps replies in the order of their requests.
    pub(super) replies: ReplyQueue,
    /// Replies that did not fit into the connection's output buffer.
    pub(super) waiting: WaitingReplies,
    /// Replies that are ready to send, but are held back so that they go out together with the replies to forwarded requests.
    pub(super) withheld: Vec<u8>,
    pub(crate) forwarding: Forwarding,
    pub(super) pace: Pace,
    /// Reading is paused because too much is outstanding.
    pub(super) is_paused: bool,
    /// The input may contain complete requests that were not read because the session was blocked. The runtime delivers them again when the
    /// connection is resumed, even if the client has shut down its write side.
    pub(super) has_unread: bool,
    /// During an event, the size of its input in bytes. Between events, the number of bytes that the previous event left unread.
    unread: usize,
    /// Bytes that are still to be read after the shutdown has begun.
    unread_at_shutdown: usize,
    /// The client will send nothing more.
    pub(crate) is_read_closed: bool,
    /// The client has reset the connection. More of its input may still be delivered.
    pub(super) is_reset: bool,
    /// Nothing more is read, and the connection is closed after its last reply.
    pub(crate) is_closing: bool,
    /// One of the client's transactions or blocking commands is running. No request is read, because it could overtake the running one.
    pub(crate) is_in_transaction: bool,
    /// No request is read until all outstanding replies have arrived. This is set after a request such as SAVE or CONFIG SET, which the
    /// client's next request must not overtake.
    pub(crate) is_at_barrier: bool,
    /// The next request waits until this node may serve it, or until it can be forwarded to the leader.
    pub(crate) awaits_access: bool,
    /// The time at which the client's requests began to wait for a leader or a lease.
    pub(crate) unserved_since: Option<Instant>,
    /// On a follower, the requests that have been forwarded to the leader.
    pub(crate) pipe: Option<Box<Pipe>>,
    pub(crate) origin: Origin,
    pub(crate) routing: Routing,
    pub(crate) is_encrypted_pipe: bool,
    /// The client has sent READONLY.
    pub(crate) accepts_stale_reads: bool,
    /// The client has sent SENTINEL, or has connected to the Sentinel port.
    pub(crate) is_sentinel_client: bool,
    /// The client is another node. Its requests are for this node's keys and are never forwarded.
    pub(crate) is_node: bool,
    pub(crate) port: Port,
    /// The arrangement for which the session's core was chosen.
    pub(crate) placed_in: Option<Arrangement>,
    pub(super) login: Login,
    /// The selected database.
    pub(crate) database: u8,
    pub(crate) multi: Option<Box<Multi>>,
    pub(crate) deferred: Option<Box<Deferred>>,
    pub(crate) watched: WatchedKeys,
    pub(super) wait: Option<Wait>,
    /// The client's subscriptions, or `None` if it has none.
    pub(super) subscriptions: Option<Box<Subscriptions>>,
    /// The client's tracking state, or `None` if CLIENT TRACKING is off.
    pub(crate) tracking: Option<Box<Tracking>>,
    /// CLIENT CACHING applies to the next command or transaction.
    pub(crate) has_caching: bool,
    /// The tracking state that accompanies each request to the executing core. It is derived from the two fields above by
    /// [`set_caching`](Self::set_caching).
    pub(crate) request_tracking: RequestTracking,
    pub(crate) reply_mode: ReplyMode,
    pub(crate) sync_options: SyncOptions,
    pub(crate) last_request_at: Instant,
    pub(crate) last_command: Option<&'static Command>,
    /// Boxed, because ordinary requests do not access it.
    pub(crate) info: Box<ClientInfo>,
}

#[derive(Debug)]
enum Protocol {
    Resp { reader: Reader, version: Version },
    FramedText,
}

/// The commands that a client has queued since MULTI.
#[derive(Debug, Default)]
pub(crate) struct Multi {
    pub(crate) queued: Queued,
    /// The database that the next queued command uses.
    pub(crate) database: u8,
    /// The queued commands that concern the connection or the server. They do not access keys.
    pub(crate) deferred: Buffer,
    /// At least one queued command uses a key that this core does not own, or is not a plain command on keys.
    pub(crate) needs_transaction: bool,
    /// The epoch of the arrangement at the time of MULTI. `needs_transaction` is valid only in that epoch.
    pub(crate) epoch: u32,
    /// A CLIENT command that may turn tracking on has been queued. EXEC executes that command only after the commands on keys, which would
    /// be too late to track their reads. So every read that is queued after the CLIENT command is tracked as a precaution.
    pub(crate) tracks_all_reads: bool,
    /// A command was refused, so EXEC will fail.
    pub(crate) has_failed: bool,
    /// The error reply for EXEC. It is set if another node has forwarded this transaction and one of the commands was refused. The error
    /// includes the reason for the first refusal, because the forwarding node gives the client only EXEC's reply.
    pub(crate) forwarded_abort: Option<Error>,
}

/// A blocking command that has no reply yet.
#[derive(Debug)]
pub(super) struct Wait {
    pub(super) awaited: Awaited,
    pub(super) token: WaitToken,
    /// The command's entry in the wait queues of its keys. It is `None` until the command's first attempt has blocked.
    pub(super) waiter: Option<Arc<Waiter>>,
    pub(super) deadline: Option<Instant>,
    /// Whether this core has cancelled the wait because the client has gone. It does so by taking `token`, the exclusive right to end the
    /// wait.
    pub(super) is_cancelled: bool,
}

impl Wait {
    /// Whether the command is actually waiting. For a command that waits for keys, this is false until its first attempt has blocked.
    pub(super) fn has_blocked(&self) -> bool {
        self.waiter.is_some() || self.awaited != Awaited::Keys
    }
}

/// The event that ends a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    Keys,
    EndOfPause,
    /// WAIT or WAITAOF.
    Acknowledgements {
        wanted: Acknowledgements,
        is_durable: bool,
        /// The client's writes are durable once this core's journal batch with this number is durable. The field is then set to `None`.
        batch: Option<u64>,
    },
    /// WAIT or WAITAOF on the leader of a replicated cluster.
    Followers {
        wanted: Acknowledgements,
        /// A log index that includes the client's writes. It is known once this core has received the next `Progress` message.
        index: Option<u64>,
        /// The number of followers that have reached the index.
        count: u64,
    },
}

/// The commands of a running EXEC that concern the connection or the server.
#[derive(Debug, Default)]
pub(crate) struct Deferred {
    pub(crate) requests: Buffer,
    /// The start of the next request.
    pub(crate) position: Mark,
}

impl Session {
    pub(super) fn new(conn: ConnId, info: ClientInfo, port: Port, limits: &Limits) -> Self {
        let (bulk_max, request_max) = (limits.value_max, limits.request_max);
        let reader = || Reader::new(resp::Limits { bulk_max, request_max, ..resp::Limits::default() });
        let protocol = match port {
            Port::Resp | Port::Core(_) | Port::ClusterClient | Port::Sentinel => {
                Protocol::Resp { reader: reader(), version: Version::Two }
            }
            Port::FramedText => Protocol::FramedText,
        };
        Self {
            conn,
            protocol,
            replies: ReplyQueue::new(),
            waiting: WaitingReplies::default(),
            withheld: Vec::new(),
            forwarding: Forwarding::default(),
            pace: Pace::default(),
            is_paused: false,
            has_unread: false,
            unread: 0,
            unread_at_shutdown: 0,
            is_read_closed: false,
            is_reset: false,
            is_closing: false,
            is_in_transaction: false,
            is_at_barrier: false,
            awaits_access: false,
            unserved_since: None,
            pipe: None,
            origin: Origin::Direct,
            routing: Routing { is_cluster_client: port == Port::ClusterClient, ..Routing::default() },
            is_encrypted_pipe: false,
            accepts_stale_reads: false,
            is_sentinel_client: port == Port::Sentinel,
            is_node: false,
            port,
            placed_in: None,
            login: Login::Required,
            database: 0,
            multi: None,
            deferred: None,
            watched: WatchedKeys::new(),
            wait: None,
            subscriptions: None,
            tracking: None,
            has_caching: false,
            request_tracking: RequestTracking::default(),
            reply_mode: ReplyMode::On,
            sync_options: SyncOptions::default(),
            last_request_at: info.connected_at,
            last_command: None,
            info: Box::new(info),
        }
    }

    /// Returns the RESP reader, or `None` for framed text.
    #[inline]
    pub(crate) fn resp_reader(&mut self) -> Option<&mut Reader> {
        match &mut self.protocol {
            Protocol::Resp { reader, .. } => Some(reader),
            Protocol::FramedText => None,
        }
    }

    #[inline]
    pub(crate) fn is_framed(&self) -> bool {
        matches!(self.protocol, Protocol::FramedText)
    }

    /// Changes the protocol of a pipe whose client uses framed text.
    pub(crate) fn use_framed_text(&mut self) {
        self.protocol = Protocol::FramedText;
    }

    /// Returns the RESP limits if short requests may be parsed ahead of their execution. Returns `None` if the client has yet to
    /// authenticate, or if a request has been read only in part.
    #[inline]
    pub(crate) fn short_request_limits(&self) -> Option<resp::Limits> {
        let Protocol::Resp { reader, .. } = &self.protocol else { return None };
        (reader.is_at_start() && !self.must_authenticate()).then(|| reader.limits())
    }

    /// Whether requests run normally: the client has full access, is not in MULTI, has no subscription, and has replies turned on.
    #[inline]
    pub(crate) fn is_ordinary(&self) -> bool {
        ((self.login == Login::Unrestricted) & !self.routing.needs_placement & (self.port != Port::Sentinel))
            && (self.multi.is_none() & self.subscriptions.is_none() & !self.has_caching)
            && self.reply_mode == ReplyMode::On
    }

    /// Whether the client is a subscriber or a monitor.
    pub(crate) fn is_subscribed(&self) -> bool {
        self.subscriptions.is_some()
    }

    pub(super) fn subscription_count(&self, kind: TopicKind) -> usize {
        self.subscriptions.as_ref().map_or(0, |subscriptions| subscriptions[kind].len())
    }

    /// Returns the number of the client's channels and patterns.
    pub(crate) fn topic_count(&self) -> usize {
        self.subscription_count(TopicKind::Channel) + self.subscription_count(TopicKind::Pattern)
    }

    /// Whether the client has subscribed to a channel or a pattern.
    pub(crate) fn is_subscriber(&self) -> bool {
        [TopicKind::Channel, TopicKind::Pattern, TopicKind::ShardChannel]
            .iter()
            .any(|kind| self.subscription_count(*kind) > 0)
    }

    /// Whether the client is a subscriber that uses RESP2. RESP2 cannot distinguish a message from a reply, so such a client may use only a
    /// few commands.
    pub(crate) fn is_in_subscriber_mode(&self) -> bool {
        self.version() == Version::Two && self.is_subscriber()
    }

    pub(crate) fn is_monitor(&self) -> bool {
        self.subscription_count(TopicKind::Monitor) > 0
    }

    /// Whether all replies have been passed to the runtime, so that a push can be written directly.
    #[inline]
    pub(super) fn has_sent_all_replies(&self) -> bool {
        self.replies.is_idle() && self.waiting.is_empty() && self.withheld.is_empty()
    }

    /// Whether a filter of CLIENT LIST or CLIENT KILL selects this client.
    pub(crate) fn matches(&self, filter: &ClientFilter) -> bool {
        filter.is_subscriber.is_none_or(|wanted| wanted == self.is_subscriber()) && self.info.matches(filter)
    }

    /// The version of RESP; 2 for framed text.
    #[inline]
    pub(crate) fn version(&self) -> Version {
        match self.protocol {
            Protocol::Resp { version, .. } => version,
            Protocol::FramedText => Version::Two,
        }
    }

    pub(crate) fn set_version(&mut self, wanted: Version) {
        if let Protocol::Resp { version, .. } = &mut self.protocol {
            *version = wanted;
        }
    }

    /// How a reply to the current request is written.
    #[inline]
    pub(crate) fn format(&self) -> ReplyFormat {
        match (&self.protocol, self.reply_mode) {
            (Protocol::FramedText, _) => ReplyFormat::Framed,
            (_, ReplyMode::Off | ReplyMode::Skip) => ReplyFormat::Silent,
            (Protocol::Resp { version: Version::Two, .. }, _) => ReplyFormat::Resp2,
            (Protocol::Resp { version: Version::Three, .. }, _) => ReplyFormat::Resp3,
        }
    }

    /// Applies CLIENT REPLY SKIP, which affects the request that follows it.
    #[inline]
    pub(crate) fn begin_request(&mut self) {
        if self.reply_mode == ReplyMode::SkipNext {
            self.reply_mode = ReplyMode::Skip;
        }
    }

    #[inline]
    pub(crate) fn end_request(&mut self) {
        if self.reply_mode == ReplyMode::Skip {
            self.reply_mode = ReplyMode::On;
        }
    }

    /// Returns the reply address of the current request, without reserving a place in the reply queue.
    #[inline]
    pub(crate) fn reply_to(&self) -> ReplyTo {
        ReplyTo { conn: self.conn, ticket: Ticket(u64::MAX), format: self.format() }
    }

    /// Reserves the place of a reply that comes later.
    #[inline]
    pub(crate) fn reserve_reply(&mut self) -> ReplyTo {
        self.reserve_reply_as(self.format())
    }

    #[inline]
    pub(crate) fn reserve_reply_as(&mut self, format: ReplyFormat) -> ReplyTo {
        ReplyTo { conn: self.conn, ticket: self.replies.reserve(), format }
    }

    pub(crate) fn require_authentication(&mut self, is_required: bool) {
        self.login = if is_required { Login::Required } else { Login::of(&self.info.user) };
        if let Protocol::Resp { reader, .. } = &mut self.protocol {
            reader.set_limits(resp::Limits { stranger: is_required, ..reader.limits() });
        }
    }

    /// Executes RESET, which restores the state of a new connection. The caller resets the user.
    pub(crate) fn reset(&mut self) {
        self.database = 0;
        self.accepts_stale_reads = false;
        self.set_version(Version::Two);
        self.reply_mode = ReplyMode::On;
        self.info.name = Box::default();
    }

    /// Starts an event with `input` bytes, including those that the previous event left unread.
    #[inline]
    pub(super) fn begin_reading(&mut self, input: usize, now: Instant) {
        (self.unread, self.has_unread) = (input, false);
        self.last_request_at = now;
        self.pace.begin_event(input, now);
    }

    /// Ends an event that had `before` bytes of input, of which `unread` remain.
    #[inline]
    pub(super) fn end_reading(&mut self, before: usize, unread: usize) {
        self.unread = unread;
        // The client's next request gets a new timeout for waiting for a leader. The exception is a request that is already in the input:
        // it has been waiting too, so the current timeout keeps running.
        if !self.has_unread {
            self.unserved_since = None;
        }
        self.forwarding.end_reading();
        self.pace.end_event(before - unread);
        // Unless the session was blocked, the remaining bytes are an incomplete request, for which a shutdown does not wait.
        let left = self.unread_at_shutdown.saturating_sub(before - unread);
        self.unread_at_shutdown = if self.has_unread { left } else { 0 };
    }

    /// Records how much input was left unread because the session was blocked, so that this input is still read during the shutdown. Later
    /// input is read only if it arrives together with the last of those bytes.
    pub(super) fn begin_shutdown(&mut self) {
        self.unread_at_shutdown = if self.has_unread { self.unread } else { 0 };
    }

    pub(super) fn has_requests_at_shutdown(&self) -> bool {
        self.unread_at_shutdown > 0 || self.awaits_replies()
    }

    /// Whether an earlier request is still unanswered, so that a request that is read now counts as pipelined.
    #[inline]
    pub(crate) fn is_pipelining(&self) -> bool {
        !self.replies.is_idle()
    }

    /// Begins or ends the effect of CLIENT CACHING. It must also be called after `tracking` has changed. `home` is this core.
    pub(crate) fn set_caching(&mut self, home: CoreId, has_caching: bool) {
        self.has_caching = has_caching;
        self.request_tracking = self
            .tracking
            .as_ref()
            .map(|tracking| tracking.for_requests(home, has_caching))
            .unwrap_or_default();
    }

    /// Whether the client expects a reply that has no reserved place in the reply queue. A push could overtake such a reply.
    pub(crate) fn awaits_unreserved_reply(&self) -> bool {
        self.deferred.is_some()
            || self.wait.as_ref().is_some_and(|wait| {
                wait.awaited == Awaited::Keys && (wait.waiter.is_none() || wait.token.is_taken())
            })
    }

    /// Whether the client has closed the connection or its write side, so that none of its commands may stay blocked.
    pub(crate) fn has_left(&self) -> bool {
        self.is_read_closed || self.is_reset
    }

    /// Whether the client's command has blocked.
    pub(crate) fn is_waiting(&self) -> bool {
        self.wait.as_ref().is_some_and(Wait::has_blocked)
    }

    pub(super) fn awaited(&self) -> Option<Awaited> {
        self.wait.as_ref().map(|wait| wait.awaited)
    }

    /// Whether the session has state that is valid only while this node is the leader.
    pub(crate) fn depends_on_leader(&self) -> bool {
        let is_local = |name: &Arc<[u8]>| {
            self.port == Port::Sentinel || is_sentinel_topic(name, self.is_sentinel_client)
        };
        let has_topics = self
            .subscriptions
            .as_ref()
            .is_some_and(|all| !TopicKind::ALL.iter().all(|kind| all[*kind].iter().all(is_local)));
        self.multi.is_some() || !self.watched.is_empty() || has_topics || self.tracking.is_some()
    }

    pub(crate) fn awaits_replies(&self) -> bool {
        self.is_in_transaction
            || !self.replies.is_idle()
            || self.pipe.as_ref().is_some_and(|pipe| pipe.is_busy())
    }

    /// Whether the client may be waiting in a blocking command, here or on the leader.
    pub(super) fn may_wait_long(&self) -> bool {
        self.wait.is_some()
            || self.routing.may_block()
            || (self.awaits_access && self.pipe.as_ref().is_some_and(|pipe| pipe.may_block()))
    }

    /// Whether further input is discarded.
    #[inline]
    pub(super) fn ignores_input(&self, is_shutting_down: bool) -> bool {
        self.is_closing || (is_shutting_down && self.unread_at_shutdown == 0)
    }

    /// Leaves the rest of the input for later.
    pub(super) fn pause(&mut self, cx: &mut impl Context) {
        self.has_unread = true;
        if !self.is_paused {
            self.is_paused = true;
            cx.pause(self.conn);
        }
    }

    /// Whether reading must stop, because the next request has to wait or too many replies are outstanding.
    #[inline]
    pub(super) fn is_blocked(&self, limits: &Limits) -> bool {
        self.is_paused
            || self.is_in_transaction
            || self.is_at_barrier
            || self.awaits_access
            || self.replies.len() >= limits.pending_max.min(self.forwarding.window())
            || self.replies.buffered_bytes() >= limits.buffered_max
    }

    /// Whether enough outstanding work has completed for a paused connection to be resumed.
    pub(super) fn can_resume(&self, limits: &Limits) -> bool {
        !self.is_in_transaction
            && !self.is_at_barrier
            && !self.awaits_access
            && self.replies.len() <= limits.pending_max.min(self.forwarding.window()) / 2
            && self.replies.buffered_bytes() <= limits.buffered_max / 2
    }

    /// Whether every request that will ever be read has its reply.
    pub(super) fn is_finished(&self, is_shutting_down: bool) -> bool {
        !self.awaits_replies()
            && self.waiting.is_empty()
            && (self.is_closing
                || (self.is_read_closed && !self.has_unread)
                || (is_shutting_down && self.unread_at_shutdown == 0))
    }

    /// Returns the memory used by the session, its names, its buffered replies and its queued commands, in bytes.
    pub(super) fn memory(&self) -> usize {
        let info = &self.info;
        let names = info.name.len() + info.library.len() + info.library_version.len();
        let replies = self.replies.buffered_bytes() + self.waiting.bytes();
        size_of::<Self>() + size_of::<ClientInfo>() + names + replies + self.queued_bytes()
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.multi.as_ref().map_or(0, |multi| multi.queued.requests.len() + multi.deferred.len())
    }

    /// Returns the session's line of CLIENT LIST, including the line ending.
    pub(crate) fn describe(&self, now: Instant, core: u16) -> String {
        let info = &self.info;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let seconds = |since: Instant| now.since(since).as_secs();
        let last = self.last_command.map_or("NULL", |command| command.name);
        let flags = [
            (self.is_monitor(), 'O'),
            (self.is_subscriber(), 'P'),
            (self.multi.is_some(), 'x'),
            (self.is_waiting(), 'b'),
            (self.tracking.is_some(), 't'),
            (self.tracking.as_ref().is_some_and(|tracking| tracking.is_redirect_broken), 'R'),
            (self.tracking.as_ref().is_some_and(|tracking| tracking.mode == Mode::Broadcast), 'B'),
        ];
        let flags: String = flags.iter().filter_map(|(is_set, letter)| is_set.then_some(letter)).collect();
        let flags = if flags.is_empty() { "N" } else { &flags };
        let redirect = Tracking::redirect_id(self.tracking.as_deref());
        let resp = match self.version() {
            Version::Two => 2,
            Version::Three => 3,
        };
        format!(
            "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={flags} db={} sub={} psub={} ssub={} multi={} watch={} \
             qbuf={} qbuf-free=0 argv-mem=0 multi-mem={} obl={} oll={} omem={} tot-mem={} events=r cmd={last} user={} \
             redir={redirect} resp={resp} lib-name={} lib-ver={} pipeline={} core={core}\n",
            info.id,
            info.address,
            info.listener.map_or_else(String::new, |at| at.to_string()),
            text(&info.name),
            seconds(info.connected_at),
            seconds(self.last_request_at),
            self.database,
            self.subscription_count(TopicKind::Channel),
            self.subscription_count(TopicKind::Pattern),
            self.subscription_count(TopicKind::ShardChannel),
            self.multi.as_ref().map_or(-1, |multi| multi.queued.count as i64),
            self.watched.len(),
            self.unread,
            self.queued_bytes(),
            self.replies.buffered_bytes(),
            self.waiting.pieces(),
            self.waiting.bytes(),
            self.memory(),
            info.user.name,
            text(&info.library),
            text(&info.library_version),
            self.replies.len(),
        )
    }
}
