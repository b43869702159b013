//! The session table of a core. A session is taken out of the table while one of its events is handled.

use crate::server::session::Session;
use machine::ConnId;

/// Sessions by [`ConnId::index`], which is small and is reused.
#[derive(Debug, Default)]
pub(crate) struct Sessions {
    slots: Vec<Option<Box<Session>>>,
    count: usize,
}

impl Sessions {
    /// Makes room for a new session. The session counts as taken out, so the caller must pass it to
    /// [`put_back`](Self::put_back) or [`forget`](Self::forget).
    pub(crate) fn add(&mut self, conn: ConnId) {
        if self.slots.len() <= conn.index() {
            self.slots.resize_with(conn.index() + 1, || None);
        }
        self.count += 1;
    }

    /// Takes a session out. The caller must pass it to [`put_back`](Self::put_back) or [`forget`](Self::forget).
    pub(crate) fn take(&mut self, conn: ConnId) -> Option<Box<Session>> {
        let slot = self.slots.get_mut(conn.index())?;
        slot.take_if(|session| session.conn == conn)
    }

    pub(crate) fn put_back(&mut self, session: Box<Session>) {
        let index = session.conn.index();
        self.slots[index] = Some(session);
    }

    /// Drops a session that was taken out.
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
