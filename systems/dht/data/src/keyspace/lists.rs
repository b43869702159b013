//! Reading and changing lists.

use super::{Key, Keyspace};
use crate::config::keyspace_events::Class;
use crate::keyspace::collections::KeyJournal;
use crate::keyspace::effect::{Effect, Pivot};
use crate::keyspace::saved_keys::short_copy;
use crate::protocol::errors::{Error, Result};
use crate::values::ValueRef;
use crate::values::element::Element;
use crate::values::list::{End, List, ListRef};

/// A list whose changes are recorded.
#[derive(Debug)]
pub(crate) struct ListEditor<'a, 'j> {
    list: &'a mut List,
    journal: &'a mut KeyJournal<'j>,
}

impl ListEditor<'_, '_> {
    /// Publishes a keyspace notification if this editor has changed anything.
    #[inline]
    pub(crate) fn notify(&mut self, event: &str) {
        self.journal.notify(Class::LIST, event);
    }

    #[inline]
    pub(crate) fn list(&self) -> &List {
        self.list
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    #[inline]
    pub(crate) fn push(&mut self, end: End, element: &[u8]) {
        self.journal.record(&Effect::Push(end, element));
        self.journal.save_inverse(self.list, |_| Some(move |list: &mut List| list.trim(end, 1)));
        self.list.push(end, element);
    }

    /// Removes up to `count` elements from one end.
    #[inline]
    pub(crate) fn trim(&mut self, end: End, count: usize) {
        let count = count.min(self.len());
        if count > 0 {
            self.journal.record(&Effect::Trim(end, count as u64));
            self.save_end(end, |_| count == 1);
            self.list.trim(end, count);
        }
    }

    /// Like [`trim`](Self::trim), and publishes the notification of LPOP or RPOP.
    #[inline]
    pub(crate) fn pop(&mut self, end: End, count: usize) {
        self.trim(end, count);
        self.notify(if end == End::Front { "lpop" } else { "rpop" });
    }

    /// Replaces an element. Returns false if the index is out of range.
    pub(crate) fn set(&mut self, index: usize, element: &[u8]) -> bool {
        let is_in_range = index < self.len();
        if is_in_range {
            self.journal.record(&Effect::SetElement(index as u64, element));
            self.journal.save_copy(self.list);
            self.list.set(index, element);
        }
        is_in_range
    }

    /// Inserts an element at `index`. If the index is out of range, the element is appended.
    pub(crate) fn insert(&mut self, index: usize, element: &[u8], pivot: Option<Pivot<'_>>) {
        let index = index.min(self.len());
        self.journal.record(&Effect::InsertElement { index: index as u64, element, pivot });
        self.journal.save_copy(self.list);
        self.list.insert(index, element);
    }

    /// Removes up to `count_max` elements that equal `element`, searching from `end`. Returns the number of removed elements.
    pub(crate) fn remove_equal(&mut self, end: End, count_max: usize, element: &[u8]) -> usize {
        self.save_end(end, |outermost| count_max == 1 && outermost == Element::new(element));
        let count = self.list.remove_equal(end, count_max, element);
        if count > 0 {
            self.journal.record(&Effect::RemoveEqual(end, count as u64, element));
        }
        count
    }

    /// Prepares the rollback of a removal. `is_only_removed` returns whether exactly the element at `end` will be removed.
    #[inline]
    fn save_end(&mut self, end: End, is_only_removed: impl FnOnce(Element<'_>) -> bool) {
        self.journal.save_inverse(self.list, |list| {
            let element =
                list.peek(end).filter(|element| is_only_removed(*element))?.with_bytes(short_copy)?;
            Some(move |list: &mut List| list.push(end, &element))
        });
    }
}

impl Keyspace<'_> {
    /// Returns a list, which is empty if the key does not exist. The lookup is counted as a keyspace hit or miss.
    #[inline]
    pub(crate) fn list(&mut self, key: Key<'_>) -> Result<ListRef<'_>> {
        match self.read(key) {
            Some(ValueRef::List(list)) => Ok(list),
            Some(_) => Err(Error::WRONG_TYPE),
            None => Ok(ListRef::EMPTY),
        }
    }

    /// Returns the element at one end of a list, for a command that will remove that element. The lookup counts as neither a
    /// hit nor a miss.
    pub(crate) fn list_end(&mut self, key: Key<'_>, end: End) -> Result<Option<Element<'_>>> {
        let Some(place) = self.find_and_touch(key) else { return Ok(None) };
        let ValueRef::List(list) = ValueRef::of(&self.entry(key, place)) else {
            return Err(Error::WRONG_TYPE);
        };
        Ok(list.iter_at(end).next())
    }

    /// Lets `edit` change a list, which is empty if the key does not exist.
    #[inline]
    pub(crate) fn edit_list<R>(
        &mut self,
        key: Key<'_>,
        edit: impl FnOnce(&mut ListEditor<'_, '_>) -> R,
    ) -> Result<R> {
        self.edit(key, |list: &mut List, journal| edit(&mut ListEditor { list, journal }))
    }
}
