//! All sessions of a core.

use crate::clients::session::Session;
use crate::execution::transaction::WatchedKeys;
use machine::ConnId;

/// The sessions of a core, by the small index of their connections.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    places: Vec<Option<Box<Session>>>,
    len: usize,
    waiting_bytes: usize,
    /// The watches of removed sessions, which have yet to be ended.
    pub(super) abandoned_watches: Vec<(ConnId, WatchedKeys)>,
}

impl Sessions {
    /// How many there are, the one that is taken out for an event included.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Bytes of replies that wait for all of them but the one that is taken out.
    #[inline]
    pub(super) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    pub(super) fn insert(&mut self, session: Session) {
        let index = session.conn.index();
        if index >= self.places.len() {
            self.places.resize_with(index + 1, || None);
        }
        if self.places[index].replace(Box::new(session)).is_none() {
            self.len += 1;
        }
    }

    pub(super) fn get(&self, conn: ConnId) -> Option<&Session> {
        self.places.get(conn.index())?.as_deref().filter(|session| session.conn == conn)
    }

    /// Takes one out for an event; [`put_back`](Self::put_back) or [`remove`](Self::remove) must follow.
    #[inline]
    pub(super) fn take(&mut self, conn: ConnId) -> Option<Box<Session>> {
        let place = self.places.get_mut(conn.index())?;
        let session = if place.as_ref()?.conn == conn { place.take()? } else { return None };
        self.waiting_bytes -= session.waiting.bytes();
        Some(session)
    }

    #[inline]
    pub(super) fn put_back(&mut self, session: Box<Session>) {
        let index = session.conn.index();
        self.waiting_bytes += session.waiting.bytes();
        self.places[index] = Some(session);
    }

    /// A session that was taken out does not come back.
    pub(super) fn remove(&mut self, session: Box<Session>) {
        if !session.watched.is_empty() {
            self.abandoned_watches.push((session.conn, session.watched));
        }
        self.len -= 1;
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Session> {
        self.places.iter().flatten().map(|session| &**session)
    }

    /// The connections for which this is true.
    pub(super) fn conns(&self, wanted: impl Fn(&Session) -> bool) -> Vec<ConnId> {
        self.iter().filter(|session| wanted(session)).map(|session| session.conn).collect()
    }
}
