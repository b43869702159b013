//! Sends each request to the cluster node that owns its key, and resends it after a redirect. Requests that are queued
//! for a node count as in flight, so a slow node throttles a closed loop as it would throttle real clients.

use super::Client;
use crate::client::cluster_routing::{QueuedRequest, REDIRECTS_MAX, Redirect};
use crate::client::message::Message;
use crate::client::request::Request;
use crate::measurement::ErrorKind;
use crate::plan::Stage;
use machine::{Context, Instant};
use wire::resp;

impl Client {
    /// Returns the number of requests that are waiting for a reply or for a free connection.
    #[inline]
    pub(super) fn in_flight(&self) -> usize {
        let queued = self.routing.as_ref().map_or(0, |routing| routing.queued);
        self.connections.in_flight + queued + self.resend_queue.len()
    }

    pub(super) fn send_queued(&mut self, cx: &mut impl Context<Message = Message>) {
        self.resend_queued(cx);
        let nodes = self.routing.as_ref().map_or(0, |routing| routing.nodes.len() as u16);
        for node in 0..nodes {
            while let Some(free @ (index, conn, _)) = self.connections.longest_free(node) {
                let Some(routing) = &mut self.routing else { return };
                let Some(QueuedRequest { request, asking }) = routing.pop_front(node) else { break };
                if asking {
                    // ASKING makes the node accept the next request although its slot is still being migrated.
                    self.message.clear();
                    resp::write_request(&mut self.message, &[b"ASKING"]);
                    cx.write(conn, &self.message);
                    self.result.written += 1;
                    self.connections.on_sent_before(index, Request::preparation(cx.now()));
                }
                let sent = if request.redirects == 0 { cx.now() } else { request.sent };
                self.send_on(free, Request { sent, ..request }, cx);
            }
        }
    }

    /// Parses an error reply on connection `index` as a redirect, if it is one.
    pub(super) fn redirect(&self, index: u32, message: &[u8]) -> Option<Redirect> {
        let node = self.connections.node(index);
        let node = *self.routing.as_ref()?.nodes.get(usize::from(node))?;
        Redirect::parse(message, &self.load.node_names, node)
    }

    /// Puts the request at the front of the queue of the node that the redirect names.
    pub(super) fn on_redirect(
        &mut self,
        request: Request,
        redirect: Redirect,
        cx: &mut impl Context<Message = Message>,
    ) {
        self.stalls.record_reply();
        let Some(routing) = &mut self.routing else { return };
        if request.measured {
            let micros = cx.now().nanos_since(request.sent) / 1000;
            self.result.latencies.redirect.saturating_record(micros);
        }
        let learned = if request.redirects < REDIRECTS_MAX { routing.learn(redirect) } else { None };
        let Some((node, is_new)) = learned else {
            match self.stage {
                Stage::ReadingBack => self.keys.retry_later(request.operation.key),
                _ => self.record_failure(ErrorKind::Redirected, &request, cx.now()),
            }
            return;
        };
        let request = Request { redirects: request.redirects + 1, ..request };
        routing.push_front(node, QueuedRequest { request, asking: redirect.once });
        if is_new {
            let count = (self.connections.count() / u32::from(node).max(1)).max(1);
            let first = self.connections.add_node(count as usize);
            (first..first + count).for_each(|index| self.dialler.want(index));
            self.dial(cx);
        }
    }

    /// Times out the requests that have been waiting for a connection since before `then`.
    pub(super) fn expire_queued(&mut self, then: Instant, now: Instant) {
        let mut expired = self.routing.as_mut().map(|routing| routing.expire(then)).unwrap_or_default();
        self.resend_queue.retain(|request| {
            let is_old = request.sent < then;
            expired.extend(is_old.then_some(*request));
            !is_old
        });
        for request in expired {
            match self.stage {
                Stage::ReadingBack => self.keys.retry_later(request.operation.key),
                _ => self.record_failure(ErrorKind::Timeout, &request, now),
            }
        }
    }
}
