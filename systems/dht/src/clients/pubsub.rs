//! Changes the subscriptions of this core's clients, and delivers [events](dht_data::keyspace::events) to them.
//!
//! A message is encoded once for each version of RESP. The runtime gathers everything that a turn writes to a connection into one send.

use super::Clients;
use crate::clients::Port;
use crate::clients::session::Session;
use dht_data::keyspace::directory::{TopicChange, TopicKind};
use dht_data::keyspace::events::Event;
use dht_data::protocol::errors::Result;
use dht_data::protocol::glob_pattern;
use machine::blob::BLOB_MIN;
use machine::{Blob, ConnId, Context, Piece};
use std::sync::Arc;
use wire::resp::{Version, Writer};

/// The maximum number of one client's subscriptions of each kind.
const SUBSCRIPTIONS_MAX: usize = 1 << 20;

/// The subscribers that may receive a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Audience {
    Users,
    /// All subscribers on TLS connections if `is_tls` is set, and otherwise all subscribers on plain connections. This includes Sentinel
    /// clients that have not authenticated.
    Anyone {
        is_tls: bool,
    },
}

impl Audience {
    fn includes(self, session: &Session) -> bool {
        match self {
            Self::Users => !(session.must_authenticate() || session.port == Port::Sentinel),
            Self::Anyone { is_tls } => session.info.is_tls == is_tls,
        }
    }
}

impl Clients {
    /// Subscribes a client to topics (channels or patterns), and confirms each subscription.
    pub(crate) fn subscribe(&mut self, session: &mut Session, kind: TopicKind, names: &[&[u8]]) -> Result {
        if session.subscription_count(kind) + names.len() > SUBSCRIPTIONS_MAX {
            return Err(format!(
                "ERR a client may have at most {SUBSCRIPTIONS_MAX} subscriptions of each kind"
            )
            .into());
        }
        for name in names {
            self.add_subscription(session, kind, name);
            self.confirm(session, kind, "subscribe", Some(name));
        }
        Ok(())
    }

    /// Subscribes a client to a topic without a confirmation. Returns false if it had subscribed already.
    pub(crate) fn add_subscription(&mut self, session: &mut Session, kind: TopicKind, name: &[u8]) -> bool {
        let name: Arc<[u8]> = name.into();
        let is_new = session.subscriptions.get_or_insert_default()[kind].insert(name.clone());
        if is_new {
            self.sessions.subscribers.add(session.conn, kind, name);
        }
        is_new
    }

    /// Ends subscriptions, and confirms each of them. If `names` is empty, all subscriptions of this kind end.
    pub(crate) fn unsubscribe(&mut self, session: &mut Session, kind: TopicKind, names: &[&[u8]]) {
        let names: Vec<Arc<[u8]>> = match (names, &session.subscriptions) {
            ([], Some(subscriptions)) => subscriptions[kind].iter().cloned().collect(),
            _ => names.iter().map(|name| Arc::from(*name)).collect(),
        };
        if names.is_empty() {
            self.confirm(session, kind, "unsubscribe", None);
        }
        for name in names {
            if let Some(name) = session.subscriptions.as_mut().and_then(|all| all[kind].take(&name)) {
                self.sessions.subscribers.remove(session.conn, kind, name);
            }
            self.confirm(session, kind, "unsubscribe", Some(&name));
        }
        session.subscriptions.take_if(|all| TopicKind::ALL.iter().all(|kind| all[*kind].is_empty()));
    }

    /// Unsubscribes the cluster clients from the shard channels that have moved to another owner, according to `has_left`. When such a
    /// client receives the `sunsubscribe` confirmation, it subscribes again at the new owner.
    pub(crate) fn end_shard_subscriptions(
        &mut self,
        has_left: impl Fn(&[u8]) -> bool,
        cx: &mut impl Context,
    ) {
        let channels = self.sessions.subscribers.topics[TopicKind::ShardChannel].iter();
        let ended: Vec<_> = channels
            .filter(|(name, _)| has_left(name))
            .flat_map(|(name, conns)| conns.iter().map(|conn| (name.clone(), *conn)))
            .collect();
        for (name, conn) in ended {
            let Some(mut session) = self.sessions.take(conn) else { continue };
            if session.routing.is_cluster_client {
                self.unsubscribe(&mut session, TopicKind::ShardChannel, &[&name]);
            }
            self.release(session, cx);
        }
    }

    /// Ends all subscriptions of a client without confirmations.
    pub(crate) fn end_subscriptions(&mut self, session: &mut Session) {
        self.sessions.end_subscriptions(session);
    }

    /// Returns the oldest change of subscriptions that has yet to be recorded in `keyspace::directory`, which counts the subscribers on all
    /// cores.
    #[inline]
    pub(crate) fn take_topic_change(&mut self) -> Option<TopicChange> {
        self.sessions.subscribers.changes.pop_front()
    }

    /// Sends the confirmation of a subscription change. Like every RESP push message, it is sent even after CLIENT REPLY OFF.
    fn confirm(&mut self, session: &mut Session, kind: TopicKind, action: &str, name: Option<&[u8]>) {
        let count = |kind| session.subscription_count(kind);
        let (prefix, count) = match kind {
            TopicKind::ShardChannel => ("s", count(kind)),
            TopicKind::Pattern => ("p", count(kind) + count(TopicKind::Channel)),
            _ => ("", count(kind) + count(TopicKind::Pattern)),
        };
        let start = self.writer.buffer.end();
        let mut writer = Writer::new(&mut self.writer.buffer.bytes, session.version());
        writer.push(3);
        writer.bulk([prefix, action].concat().as_bytes());
        match name {
            Some(name) => writer.bulk(name),
            None => writer.null(),
        }
        writer.integer(count as i64);
        self.writer.keep_order(session, start);
    }

    /// Sends an event to its receivers on this core. Returns the number of receivers that were closed because they had too many unread
    /// messages.
    ///
    /// The caller must first put back any session that it has taken out of `Sessions`.
    pub(crate) fn deliver_event(&mut self, event: &Event, cx: &mut impl Context) -> usize {
        match event {
            Event::Outbound(_) => unreachable!("the broadcaster receives these events"),
            Event::Command(line) => {
                self.fan_out(TopicKind::Monitor, b"", Audience::Users, |_| line.clone(), cx)
            }
            Event::Message { kind: kind @ TopicKind::ShardChannel, channel, message } => self.fan_out(
                *kind,
                channel,
                Audience::Users,
                |version| encode(&[b"smessage", channel, message], version),
                cx,
            ),
            Event::Message { channel, message, .. } => {
                self.deliver_message(channel, message, Audience::Users, cx)
            }
        }
    }

    /// Like [`deliver_event`](Self::deliver_event), for a Sentinel event. `is_tls` selects either the TLS subscribers or the plain
    /// subscribers.
    pub(crate) fn announce(
        &mut self,
        channel: &str,
        message: &str,
        is_tls: bool,
        cx: &mut impl Context,
    ) -> usize {
        self.deliver_message(channel.as_bytes(), message.as_bytes(), Audience::Anyone { is_tls }, cx)
    }

    fn deliver_message(
        &mut self,
        channel: &[u8],
        message: &[u8],
        audience: Audience,
        cx: &mut impl Context,
    ) -> usize {
        let plain = |version| encode(&[b"message", channel, message], version);
        let mut closed = self.fan_out(TopicKind::Channel, channel, audience, plain, cx);
        let patterns = self.sessions.subscribers.topics[TopicKind::Pattern].keys();
        let matching: Vec<_> =
            patterns.filter(|pattern| glob_pattern::matches(pattern, channel)).cloned().collect();
        for pattern in matching {
            let encode = |version| encode(&[b"pmessage", &pattern, channel, message], version);
            closed += self.fan_out(TopicKind::Pattern, &pattern, audience, encode, cx);
        }
        closed
    }

    /// Sends a push to all subscribers of a topic. Returns the number of subscribers that were closed.
    fn fan_out(
        &mut self,
        kind: TopicKind,
        name: &[u8],
        audience: Audience,
        encode: impl Fn(Version) -> Vec<u8>,
        cx: &mut impl Context,
    ) -> usize {
        let mut encoded: [Option<Blob>; 2] = [None, None];
        let mut backlogged = Vec::new();
        self.sessions.visit_subscribers(kind, name, |session| {
            if session.is_closing || !audience.includes(session) {
                return;
            }
            let version = session.version();
            let push =
                encoded[usize::from(version == Version::Three)].get_or_insert_with(|| encode(version).into());
            if session.has_sent_all_replies() && cx.writable_bytes(session.conn) > 0 {
                session.waiting.sent_bytes += push.len() as u64;
                cx.write_piece(session.conn, shared(push));
            } else {
                backlogged.push((session.conn, push.clone()));
            }
        });
        backlogged.into_iter().map(|(conn, push)| usize::from(!self.push_to(conn, shared(&push), cx))).sum()
    }

    /// Appends an encoded push after a client's outstanding replies. Returns false if the client was closed instead, because it has reached
    /// its limit of unread bytes.
    pub(crate) fn push_to(&mut self, conn: ConnId, push: Piece<'_>, cx: &mut impl Context) -> bool {
        let Some(mut session) = self.sessions.take(conn) else { return true };
        if self.has_room_for_push(&session) {
            self.reply_raw(&mut session, push);
            self.release(session, cx);
            return true;
        }
        if let Some(warn) = self.warn {
            warn(&format!(
                "closed the subscriber {}: its unread messages have reached the limit client-output-buffer-limit or maxmemory-clients",
                session.info.address
            ));
        }
        cx.abort(conn);
        self.sessions.remove(session);
        false
    }
}

fn encode(words: &[&[u8]], version: Version) -> Vec<u8> {
    /// An upper bound on the bytes that RESP adds to each word.
    const FRAMING_BYTES: usize = 20;
    let mut bytes = Vec::with_capacity(words.iter().map(|word| word.len() + FRAMING_BYTES).sum());
    let mut writer = Writer::new(&mut bytes, version);
    writer.push(words.len());
    words.iter().for_each(|word| writer.bulk(word));
    bytes
}

/// Returns a push in the form in which it is sent to each receiver. A long push is shared by all receivers, and a short push is copied,
/// because copying a few bytes is cheaper than sharing them.
fn shared(push: &Blob) -> Piece<'_> {
    if push.len() < BLOB_MIN { Piece::Bytes(push) } else { Piece::Blob(push.clone()) }
}
