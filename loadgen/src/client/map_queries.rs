//! Fetches a cluster's slot map during a run. Redirects are not enough to follow a failover, because a failed node cannot redirect requests
//! to the node that replaced it.
//!
//! Each query uses a connection of its own and goes to the next known address, which may be a replica. A query does
//! not wait for the previous one, so a silent node does not delay the discovery of a failover.

use super::dialler::dial;
use crate::plan::{Load, NODES_MAX, SlotRange, known_address, parse_slot_ranges};
use machine::{ConnId, Context, Input, Instant};
use std::net::SocketAddr;
use std::time::Duration;
use wire::Outcome;
use wire::resp::{self, Replies, ReplyLimits};

/// A query is abandoned after this time, which also bounds the number of concurrent queries.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The minimum time between queries is this value times the number of slot ranges in the map. A fragmented map has
/// thousands of ranges, and fetching it frequently would slow down both the server and the generator.
const PAUSE_PER_RANGE: Duration = Duration::from_micros(250);
/// If a map has more ranges than this, even a single query noticeably increases the measured response times.
const SMALL_MAP_MAX: usize = 200;

#[derive(Debug)]
pub(super) struct MapQueries {
    addresses: Vec<SocketAddr>,
    /// The number of queries started so far. It selects the address for the next query.
    count: usize,
    pub(super) last_started: Instant,
    /// The number of ranges in the most recent map.
    ranges: usize,
    /// Whether queries are skipped because they would be expensive and would find no change. This is the case if the map is large, the
    /// cluster has no replica that could take over, and no redirect has been received.
    pub(super) is_futile: bool,
    pending: Vec<Query>,
}

#[derive(Debug)]
struct Query {
    conn: ConnId,
    address: SocketAddr,
    previous_started: Instant,
    deadline: Instant,
    replies: Replies,
    /// The number of login replies that have yet to be skipped. The reply with the map comes after them.
    logins_left: usize,
}

/// One node's view of the cluster.
pub(super) struct FetchedMap {
    pub(super) ranges: Vec<SlotRange>,
    /// The start time of the previous query. This map can reassign a slot only if the slot's current owner has become suspect since that
    /// time. A node becomes suspect when, for example, it is unreachable or replies with `MOVED`.
    pub(super) suspects_after: Instant,
}

impl MapQueries {
    pub(super) fn new(load: &Load) -> Self {
        let ranges = load.slot_owners.as_ref().map_or(0, |owners| owners.chunk_by(u16::eq).count());
        let mut new = Self {
            addresses: Vec::new(),
            count: 0,
            is_futile: ranges > SMALL_MAP_MAX && load.replicas.is_empty(),
            ranges,
            last_started: Instant::ZERO,
            pending: Vec::new(),
        };
        load.replicas.iter().chain(&load.targets).for_each(|address| new.add_address(*address));
        new
    }

    pub(super) fn add_address(&mut self, address: SocketAddr) {
        if self.addresses.len() < NODES_MAX && !self.addresses.contains(&address) {
            self.addresses.push(address);
        }
    }

    /// Starts a query, unless `is_futile` is set or the previous query started too recently.
    pub(super) fn start(&mut self, load: &Load, cx: &mut impl Context) {
        if self.is_futile
            || self.count > 0 && cx.now() < self.last_started + PAUSE_PER_RANGE * self.ranges as u32
        {
            return;
        }
        let address = self.addresses[self.count % self.addresses.len()];
        self.count += 1;
        let deadline = cx.now() + QUERY_TIMEOUT;
        self.pending.push(Query {
            conn: cx.dial(dial(load, 0, Some(address), deadline)),
            address,
            previous_started: core::mem::replace(&mut self.last_started, cx.now()),
            deadline,
            replies: Replies::new(ReplyLimits::default()),
            logins_left: 0,
        });
    }

    pub(super) fn expire(&mut self, cx: &mut impl Context) {
        let now = cx.now();
        self.pending.extract_if(.., |query| query.deadline <= now).for_each(|query| cx.abort(query.conn));
    }

    pub(super) fn on_open(&mut self, conn: ConnId, load: &Load, cx: &mut impl Context) {
        let Some(query) = self.pending.iter_mut().find(|query| query.conn == conn) else { return };
        let mut requests = Vec::new();
        for command in load.login.commands() {
            requests.extend_from_slice(command);
            query.logins_left += 1;
        }
        resp::write_request(&mut requests, &[b"CLUSTER", b"SLOTS"]);
        cx.write(conn, &requests);
    }

    /// Returns the map when it has arrived completely. An error reply ends the query without a result.
    pub(super) fn on_bytes(
        &mut self,
        conn: ConnId,
        input: &mut Input<'_>,
        load: &Load,
        cx: &mut impl Context,
    ) -> Option<FetchedMap> {
        let query = self.pending.iter_mut().find(|query| query.conn == conn)?;
        let asked = query.address.ip();
        let ranges = loop {
            match query.replies.next(input.bytes()) {
                Outcome::Partial { .. } => return None,
                Outcome::Fault(_) => break None,
                Outcome::Done { used, .. } if query.logins_left > 0 => {
                    query.logins_left -= 1;
                    input.consume(used);
                }
                Outcome::Done { value, .. } => {
                    break parse_slot_ranges(value, |host, _| known_address(host, asked, &load.node_names))
                        .ok();
                }
            }
        };
        let suspects_after = query.previous_started;
        cx.abort(conn);
        self.on_close(conn);
        let ranges = ranges?;
        self.ranges = ranges.len();
        for range in &ranges {
            range.replicas.iter().chain([&range.owner]).for_each(|address| self.add_address(*address));
        }
        Some(FetchedMap { ranges, suspects_after })
    }

    pub(super) fn on_close(&mut self, conn: ConnId) {
        self.pending.retain(|query| query.conn != conn);
    }
}
