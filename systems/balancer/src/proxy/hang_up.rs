//! Detects clients that have disconnected, so that their replicas can stop working on the request.
//!
//! A FIN is ambiguous: the client may have closed only its sending side and still be waiting for the response. To tell
//! the two cases apart, the proxy probes the client after a short delay, by writing bytes that every client ignores. A
//! fully closed socket answers that write with a reset.
//!
//! An HTTP/1.0 client cannot be probed, because that protocol has no bytes that a client would ignore. However, proxies
//! that use HTTP/1.0 (as nginx does by default) never close only their sending side. A FIN from a trusted HTTP/1.0 proxy
//! therefore counts as a disconnect.

use super::Proxy;
use super::client::Phase;
use crate::message::Context;
use machine::ConnId;
use std::time::Duration;
use wire::http::Version;

/// The delay between the client's FIN and the probe.
const GRACE: Duration = Duration::from_millis(50);

impl Proxy {
    /// Schedules a probe for a client that has sent a FIN during its request.
    pub(super) fn expect_hang_up(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.probe_at = Some(cx.now() + GRACE);
        let deadline = client.deadline;
        self.set_deadline(conn, deadline, cx);
    }

    /// Writes bytes that the client will ignore, if its protocol and the phase allow that.
    pub(super) fn probe_client(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.probe_at = None;
        let upstream = client.upstream.and_then(|to| self.upstreams.get(to));
        let is_old_proxy = client.version == Version::Http10 && client.address.is_trusted;
        match client.phase {
            Phase::Queued | Phase::Sent | Phase::Responding if is_old_proxy => self.abort_client(conn, cx),
            Phase::Preparing | Phase::Buffering | Phase::Queued | Phase::Sent
                if client.version == Version::Http11 =>
            {
                cx.write(conn, b"HTTP/1.1 100 Continue\r\n\r\n");
            }
            // Write a `0`, which becomes a leading zero of the next chunk's size. Leading zeros are allowed even in the
            // last chunk (RFC 9112 section 7.1). However, if the connection closes before that chunk is sent, some clients
            // mistake the `0` for the last chunk. If the response is truncated after the probe, the connection must
            // therefore be reset.
            Phase::Responding if upstream.is_some_and(|upstream| upstream.is_chunked) => {
                client.fin_hides_truncation = true;
                cx.write(conn, b"0");
            }
            Phase::Idle
            | Phase::Preparing
            | Phase::Buffering
            | Phase::Queued
            | Phase::Sent
            | Phase::Responding
            | Phase::Tunnel
            | Phase::ReceivingOwn
            | Phase::AwaitingOwn => {}
        }
    }
}
