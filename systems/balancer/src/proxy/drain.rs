//! Decides for which requests a stop must wait.
//!
//! A request gets its drain timeout, which counts from the start of the stop, or from the request's arrival if that is later. WebSockets
//! and event streams have a timeout of their own, and are not awaited while visitors are kept out. A request whose time is over continues
//! for as long as its core or its replica waits for another one.

use super::applications::Apps;
use super::client::{Client, Phase};
use super::interruptions::Timeout;
use crate::config::Timeouts;
use crate::connection_table::ConnectionTable;
use crate::message::{Context, Drain};
use machine::{ConnId, Instant, Reader};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long an idle client connection stays open for one more request during a shutdown.
pub(super) const LINGER: Duration = Duration::from_secs(1);

impl Drain {
    /// Whether the stop must wait for a client's open request.
    pub(super) fn awaits(self, client: &Client, timeouts: &Timeouts, now: Instant) -> bool {
        if client.has_stream() {
            !self.keeps_visitors_out && now < self.since + timeouts.stream_drain()
        } else {
            now < self.since.max(client.received_at) + timeouts.drain
        }
    }
}

/// The progress of a request in the old process of a hot upgrade.
#[derive(Debug)]
struct Activity {
    /// The client's deadline, which moves whenever bytes arrive from the client or the replica.
    deadline: Instant,
    /// When the deadline last moved.
    advanced_at: Instant,
    reader: Reader,
}

impl Activity {
    /// Returns when the request last advanced. That may be in the future, because a slow client is still reading from its own buffers.
    fn update(&mut self, conn: ConnId, client: &Client, cx: &impl Context) -> Instant {
        if core::mem::replace(&mut self.deadline, client.deadline) != client.deadline {
            self.advanced_at = cx.now();
        }
        let progress = cx.progress(conn);
        let reads_until = self.reader.look(cx.now(), progress.taken);
        if progress.is_delivered { self.advanced_at } else { self.advanced_at.max(reads_until) }
    }
}

/// The drain of a core whose ports are closed.
#[derive(Debug)]
pub(super) struct Shutdown {
    pub(super) drain: Drain,
    activities: BTreeMap<ConnId, Activity>,
    has_reported_unread: bool,
}

impl Shutdown {
    pub(super) fn new(drain: Drain) -> Self {
        Self { drain, activities: BTreeMap::new(), has_reported_unread: false }
    }

    /// Reports once that a closed connection has not been read within the drain timeout. The runtime soon stops waiting for it.
    pub(super) fn report_unread(&mut self, drain_timeout: Duration, is_overdue: bool, cx: &mut impl Context) {
        let expires_at = self.drain.since + drain_timeout;
        let has_expired = self.drain.keeps_visitors_out && expires_at <= cx.now();
        let closed_by = if is_overdue { cx.now() } else { self.drain.since + cx.now().since(expires_at) };
        if (is_overdue || has_expired) && !self.has_reported_unread && cx.is_delivering(closed_by) {
            self.has_reported_unread = true;
            Timeout::Drain.report("", 1, cx);
        }
    }

    /// Returns how long a connection without a request stays open, or `None` if it is closed at once.
    ///
    /// After a hot upgrade, closing it at once could lose a request that the client is just sending. Closing after a response is safe,
    /// because the response announces it. A first request gets more time, because clients do not repeat it on another connection.
    pub(super) fn idle_time(&self, client: &Client, timeouts: &Timeouts) -> Option<Duration> {
        (!self.drain.keeps_visitors_out).then_some(if client.is_new {
            timeouts.first_request()
        } else {
            LINGER
        })
    }

    /// Whether the process must keep running for one of its clients. After a hot upgrade, nobody waits for the exit, so the drain timeout
    /// of a request starts again whenever the request advances.
    pub(super) fn awaits_any(
        &mut self,
        clients: &ConnectionTable<Client>,
        apps: &Apps,
        cx: &impl Context,
    ) -> bool {
        let now = cx.now();
        self.activities.retain(|conn, _| clients.get(*conn).is_some());
        let is_awaited = |(conn, client): &(ConnId, &Client)| {
            let mut drain = self.drain;
            if !drain.keeps_visitors_out && !client.has_stream() {
                let new =
                    || Activity { deadline: client.deadline, advanced_at: now, reader: Reader::default() };
                drain.since = self.activities.entry(*conn).or_insert_with(new).update(*conn, client, cx);
            }
            // The wait for a request's head has its own, short timeout. Only a hot upgrade waits for a head that has not begun.
            let awaits_head = client.phase == Phase::Idle
                && (client.reader.has_begun()
                    || (!drain.keeps_visitors_out && cx.progress(*conn).is_delivered));
            awaits_head || drain.awaits(client, &apps[client.app].config.timeouts, now)
        };
        // Counting visits all clients, so that no progress is noticed late.
        clients.iter().filter(is_awaited).count() > 0
    }
}
