//! The blocked commands that wait for keys, in the order of their arrival.
//!
//! A change marks its key as ready. The waiters of ready keys are served when the command, transaction or script has ended. When a
//! transaction on another core borrows a key, the key's queue of waiters moves to that core together with the value.
//!
//! A waiter may be in the queues of several cores, and its client may be connected to yet another core. The first of these cores to take
//! the waiter's [`WaitToken`] ends the wait. The waiter is not removed from its queues at once, but the cores skip it from then on.

use crate::acl::user::User;
use crate::protocol::buffer::Buffer;
use crate::values::Type;
use core::ops::Range;
use core::sync::atomic::{AtomicU8, Ordering};
use core::time::Duration;
use machine::{Address, Blob, CoreId};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The right to end one wait. A core takes the token before it serves the waiter, and the client's core takes the token at a timeout or a
/// disconnect. So a wait ends exactly once, and no element is consumed for a client that is known to have gone.
#[derive(Clone, Debug, Default)]
pub struct WaitToken(Arc<AtomicU8>);

impl WaitToken {
    const TAKEN: u8 = 1;
    const ABANDONED: u8 = 2;

    /// Returns false if the token had been taken already.
    pub fn take(&self) -> bool {
        self.0.fetch_or(Self::TAKEN, Ordering::AcqRel) == 0
    }

    pub fn is_taken(&self) -> bool {
        self.0.load(Ordering::Acquire) != 0
    }

    /// Takes the token for a client whose connection is closed. If the client's blocking command has not had its first attempt yet, this
    /// also cancels the command.
    pub fn abandon(&self) {
        self.0.fetch_or(Self::ABANDONED, Ordering::AcqRel);
    }

    pub fn is_abandoned(&self) -> bool {
        self.0.load(Ordering::Acquire) & Self::ABANDONED != 0
    }
}

/// The keys and the timeout for which a blocked command waits.
#[derive(Clone, Debug)]
pub struct Condition {
    /// The positions of the awaited keys among the words of the request.
    pub keys: Range<usize>,
    /// The position of another key that the command changes, such as the destination of BLMOVE.
    pub destination: Option<usize>,
    /// The type that an awaited key must have. With `None`, any change of the key can end the wait, including its deletion.
    pub wanted: Option<Type>,
    /// With `None`, the command waits indefinitely.
    pub timeout: Option<Duration>,
    pub errand: Option<Errand>,
}

/// The work of the client's core while a command is blocked.
#[derive(Clone, Debug)]
pub enum Errand {
    /// The core has the command retried at intervals, because time alone can satisfy it.
    Poll,
    Transfer(Box<KeyTransfer>),
}

/// The keys that a MIGRATE sends to another server.
#[derive(Clone, Debug)]
pub struct KeyTransfer {
    pub target: Address,
    pub timeout: Duration,
    /// AUTH if there are credentials, SELECT, and a RESTORE for each key.
    pub requests: Blob,
    /// The number of replies before those of the keys.
    pub preamble_replies: usize,
    /// Each name is paired with the key's expiry, in Unix milliseconds.
    pub keys: Vec<(Vec<u8>, u64)>,
    /// The client ID under which the keys are watched. It is `None` with the option COPY, which deletes no key.
    pub watcher: Option<u64>,
}

impl Condition {
    pub fn transfer(&self) -> Option<&KeyTransfer> {
        if let Some(Errand::Transfer(transfer)) = &self.errand { Some(transfer) } else { None }
    }
}

#[derive(Debug)]
pub struct Waiter {
    /// The user of the client, with the rules that allowed the request.
    pub user: Arc<User>,
    /// The encoded request, which is executed again when a key is ready.
    pub request: Buffer,
    pub database: u8,
    /// The core to which the client is connected.
    pub home: CoreId,
    pub condition: Condition,
    pub token: WaitToken,
}

/// The waiters of all keys that have the same name, whichever database they are in.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) waiters: VecDeque<Arc<Waiter>>,
    /// The number of waits that have ended since the queue was last compacted.
    pub(super) ended: usize,
    /// Whether a waiter may have to be served although the key does not exist.
    pub(super) awaits_deletion: bool,
    /// One bit for each database in which the key is marked as ready.
    pub(super) ready: u16,
    /// One bit for each database. The bit is set from the moment that a transaction is started to serve the key's waiters until that
    /// transaction reaches the key.
    pub(super) waking: u16,
}

#[derive(Debug, Default)]
pub struct Waiters {
    pub(super) queues: BTreeMap<Box<[u8]>, Queue>,
}

/// The keys that are marked as ready, each with its database. One queue covers all stores, because waiters are served in the order in
/// which their keys became ready.
pub(super) type ReadyKeys = VecDeque<(u8, Box<[u8]>)>;

impl Waiters {
    /// Counts the keys that have a waiter whose condition matches `filter`.
    pub fn count_keys(&self, filter: impl Fn(&Condition) -> bool) -> u64 {
        let count_databases = |queue: &Queue| {
            let waiting =
                queue.waiters.iter().filter(|waiter| !waiter.token.is_taken() && filter(&waiter.condition));
            u64::from(waiting.fold(0_u16, |databases, waiter| databases | 1 << waiter.database).count_ones())
        };
        self.queues.values().map(count_databases).sum()
    }

    /// The number of queues, including those whose waits have all ended.
    pub fn queue_count(&self) -> u64 {
        self.queues.len() as u64
    }

    /// Returns each waiter once for each of its keys, including waiters whose waits have ended.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Waiter>> {
        self.queues.values().flat_map(|queue| &queue.waiters)
    }

    pub fn remove_keys(&mut self, is_removed: impl Fn(&[u8]) -> bool) {
        self.queues.retain(|key, _| !is_removed(key));
    }

    /// Marks a key as ready if it has waiters.
    #[inline]
    pub(super) fn signal(&mut self, database: u8, key: &[u8], ready: &mut ReadyKeys) {
        if !self.queues.is_empty()
            && let Some(queue) = self.queues.get_mut(key)
            && queue.mark_ready(database)
        {
            ready.push_back((database, key.into()));
        }
    }

    pub(super) fn signal_all(&mut self, database: u8, ready: &mut ReadyKeys) {
        for (key, queue) in &mut self.queues {
            ready.extend(queue.mark_ready(database).then(|| (database, key.clone())));
        }
    }

    /// Removes the queue of a key, so that the queue can move to another core with the key's value.
    pub(super) fn take(&mut self, key: &[u8]) -> Option<Queue> {
        self.queues.remove(key).inspect(|queue| assert_eq!(queue.ready, 0, "a ready key is not lent"))
    }

    pub(super) fn restore(&mut self, key: &[u8], queue: Option<Queue>) {
        self.queues.extend(queue.map(|queue| (key.into(), queue)));
    }
}

impl Queue {
    /// Returns false if the key was marked already.
    fn mark_ready(&mut self, database: u8) -> bool {
        let is_new = self.ready & 1 << database == 0;
        self.ready |= 1 << database;
        is_new
    }
}

impl Waiter {
    /// Whether the waiter is still waiting, and could be served by a key in `database` whose value has the type `found`.
    pub(super) fn is_waiting(&self, database: u8, found: Option<Type>) -> bool {
        self.database == database
            && (self.condition.wanted.is_none() || self.condition.wanted == found)
            && !self.token.is_taken()
    }
}
