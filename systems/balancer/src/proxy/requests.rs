//! Reads requests from clients and forwards their heads and bodies to replicas.

use super::client::{ATTEMPTS_MAX, Client, ClientPort, Phase};
use super::control_requests::is_control_path;
use super::drain::LINGER;
use super::error_responses::OwnResponse;
use super::forwarded::ClientAddress;
use super::private_upstreams::Owner;
use super::site_rules::Ruling;
use super::timeouts::TUNNEL_IDLE;
use super::upstream::Upstream;
use super::visitor::Visitor;
use super::{AppIndex, Proxy};
use super::{headers, https, lookalikes};
use crate::balancing::Key;
use crate::config::KeyFrom;
use crate::http2;
use crate::message::Context;
use crate::replica_id::ReplicaIndex;
use crate::rules::{Affinity, prefers_html, values_in};
use machine::{Address, ConnId, Dial, Input, Tls};
use wire::Outcome;
use wire::http::{Asked, HEAD_CEILING, RequestHead, RequestReader, Target};

impl Proxy {
    pub(crate) fn on_client_open(
        &mut self,
        conn: ConnId,
        port: ClientPort,
        from: &Address,
        cx: &mut impl Context,
    ) {
        let mut address = ClientAddress::new(from, &self.config.traffic);
        address.is_tls = cx.is_tls(conn);
        address.is_http2 = http2::is_stream(conn);
        if let (true, Address::Ip(peer)) = (address.is_http2, from) {
            address.session = Some(*peer);
        }
        let client = Client::new(port, address, self.config.traffic.limits, cx.now());
        let span = match &self.shutdown {
            Some(shutdown) => shutdown.idle_time(&client, &self.config.timeouts).unwrap_or(LINGER),
            None => self.config.timeouts.idle,
        };
        self.clients.insert(conn, client);
        self.set_deadline(conn, cx.now() + span, cx);
    }

    pub(crate) fn on_client_bytes(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        // The client's FIN may have been reported while these bytes were still unread. It takes effect only after they have been processed,
        // because they may hold several requests that are answered at once.
        let is_read_closed =
            self.clients.get_mut(conn).is_some_and(|client| core::mem::take(&mut client.is_read_closed));
        self.read_client(conn, input, cx);
        if is_read_closed {
            self.on_client_read_closed(conn, cx);
        }
    }

    fn read_client(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        while !input.bytes().is_empty() {
            let Some(client) = self.clients.get_mut(conn) else { return };
            match client.phase {
                // A client that pipelines requests must read its responses before it gets more.
                Phase::Idle if cx.writable_bytes(conn) == 0 => return self.leave_unread(conn, input, cx),
                Phase::Idle => {
                    if !self.read_head(conn, input, cx) {
                        return;
                    }
                }
                Phase::Buffering => {
                    if !self.buffer_request_body(conn, input, cx) {
                        return;
                    }
                }
                Phase::Gathering => {
                    if !self.continue_gathering(conn, input, cx) {
                        return;
                    }
                }
                Phase::Sent | Phase::Responding if !client.body.is_done() => {
                    if !self.pass_request_body(conn, input, cx) {
                        return;
                    }
                }
                Phase::ReceivingOwn => self.receive_own_body(conn, input, cx),
                Phase::Tunnel => self.pass_tunnel(conn, input, cx),
                Phase::Preparing | Phase::Queued | Phase::Sent | Phase::Responding | Phase::AwaitingOwn => {
                    return self.leave_unread(conn, input, cx);
                }
            }
        }
    }

    /// Leaves the input buffered. The connection keeps receiving until the buffered input reaches the maximum size of a
    /// head, and is only paused then. The runtime reports a FIN only after it has received all earlier data, so a paused
    /// connection would not notice that the client has disconnected.
    pub(super) fn leave_unread(&mut self, conn: ConnId, input: &Input<'_>, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.is_paused = true;
        if input.bytes().len() >= self.config.traffic.limits.head_max.min(HEAD_CEILING) {
            cx.pause(conn);
        }
    }

    /// Reads a request head. Returns false if it is incomplete or malformed.
    fn read_head(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) -> bool {
        let Some(client) = self.clients.get_mut(conn) else { return false };
        let had_begun = client.reader.has_begun();
        if !had_begun {
            // A reload may have changed the limits since the previous request.
            client.reader = RequestReader::new(self.config.traffic.limits);
            client.is_traffic = client.port == ClientPort::Traffic;
            client.app = AppIndex::DEFAULT;
            client.asked = Asked::Plain;
            client.prefers_html = false;
        }
        match client.reader.next(input.bytes()) {
            Outcome::Done { value: head, used } => {
                client.received_at = input.received_at;
                if self.config.logs.access.is_some() {
                    client.begin_entry(&head, &self.config, &mut self.access_log);
                }
                self.begin_request(conn, &head, &input.bytes()[..used], cx);
                input.consume(used);
                true
            }
            Outcome::Partial { need: _ } => {
                if !had_begun {
                    self.set_deadline(conn, cx.now() + self.config.timeouts.head, cx);
                }
                false
            }
            Outcome::Fault(fault) => {
                // A browser can cause a parse error, for example by sending too many cookies, and should get an HTML page.
                // There is no parsed head, so search the raw input for `Accept`.
                client.prefers_html =
                    client.is_traffic && values_in(input.bytes(), "accept").next().is_some_and(prefers_html);
                input.consume(input.bytes().len());
                client.begin_unparsed_entry(&mut self.access_log, cx.now());
                self.reject(conn, fault.status(), &fault.to_string(), cx);
                false
            }
        }
    }

    fn begin_request(&mut self, conn: ConnId, head: &RequestHead<'_>, text: &[u8], cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.begin_message(head, self.config.traffic.limits);
        client.record_forwarded_for(head, &self.config.traffic.client_ip_from);
        client.version = head.version;
        client.keep_alive = head.persistent && self.shutdown.is_none();
        let is_control = self.config.admin.control_on_traffic_port
            && !self.apps.has_routes()
            && is_control_path(head.path());
        client.is_traffic &= !is_control;
        if !client.is_traffic {
            return self.begin_own_request(conn, head, cx);
        }
        self.metrics.requests += 1;
        client.prefers_html = head.fields.get("accept").is_some_and(prefers_html);
        if matches!(head.form(), Target::Authority(_)) {
            return self.reject(conn, 405, "The CONNECT method is not supported", cx);
        }
        if let Some(body) = https::challenge_response(&self.config.https, head) {
            return self.send_own(conn, OwnResponse::new(200, "text/plain", body.as_bytes()), cx);
        }
        client.app = match self.apps.route(head) {
            Ok(app) => app,
            Err((status, message)) => return self.reject(conn, status, message, cx),
        };
        let app = &self.apps[client.app];
        if app.may_redirect_to_https
            && let Some(url) = https::secure_url(&self.config.https, head, &client.address)
            && let Some(status) = app.https_redirect(head)
        {
            return self.send_redirect(conn, status, &url, cx);
        }
        let needs_plan = !app.is_plain || (client.is_chunked && client.must_buffer(head, &app.config));
        if !needs_plan || self.begin_plan(conn, head, text, cx) {
            self.prepare_forwarding(conn, head, cx);
        }
    }

    /// Writes the head for the replica and chooses the request's key. The request's rules apply next.
    pub(super) fn prepare_forwarding(&mut self, conn: ConnId, head: &RequestHead<'_>, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let app = &self.apps[client.app];
        let target = match client.plan.as_ref().and_then(|plan| plan.selection.rewritten.as_ref()) {
            Some((target, prefix)) => headers::ForwardedTarget::rewritten(target, prefix),
            None => headers::ForwardedTarget::new(head, &app.stripped, &mut self.stripped_target),
        };
        match headers::write_request(&mut client.buffer, head, target, &client.address, &app.config.traffic) {
            Ok(is_login) => client.is_connection_login = is_login,
            Err(_) => return self.reject(conn, 400, "the request cannot be forwarded", cx),
        }
        if memchr::memchr(b'_', &client.buffer).is_some() {
            lookalikes::remove(&mut client.buffer, &head.fields, app.config_for(client.plan.as_deref()));
        }
        if let Some(plan) = &client.plan {
            plan.edit_request(&mut client.buffer, &head.fields);
            let other = plan.config.handling.other_app.as_deref().and_then(|name| self.apps.find(name));
            client.app = other.unwrap_or(client.app);
        }
        let app = &mut self.apps[client.app];
        client.affinity = app.config.rules.cookie.as_ref().map(|cookie| {
            cookie.read(&app.name, &head.fields).unwrap_or_else(|| Affinity::random(&mut self.rng))
        });
        client.key = match (client.affinity, &app.config.balancing.key) {
            (Some(affinity), _) => affinity.key(),
            (None, KeyFrom::RequestId) => Key::random(&mut self.rng),
            (None, KeyFrom::Path) => Key::of_path(head.path()),
            (None, KeyFrom::Header(name)) => match head.fields.get(name) {
                Some(value) => Key::of_text(value),
                None => Key::random(&mut self.rng),
            },
            (None, KeyFrom::ClientIp) => {
                let visitor = Visitor::of(&client.address, &head.fields, &self.config.traffic);
                Key::of_text(visitor.nearest.as_bytes())
            }
        };
        match Ruling::apply(client, head, app) {
            Ruling::Redirect { status, location } => self.send_redirect(conn, status, &location, cx),
            Ruling::Maintenance { retry_after } => {
                self.send_retry_later(conn, 503, "The site is down for maintenance", retry_after, cx)
            }
            Ruling::Limited(bucket) => self.request_token(conn, bucket, cx),
            Ruling::Admitted => self.proceed(conn, cx),
        }
    }

    /// Sends the request to the replica, on a pooled or new connection.
    pub(super) fn send_request(&mut self, conn: ConnId, index: ReplicaIndex, cx: &mut impl Context) {
        let Some(client) = self.clients.get(conn) else { return };
        let can_repeat = client.is_idempotent && client.body.is_done();
        let pool = client.pool;
        let view = &mut self.pools[pool].view;
        if client.attempts == 0 {
            view.shared.retry_budget.earn();
        }
        let Some(replica) = view.replica_mut(index) else { unreachable!("a chosen replica is known") };
        replica.sent += 1;
        let is_http2 = client.asked != Asked::Upgrade && replica.is_http2;
        let is_login = client.is_connection_login && !client.is_fastcgi();
        let mut idle = None;
        if !self.private_upstreams.is_empty() {
            idle = self.take_private(conn, pool, index, is_http2, cx);
        }
        // A stream from the pool shares its session with other visitors.
        if idle.is_none() && !(is_login && is_http2) {
            idle = self.take_idle(pool, index, can_repeat, is_http2, cx);
        }
        let to = match idle {
            Some(to) => {
                if let Some(upstream) = self.upstreams.get_mut(to) {
                    upstream.client = Some(conn);
                    upstream.is_reused = true;
                }
                to
            }
            None => {
                let Some(replica) = self.pools[pool].view.replica(index) else {
                    unreachable!("a chosen replica is known")
                };
                let by = cx.now() + self.config_of(conn).timeouts.connect;
                let trust = &self.apps[self.pools[pool].app].config.replicas.trust;
                let tls = replica.tls.clone().map(|tls| Tls { trust: trust.clone(), ..tls });
                let dial = Dial { to: replica.address.clone(), from: None, tls, by };
                let to = if is_login {
                    http2::dial_private(dial, is_http2, cx)
                } else {
                    http2::dial(dial, is_http2, cx)
                };
                let upstream = Upstream::new(pool, replica.instance, trust.fingerprint, conn, cx.now());
                self.upstreams.insert(to, upstream);
                to
            }
        };
        let Some(client) = self.clients.get_mut(conn) else { return };
        if is_login && let Some(upstream) = self.upstreams.get_mut(to) {
            upstream.owner = Some(Owner::new(cx.carrier(conn), client));
        }
        client.upstream = Some(to);
        client.queued_for = None;
        client.phase = Phase::Sent;
        client.sent_at = cx.now();
        if client.attempts < ATTEMPTS_MAX {
            client.tried[client.attempts] = index;
        }
        client.attempts += 1;
        cx.write(to, &client.buffer);
        if client.is_fastcgi()
            && let Some(upstream) = self.upstreams.get_mut(to)
        {
            upstream.fastcgi = Some(Box::default());
        }
        let has_plan = client.plan.is_some();
        let is_complete = client.body.is_done();
        if client.log.is_some() {
            let name = self.pools[client.pool].view.replica(index).map(|replica| &*replica.name);
            client.note_attempt(&self.apps[client.app].name, name, cx.now());
        }
        self.await_body_or_response(conn, is_complete, cx);
        if has_plan {
            self.begin_upload(conn, cx);
        }
        self.resume_client(conn, cx);
    }

    pub(super) fn await_body_or_response(&mut self, conn: ConnId, is_complete: bool, cx: &mut impl Context) {
        let timeouts = &self.config_of(conn).timeouts;
        let span = if is_complete { timeouts.response } else { timeouts.body };
        self.set_deadline(conn, cx.now() + span, cx);
    }

    /// Continues to send a buffered body, or resumes a paused client if its input can be processed now.
    pub(super) fn resume_client(&mut self, conn: ConnId, cx: &mut impl Context) {
        if self.clients.get(conn).is_some_and(Client::is_sending_spool) {
            self.continue_upload(conn, cx);
        }
        let Some(client) = self.clients.get_mut(conn) else { return };
        let Some(to) = client.upstream else {
            if client.phase == Phase::Idle {
                client.resume(conn, cx);
            }
            return;
        };
        let has_more = client.phase == Phase::Tunnel || !client.body.is_done();
        let is_connected = self.upstreams.get(to).is_some_and(|upstream| upstream.is_connected);
        if has_more && is_connected && !client.is_sending_spool() && cx.writable_bytes(to) > 0 {
            client.resume(conn, cx);
        }
    }

    /// Forwards the received part of a request body. Returns false if the body must wait or is malformed.
    fn pass_request_body(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) -> bool {
        let Some(client) = self.clients.get_mut(conn) else { return false };
        let is_ready = |to: &ConnId| {
            self.upstreams.get(*to).is_some_and(|upstream| upstream.is_connected)
                && cx.writable_bytes(*to) > 0
        };
        let Some(to) = client.upstream.filter(is_ready).filter(|_| !client.is_sending_spool()) else {
            self.leave_unread(conn, input, cx);
            return false;
        };
        client.resume(conn, cx);
        let bytes = input.bytes();
        let piece = match client.body.next(bytes) {
            Ok(piece) => piece,
            Err(fault) => {
                input.consume(bytes.len());
                self.reject(conn, fault.status(), &fault.to_string(), cx);
                return false;
            }
        };
        client.is_body_sent = true;
        client.uploaded += piece.used as u64;
        client.trailers.extend_from_slice(&bytes[piece.trailers]);
        let is_complete = client.body.is_done();
        let trailers = is_complete.then_some(&client.trailers[..]);
        client.write_body(to, &bytes[piece.payload], trailers, cx);
        input.consume(piece.used);
        self.await_body_or_response(conn, is_complete, cx);
        true
    }

    fn pass_tunnel(&mut self, conn: ConnId, input: &mut Input<'_>, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let Some(to) = client.upstream else { return };
        cx.write_through(to, input.bytes());
        input.consume(input.bytes().len());
        if cx.writable_bytes(to) == 0 {
            client.is_paused = true;
            cx.pause(conn);
        }
        self.set_deadline(conn, cx.now() + TUNNEL_IDLE, cx);
    }

    pub(crate) fn on_client_read_closed(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        client.is_read_closed = true;
        self.end_input(conn, cx);
    }

    /// Handles the end of the client's input. If the client is paused, the rest of its request may still be buffered.
    fn end_input(&mut self, conn: ConnId, cx: &mut impl Context) {
        let Some(client) = self.clients.get(conn) else { return };
        match client.phase {
            Phase::Idle if client.is_paused => {}
            Phase::Idle => self.close_client(conn, cx),
            Phase::Tunnel => {
                if let Some(to) = client.upstream {
                    cx.close_write(to);
                }
            }
            Phase::Preparing
            | Phase::Buffering
            | Phase::Gathering
            | Phase::Queued
            | Phase::Sent
            | Phase::Responding
            | Phase::ReceivingOwn
                if !client.body.is_done() && !client.is_paused =>
            {
                self.reject(conn, 400, "The connection was closed in the middle of a request", cx);
            }
            Phase::Preparing
            | Phase::Buffering
            | Phase::Gathering
            | Phase::Queued
            | Phase::Sent
            | Phase::Responding => self.expect_hang_up(conn, cx),
            Phase::ReceivingOwn | Phase::AwaitingOwn => {}
        }
    }
}
