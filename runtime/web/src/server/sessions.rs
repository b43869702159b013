//! The session table of a core. A session is the state of one connection. While the server handles an event for a session, it temporarily
//! removes that session from the table.

use crate::server::session::Session;
use machine::ConnId;

/// The sessions, in a vector indexed by [`ConnId::index`]. Those indexes are small and are reused, so the vector stays
/// short.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    slots: Vec<Option<Box<Session>>>,
    count: usize,
}

impl Sessions {
    /// Reserves a slot for a new session and increments the session count, but does not store the session. The caller
    /// must later pass the session to [`put_back`](Self::put_back) or [`forget`](Self::forget).
    pub(crate) fn add(&mut self, conn: ConnId) {
        if self.slots.len() <= conn.index() {
            self.slots.resize_with(conn.index() + 1, || None);
        }
        self.count += 1;
    }

    /// Temporarily removes a session from the table. The caller must pass it to [`put_back`](Self::put_back) or
    /// [`forget`](Self::forget).
    pub(crate) fn take(&mut self, conn: ConnId) -> Option<Box<Session>> {
        let slot = self.slots.get_mut(conn.index())?;
        slot.take_if(|session| session.conn == conn)
    }

    pub(crate) fn put_back(&mut self, session: Box<Session>) {
        let index = session.conn.index();
        self.slots[index] = Some(session);
    }

    /// Drops a session that the caller holds after [`add`](Self::add) or [`take`](Self::take).
    pub(crate) fn forget(&mut self, session: Box<Session>) {
        drop(session);
        self.count -= 1;
    }

    pub(crate) fn get(&self, conn: ConnId) -> Option<&Session> {
        self.slots.get(conn.index())?.as_deref().filter(|session| session.conn == conn)
    }

    pub(crate) fn get_mut(&mut self, conn: ConnId) -> Option<&mut Session> {
        self.slots.get_mut(conn.index())?.as_deref_mut().filter(|session| session.conn == conn)
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn conns(&self) -> Vec<ConnId> {
        self.slots.iter().flatten().map(|session| session.conn).collect()
    }
}
