//! Variants of the group's methods that copy no entries. They suit a service whose entries carry much data.

use crate::group::{Effect, Group};
use crate::message::{ArchivedMessage, ParseError};
use bytes::Bytes;
use machine::{Instant, LogPosition, NodeId};

/// Appends the concatenation of the slices to the core's log as one record, and returns the position after it.
pub(crate) type AppendParts<'a> = dyn FnMut(&[&[u8]]) -> LogPosition + 'a;

impl Group {
    /// Like [`on_message`](Self::on_message), but long entries refer to `buffer`.
    ///
    /// # Errors
    /// As for `on_message`.
    ///
    /// # Panics
    /// Panics if `archived` does not lie in `buffer`.
    pub fn on_shared_message(
        &mut self,
        now: Instant,
        from: NodeId,
        archived: &ArchivedMessage,
        buffer: &Bytes,
    ) -> Result<(), ParseError> {
        self.catch_up(now);
        self.handle_message(from, archived.read_shared(buffer)?)
    }

    /// Like [`effects`](Self::effects), but `log` gets each record in parts, and the bytes of a committed entry are returned beside its
    /// effect instead of in it.
    #[must_use]
    pub fn shared_effects(&mut self, log: &mut AppendParts<'_>) -> Vec<(Effect, Bytes)> {
        if self.identity_error().is_some() {
            return Vec::new();
        }
        self.maintain_membership(&mut |record| log(&[record]));
        self.process_ready(log);
        let with_entry = |effect: Effect| match effect {
            Effect::Committed { .. } => {
                (effect, self.committed.pop_front().expect("each effect has its entry"))
            }
            _ => (effect, Bytes::new()),
        };
        self.effects.drain(..).map(with_entry).collect()
    }
}
