//! Tracks unanswered requests to other processes.
//!
//! A core always replies to a request, but a process may die before it has replied. The requesting process then generates a
//! substitute for each missing reply, so that it does not wait forever.

use crate::message::{ArchivedMessage, Message, Recipient, ReplyTo};
use crate::topology::request::Refusal;
use crate::wave::counts::WaveCounts;
use crate::wave::message::to_native;
use std::collections::BTreeMap;

/// Identifies a reply that this process expects from another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Loads(ReplyTo),
    WaveCounts(u64),
    TaskOffer(u64),
    WaveStarted(ReplyTo),
    TasksAdded(ReplyTo),
    TasksMoved(ReplyTo),
    ChangeConfirmed(ReplyTo),
}

impl Reply {
    /// Returns the replies that a request expects.
    pub(super) fn expected(message: &ArchivedMessage) -> Vec<Self> {
        let replies = match message {
            ArchivedMessage::GetLoads { reply_to, .. } => vec![Self::Loads(to_native(reply_to))],
            ArchivedMessage::CountWave { wave, .. } => vec![Self::WaveCounts(wave.to_native())],
            ArchivedMessage::OfferTasks(offers) => {
                offers.iter().map(|offer| Self::TaskOffer(offer.id.to_native())).collect()
            }
            ArchivedMessage::StartWave { reply_to, .. } => vec![Self::WaveStarted(to_native(reply_to))],
            ArchivedMessage::AddTasks { reply_to, .. } => vec![Self::TasksAdded(to_native(reply_to))],
            ArchivedMessage::MoveTasks { reply_to, .. } => vec![Self::TasksMoved(to_native(reply_to))],
            ArchivedMessage::ConfirmChange(reply_to) => vec![Self::ChangeConfirmed(to_native(reply_to))],
            _ => Vec::new(),
        };
        replies.into_iter().filter(|reply| !reply.is_for_nobody()).collect()
    }

    fn is_for_nobody(&self) -> bool {
        matches!(self, Self::WaveStarted(to) | Self::TasksMoved(to) if to.recipient == Recipient::Nobody)
    }

    /// Returns the replies that a message contains.
    fn given(message: &ArchivedMessage) -> Vec<Self> {
        match message {
            ArchivedMessage::Loads { reply_to, .. } => vec![Self::Loads(to_native(reply_to))],
            ArchivedMessage::WaveCounted { wave, .. } => vec![Self::WaveCounts(wave.to_native())],
            ArchivedMessage::AnswerOffers(answers) => {
                answers.iter().map(|answer| Self::TaskOffer(answer.0.to_native())).collect()
            }
            ArchivedMessage::WaveStarted { reply_to, .. } | ArchivedMessage::SpanningTree(reply_to) => {
                vec![Self::WaveStarted(to_native(reply_to))]
            }
            ArchivedMessage::Done { reply_to, .. } | ArchivedMessage::Refused { reply_to, .. } => {
                vec![Self::TasksAdded(to_native(reply_to)), Self::TasksMoved(to_native(reply_to))]
            }
            ArchivedMessage::ChangeConfirmed(reply_to) => vec![Self::ChangeConfirmed(to_native(reply_to))],
            _ => Vec::new(),
        }
    }

    /// Builds the reply on behalf of a dead process. `was_sent` is true if the request had been sent before the process was known
    /// to be dead. The flag matters only for an offer to move a task to that process. If the offer was sent, the process may have accepted
    /// the task, so the task is treated as lost with the process. If the offer was never sent, the task returns to its unit.
    pub(super) fn for_dead_process(self, was_sent: bool) -> Message {
        match self {
            Self::Loads(reply_to) => {
                let (loads, reports, steps) = (Vec::new(), String::new(), Vec::new());
                Message::Loads { reply_to, loads, reports, steps, steps_more: 0 }
            }
            Self::WaveCounts(wave) => Message::WaveCounted { wave, counts: WaveCounts::default() },
            Self::TaskOffer(id) => Message::AnswerOffers(vec![(id, was_sent)]),
            Self::WaveStarted(reply_to) => Message::WaveStarted { reply_to, wave: None },
            Self::TasksAdded(reply_to) => {
                Message::Refused { reply_to, refusal: Refusal::Conflict("the unit is dead".into()) }
            }
            Self::TasksMoved(reply_to) => Message::Done { reply_to, is_done: false },
            Self::ChangeConfirmed(reply_to) => Message::ChangeConfirmed(reply_to),
        }
    }
}

/// The outstanding replies from each process.
#[derive(Debug, Default)]
pub(super) struct PendingReplies {
    by_member: BTreeMap<u16, Vec<Reply>>,
}

impl PendingReplies {
    /// Records the replies that a message to `member` expects.
    pub(super) fn add(&mut self, member: u16, message: &ArchivedMessage) {
        self.by_member.entry(member).or_default().extend(Reply::expected(message));
    }

    /// Handles a message from `member`. Any replies in the message are removed from the list of outstanding replies.
    pub(super) fn remove(&mut self, member: u16, message: &ArchivedMessage) {
        let Some(pending) = self.by_member.get_mut(&member) else { return };
        for given in Reply::given(message) {
            if let Some(index) = pending.iter().position(|reply| *reply == given) {
                pending.remove(index);
            }
        }
    }

    /// Removes and returns the outstanding replies of a dead process.
    pub(super) fn take(&mut self, member: u16) -> Vec<Reply> {
        self.by_member.remove(&member).unwrap_or_default()
    }
}
