//! A queue from which any entry can be withdrawn, in at most logarithmic amortized time.

use std::collections::VecDeque;
use std::num::NonZeroU64;

/// An emptied queue keeps the memory for this many entries.
const KEPT_MAX: usize = 128;

/// Identifies an entry. A queue never issues a ticket twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(NonZeroU64);

pub(crate) struct TicketQueue<T> {
    /// The entries, sorted by their tickets. A withdrawn entry leaves a gap, until gaps are the majority. Neither end is a gap.
    entries: VecDeque<(Ticket, Option<T>)>,
    gaps: usize,
    issued: u64,
}

impl<T> TicketQueue<T> {
    pub(crate) const fn new() -> Self {
        Self { entries: VecDeque::new(), gaps: 0, issued: 0 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len() - self.gaps
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().filter_map(|(_, entry)| entry.as_ref())
    }

    pub(crate) fn front(&self) -> Option<&T> {
        self.entries.front()?.1.as_ref()
    }

    #[inline]
    pub(crate) fn push(&mut self, entry: T) -> Ticket {
        let ticket = Ticket(NonZeroU64::MIN.saturating_add(self.issued));
        self.issued += 1;
        self.push_with(ticket, entry);
        ticket
    }

    /// Appends an entry under the ticket of another queue, which must be greater than all earlier ones.
    #[inline]
    pub(crate) fn push_with(&mut self, ticket: Ticket, entry: T) {
        self.entries.push_back((ticket, Some(entry)));
    }

    #[inline]
    pub(crate) fn pop_front(&mut self) -> Option<(Ticket, T)> {
        let (ticket, entry) = self.entries.pop_front()?;
        self.compact();
        Some((ticket, entry?))
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, ticket: Ticket) -> Option<&mut T> {
        self.find(ticket)?.as_mut()
    }

    #[inline]
    pub(crate) fn withdraw(&mut self, ticket: Ticket) -> Option<T> {
        if self.entries.front()?.0 == ticket {
            Some(self.pop_front()?.1)
        } else {
            self.withdraw_later(ticket)
        }
    }

    fn withdraw_later(&mut self, ticket: Ticket) -> Option<T> {
        let entry = self.find(ticket)?.take()?;
        self.gaps += 1;
        self.compact();
        Some(entry)
    }

    #[inline]
    fn find(&mut self, ticket: Ticket) -> Option<&mut Option<T>> {
        // Most tickets are looked up after they have been served.
        if ticket < self.entries.front()?.0 {
            return None;
        }
        let index = self.entries.binary_search_by_key(&ticket, |(ticket, _)| *ticket).ok()?;
        Some(&mut self.entries[index].1)
    }

    #[inline]
    fn compact(&mut self) {
        if self.gaps > 0 {
            self.remove_gaps();
        }
        if self.entries.is_empty() && self.entries.capacity() > KEPT_MAX {
            self.entries.shrink_to(KEPT_MAX);
        }
    }

    fn remove_gaps(&mut self) {
        let is_gap = |(_, entry): &mut (Ticket, Option<T>)| entry.is_none();
        while self.entries.pop_front_if(is_gap).is_some() || self.entries.pop_back_if(is_gap).is_some() {
            self.gaps -= 1;
        }
        if 2 * self.gaps > self.entries.len() {
            self.entries.retain(|(_, entry)| entry.is_some());
            self.gaps = 0;
        }
    }
}

impl<T> Default for TicketQueue<T> {
    fn default() -> Self {
        Self::new()
    }
}
