//! Finds the leader of a partition, and repeats a request until it has an answer.

use super::error::Error;
use super::host::Host;
use super::message::{Answer, Stamp};
use super::store::State;
use crate::task::random;
use crate::time::{Instant, sleep};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A request is repeated at once this many times, which is enough to follow a redirection.
const QUICK_ATTEMPTS: u32 = 2;
/// After that, the longest pause between two attempts doubles this many times, until it is one tick.
const PAUSE_DOUBLINGS: u32 = 4;

/// Sends the requests for the partitions of one core. It is one [session](super::sessions).
pub(super) struct Router<T> {
    pub(super) host: Rc<Host<T>>,
    session: u64,
    last_number: Cell<u64>,
    routes: RefCell<BTreeMap<u16, Route>>,
}

#[derive(Default)]
struct Route {
    /// The node that has answered last, or to which a request was redirected.
    leader: Option<u16>,
    /// An index that the partition has reached.
    index: u64,
    /// The numbers of the requests that wait for an answer.
    pending: BTreeSet<u64>,
}

impl<T: State> Router<T> {
    pub(super) fn new(host: Rc<Host<T>>) -> Self {
        Self { host, session: random(), last_number: Cell::new(0), routes: RefCell::default() }
    }

    /// Returns the archive of the reply. The future must not be dropped while the node runs.
    pub(super) async fn submit(
        &self,
        partition: u16,
        message: Vec<u8>,
        is_write: bool,
    ) -> Result<Vec<u8>, Error> {
        self.last_number.update(|number| number + 1);
        let number = self.last_number.get();
        self.with_route(partition, |route| is_write && route.pending.insert(number));
        self.host.wake(partition);
        let reply = self.repeat(partition, number, message).await;
        self.with_route(partition, |route| route.pending.remove(&number));
        reply.map_err(|error| if error == Error::Unknown && !is_write { Error::Unavailable } else { error })
    }

    fn with_route<R>(&self, partition: u16, change: impl FnOnce(&mut Route) -> R) -> R {
        change(self.routes.borrow_mut().entry(partition).or_default())
    }

    async fn repeat(&self, partition: u16, number: u64, mut message: Vec<u8>) -> Result<Vec<u8>, Error> {
        let (links, channel) = (&self.host.shared.links, self.host.shared.channel);
        let deadline = Instant::now() + links.config.request_timeout;
        let mut stamp = Stamp { session: self.session, number, ..Stamp::default() };
        let mut may_have_run = false;
        for attempt in 1.. {
            let known = self.with_route(partition, |route| {
                stamp.oldest_pending = route.pending.first().copied().unwrap_or(number);
                if !may_have_run {
                    stamp.sent_after = route.index;
                }
                route.leader
            });
            // Another node may take over, so the wait for a full link is short.
            if let Some(node) = self.choose_node(partition, known, attempt)
                && links.wait_for_room(node, channel, Instant::now() + links.config.tick()).await
            {
                stamp.write_into(&mut message);
                let outcome = links.call(node, channel, &message, deadline).await;
                match outcome.and_then(|reply| Answer::read(reply).ok_or(Error::Unknown)) {
                    Ok(Answer::Done(reply)) => {
                        if known != Some(node) {
                            self.with_route(partition, |route| route.leader = Some(node));
                        }
                        return Ok(reply);
                    }
                    Ok(Answer::Busy) => {}
                    Ok(Answer::Failed) => return Err(Error::Failed),
                    Ok(Answer::Expired(_)) if may_have_run => break,
                    Ok(Answer::Expired(index)) => self.with_route(partition, |route| route.index = index),
                    Ok(Answer::Redirect(leader)) => self.with_route(partition, |route| route.leader = leader),
                    Err(error) => {
                        may_have_run |= error.may_have_run();
                        self.with_route(partition, |route| route.leader = None);
                    }
                }
            }
            if let Some(doublings) = attempt.checked_sub(QUICK_ATTEMPTS + 1) {
                let pause_max = links.config.tick() / (1 << PAUSE_DOUBLINGS.saturating_sub(doublings));
                sleep(pause_max.mul_f64(random() as f64 / u64::MAX as f64)).await;
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        Err(if may_have_run { Error::Unknown } else { Error::Unavailable })
    }

    /// This node's own copy usually knows the leader. It may be cut off, however, so every other attempt asks a random copy.
    fn choose_node(&self, partition: u16, known: Option<u16>, attempt: u32) -> Option<u16> {
        let links = &self.host.shared.links;
        let is_reachable = |node: &u16| *node == links.config.node || links.to(*node).is_some();
        let own_view =
            || self.host.inspect(partition, |replica| replica.leader())?.filter(|_| attempt % 2 == 1);
        known.filter(is_reachable).or_else(|| own_view().filter(is_reachable)).or_else(|| {
            let placements = self.host.placements.borrow();
            let nodes = Vec::from_iter(
                placements.get(&partition)?.running().map(|copy| copy.node).filter(is_reachable),
            );
            Some(nodes[(random() as usize).checked_rem(nodes.len())?])
        })
    }
}
