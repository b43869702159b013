//! Publishers and subscribers. A subscriber may be disconnected at any time. As long as it is connected, it must receive every message
//! once, and in order. Half of the messages are published by a transaction that also appends to a list, and a subscriber must receive such
//! a message only if the append survives.

use super::caller::{Caller, connect};
use super::{Feature, is_refused};
use crate::model::Data;
use crate::replication::clients::{TIMEOUT, read_list};
use crate::replication::cluster::Cluster;
use crate::resp::{Connection, Request};
use machine::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

const LIST: &str = "published";
/// The messages of different publishers may overtake each other on their way between cores, but not if they are this far apart.
const OVERTAKING_MAX: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct Message {
    /// The publisher, and the number of its connection.
    source: (usize, usize),
    has_append: bool,
    began: Instant,
    acknowledged: Option<Instant>,
    is_refused: bool,
}

impl Message {
    fn must_precede(&self, other: &Self) -> bool {
        let margin = if self.source == other.source { Duration::ZERO } else { OVERTAKING_MAX };
        self.acknowledged.is_some_and(|at| at + margin <= other.began)
    }
}

/// The messages that one connection has received.
#[derive(Debug, Default)]
struct Subscription {
    confirmed: Option<Instant>,
    received: Vec<usize>,
}

struct Subscriber {
    connection: Connection,
    subscription: Subscription,
    /// When the unanswered SUBSCRIBE or PING was sent. Like a real client, a subscriber notices a dead node only by its PING.
    asked: Option<Instant>,
}

#[derive(Default)]
pub(super) struct PubSub {
    publishers: [Caller<usize>; 2],
    subscribers: [Option<Subscriber>; 3],
    messages: Vec<Message>,
    ended: Vec<Subscription>,
}

impl Subscriber {
    fn new(cluster: &mut Cluster<'_>) -> Self {
        let connection = connect(cluster);
        let request = Request::command(cluster.pick(&["SUBSCRIBE news", "PSUBSCRIBE n*"]));
        connection.send(cluster.sim, &[request]);
        Self { connection, subscription: Subscription::default(), asked: Some(cluster.sim.now()) }
    }

    /// Returns whether the connection is still usable.
    fn exchange(&mut self, cluster: &mut Cluster<'_>) -> bool {
        let now = cluster.sim.now();
        let ping = Request::command("PING");
        while let Some(push) = self.connection.poll(cluster.sim, &ping) {
            if is_refused(&push) {
                return false;
            }
            let items = push.items();
            match &*items[0].bytes() {
                b"subscribe" | b"psubscribe" => {
                    assert_eq!(self.subscription.confirmed.replace(now), None, "a second confirmation");
                    self.asked = None;
                }
                b"pong" => self.asked = None,
                _ => {
                    self.subscription.received.push(items[items.len() - 1].number() as usize);
                    cluster.count("pubsub: received");
                }
            }
        }
        if self.asked.is_none() && cluster.rng.chance_per_mille(10) {
            self.connection.send(cluster.sim, &[ping]);
            self.asked = Some(now);
        }
        !cluster.sim.is_closed(self.connection.client) && self.asked.is_none_or(|asked| now < asked + TIMEOUT)
    }
}

impl PubSub {
    /// Returns the acknowledged messages that were published after a subscription was confirmed.
    fn owed_to(&self, subscription: &Subscription) -> impl Iterator<Item = (usize, &Message)> {
        let confirmed = subscription.confirmed;
        self.messages.iter().enumerate().filter(move |(_, message)| {
            message.acknowledged.is_some() && confirmed.is_some_and(|at| at <= message.began)
        })
    }

    fn check_subscription(&self, subscription: &Subscription, appended: &[usize]) {
        let mut positions = BTreeMap::new();
        for (position, index) in subscription.received.iter().enumerate() {
            let message = &self.messages[*index];
            assert!(positions.insert(*index, position).is_none(), "message {index} has arrived twice");
            assert!(!message.is_refused, "the refused message {index} has arrived");
            assert!(
                !message.has_append || appended.contains(index),
                "message {index} has arrived, but the write before it is lost: {message:?}"
            );
        }
        for (index, message) in self.owed_to(subscription) {
            let position = positions.get(&index).copied().unwrap_or(subscription.received.len());
            let later = subscription.received[..position]
                .iter()
                .find(|other| message.must_precede(&self.messages[**other]));
            assert_eq!(later, None, "message {index} ({message:?}) is late or missing in {subscription:?}");
        }
    }
}

impl Feature for PubSub {
    fn exchange(&mut self, cluster: &mut Cluster<'_>, sending_per_mille: u64) {
        let now = cluster.sim.now();
        for slot in &mut self.subscribers {
            if let Some(lost) = slot.take_if(|subscriber| !subscriber.exchange(cluster)) {
                cluster.sim.reset(lost.connection.client);
                if lost.subscription.confirmed.is_some() {
                    cluster.count("pubsub: disconnected");
                }
                self.ended.push(lost.subscription);
            }
            if slot.is_none() && cluster.rng.chance_per_mille(sending_per_mille) {
                *slot = Some(Subscriber::new(cluster));
            }
        }
        for (number, publisher) in self.publishers.iter_mut().enumerate() {
            if let Some((index, reply)) = publisher.receive(cluster) {
                let message = &mut self.messages[index];
                message.is_refused = is_refused(&reply);
                message.acknowledged = (!message.is_refused).then_some(now);
            }
            if !publisher.is_due(cluster, sending_per_mille) {
                continue;
            }
            publisher.maybe_disconnect(cluster);
            let index = self.messages.len();
            let publish = format!("PUBLISH news {index}");
            let has_append = cluster.rng.below(2) == 0;
            let request = match has_append {
                true => Request::transaction(&[format!("RPUSH {LIST} {index}"), publish]),
                false => Request::command(&publish),
            };
            publisher.send(cluster, request, index);
            let source = (number, publisher.connections);
            self.messages.push(Message {
                source,
                has_append,
                began: now,
                acknowledged: None,
                is_refused: false,
            });
        }
    }

    fn is_busy(&self) -> bool {
        self.publishers.iter().any(Caller::is_busy)
    }

    fn check(&mut self, cluster: &mut Cluster<'_>, data: &Data) {
        cluster.run_until("the connected subscribers have all messages", |cluster| {
            self.exchange(cluster, 0);
            self.subscribers.iter().flatten().all(|Subscriber { subscription, .. }| {
                self.owed_to(subscription).all(|(index, _)| subscription.received.contains(&index))
            })
        });
        let appended = read_list(data, LIST);
        let open = self.subscribers.iter().flatten().map(|subscriber| &subscriber.subscription);
        open.chain(&self.ended).for_each(|subscription| self.check_subscription(subscription, &appended));
    }
}
