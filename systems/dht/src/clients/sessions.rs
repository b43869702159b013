//! All sessions (client connections) of a core. While an event works on a session, that session is temporarily taken out of the collection.

use crate::clients::session::{Awaited, Session};
use crate::clients::subscribers::Subscribers;
use crate::clients::tracking::Tracking;
use crate::execution::transaction::WatchedKeys;
use dht_data::keyspace::directory::TopicKind;
use dht_data::keyspace::waiters::Waiter;
use machine::{ConnId, Instant};
use state::table::Object;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The sessions of a core, indexed by [`ConnId::index`].
#[derive(Debug, Default)]
pub(super) struct Sessions {
    entries: Vec<Option<Box<Session>>>,
    len: usize,
    waiting_bytes: usize,
    /// The bytes that all sessions have queued for EXEC, including those of a session that has been taken out.
    pub(super) queued_bytes: usize,
    pub(super) subscribers: Subscribers,
    /// The watches of removed sessions, which have yet to be ended.
    pub(super) abandoned_watches: Vec<(ConnId, WatchedKeys)>,
    /// The CLIENT TRACKING states of removed sessions. Their key prefixes have yet to be unregistered.
    pub(super) abandoned_tracking: Vec<(ConnId, Box<Tracking>)>,
    /// Maps each pipe's connection to a leader (its *link*) to the connection of the pipe's client.
    pub(super) link_owners: BTreeMap<ConnId, ConnId>,
    /// The links of removed sessions, which have yet to be closed.
    pub(super) abandoned_links: Vec<ConnId>,
    /// The timeouts of blocked clients.
    pub(super) deadlines: BTreeSet<(Instant, ConnId)>,
    /// The clients in WAITAOF, each with the batch that must become durable.
    pub(super) awaited_batches: BTreeSet<(u64, ConnId)>,
    /// The clients in WAIT or WAITAOF, and the number of the last such wait.
    pub(super) awaiting_acknowledgements: BTreeSet<ConnId>,
    pub(super) last_wait: u64,
    /// Waiters whose waits have ended, and which have yet to be removed from the queues of their keys.
    pub(super) ended_waits: Vec<Arc<Waiter>>,
    /// A long reply is written from a copy of its collection. These copies are no longer needed and are waiting to be freed.
    pub(super) unused_copies: Vec<Box<dyn Object>>,
}

impl Sessions {
    /// Returns the number of sessions, including a session that the current event has taken out of the collection.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the total bytes of replies that wait for room in their connections. A session that the current event has taken out of the
    /// collection is not counted.
    #[inline]
    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    pub(super) fn insert(&mut self, session: Box<Session>) {
        let index = session.conn.index();
        if index >= self.entries.len() {
            self.entries.resize_with(index + 1, || None);
        }
        if self.entries[index].replace(session).is_none() {
            self.len += 1;
        }
    }

    pub(super) fn get(&self, conn: ConnId) -> Option<&Session> {
        self.entries.get(conn.index())?.as_deref().filter(|session| session.conn == conn)
    }

    /// Takes a session out for an event. The caller must then call [`put_back`](Self::put_back) or
    /// [`remove`](Self::remove).
    #[inline]
    pub(super) fn take(&mut self, conn: ConnId) -> Option<Box<Session>> {
        let entry = self.entries.get_mut(conn.index())?;
        let session = if entry.as_ref()?.conn == conn { entry.take()? } else { return None };
        self.waiting_bytes -= session.waiting.bytes();
        Some(session)
    }

    #[inline]
    pub(super) fn put_back(&mut self, mut session: Box<Session>) {
        session.waiting.take_unused_copies(&mut self.unused_copies);
        let index = session.conn.index();
        self.waiting_bytes += session.waiting.bytes();
        self.entries[index] = Some(session);
    }

    /// Stops counting a session that was taken out and has moved to another core.
    pub(super) fn forget_taken(&mut self) {
        self.len -= 1;
    }

    /// Discards a session that was taken out.
    pub(super) fn remove(&mut self, mut session: Box<Session>) {
        self.queued_bytes -= session.exec.queued_bytes();
        session.wait.iter().for_each(|wait| wait.token.abandon());
        self.end_wait(&mut session, false);
        self.end_subscriptions(&mut session);
        self.unused_copies.extend(session.waiting.into_copies());
        if !session.exec.watched.is_empty() {
            self.abandoned_watches.push((session.conn, session.exec.watched));
        }
        self.abandoned_tracking.extend(session.tracking.turn_off().map(|tracking| (session.conn, tracking)));
        let shard_pipes = session.routing.relay.into_iter().flat_map(|relay| relay.pipes.into_values());
        for link in shard_pipes.map(|pipe| pipe.link).chain(session.pipe.and_then(|pipe| pipe.link)) {
            self.link_owners.remove(&link.conn);
            self.abandoned_links.push(link.conn);
        }
        self.len -= 1;
    }

    pub(super) fn end_subscriptions(&mut self, session: &mut Session) {
        if let Some(subscriptions) = session.subscriptions.take() {
            self.subscribers.remove_all(session.conn, &subscriptions);
        }
    }

    /// Ends the wait of a session, if it has one. The waiter is added to `ended_waits`, so that it is later removed from the queues of its
    /// keys. That is unnecessary for a served waiter with a single key, because the core that serves a waiter removes it from that key's
    /// queue.
    pub(super) fn end_wait(&mut self, session: &mut Session, is_served: bool) {
        let Some(wait) = session.wait.take() else { return };
        session.held.by_transaction = false;
        wait.token.take();
        if let Some(deadline) = wait.deadline {
            self.deadlines.remove(&(deadline, session.conn));
        }
        if let Awaited::Acknowledgements(wait) = wait.awaited {
            wait.batch.inspect(|batch| _ = self.awaited_batches.remove(&(*batch, session.conn)));
            self.awaiting_acknowledgements.remove(&session.conn);
        }
        self.ended_waits.extend(wait.waiter.filter(|waiter| !is_served || waiter.condition.keys.len() > 1));
    }

    /// Visits the subscribers of a topic. `visit` must not queue replies, because their bytes would not be counted.
    #[inline]
    pub(super) fn visit_subscribers(
        &mut self,
        kind: TopicKind,
        name: &[u8],
        mut visit: impl FnMut(&mut Session),
    ) {
        for conn in self.subscribers.topics[kind].get(name).into_iter().flatten() {
            if let Some(Some(session)) = self.entries.get_mut(conn.index())
                && session.conn == *conn
            {
                visit(session);
            }
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Session> {
        self.entries.iter().flatten().map(|session| &**session)
    }

    /// Returns the connections of the sessions that match `predicate`.
    pub(super) fn conns(&self, predicate: impl Fn(&Session) -> bool) -> Vec<ConnId> {
        self.iter().filter(|session| predicate(session)).map(|session| session.conn).collect()
    }
}
