//! A map from connections to values. It is stored as a vector, in which a connection's index determines its position.

use machine::ConnId;

/// Returns the position of a connection in the vector. The index of an HTTP/2 stream has its highest bit set, and the index of
/// a socket does not. The rotation makes that bit the lowest, so sockets get even positions and streams get odd positions.
#[inline]
fn position(conn: ConnId) -> usize {
    conn.0.index.rotate_left(1) as usize
}

#[derive(Debug)]
pub(crate) struct ConnectionTable<T> {
    entries: Vec<Option<(ConnId, Box<T>)>>,
    count: usize,
}

impl<T> Default for ConnectionTable<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), count: 0 }
    }
}

impl<T> ConnectionTable<T> {
    pub(crate) fn insert(&mut self, conn: ConnId, value: T) {
        let index = position(conn);
        if self.entries.len() <= index {
            self.entries.resize_with(index + 1, || None);
        }
        let before = self.entries[index].replace((conn, Box::new(value)));
        debug_assert!(before.is_none(), "the connection index was reused before its entry was removed");
        self.count += usize::from(before.is_none());
    }

    #[inline]
    pub(crate) fn get(&self, conn: ConnId) -> Option<&T> {
        let (owner, value) = self.entries.get(position(conn))?.as_ref()?;
        (*owner == conn).then_some(&**value)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, conn: ConnId) -> Option<&mut T> {
        let (owner, value) = self.entries.get_mut(position(conn))?.as_mut()?;
        (*owner == conn).then_some(&mut **value)
    }

    pub(crate) fn remove(&mut self, conn: ConnId) -> Option<Box<T>> {
        self.get(conn)?;
        self.count -= 1;
        self.entries[position(conn)].take().map(|(_, value)| value)
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (ConnId, &T)> {
        self.entries.iter().flatten().map(|(conn, value)| (*conn, &**value))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (ConnId, &mut T)> {
        self.entries.iter_mut().flatten().map(|(conn, value)| (*conn, &mut **value))
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.entries.iter_mut().flatten().map(|(_, value)| &mut **value)
    }
}
