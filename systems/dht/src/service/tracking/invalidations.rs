//! Delivers the invalidation messages of CLIENT TRACKING to this core's clients, or to the targets that those clients chose with REDIRECT.
//!
//! An invalidation must not overtake the reply to the read that it invalidates, so it is written after all outstanding replies. Most
//! outstanding replies have a reserved place in the client's output, which keeps that order. The reply to a blocking command, or to an EXEC
//! with server commands, has no reserved place. While a client waits for such a reply, its invalidations are postponed.

use super::Trackers;
use crate::clients::session::Session;
use crate::clients::tracking::{Mode, Tracking};
use crate::execution::outbox::{InvalidKeys, TrackingMessage};
use crate::message::DhtContext;
use dht_data::keyspace::invalidations::{Invalidation, Tracker};
use machine::{ConnId, CoreId, Piece};
use std::collections::BTreeMap;
use wire::resp::{Version, Writer};

#[derive(Debug)]
pub(super) enum Push {
    Own(InvalidKeys),
    /// An invalidation that another client has redirected to the recipient.
    Redirected(InvalidKeys),
    /// The recipient's redirection target, which had this client ID, has disconnected.
    BrokenRedirect(u64),
}

impl Trackers<'_> {
    pub(crate) fn on_message(&mut self, from: CoreId, message: TrackingMessage, cx: &mut impl DhtContext) {
        match message {
            TrackingMessage::Invalidate(invalidations) => self.on_invalidations(invalidations, cx),
            TrackingMessage::Prefix { prefix, is_registered } => {
                self.engine.notifications().set_broadcast_prefix(&prefix, from, is_registered)
            }
            TrackingMessage::Redirected { source, target, keys } => match self.clients.get(target) {
                Some(_) => self.push(target, Push::Redirected(keys), cx),
                None => {
                    self.engine.outbox.send_tracking(from, TrackingMessage::RedirectFailed { source, target })
                }
            },
            TrackingMessage::RedirectFailed { source, target } => {
                let Some(mut session) = self.clients.take(source) else { return };
                let broken = session.tracking.break_redirect(from, target).map(Push::BrokenRedirect);
                self.clients.release(session, cx);
                broken.into_iter().for_each(|push| self.push(source, push, cx));
            }
        }
    }

    fn on_invalidations(&mut self, invalidations: Vec<Invalidation>, cx: &mut impl DhtContext) {
        // Maps each changed key to the client that changed it. NOLOOP hides a change from that client. If several clients have changed the
        // key, the value is `None`, and all clients are notified.
        let mut changed: BTreeMap<Box<[u8]>, Option<Tracker>> = BTreeMap::new();
        for invalidation in invalidations {
            match invalidation {
                Invalidation::Read { conn, key } => {
                    if self.tracking_of(conn).is_none_or(|tracking| tracking.mode != Mode::Broadcast) {
                        self.invalidate(conn, Some([key].into()), cx);
                    }
                }
                Invalidation::Broadcast { key, writer } => {
                    changed.entry(key).or_insert(writer).take_if(|first| Some(*first) != writer);
                }
                Invalidation::All => {
                    let tracks =
                        |session: &Session| session.tracking.is_on() || session.exec.deferred.is_some();
                    for conn in self.clients.find(tracks) {
                        self.invalidate(conn, None, cx);
                    }
                }
            }
        }
        self.broadcast(&changed, cx);
    }

    /// Groups the changed keys by registered prefix, and sends one message per prefix to each client that has registered it.
    fn broadcast(&mut self, changed: &BTreeMap<Box<[u8]>, Option<Tracker>>, cx: &mut impl DhtContext) {
        let mut groups: BTreeMap<(&[u8], ConnId), Vec<&[u8]>> = BTreeMap::new();
        for (key, writer) in changed {
            for (prefix, conns) in self.state.prefixes.matching(key) {
                for &conn in conns
                    .iter()
                    .filter(|conn| *writer != Some(Tracker { home: self.shard.core, conn: **conn }))
                {
                    groups.entry((&key[..prefix.len()], conn)).or_default().push(key);
                }
            }
        }
        for ((_, conn), keys) in groups {
            self.invalidate(conn, Some(keys.into_iter().map(Box::from).collect()), cx);
        }
    }

    fn tracking_of(&self, conn: ConnId) -> Option<&Tracking> {
        self.clients.get(conn)?.tracking.get()
    }

    fn invalidate(&mut self, conn: ConnId, keys: InvalidKeys, cx: &mut impl DhtContext) {
        match self.tracking_of(conn).map(|tracking| tracking.redirect) {
            Some(Some(to)) => self
                .engine
                .outbox
                .send_tracking(to.core, TrackingMessage::Redirected { source: conn, target: to.conn, keys }),
            Some(None) => self.push(conn, Push::Own(keys), cx),
            None if self.clients.get(conn).is_some_and(|session| session.exec.deferred.is_some()) => {
                self.state.unrouted.push((conn, keys))
            }
            None => {}
        }
    }

    /// Tries again to deliver the invalidations that arrived during an EXEC.
    #[inline]
    pub(crate) fn route_invalidations(&mut self, cx: &mut impl DhtContext) {
        for (conn, keys) in core::mem::take(&mut self.state.unrouted) {
            self.invalidate(conn, keys, cx);
        }
    }

    fn push(&mut self, conn: ConnId, push: Push, cx: &mut impl DhtContext) {
        let Some(session) = self.clients.get(conn).filter(|session| !session.is_closing) else { return };
        if session.awaits_unreserved_reply() {
            return self.state.postponed.entry(conn).or_default().push(push);
        }
        let message = push.encode(session);
        if !message.is_empty() && !self.clients.push_to(conn, Piece::Bytes(&message), cx) {
            self.engine.stats.counters.overfull_closed += 1;
        }
    }

    /// Writes the postponed invalidations of a client directly after the reply for which they have waited.
    #[inline]
    pub(crate) fn write_postponed(&mut self, session: &mut Session) {
        if !self.state.postponed.is_empty() && !session.awaits_unreserved_reply() {
            for push in self.state.postponed.remove(&session.reply_to().conn).unwrap_or_default() {
                let message = push.encode(session);
                self.clients.reply_raw(session, Piece::Bytes(&message));
            }
        }
    }

    /// Writes the postponed invalidations of the clients whose blocking commands have ended without a result, for example by a timeout.
    #[inline]
    pub(crate) fn push_postponed(&mut self, cx: &mut impl DhtContext) {
        if self.state.postponed.is_empty() {
            return;
        }
        let is_due = |conn: &ConnId, _: &mut _| {
            self.clients.get(*conn).is_none_or(|session| !session.awaits_unreserved_reply())
        };
        let due: Vec<_> = self.state.postponed.extract_if(.., is_due).collect();
        for (conn, pushes) in due {
            pushes.into_iter().for_each(|push| self.push(conn, push, cx));
        }
    }
}

impl Push {
    fn encode(&self, session: &Session) -> Vec<u8> {
        let mut bytes = Vec::new();
        let version = session.version();
        self.write(version, session.is_subscriber(), &mut Writer::new(&mut bytes, version));
        bytes
    }

    /// Writes the message. RESP2 has no pushes, so a RESP2 client receives only invalidations that were redirected to it, and only if it is
    /// a subscriber.
    fn write(&self, version: Version, is_subscriber: bool, writer: &mut Writer<'_>) {
        let keys = match (self, version) {
            (Self::BrokenRedirect(id), Version::Three) => {
                writer.push(2);
                writer.bulk(b"tracking-redir-broken");
                return writer.integer(*id as i64);
            }
            (Self::Own(keys) | Self::Redirected(keys), Version::Three) => {
                writer.push(2);
                writer.bulk(b"invalidate");
                keys
            }
            (Self::Redirected(keys), Version::Two) if is_subscriber => {
                writer.array(3);
                writer.bulk(b"message");
                writer.bulk(b"__redis__:invalidate");
                keys
            }
            (_, Version::Two) => return,
        };
        let Some(keys) = keys else { return writer.null() };
        writer.array(keys.len());
        keys.iter().for_each(|key| writer.bulk(key));
    }
}
