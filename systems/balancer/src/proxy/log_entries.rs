//! Access log entries. Each request on the traffic port, as opposed to the admin port, gets an entry, regardless of how the request ends.
//!
//! The entry is stored in the `Client` while the request is in progress. The entry is written when the response ends,
//! whether the response came from a replica or the balancer. If the connection closes before the response has ended, the
//! entry is written then and is marked as `cut`, which means incomplete.

use super::Proxy;
use super::client::{Client, ClientPort, Phase};
use crate::message::Context;
use crate::replica_id::ReplicaIndex;
use machine::ConnId;
use wire::http::RequestHead;

impl Proxy {
    pub(super) fn begin_entry(&mut self, conn: ConnId, head: &RequestHead<'_>) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        if client.port == ClientPort::Traffic {
            let origin = client.address.origin(&head.fields, &self.config.trusted_proxies);
            client.log = self.access_log.begin(head, origin, client.received_at);
            if let Some(entry) = &mut client.log
                && client.address.is_http2
            {
                entry.request.protocol = Some("HTTP/2.0");
            }
        }
    }

    /// Rejects a request that could not be parsed.
    pub(super) fn reject_unparsed(
        &mut self,
        conn: ConnId,
        status: u16,
        message: &str,
        cx: &mut impl Context,
    ) {
        if let Some(client) = self.clients.get_mut(conn)
            && client.port == ClientPort::Traffic
        {
            client.log = self.access_log.begin_unparsed(&client.address.text, cx.now());
        }
        self.reject(conn, status, message, cx);
    }

    /// Records in the log entry that the request is being sent to this replica.
    pub(super) fn note_attempt(&mut self, conn: ConnId, index: ReplicaIndex, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let Some(entry) = &mut client.log else { return };
        entry.sent_at = Some(cx.now());
        entry.retries = client.attempts.saturating_sub(1) as u32;
        entry.replica =
            self.pools[client.pool].view.replica(index).map(|replica| match &*self.apps[client.app].name {
                "" => replica.name.clone(),
                app => format!("{app}/{}", replica.name).into(),
            });
    }

    /// Logs the unfinished request of a closed connection. Closing is the normal end of a tunnel, so a tunnel's entry is
    /// not marked as `cut`.
    pub(super) fn end_entry(&mut self, client: &mut Client, cx: &mut impl Context) {
        if let Some(mut entry) = client.log.take() {
            entry.is_cut = client.phase != Phase::Tunnel;
            self.access_log.write(entry, cx.clocks());
        }
    }
}
