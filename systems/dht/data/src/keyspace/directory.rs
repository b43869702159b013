//! The number of subscribers that each topic has on each core.
//!
//! Every core has a copy of this directory, so that PUBLISH can count its receivers without asking another core. A core sends each change
//! of its own counts to all other cores. Messages between cores arrive in causal order, so every core knows of a subscription before the
//! subscriber receives the reply to its SUBSCRIBE.

use machine::CoreId;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A kind of subscription. A *topic* is a kind together with a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicKind {
    Channel,
    Pattern,
    ShardChannel,
    /// MONITOR. The only topic of this kind has an empty name.
    Monitor,
}

impl TopicKind {
    pub const ALL: [Self; 4] = [Self::Channel, Self::Pattern, Self::ShardChannel, Self::Monitor];
}

/// One value for each [`TopicKind`].
#[derive(Clone, Debug, Default)]
pub struct ByKind<T>([T; TopicKind::ALL.len()]);

impl<T> core::ops::Index<TopicKind> for ByKind<T> {
    type Output = T;

    #[inline]
    fn index(&self, kind: TopicKind) -> &T {
        &self.0[kind as usize]
    }
}

impl<T> core::ops::IndexMut<TopicKind> for ByKind<T> {
    fn index_mut(&mut self, kind: TopicKind) -> &mut T {
        &mut self.0[kind as usize]
    }
}

/// The new number of subscribers that a topic has on one core.
#[derive(Clone, Debug)]
pub struct TopicChange {
    pub kind: TopicKind,
    pub name: Arc<[u8]>,
    pub subscribers: usize,
}

/// The cores on which a topic has subscribers, each with its number of subscribers.
pub(crate) type Counts = [(CoreId, usize)];

type OwnedCounts = SmallVec<(CoreId, usize), 1>;

#[derive(Clone, Debug, Default)]
pub struct Directory(ByKind<BTreeMap<Arc<[u8]>, OwnedCounts>>);

impl Directory {
    pub fn apply(&mut self, core: CoreId, TopicChange { kind, name, subscribers }: TopicChange) {
        let counts = self.0[kind].entry(name.clone()).or_default();
        counts.retain(|(other, _)| *other != core);
        if subscribers > 0 {
            counts.push((core, subscribers));
        } else if counts.is_empty() {
            self.0[kind].remove(&name);
        }
    }

    /// Whether any topic of this kind has a subscriber.
    #[inline]
    pub(crate) fn has_any(&self, kind: TopicKind) -> bool {
        !self.0[kind].is_empty()
    }

    pub(crate) fn counts(&self, kind: TopicKind, name: &[u8]) -> &Counts {
        self.0[kind].get(name).map_or(&[], |counts| counts)
    }

    /// Returns the topics of one kind that have subscribers, in the order of their names.
    pub fn topics(&self, kind: TopicKind) -> impl ExactSizeIterator<Item = (&[u8], &Counts)> {
        self.0[kind].iter().map(|(name, counts)| (&name[..], &counts[..]))
    }
}
