//! Implements REPLICAOF, which makes this node a replica of a Redis, a Valkey or another dht. That server is called the primary.
//!
//! The connection to the primary, the [`link`], belongs to core 0 of a standalone node or of a shard's leader. That core splits the
//! received data into batches. Each [`batch`] is applied by one transaction on the stores of all cores. That transaction also logs the new
//! position in the primary's stream. As a result, the primary's transactions stay atomic, the order of its commands is kept across cores,
//! and a restarted node or a new leader resumes at exactly the right byte. A single core applies all commands, just as a single thread
//! executed them on the primary.
//!
//! This file decides what happens next: changing the node's role (replica or primary), applying a batch, or connecting again.

pub(crate) mod batch;
mod decoder;
mod link;

use crate::message::DhtContext;
use crate::stats::replicaof::{LinkCounters, LinkState, ReplicaOfStatus};
use crate::timer::Timer;
use batch::{Batch, Outcome, Work};
use core::time::Duration;
use decoder::Fault;
use dht_data::commands::server_command::RoleChange;
use dht_data::keyspace::upstream::{Contents, Upstream};
use dht_data::protocol::errors::{Error, Result};
use dht_data::protocol::reply::ReplyTo;
use link::Link;
pub(crate) use link::Node;
use machine::{ConnId, CoreId, DisconnectReason, Instant};
use std::collections::{BTreeSet, VecDeque};

/// The minimum interval between two attempts to connect, as in Redis.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// At most this many requests to change the role can be queued. Further requests are refused.
const ORDERS_MAX: usize = 1024;

const INCOMPLETE: Error = Error::new(
    "ERR this node lacks some of the primary's data, so it stays a replica: see INFO replication, and wait for the \
     synchronization, or accept the loss with REPLICATION PROMOTE",
);
const SEVERAL_SHARDS: Error = Error::new(
    "ERR a cluster of several shards cannot follow a Redis server: move in with one shard, and add the other shards afterwards",
);
pub(crate) const FROM_SENTINEL: Error = Error::new(
    "ERR this server follows no primary, so it refuses REPLICAOF from a Sentinel: stop the Sentinels that watched the old Redis",
);

/// A client and its core.
pub(crate) type Client = (CoreId, ReplyTo);

/// A request to change the role. `client` is `None` if the request comes from the configuration.
#[derive(Debug)]
pub(crate) struct Order {
    pub(crate) change: RoleChange,
    pub(crate) client: Option<Client>,
    /// A Sentinel may change the role only while this node follows a primary.
    pub(crate) is_from_sentinel: bool,
}

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) client: Option<Client>,
    pub(crate) status: Result<&'static str>,
    /// The answer is sent only after the log batch with this number is durable.
    pub(crate) after: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Receiver {
    orders: VecDeque<Order>,
    /// The order that the current batch carries out.
    current_order: Option<Order>,
    pub(crate) answers: VecDeque<Answer>,
    link: Option<Link>,
    /// The next batch. There is none while a batch is being applied.
    next: Option<Work>,
    pub(crate) is_applying: bool,
    retry_at: Instant,
    /// A change from the primary could not be applied. Automatic retries would make the primary send one snapshot after another, so
    /// replication stays stopped until the operator restarts it.
    is_stopped: bool,
    error: Option<String>,
    logged_warnings: BTreeSet<&'static str>,
    behind_since: Option<Instant>,
    counters: LinkCounters,
}

impl Receiver {
    pub(crate) fn add_order(&mut self, order: Order) {
        if self.orders.len() < ORDERS_MAX {
            self.orders.push_back(order);
        } else {
            self.answer(&order, Err("ERR too many changes of the role are waiting".into()));
        }
    }

    fn answer(&mut self, order: &Order, status: Result<&'static str>) {
        self.answers.push_back(Answer { client: order.client, status, after: 0 });
    }

    pub(crate) fn owns(&self, conn: ConnId) -> bool {
        self.link.as_ref().is_some_and(|link| link.conn == conn)
    }

    pub(crate) fn on_bytes(&mut self, bytes: &[u8], cx: &mut impl DhtContext) {
        self.counters.received_bytes += bytes.len() as u64;
        self.link.iter_mut().for_each(|link| link.on_bytes(bytes, cx));
    }

    pub(crate) fn on_close(&mut self, reason: DisconnectReason, cx: &mut impl DhtContext) {
        self.link.iter_mut().for_each(|link| link.end(reason, cx));
    }

    /// Closes the link and refuses the waiting orders, because this node cannot change its data at the moment.
    pub(crate) fn suspend(&mut self, reason: &Error, cx: &mut impl DhtContext) {
        if self.link.is_some() {
            self.error = Some(reason.text().to_owned());
            self.behind_since.get_or_insert(cx.now());
        }
        self.disconnect(cx);
        let unstarted = self.current_order.take_if(|_| !self.is_applying);
        for order in unstarted.into_iter().chain(core::mem::take(&mut self.orders)) {
            self.answer(&order, Err(reason.clone()));
        }
    }

    fn disconnect(&mut self, cx: &mut impl DhtContext) {
        self.next = None;
        self.link.take().into_iter().for_each(|link| cx.close(link.conn));
    }

    /// Does all work that is possible at the moment: it carries out orders, decodes input, and reconnects. Returns whether a batch is ready
    /// to be applied.
    pub(crate) fn advance(&mut self, node: &Node<'_>, cx: &mut impl DhtContext) -> bool {
        self.link.iter_mut().for_each(|link| link.maintain(node, cx));
        self.carry_out_orders(node, cx);
        if self.is_idle() {
            self.read_link(node, cx);
            // An order to promote this node to a primary may have been waiting for the link to close.
            self.carry_out_orders(node, cx);
        }
        let primary = node.upstream.primary.as_ref();
        if let Some(primary) = primary.filter(|_| self.is_idle() && self.link.is_none() && !self.is_stopped) {
            if cx.now() >= self.retry_at {
                self.retry_at = cx.now() + RETRY_INTERVAL;
                self.link = Some(Link::dial(primary, node, cx));
            } else {
                cx.set_timer_at(Timer::PrimaryLink.id(), self.retry_at);
            }
        }
        let is_behind = primary.is_some() && !(self.is_idle() && self.state() == LinkState::Up);
        self.behind_since = is_behind.then(|| self.behind_since.unwrap_or(cx.now()));
        self.next.is_some()
    }

    fn is_idle(&self) -> bool {
        !self.is_applying && self.next.is_none()
    }

    fn state(&self) -> LinkState {
        let without_link = if self.is_stopped { LinkState::Stopped } else { LinkState::Down };
        self.link.as_ref().map_or(without_link, Link::state)
    }

    fn carry_out_orders(&mut self, node: &Node<'_>, cx: &mut impl DhtContext) {
        while self.is_idle()
            && let Some(order) = self.orders.pop_front()
        {
            if let Some(status) = self.answer_without_change(&order, node) {
                self.answer(&order, status);
                continue;
            }
            let (primary, contents) = match (&order.change, &mut self.link) {
                (RoleChange::Follow(primary), _) => (Some(primary.clone()), node.upstream.contents.clone()),
                (_, Some(link)) if link.state() == LinkState::Up => {
                    link.drain(cx);
                    return self.orders.push_front(order);
                }
                _ => (None, Contents::Own),
            };
            self.disconnect(cx);
            if primary != node.upstream.primary || self.is_stopped {
                node.warn(&describe_change(&order.change, node.upstream));
            }
            let is_set_by_command = order.client.is_some();
            self.next = Some(Work::Store(Upstream { primary, contents, is_set_by_command }));
            self.current_order = Some(order);
            self.retry_at = cx.now();
            self.is_stopped = false;
            self.error = None;
            self.logged_warnings.clear();
        }
    }

    /// Returns the reply to an order that is refused or has no effect.
    fn answer_without_change(&self, order: &Order, node: &Node<'_>) -> Option<Result<&'static str>> {
        let Upstream { primary, contents, is_set_by_command } = node.upstream;
        let lacks_data = match contents {
            Contents::Own => false,
            // In the state `Sync`, the primary could not continue from the stored position and is preparing a snapshot, so the copy may
            // lack writes.
            Contents::Complete(_) => self.state() == LinkState::Sync,
            Contents::Partial | Contents::Outdated => true,
        };
        match &order.change {
            _ if order.is_from_sentinel && primary.is_none() => Some(Err(FROM_SENTINEL)),
            RoleChange::Follow(new) if primary.as_ref() == Some(new) && !self.is_stopped => {
                Some(Ok("OK Already connected to specified master"))
            }
            RoleChange::Follow(_) => {
                (primary.is_none() && node.has_other_shards).then_some(Err(SEVERAL_SHARDS))
            }
            RoleChange::Promote if lacks_data => Some(Err(INCOMPLETE)),
            // The first promotion is stored even if there is no primary, so that it overrides the configuration after a restart.
            RoleChange::Promote | RoleChange::ForcePromotion => {
                (primary.is_none() && *is_set_by_command).then_some(Ok("OK"))
            }
            RoleChange::TakeOver { id, next_offset } => {
                let position = node.upstream.position().filter(|position| position.id.as_bytes() == &**id);
                let is_current = position.is_some_and(|position| position.offset + 1 == *next_offset);
                (!is_current)
                    .then(|| Err("ERR PSYNC FAILOVER replid and offset must match those of this node".into()))
            }
        }
    }

    fn read_link(&mut self, node: &Node<'_>, cx: &mut impl DhtContext) {
        let Some(link) = &mut self.link else { return };
        match link.next_work(node, &mut self.counters, cx) {
            Ok(work) => {
                self.next = work;
                self.behind_since.take_if(|_| link.has_caught_up());
                if link.state() != LinkState::Handshake {
                    self.error = None;
                }
            }
            Err(Fault::Link(_)) if link.is_draining() => self.disconnect(cx),
            Err(Fault::Link(why)) => self.retry(why, node, cx),
            Err(Fault::Data(why)) => {
                self.stop(why, node, cx);
                let mut upstream = node.upstream.clone();
                upstream.mark_outdated();
                self.next = Some(Work::Store(upstream));
            }
        }
    }

    fn retry(&mut self, why: String, node: &Node<'_>, cx: &mut impl DhtContext) {
        if self.error.as_ref() != Some(&why) {
            node.warn(&format!("{why}; trying again every second"));
            self.error = Some(why);
        }
        self.disconnect(cx);
    }

    fn stop(&mut self, why: String, node: &Node<'_>, cx: &mut impl DhtContext) {
        node.warn(&format!("replication has STOPPED: {why}; remove the cause, and send REPLICAOF again"));
        self.disconnect(cx);
        self.is_stopped = true;
        self.error = Some(why);
    }

    /// Returns the batch that is ready. It may be applied only in the given Raft term.
    pub(crate) fn take_batch(&mut self, term: u64) -> Box<Batch> {
        self.is_applying = true;
        Batch::new(self.next.take().expect("a batch is ready"), term)
    }

    /// Takes back an applied batch. Its changes are durable once the log batch with the number `after` is durable.
    pub(crate) fn on_applied(&mut self, batch: Batch, after: u64, node: &Node<'_>, cx: &mut impl DhtContext) {
        self.is_applying = false;
        for warning in batch.warnings {
            if self.logged_warnings.insert(warning) {
                node.warn(warning);
            }
        }
        if let Some(Order { change, client, .. }) = self.current_order.take() {
            let (status, after) = match (&batch.outcome, change) {
                (Outcome::Refused(error), _) => (Err(error.clone()), 0),
                (_, RoleChange::TakeOver { .. }) => (Ok("CONTINUE"), after),
                _ => (Ok("OK"), after),
            };
            self.answers.push_back(Answer { client, status, after });
        }
        match (batch.outcome, &mut self.link) {
            (Outcome::Refused(_), _) => self.disconnect(cx),
            (Outcome::Failed(why), _) => self.stop(why, node, cx),
            (Outcome::Applied, Some(link)) => {
                link.on_applied(after, batch.needs_acknowledgement, node);
                self.next = batch.work;
            }
            (Outcome::Applied, None) => {}
        }
    }

    pub(crate) fn status(&self, upstream: &Upstream, now: Instant) -> ReplicaOfStatus {
        let mut status = ReplicaOfStatus {
            upstream: upstream.clone(),
            state: self.state(),
            error: self.error.clone(),
            counters: self.counters,
            lag_ms: self.behind_since.map_or(0, |since| now.since(since).as_millis() as u64),
            ..ReplicaOfStatus::default()
        };
        self.link.iter().for_each(|link| link.report(&mut status, now));
        status
    }
}

fn describe_change(change: &RoleChange, old: &Upstream) -> String {
    let data = match (change, &old.contents) {
        (RoleChange::Follow(primary), _) => {
            return format!("this node is now a read-only replica of {primary}");
        }
        (_, Contents::Own) => "its own data, because nothing was copied".to_owned(),
        (_, Contents::Complete(position)) => format!("the primary's data up to offset {}", position.offset),
        (_, Contents::Partial | Contents::Outdated) => "an INCOMPLETE copy of the primary's data".to_owned(),
    };
    format!("this node now accepts writes, and has {data}")
}
