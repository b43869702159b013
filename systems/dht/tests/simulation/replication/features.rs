//! Clients that use pub/sub, WATCH, function libraries and a cache with eviction. They run beside the transactions on lists, and check
//! their own histories.

mod cache;
mod caller;
mod functions;
mod pubsub;
mod register;
mod watchers;

use super::cluster::Cluster;
use crate::model::Data;
use crate::resp::Reply;

pub(super) use cache::limit_memory;

/// The clients of one feature.
pub(super) trait Feature {
    /// Receives replies, and lets each idle client send a request with the given chance.
    fn exchange(&mut self, cluster: &mut Cluster<'_>, sending_per_mille: u64);

    /// Whether a request that may change data is still unanswered.
    fn is_busy(&self) -> bool;

    /// Checks the history, once the faults have ended. `data` are the final data.
    fn check(&mut self, cluster: &mut Cluster<'_>, data: &Data);
}

/// Returns the clients of all features. The cluster must have a leader.
pub(super) fn all(cluster: &mut Cluster<'_>) -> Vec<Box<dyn Feature>> {
    vec![
        Box::new(cache::Cache::default()),
        Box::new(pubsub::PubSub::default()),
        Box::new(watchers::Watchers::default()),
        // This check comes last, because it moves the leadership, which disconnects the subscribers.
        Box::new(functions::Functions::new(cluster)),
    ]
}

/// Whether a reply is an error that means that the request was not executed. Panics on any other error.
#[track_caller]
fn is_refused(reply: &Reply) -> bool {
    let Reply::Error(error) = reply else { return false };
    assert!(super::clients::is_refusal(error) || error.contains("OOM"), "unexpected error: {error}");
    true
}
