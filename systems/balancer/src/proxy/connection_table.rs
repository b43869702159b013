//! A map from connections to values. It is stored as a vector, in which `ConnId::index` is a connection's position.

use machine::ConnId;

#[derive(Debug)]
pub(super) struct ConnectionTable<T> {
    entries: Vec<Option<(ConnId, Box<T>)>>,
    count: usize,
}

impl<T> Default for ConnectionTable<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), count: 0 }
    }
}

impl<T> ConnectionTable<T> {
    pub(super) fn insert(&mut self, conn: ConnId, value: T) {
        let index = conn.index();
        if self.entries.len() <= index {
            self.entries.resize_with(index + 1, || None);
        }
        let before = self.entries[index].replace((conn, Box::new(value)));
        debug_assert!(before.is_none(), "the connection index was reused before its entry was removed");
        self.count += usize::from(before.is_none());
    }

    #[inline]
    pub(super) fn get(&self, conn: ConnId) -> Option<&T> {
        let (owner, value) = self.entries.get(conn.index())?.as_ref()?;
        (*owner == conn).then_some(&**value)
    }

    #[inline]
    pub(super) fn get_mut(&mut self, conn: ConnId) -> Option<&mut T> {
        let (owner, value) = self.entries.get_mut(conn.index())?.as_mut()?;
        (*owner == conn).then_some(&mut **value)
    }

    pub(super) fn remove(&mut self, conn: ConnId) -> Option<Box<T>> {
        self.get(conn)?;
        self.count -= 1;
        self.entries[conn.index()].take().map(|(_, value)| value)
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (ConnId, &T)> {
        self.entries.iter().flatten().map(|(conn, value)| (*conn, &**value))
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.entries.iter_mut().flatten().map(|(_, value)| &mut **value)
    }
}
