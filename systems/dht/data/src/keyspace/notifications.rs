//! Keyspace notifications, which are messages on the channels `__keyspace@<database>__:<key>` and `__keyevent@<database>__:<event>`.
//!
//! Each command publishes its own event, such as `set` or `lpush`. The keyspace adds the events that do not depend on the command: `new`,
//! `keymiss`, `expired`, `hexpired`, `evicted`, and `del` for a collection that has become empty.

use super::{Key, Keyspace};
use crate::config::keyspace_events::Class;
use crate::values::Type;
use machine::WallTime;
use state::table::Place;

impl Keyspace<'_> {
    /// Publishes an event about a key if `notify-keyspace-events` selects its class.
    #[inline]
    pub(crate) fn notify(&mut self, class: Class, event: &str, key: Key<'_>) {
        self.journal.notify(class, event, key.database, key.name);
    }

    /// Publishes `new` if a key that is being written did not exist before, that is, if `place` is `None`.
    #[inline]
    pub(super) fn notify_if_new(&mut self, key: Key<'_>, place: Option<Place>) {
        if self.journal.notifications.contains(Class::NEW_KEY) & place.is_none() {
            self.notify(Class::NEW_KEY, "new", key);
        }
    }

    /// Returns the argument for [`notify_replaced`](Self::notify_replaced): the type of a value that is about to be replaced, if anyone
    /// needs it.
    #[inline]
    pub(crate) fn replaced_type(&mut self, key: Key<'_>) -> Option<Type> {
        if self.journal.notifications.reports_replacements() { self.type_of(key) } else { None }
    }

    /// Publishes `overwritten` if a key had a value and has got another, and also `type_changed` if their types differ.
    #[inline]
    pub(crate) fn notify_replaced(&mut self, key: Key<'_>, old: Option<Type>) {
        if let Some(old) = old
            && let Some(new) = self.type_of(key)
        {
            self.notify(Class::OVERWRITTEN, "overwritten", key);
            if new != old {
                self.notify(Class::TYPE_CHANGED, "type_changed", key);
            }
        }
    }

    #[cold]
    fn type_of(&mut self, key: Key<'_>) -> Option<Type> {
        self.peek(key).as_ref().map(Type::of)
    }

    /// Like [`remove`](Self::remove), and publishes `del`.
    pub(crate) fn delete(&mut self, key: Key<'_>) -> bool {
        let existed = self.remove(key);
        if existed {
            self.notify(Class::GENERIC, "del", key);
        }
        existed
    }

    /// Removes a collection from which a command has taken all elements, and publishes `event` and `del`. A missing key is ignored.
    pub(crate) fn remove_emptied(&mut self, key: Key<'_>, class: Class, event: &str) {
        if self.remove(key) {
            self.notify(class, event, key);
            self.notify(Class::GENERIC, "del", key);
        }
    }

    /// Like [`set_expiry`](Self::set_expiry) for a key that exists, and publishes `expire`, `persist` or `del`.
    pub(crate) fn change_expiry(&mut self, key: Key<'_>, expiry: Option<WallTime>) {
        self.set_expiry(key, expiry);
        let event = expiry.map_or("persist", |expiry| if expiry <= self.now { "del" } else { "expire" });
        self.notify(Class::GENERIC, event, key);
    }

    /// Lets `store` replace the value of a key with a command's result, and publishes `event`. If the result is empty, an existing key is
    /// removed, and `del` is published instead.
    pub(crate) fn overwrite<R>(
        &mut self,
        key: Key<'_>,
        class: Class,
        event: &str,
        store: impl FnOnce(&mut Self) -> R,
    ) -> R {
        let place = self.find(key);
        let replaced = self.replaced_type(key);
        let result = self.without_notifications(store);
        if self.exists(key) {
            self.notify_if_new(key, place);
            self.notify_replaced(key, replaced);
            self.notify(class, event, key);
        } else if place.is_some() {
            self.notify(Class::GENERIC, "del", key);
        }
        result
    }

    /// Lets `remove` delete a key or fields that have expired. This is not a change by the current client, so the client gets an
    /// invalidation even if it uses CLIENT TRACKING with NOLOOP. If the key is a copy from another core, no event is published here,
    /// because the core that owns the key will publish the event.
    pub(super) fn as_expiry<R>(&mut self, key: Key<'_>, remove: impl FnOnce(&mut Self) -> R) -> R {
        let writer = self.journal.invalidations.writer.take();
        let result = if self.has_copies && !self.owns(key.name) {
            self.without_notifications(remove)
        } else {
            remove(self)
        };
        self.journal.invalidations.writer = writer;
        result
    }

    fn without_notifications<R>(&mut self, change: impl FnOnce(&mut Self) -> R) -> R {
        let notifications = core::mem::take(&mut self.journal.notifications);
        let result = change(self);
        self.journal.notifications = notifications;
        result
    }
}
