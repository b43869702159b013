//! Executes the data commands of clients that have turned CLIENT TRACKING on.

use dht_data::commands::request::Request;
use dht_data::commands::row::{PUBSUB, READONLY};
use dht_data::keyspace::Keyspace;
use dht_data::keyspace::invalidations::Tracker;
use dht_data::protocol::errors::Result;
use machine::CoreId;

/// Calls `execute` for the request of a tracking client. If the command only reads, its keys are then tracked.
#[inline(never)]
pub(super) fn execute_tracked(
    request: &Request<'_>,
    keyspace: &mut Keyspace<'_>,
    execute: impl FnOnce(&mut Keyspace<'_>) -> Result,
) -> Result {
    let Request { command, tracking, .. } = *request;
    let tracker = Tracker { home: CoreId(tracking.home), conn: request.reply_to.conn };
    keyspace.set_writer(tracking.is_no_loop.then_some(tracker));
    let result = execute(keyspace);
    keyspace.set_writer(None);
    if tracking.tracks_reads && command.has(READONLY) && !command.has(PUBSUB) {
        command.keys_of(request.words).for_each(|key| keyspace.track(key, tracker));
    }
    result
}
