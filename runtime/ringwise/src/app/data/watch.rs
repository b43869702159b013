//! Waits for changes of keys.

use crate::app::error::HttpError;
use crate::app::handle::Core;
use crate::app::storage::Access;
use crate::executor::BoxFuture;
use machine::CoreId;
use std::fmt;
use std::future::poll_fn;
use std::task::Poll;

/// Reports changes of the keys with some prefix, whichever core or node has made them. [`Table::watch`](crate::app::Table::watch) creates
/// it.
///
/// A watch reports only that something may have changed, so read the keys again afterwards. Several changes may be reported together, so a
/// slow reader needs no queue.
#[must_use = "await `changed`"]
pub struct Watch<S: 'static = ()> {
    core: Core<S>,
    prefix: Vec<u8>,
    id: u64,
    /// The cores that own the keys, each with its next notification.
    owners: Vec<(CoreId, BoxFuture<Result<(), HttpError>>)>,
}

impl<S: 'static> Watch<S> {
    pub(super) fn new(core: &Core<S>, prefix: Vec<u8>, owners: impl Iterator<Item = CoreId>) -> Self {
        let mut watch = Self { core: core.clone(), prefix, id: core.local.next_serial(), owners: Vec::new() };
        watch.owners = owners.map(|owner| (owner, watch.subscribe(owner))).collect();
        watch
    }

    /// Waits until a key has changed since the watch was created, or since this method last returned. Dropping the future loses no change.
    ///
    /// # Errors
    /// Fails if the app has no data directory.
    pub async fn changed(&mut self) -> Result<(), HttpError> {
        poll_fn(|cx| {
            let mut outcome = Poll::Pending;
            for index in 0..self.owners.len() {
                if let Poll::Ready(result) = self.owners[index].1.as_mut().poll(cx) {
                    // The subscription reaches the owner before any read that the caller starts afterwards.
                    self.owners[index].1 = self.subscribe(self.owners[index].0);
                    outcome = Poll::Ready(result);
                }
            }
            outcome
        })
        .await
    }

    fn subscribe(&self, owner: CoreId) -> BoxFuture<Result<(), HttpError>> {
        Box::pin(self.core.access(owner, Access::Watch(self.prefix.clone(), self.id)))
    }
}

impl<S: 'static> Drop for Watch<S> {
    fn drop(&mut self) {
        for (owner, _) in &self.owners {
            drop(self.core.access::<()>(*owner, Access::Unwatch(self.prefix.clone(), self.id)));
        }
    }
}

impl<S: 'static> fmt::Debug for Watch<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
