//! The state of a client's connection: its protocol, its user and its outstanding replies.
//!
//! Several independent conditions decide whether a connection is read, paused or closed, such as outstanding replies, a
//! full output buffer, or a close that either side requested. Each has its own field, and [`Session::is_blocked`],
//! [`Session::can_resume`] and [`Session::is_finished`] combine them.

use super::Port;
use crate::arrangement::Arrangement;
use crate::clients::client_info::{ClientInfo, Login};
use crate::clients::exec::ExecState;
use crate::clients::forwarding::Forwarding;
use crate::clients::input::{Held, InputState};
use crate::clients::pace::Pace;
use crate::clients::pipe::{Peer, Pipe};
use crate::clients::relay::Routing;
use crate::clients::subscribers::Subscriptions;
use crate::clients::tracking::{Mode, TrackingState};
use crate::clients::waiting_replies::WaitingReplies;
use crate::stats::fields::labeled;
use dht_data::commands::needs::{Preferences, is_sentinel_topic};
use dht_data::commands::row::Command;
use dht_data::commands::server_command::{Acknowledgements, ClientFilter, ClientKind, ReplyMode};
use dht_data::config::Limits;
use dht_data::keyspace::directory::TopicKind;
use dht_data::keyspace::waiters::{WaitToken, Waiter};
use dht_data::protocol::reply::{ReplyFormat, ReplyTo};
use machine::{ConnId, Context, Instant, ReplyQueue, Ticket};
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
    pub(crate) input: InputState,
    pub(crate) held: Held,
    /// Nothing more is read, and the connection is closed after its last reply.
    pub(crate) is_closing: bool,
    /// The connection stays open until the process exits, so that `redis-cli shutdown` returns only after the last dump, and so
    /// that a replica gets the last write.
    pub(crate) awaits_exit: bool,
    /// On a follower, the requests that have been forwarded to the leader.
    pub(crate) pipe: Option<Box<Pipe>>,
    pub(crate) peer: Peer,
    pub(crate) routing: Routing,
    /// Whether the client has sent READONLY, and whether it has sent SENTINEL or has connected to the Sentinel port.
    pub(crate) preferences: Preferences,
    pub(crate) port: Port,
    /// The arrangement for which the session's core was chosen.
    pub(crate) placed_in: Option<Arrangement>,
    pub(super) login: Login,
    /// The selected database.
    pub(crate) database: u8,
    pub(crate) exec: ExecState,
    pub(super) wait: Option<Wait>,
    /// The client's subscriptions, or `None` if it has none.
    pub(super) subscriptions: Option<Box<Subscriptions>>,
    pub(crate) tracking: TrackingState,
    pub(crate) reply_mode: ReplyMode,
    pub(crate) last_request_at: Instant,
    pub(crate) last_command: Option<&'static Command>,
    pub(crate) totals: Totals,
    /// Boxed, because ordinary requests do not access it.
    pub(crate) info: Box<ClientInfo>,
}

#[derive(Debug)]
enum Protocol {
    Resp { reader: Reader, version: Version },
    FramedText,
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
    Acknowledgements(PendingAcknowledgements),
}

/// The progress of WAIT or WAITAOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingAcknowledgements {
    pub(crate) wanted: Acknowledgements,
    pub(crate) is_durable: bool,
    /// The client's writes are durable once this core's journal batch with this number is durable. The field is then set to `None`.
    pub(crate) batch: Option<u64>,
    /// A log index that includes the client's writes, once it is known, and the number of followers that have reached it.
    pub(crate) index: Option<u64>,
    pub(crate) followers: u64,
    /// The number of the wait on its core.
    pub(crate) number: u64,
    /// Like `index` and `followers`, for the stream of the replicas.
    pub(crate) offset: Option<u64>,
    pub(crate) replicas: u64,
}

impl PendingAcknowledgements {
    pub(crate) fn is_satisfied(&self) -> bool {
        self.wanted.is_satisfied(self.is_durable, self.followers + self.replicas)
    }

    pub(crate) fn write_reply(&self, into: &mut resp::Writer<'_>) {
        self.wanted.write_reply(self.is_durable, self.followers + self.replicas, into);
    }
}

/// The input that has been read from a client since it connected.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) requests: u64,
    bytes: u64,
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
            input: InputState::default(),
            held: Held::default(),
            is_closing: false,
            awaits_exit: false,
            pipe: None,
            peer: Peer::default(),
            routing: Routing { is_cluster_client: port == Port::ClusterClient, ..Routing::default() },
            preferences: Preferences {
                accepts_stale_reads: false,
                is_sentinel_client: port == Port::Sentinel,
            },
            port,
            placed_in: None,
            login: Login::Required,
            database: 0,
            exec: ExecState::default(),
            wait: None,
            subscriptions: None,
            tracking: TrackingState::default(),
            reply_mode: ReplyMode::On,
            last_request_at: info.connected_at,
            last_command: None,
            totals: Totals::default(),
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
            && (self.exec.multi.is_none() & self.subscriptions.is_none() & !self.tracking.has_caching())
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
        let kind = match (self.info.is_replica, self.is_subscriber()) {
            (true, _) => ClientKind::Replica,
            (false, true) => ClientKind::Subscriber,
            (false, false) => ClientKind::Normal,
        };
        filter.kind.is_none_or(|wanted| wanted == kind) && self.info.matches(filter)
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
        self.preferences.accepts_stale_reads = false;
        self.set_version(Version::Two);
        self.reply_mode = ReplyMode::On;
        self.info.name = Box::default();
    }

    /// Starts an event with `input` bytes, including those that the previous event left unread.
    #[inline]
    pub(super) fn begin_reading(&mut self, input: usize, now: Instant) {
        self.input.begin_event(input);
        self.last_request_at = now;
        self.pace.begin_event(input, now);
    }

    /// Ends an event that had `before` bytes of input, of which `unread` remain.
    #[inline]
    pub(super) fn end_reading(&mut self, before: usize, unread: usize) {
        self.input.end_event(before, unread);
        // The client's next request gets a new timeout for waiting for a leader. The exception is a request that is already in the input:
        // it has been waiting too, so the current timeout keeps running.
        if !self.input.has_unread {
            self.held.unserved_since = None;
        }
        self.forwarding.end_reading();
        self.totals.bytes += (before - unread) as u64;
        self.pace.end_event(before - unread);
    }

    pub(crate) fn has_requests_at_shutdown(&self) -> bool {
        !self.input.is_drained() || self.awaits_replies()
    }

    /// Whether an earlier request is still unanswered, so that a request that is read now counts as pipelined.
    #[inline]
    pub(crate) fn is_pipelining(&self) -> bool {
        !self.replies.is_idle()
    }

    /// Whether the client expects a reply that has no reserved place in the reply queue. A push could overtake such a reply.
    pub(crate) fn awaits_unreserved_reply(&self) -> bool {
        self.exec.deferred.is_some()
            || self.wait.as_ref().is_some_and(|wait| {
                wait.awaited == Awaited::Keys && (wait.waiter.is_none() || wait.token.is_taken())
            })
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
            self.port == Port::Sentinel || is_sentinel_topic(name, self.preferences.is_sentinel_client)
        };
        let has_topics = self
            .subscriptions
            .as_ref()
            .is_some_and(|all| !TopicKind::ALL.iter().all(|kind| all[*kind].iter().all(is_local)));
        self.exec.multi.is_some() || !self.exec.watched.is_empty() || has_topics || self.tracking.is_on()
    }

    pub(crate) fn awaits_replies(&self) -> bool {
        self.held.by_transaction
            || !self.replies.is_idle()
            || self.pipe.as_ref().is_some_and(|pipe| pipe.is_busy())
    }

    /// Whether the client may be waiting in a blocking command, here or on the leader.
    pub(super) fn may_wait_long(&self) -> bool {
        self.wait.is_some()
            || self.routing.may_block()
            || (self.held.for_access && self.pipe.as_ref().is_some_and(|pipe| pipe.may_block()))
    }

    /// Whether further input is discarded.
    #[inline]
    pub(super) fn ignores_input(&self, is_shutting_down: bool) -> bool {
        self.is_closing || (is_shutting_down && self.input.is_drained() && !self.info.is_replica)
    }

    /// Leaves the rest of the input for later.
    pub(super) fn pause(&mut self, cx: &mut impl Context) {
        self.input.has_unread = true;
        if !self.input.is_paused {
            self.input.is_paused = true;
            cx.pause(self.conn);
        }
    }

    /// Whether reading must stop, because the next request has to wait or too many replies are outstanding.
    #[inline]
    pub(super) fn is_blocked(&self, limits: &Limits) -> bool {
        self.input.is_paused
            || self.held.is_any()
            || self.replies.len() >= limits.pending_max.min(self.forwarding.window())
            || self.replies.buffered_bytes() >= limits.buffered_max
    }

    /// Whether enough outstanding work has completed for a paused connection to be resumed.
    pub(super) fn can_resume(&self, limits: &Limits) -> bool {
        !self.held.is_any()
            && self.replies.len() <= limits.pending_max.min(self.forwarding.window()) / 2
            && self.replies.buffered_bytes() <= limits.buffered_max / 2
    }

    /// Whether every request that will ever be read has its reply.
    pub(super) fn is_finished(&self, is_shutting_down: bool) -> bool {
        !self.awaits_replies()
            && self.waiting.is_empty()
            && (self.is_closing
                || (self.input.is_read_closed && !self.input.has_unread)
                || (is_shutting_down && self.input.is_drained()))
    }

    /// Returns the memory used by the session, its names, its buffered replies and its queued commands, in bytes.
    pub(super) fn memory(&self) -> usize {
        let info = &self.info;
        let names = info.name.len() + info.library.len() + info.library_version.len();
        let replies = self.replies.buffered_bytes() + self.waiting.bytes();
        size_of::<Self>() + size_of::<ClientInfo>() + names + replies + self.exec.queued_bytes()
    }

    /// Returns the session's line of CLIENT LIST, including the line ending.
    pub(crate) fn describe(&self, now: Instant, core: u16) -> String {
        const USUAL_BYTES_MAX: usize = 512;
        let info = &self.info;
        let text = String::from_utf8_lossy;
        let seconds = |since: Instant| now.since(since).as_secs();
        let last = self.last_command.map_or("NULL", |command| command.name);
        let flags = [
            (self.is_monitor(), 'O'),
            (self.info.is_replica, 'S'),
            (self.is_subscriber(), 'P'),
            (self.exec.multi.is_some(), 'x'),
            (self.is_waiting(), 'b'),
            (self.tracking.is_on(), 't'),
            (self.tracking.get().is_some_and(|tracking| tracking.is_redirect_broken), 'R'),
            (self.tracking.get().is_some_and(|tracking| tracking.mode == Mode::Broadcast), 'B'),
        ];
        let flags: String = flags.iter().filter_map(|(is_set, letter)| is_set.then_some(letter)).collect();
        let flags = if flags.is_empty() { "N" } else { &flags };
        let redirect = self.tracking.redirect_id();
        let resp = match self.version() {
            Version::Two => 2,
            Version::Three => 3,
        };
        let mut line = String::with_capacity(USUAL_BYTES_MAX);
        labeled(&mut line, "id=", info.id);
        labeled(&mut line, " addr=", info.address.to_string());
        labeled(&mut line, " laddr=", info.listener_text());
        labeled(&mut line, " fd=-1 name=", text(&info.name));
        labeled(&mut line, " age=", seconds(info.connected_at));
        labeled(&mut line, " idle=", seconds(self.last_request_at));
        labeled(&mut line, " flags=", flags);
        labeled(&mut line, " db=", self.database);
        labeled(&mut line, " sub=", self.subscription_count(TopicKind::Channel));
        labeled(&mut line, " psub=", self.subscription_count(TopicKind::Pattern));
        labeled(&mut line, " ssub=", self.subscription_count(TopicKind::ShardChannel));
        labeled(&mut line, " multi=", self.exec.multi.as_ref().map_or(-1, |multi| multi.queued.count as i64));
        labeled(&mut line, " watch=", self.exec.watched.len());
        labeled(&mut line, " qbuf=", self.input.unread);
        labeled(&mut line, " qbuf-free=0 argv-mem=0 multi-mem=", self.exec.queued_bytes());
        labeled(&mut line, " obl=", self.replies.buffered_bytes());
        labeled(&mut line, " oll=", self.waiting.pieces());
        labeled(&mut line, " omem=", self.waiting.bytes());
        labeled(&mut line, " tot-mem=", self.memory());
        labeled(&mut line, " events=r cmd=", last);
        labeled(&mut line, " user=", &*info.user.name);
        labeled(&mut line, " redir=", redirect);
        labeled(&mut line, " resp=", resp);
        labeled(&mut line, " lib-name=", text(&info.library));
        labeled(&mut line, " lib-ver=", text(&info.library_version));
        labeled(&mut line, " tot-net-in=", self.totals.bytes);
        labeled(&mut line, " tot-net-out=", self.waiting.sent_bytes);
        labeled(&mut line, " tot-cmds=", self.totals.requests.saturating_sub(self.is_waiting().into()));
        labeled(&mut line, " pipeline=", self.replies.len());
        labeled(&mut line, " core=", core);
        line.push('\n');
        line
    }
}
