//! The one timeout request that ends a core's sleeps.
//!
//! If each wait had a timeout, the kernel would arm and cancel a timer for every sleep. This request stays armed across sleeps instead, and
//! changes only if a sleep must end earlier. A later sleep may therefore end too early, at most once for each request.

use ::io_uring::types::Timespec;
use ::io_uring::{opcode, squeue};
use machine::Instant;

/// No [`Tag`](super::Tag) has these values, so the core never sees the completions.
const TIMEOUT_DATA: u64 = 1;
const UPDATE_DATA: u64 = 2;

#[derive(Default)]
pub(super) struct StandingTimeout {
    /// `None` if no request is outstanding.
    deadline: Option<Instant>,
    /// The kernel reads this when the request is submitted.
    span: Box<Timespec>,
}

impl StandingTimeout {
    /// Returns the request that is needed for a completion to arrive by `deadline`. The request points into `self`.
    #[inline]
    pub(super) fn request_for(&mut self, now: Instant, deadline: Instant) -> Option<squeue::Entry> {
        if self.deadline.is_some_and(|armed| armed <= deadline) {
            return None;
        }
        *self.span = deadline.since(now).into();
        let span = &raw const *self.span;
        Some(match self.deadline.replace(deadline) {
            None => opcode::Timeout::new(span).build().user_data(TIMEOUT_DATA),
            // An update fails only if the timeout has just expired, whose completion then ends the sleep.
            Some(_) => opcode::TimeoutUpdate::new(TIMEOUT_DATA, span)
                .build()
                .flags(squeue::Flags::SKIP_SUCCESS)
                .user_data(UPDATE_DATA),
        })
    }

    /// Must be called for each completion that has no tag.
    #[cold]
    pub(super) fn on_completion(&mut self, user_data: u64) {
        if user_data == TIMEOUT_DATA {
            self.deadline = None;
        }
    }
}
