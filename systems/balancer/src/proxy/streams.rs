//! Recognizes the requests that stay open for a long time, so that they neither use up a replica nor delay its stop.
//!
//! Such a request is *parked*: it gives up its place at the replica. The head of the response reveals a WebSocket or an event stream. gRPC
//! streams and other endless responses can only be recognized by their age, which `stalls` checks while a replica is full. A
//! parked request takes a place again if it turns out to be a download or waits for its client, so that stalled transfers stay bounded.

use super::applications::{Apps, Pools};
use super::client::{Client, Phase};
use super::upstream::Upstream;
use crate::connection_table::ConnectionTable;
use machine::{ConnId, Instant};
use std::time::Duration;

/// The age at which a request may be parked without a sign in its response.
const LONG_LIVED: Duration = Duration::from_secs(1);

/// A feed or a gRPC stream is idle after this time without a message.
const IDLE_AFTER: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug)]
pub(super) struct Shutdown {
    pub(super) since: Instant,
    pub(super) has_successor: bool,
}

/// Whether a request that is neither a download nor waiting for its client has turned out to be a stream. A request without a response head
/// never has, because a long poll cannot be distinguished from a request to an overloaded replica.
pub(super) fn is_long_lived(upstream: &Upstream, client: &Client, now: Instant) -> bool {
    upstream.body.is_some() && now.since(client.sent_at) >= LONG_LIVED
}

/// Returns the clients whose streams must end, because their replica or the balancer is about to stop. A WebSocket has no natural end.
/// Other streams may deliver the result of running work, so they end early only if they are idle.
pub(super) fn overdue(
    upstreams: &ConnectionTable<Upstream>,
    clients: &ConnectionTable<Client>,
    pools: &Pools,
    apps: &Apps,
    shutdown: Option<Shutdown>,
    now: Instant,
) -> Vec<ConnId> {
    let overdue = upstreams.iter().filter_map(|(_, upstream)| {
        let pool = &pools[upstream.pool];
        let settings = &apps[pool.app].settings;
        let usual = settings.stream_drain?;
        let client = clients.get(upstream.client?)?;
        let is_tunnel = client.phase == Phase::Tunnel;
        let grace = settings.websocket_drain.filter(|grace| is_tunnel || *grace > usual).unwrap_or(usual);
        let of_replica = pool.view.replica(upstream.replica.index)?.leaving_since.map(|since| since + grace);
        // Without a successor, the site is down until the shutdown has ended.
        let of_shutdown = shutdown.map(|Shutdown { since, has_successor }| {
            since + if has_successor { grace } else { grace.min(usual) }
        });
        of_replica.into_iter().chain(of_shutdown).find(|deadline| *deadline <= now)?;
        let is_idle = client.is_stream() && !upstream.is_paused && now.since(client.active_at) >= IDLE_AFTER;
        upstream.client.filter(|_| is_tunnel || is_idle)
    });
    overdue.collect()
}
