//! The subscriptions of this core's clients, by client and by topic. A *topic* is anything that a client can subscribe to, such as a
//! channel or a pattern.

use dht_data::keyspace::directory::{ByKind, TopicChange, TopicKind};
use machine::ConnId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The names of the topics to which one client has subscribed.
pub(super) type Subscriptions = ByKind<BTreeSet<Arc<[u8]>>>;

/// The subscribers of each topic.
#[derive(Debug, Default)]
pub(super) struct Subscribers {
    pub(super) topics: ByKind<BTreeMap<Arc<[u8]>, BTreeSet<ConnId>>>,
    /// The changes that have yet to be recorded in `keyspace::directory`, which counts the subscribers on all cores.
    pub(super) changes: VecDeque<TopicChange>,
}

impl Subscribers {
    pub(super) fn add(&mut self, conn: ConnId, kind: TopicKind, name: Arc<[u8]>) {
        let conns = self.topics[kind].entry(name.clone()).or_default();
        conns.insert(conn);
        self.changes.push_back(TopicChange { kind, name, subscribers: conns.len() });
    }

    pub(super) fn remove(&mut self, conn: ConnId, kind: TopicKind, name: Arc<[u8]>) {
        let conns = self.topics[kind].get_mut(&name).expect("the client has subscribed to the topic");
        conns.remove(&conn);
        let subscribers = conns.len();
        if subscribers == 0 {
            self.topics[kind].remove(&name);
        }
        self.changes.push_back(TopicChange { kind, name, subscribers });
    }

    pub(super) fn remove_all(&mut self, conn: ConnId, subscriptions: &Subscriptions) {
        for kind in TopicKind::ALL {
            subscriptions[kind].iter().for_each(|name| self.remove(conn, kind, name.clone()));
        }
    }
}
