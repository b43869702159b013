//! Reading and changing streams.

use super::{Key, Keyspace};
use crate::config::keyspace_events::Class;
use crate::config::message_window::MessageWindow;
use crate::keyspace::collections::KeyJournal;
use crate::keyspace::databases::BEFORE_ANY_EXPIRY;
use crate::keyspace::effect::Effect;
use crate::keyspace::effect::streams::{List, StreamEffect};
use crate::protocol::errors::{Error, Result};
use crate::values::stream::{Activity, Counters, Delivery, Id, Message, Position, Stream, Totals};
use crate::values::{Collection, ValueRef};

/// A stream whose changes are recorded. A method returns `None`, and changes nothing, if its arguments are not valid for the stream.
#[derive(Debug)]
pub(crate) struct StreamEditor<'a, 'j> {
    stream: &'a mut Stream,
    journal: &'a mut KeyJournal<'j>,
    /// The removed groups and producers, which may be too large to be freed at once.
    garbage: &'a mut Vec<Stream>,
    /// The value of `stream-node-max-entries`.
    pub(crate) chunk_max: usize,
    /// See `Store::message_window`.
    default_window: MessageWindow,
}

impl StreamEditor<'_, '_> {
    /// Publishes a keyspace notification if this editor has changed anything.
    #[inline]
    pub(crate) fn notify(&mut self, event: &str) {
        self.journal.notify(Class::STREAM, event);
    }

    #[inline]
    pub(crate) fn stream(&self) -> &Stream {
        self.stream
    }

    /// Logs that the following effects create the stream, which must be new. They are then translated together.
    pub(crate) fn begin_whole_value(&mut self) {
        self.journal.record(&Effect::Delete);
    }

    /// Appends an entry whose `words` are alternating field names and values. Its ID must be greater than the last ID.
    #[inline]
    pub(crate) fn add(&mut self, id: Id, words: &[&[u8]]) -> Option<()> {
        self.stream.add(id, words, self.chunk_max)?;
        self.record(StreamEffect::Add { id, words: List::Items(words) })
    }

    /// Removes the `count` oldest entries.
    pub(crate) fn trim(&mut self, count: usize) -> Option<()> {
        self.stream.trim(count)?;
        let remaining = Some(self.stream.len() as u64);
        if count > 0 { self.record(StreamEffect::Trim { count: count as u64, remaining }) } else { Some(()) }
    }

    pub(crate) fn delete(&mut self, id: Id) -> Option<()> {
        self.stream.delete(id)?;
        self.record(StreamEffect::Delete(id))
    }

    /// Replaces the counters. No entry may have an ID above the new last ID.
    pub(crate) fn set_counters(&mut self, counters: Counters) -> Option<()> {
        self.stream.set_counters(counters)?;
        self.record(StreamEffect::Counters(counters))
    }

    /// Sets the position of a group, which is created if it does not exist.
    pub(crate) fn set_group(&mut self, group: &[u8], position: Position) {
        let is_new = Some(self.stream.set_group(group, position));
        self.record(StreamEffect::Group { group, position, is_new });
    }

    pub(crate) fn remove_group(&mut self, group: &[u8]) -> Option<()> {
        self.garbage.push(self.stream.remove_group(group)?);
        self.record(StreamEffect::RemoveGroup(group))
    }

    /// Sets the activity times of a consumer, which is created if it does not exist.
    pub(crate) fn set_consumer(&mut self, group: &[u8], consumer: &[u8], activity: Activity) -> Option<()> {
        self.stream.edit_group(group, |group| group.set_consumer(consumer, activity))?;
        self.record(StreamEffect::Consumer { group, consumer, activity })
    }

    /// Removes a consumer with its pending entries.
    pub(crate) fn remove_consumer(&mut self, group: &[u8], consumer: &[u8]) -> Option<()> {
        self.stream.edit_group(group, |group| group.remove_consumer(consumer))??;
        self.record(StreamEffect::RemoveConsumer { group, consumer })
    }

    /// Makes entries pending for `consumer`, which must exist. Entries that are pending for another consumer are transferred.
    pub(crate) fn assign(&mut self, group: &[u8], consumer: &[u8], deliveries: &[Delivery]) -> Option<()> {
        if deliveries.is_empty() {
            return Some(());
        }
        self.stream.edit_group(group, |group| group.assign(consumer, deliveries))??;
        self.record(StreamEffect::Assign { group, consumer, deliveries: List::Items(deliveries) })
    }

    /// Removes pending entries. Returns how many of them existed.
    pub(crate) fn acknowledge(&mut self, group: &[u8], ids: &[Id]) -> Option<usize> {
        let count =
            self.stream.edit_group(group, |group| ids.iter().filter(|id| group.acknowledge(**id)).count())?;
        if count > 0 {
            self.record(StreamEffect::Acknowledge { group, ids: List::Items(ids) });
        }
        Some(count)
    }

    /// Gives the configured window to a stream that this editor has just created.
    #[inline]
    pub(crate) fn configure_if_new(&mut self) {
        if self.journal.is_new && self.default_window != MessageWindow::STANDARD {
            self.set_window(self.default_window);
        }
    }

    /// Replaces the window, and forgets all messages.
    pub(crate) fn set_window(&mut self, window: MessageWindow) {
        self.garbage.push(self.stream.set_window(window));
        self.record(StreamEffect::Window(window));
    }

    /// Remembers that a message has added the entry `id`.
    pub(crate) fn remember(&mut self, message: Message<'_>, id: Id) {
        self.stream.producers_mut().remember(message, id);
        self.record(StreamEffect::Remember { message, id });
    }

    /// Forgets up to `count_max` expired messages.
    pub(crate) fn forget_expired(&mut self, now_ms: u64, count_max: u64) {
        for _ in 0..count_max {
            if self.stream.next_expiry().is_none_or(|due| due > now_ms) {
                break;
            }
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) -> Option<()> {
        self.stream.producers()?;
        self.stream.producers_mut().forget_oldest()?;
        self.record(StreamEffect::Forget)
    }

    pub(crate) fn count_duplicate(&mut self) {
        let totals = self.stream.totals();
        self.set_totals(Totals { duplicates: totals.duplicates.wrapping_add(1), ..totals });
    }

    pub(crate) fn set_totals(&mut self, totals: Totals) {
        self.stream.producers_mut().totals = totals;
        self.record(StreamEffect::Totals(totals));
    }

    /// Logs an effect, and always returns `Some`. As in Redis, WATCH notices only changes of the entries.
    #[inline]
    fn record(&mut self, effect: StreamEffect<'_>) -> Option<()> {
        match effect {
            StreamEffect::Add { .. } | StreamEffect::Trim { .. } | StreamEffect::Delete(_) => {
                self.journal.record(&Effect::OnStream(effect))
            }
            _ => self.journal.record_unwatched(&Effect::OnStream(effect)),
        }
        Some(())
    }

    fn apply(&mut self, effect: StreamEffect<'_>) -> Option<()> {
        match effect {
            StreamEffect::Add { id, words } => self.add(id, &words.items())?,
            StreamEffect::Trim { count, .. } => self.trim(count.try_into().ok()?)?,
            StreamEffect::Delete(id) => self.delete(id)?,
            StreamEffect::Counters(counters) => self.set_counters(counters)?,
            StreamEffect::Group { group, position, .. } => self.set_group(group, position),
            StreamEffect::RemoveGroup(group) => self.remove_group(group)?,
            StreamEffect::Consumer { group, consumer, activity } => {
                self.set_consumer(group, consumer, activity)?
            }
            StreamEffect::RemoveConsumer { group, consumer } => self.remove_consumer(group, consumer)?,
            StreamEffect::Assign { group, consumer, deliveries } => {
                self.assign(group, consumer, &deliveries.items())?
            }
            StreamEffect::Acknowledge { group, ids } => _ = self.acknowledge(group, &ids.items())?,
            StreamEffect::Window(window) => self.set_window(window),
            StreamEffect::Remember { message, id } => self.remember(message, id),
            StreamEffect::Forget => self.forget_oldest()?,
            StreamEffect::Totals(totals) => self.set_totals(totals),
        }
        Some(())
    }
}

impl Keyspace<'_> {
    /// Whether the command comes from an imported file or a REPLICAOF primary, which has already decided whether a message is a duplicate.
    #[inline]
    pub(crate) fn is_replay(&self) -> bool {
        self.now == BEFORE_ANY_EXPIRY
    }

    /// Returns a stream, if the key exists. The lookup is counted as a keyspace hit or miss.
    #[inline]
    pub(crate) fn stream(&mut self, key: Key<'_>) -> Result<Option<&Stream>> {
        match self.read(key) {
            Some(ValueRef::Stream(stream)) => Ok(Some(stream)),
            Some(_) => Err(Error::WRONG_TYPE),
            None => Ok(None),
        }
    }

    /// Lets `edit` change a stream. If the key does not exist, the stream is empty, and the first change creates the key.
    #[inline]
    pub(crate) fn edit_stream<R>(
        &mut self,
        key: Key<'_>,
        edit: impl FnOnce(&mut StreamEditor<'_, '_>) -> R,
    ) -> Result<R> {
        let mut garbage = Vec::new();
        let chunk_max = self.store(key).stream_chunk_max;
        let default_window = self.store(key).message_window;
        let result = self.edit(key, |stream, journal| {
            edit(&mut StreamEditor { stream, journal, garbage: &mut garbage, chunk_max, default_window })
        });
        garbage.into_iter().for_each(|removed| self.store(key).garbage.add(Some(Box::new(removed))));
        result
    }

    /// Applies a logged effect. Returns `None` if the effect cannot be applied to the key's current value.
    pub(super) fn apply_to_stream(&mut self, key: Key<'_>, effect: StreamEffect<'_>) -> Option<()> {
        self.edit_stream(key, |stream| stream.apply(effect)).ok()?
    }
}

#[cfg(test)]
mod tests;
