//! Closes the links of replicas: one after a fault, and all when the stream ends or the server shuts down.

use super::Replicas;
use super::stream::{GETACK, Stream};
use crate::clients::Clients;
use crate::execution::engine::Engine;
use crate::message::DhtContext;
use crate::service::rdb_transfer::end_export;
use core::time::Duration;
use machine::{ConnId, Instant, Piece};

/// A shutdown waits at most this long until the replicas have acknowledged the last write.
const SHUTDOWN_WAIT_MAX: Duration = Duration::from_secs(3);

/// The state of a shutdown that waits for the replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct Closing {
    /// The time at which the remaining links are closed.
    pub(super) deadline: Instant,
    /// The offset of the last write whose acknowledgement has been requested.
    requested: u64,
}

impl Closing {
    /// Asks the replicas to acknowledge any new write at once. By themselves, they do so only once per second.
    pub(super) fn request_acknowledgements(&mut self, stream: &mut Stream) {
        if self.requested < stream.last_write() {
            self.requested = stream.last_write();
            stream.add(GETACK);
        }
    }
}

impl Replicas {
    /// Keeps only the replicas that are online. They get the remaining writes.
    pub(in crate::service) fn shut_down(
        &mut self,
        by: Instant,
        clients: &mut Clients,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) {
        let deadline = cx.now() + SHUTDOWN_WAIT_MAX.min(by.since(cx.now()) / 2);
        self.closing = Some(Closing { deadline, requested: 0 });
        while let Some(index) = self.links.iter().position(|link| !link.is_online()) {
            self.close(index, None, clients, engine, cx);
        }
    }

    /// Whether a replica has yet to acknowledge a write.
    #[inline]
    pub(in crate::service) fn are_behind(&self, engine: &Engine) -> bool {
        self.links.iter().any(|link| {
            engine.has_uncommitted_writes()
                || self.stream.as_ref().is_some_and(|stream| link.acknowledged.applied < stream.last_write())
        })
    }

    /// Closes all links. The timer then leaves the feed, unless a new stream has begun.
    pub(super) fn end_stream(
        &mut self,
        cause: Option<&str>,
        clients: &mut Clients,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) {
        while !self.links.is_empty() {
            self.close(0, cause, clients, engine, cx);
        }
        self.ended_at = self.stream.take().map_or(self.ended_at, |stream| stream.end());
    }

    /// Answers the PSYNC of a link that is preparing with an error.
    pub(super) fn refuse(
        &mut self,
        index: usize,
        code: &str,
        cause: &str,
        clients: &mut Clients,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) {
        let conn = self.remove(index, Some(cause), engine, cx);
        clients.send_raw(
            conn,
            [Piece::Bytes(format!("-{code} dht refuses this replica, because {cause}\r\n").as_bytes())],
            cx,
        );
        clients.close_matching(|session| session.conn == conn, cx);
    }

    pub(super) fn close(
        &mut self,
        index: usize,
        cause: Option<&str>,
        clients: &mut Clients,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) {
        let conn = self.remove(index, cause, engine, cx);
        clients.abort(conn, cx);
    }

    /// Forgets a link, and logs the `cause` unless that repeats the last warning. A replica tries again every second.
    fn remove(
        &mut self,
        index: usize,
        cause: Option<&str>,
        engine: &mut Engine,
        cx: &mut impl DhtContext,
    ) -> ConnId {
        let link = self.links.remove(index);
        if let Some(id) = link.export() {
            engine.feed.forget(id);
            end_export(id, cx);
        }
        self.waits.has_news = true;
        if let Some((warn, cause)) = self.warn.zip(cause) {
            let warning = format!("closed the replica {}: {cause}", link.identity);
            if warning != self.last_warning {
                warn(&warning);
                self.last_warning = warning;
            }
        }
        link.conn
    }
}
