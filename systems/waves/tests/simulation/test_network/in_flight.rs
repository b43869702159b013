//! Messages in flight. They arrive in random order, except that the messages of Finn's algorithm keep their order on each channel
//! (one direction of a link), as they do between real cores.
//!
//! A Finn wave has thousands of messages in flight, so they are indexed by channel.

use machine::CoreId;
use std::collections::BTreeMap;
use waves::{MessageKind, WaveMessage, Word};

/// A message on its way to a core.
#[derive(Clone)]
pub(crate) struct Sent {
    /// The message's position in the order of sending.
    pub(crate) number: u64,
    pub(crate) core: CoreId,
    pub(crate) message: WaveMessage,
    pub(crate) words: Vec<Word>,
}

/// A channel, identified by its wave, sender and receiver.
type Channel = (u64, u32, u32);

#[derive(Default)]
pub(crate) struct InFlight {
    messages: Vec<Sent>,
    /// For each channel that preserves order, maps the `number` of each of its messages to the message's index in `messages`.
    channels: BTreeMap<Channel, BTreeMap<u64, usize>>,
}

impl InFlight {
    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Sent> {
        self.messages.iter()
    }

    pub(crate) fn push(&mut self, sent: Sent) {
        self.index(&sent, self.messages.len());
        self.messages.push(sent);
    }

    /// Moves all messages of `other` to the end of `self`.
    pub(crate) fn append(&mut self, other: &mut Self) {
        core::mem::take(other).messages.into_iter().for_each(|sent| self.push(sent));
    }

    /// Returns the index of a message that can arrive next. This is `picked`, unless its channel preserves order, in which
    /// case it is the channel's first message.
    pub(crate) fn first(&self, picked: usize) -> usize {
        let Some(channel) = channel(&self.messages[picked]) else { return picked };
        let first = self.channels.get(&channel).and_then(BTreeMap::first_key_value);
        *first.expect("the picked message is not in the channel index").1
    }

    pub(crate) fn get(&self, index: usize) -> &Sent {
        &self.messages[index]
    }

    /// Removes a message and moves the last message to its index.
    pub(crate) fn swap_remove(&mut self, index: usize) -> Sent {
        let removed = self.messages.swap_remove(index);
        if let Some(channel) = channel(&removed)
            && let Some(messages) = self.channels.get_mut(&channel)
        {
            messages.remove(&removed.number);
            if messages.is_empty() {
                self.channels.remove(&channel);
            }
        }
        if let Some(moved) = self.messages.get(index).and_then(|moved| Some((channel(moved)?, moved.number)))
        {
            self.channels.entry(moved.0).or_default().insert(moved.1, index);
        }
        removed
    }

    fn index(&mut self, sent: &Sent, index: usize) {
        if let Some(channel) = channel(sent) {
            self.channels.entry(channel).or_default().insert(sent.number, index);
        }
    }
}

fn channel(sent: &Sent) -> Option<Channel> {
    let WaveMessage { kind, wave, from, to, .. } = sent.message;
    (kind == MessageKind::Sets).then_some((wave, from, to))
}
