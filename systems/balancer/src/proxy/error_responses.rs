//! Responses that the balancer generates: gateway errors (502, 503, 504), errors for invalid requests (4xx), responses that
//! result from an application's rules (such as redirects), and responses to requests for the balancer itself.

use super::Proxy;
use super::client::Phase;
use super::failure_log::Failure;
use crate::control::{self, JSON};
use crate::message::Context;
use crate::rules::HeadEditor;
use machine::{ConnId, WallTime};
use std::borrow::Cow;
use std::time::Duration;
use web::{BASIC, Login, page_headers};
use wire::http::{Asked, DATE_BYTES, Framing, HeadWriter, Version, date, reason};

const HTML: &str = "text/html; charset=utf-8";

/// A response that does not come from a replica.
#[derive(Debug)]
pub(super) struct OwnResponse<'a> {
    status: u16,
    content_type: &'a str,
    body: Cow<'a, [u8]>,
    /// Additional headers. They replace the status's default header, such as `Retry-After: 1` for status 503.
    headers: Vec<(&'a str, &'a str)>,
}

impl<'a> OwnResponse<'a> {
    pub(super) fn new(status: u16, content_type: &'a str, body: impl Into<Cow<'a, [u8]>>) -> Self {
        Self { status, content_type, body: body.into(), headers: Vec::new() }
    }

    pub(super) fn with_header(mut self, name: &'a str, value: &'a str) -> Self {
        self.headers.push((name, value));
        self
    }
}

/// The value of `Date` for the current second.
#[derive(Debug, Default)]
pub(super) struct DateCache(Option<(u64, [u8; DATE_BYTES])>);

impl DateCache {
    pub(super) fn at(&mut self, now: WallTime) -> [u8; DATE_BYTES] {
        let second = now.millis() / 1000;
        self.0.take_if(|(cached, _)| *cached != second);
        self.0.get_or_insert_with(|| (second, date(second))).1
    }
}

impl Proxy {
    /// Sends an error in place of a replica's response.
    pub(super) fn send_error_response(
        &mut self,
        conn: ConnId,
        status: u16,
        message: &str,
        cx: &mut impl Context,
    ) {
        self.metrics.count_error(status);
        self.log_failure(conn, format_args!("a request got status {status}"), message, cx);
        self.send_own(conn, self.error_response(conn, status, message), cx);
    }

    /// Sends an error whose cause only the operator may see, because it names files or services.
    pub(super) fn send_private_error(
        &mut self,
        conn: ConnId,
        status: u16,
        cause: &str,
        cx: &mut impl Context,
    ) {
        self.log_failure(conn, format_args!("a request got status {status}"), cause, cx);
        self.send_refusal(conn, status, reason(status), cx);
    }

    /// Records why a client's request has failed, in the request's access log entry and in the list of problems.
    #[cold]
    pub(super) fn log_failure(
        &mut self,
        conn: ConnId,
        effect: std::fmt::Arguments<'_>,
        cause: &str,
        cx: &mut impl Context,
    ) {
        self.report_failure(conn, Failure { effect, cause, file: None }, cx);
    }

    pub(super) fn report_failure(&mut self, conn: ConnId, failure: Failure<'_>, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        if let Some(entry) = &mut client.log {
            entry.error = Some(failure.cause.into());
        }
        let last_tried = client.tried.iter().take(client.attempts).next_back();
        let replica = last_tried.and_then(|index| self.pools[client.pool].view.replica(*index));
        let app = &mut self.apps[client.app];
        app.failure_log.report(&app.name, replica.map(|replica| &*replica.name), failure, cx);
    }

    /// Names the setting that has refused, delayed or ended a visitor's request in the list of problems.
    #[cold]
    pub(super) fn report_limit(
        &mut self,
        conn: ConnId,
        outcome: &'static str,
        setting: &'static str,
        cx: &mut impl Context,
    ) {
        let Some(client) = self.clients.get(conn).filter(|client| client.is_traffic) else { return };
        let app = &mut self.apps[client.app];
        let effect = format_args!("a request {outcome} because of {setting}");
        app.failure_log.report(&app.name, None, Failure { effect, cause: "", file: None }, cx);
    }

    /// Sends an error that is the normal answer to a request, such as 404 for a missing file.
    pub(super) fn send_refusal(&mut self, conn: ConnId, status: u16, message: &str, cx: &mut impl Context) {
        if let Some(entry) = self.clients.get_mut(conn).and_then(|client| client.log.as_mut()) {
            entry.error.get_or_insert_with(|| message.into());
        }
        self.send_own(conn, self.error_response(conn, status, message), cx);
    }

    /// Refuses a request because of a rule. The metrics count this neither as a failure nor as an invalid request.
    pub(super) fn send_retry_later(
        &mut self,
        conn: ConnId,
        status: u16,
        message: &str,
        wait: Duration,
        cx: &mut impl Context,
    ) {
        let seconds = wait.as_secs_f64().ceil().to_string();
        let response = self.error_response(conn, status, message).with_header("Retry-After", &seconds);
        self.send_own(conn, response, cx);
    }

    pub(super) fn send_redirect(&mut self, conn: ConnId, status: u16, location: &str, cx: &mut impl Context) {
        self.send_own(
            conn,
            OwnResponse::new(status, "text/plain", b"").with_header("Location", location),
            cx,
        );
    }

    /// Sends an error and closes the connection, because the proxy cannot tell where in the input the next request would begin.
    pub(super) fn reject(&mut self, conn: ConnId, status: u16, message: &str, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        if client.is_traffic {
            self.metrics.count_error(status);
        }
        if let Some(entry) = &mut client.log {
            entry.error = Some(message.into());
        }
        client.keep_alive = false;
        match status {
            413 => self.report_limit(conn, "was refused", "--body-max", cx),
            414 | 431 => self.report_limit(conn, "was refused", "--head-max or --headers-max", cx),
            _ => {}
        }
        self.send_own(conn, self.error_response(conn, status, message), cx);
    }

    /// Answers a request to the balancer itself.
    pub(crate) fn respond(
        &mut self,
        conn: ConnId,
        status: u16,
        content_type: &'static str,
        body: &[u8],
        cx: &mut impl Context,
    ) {
        if let Some(client) = self.clients.get(conn).filter(|client| client.phase == Phase::AwaitingOwn) {
            client.change.iter().for_each(|change| change.log_outcome(status, self.config.logs.inform));
            self.send_own(conn, OwnResponse::new(status, content_type, body), cx);
        }
    }

    pub(super) fn error_response(&self, conn: ConnId, status: u16, message: &str) -> OwnResponse<'static> {
        let rules = &self.config_of(conn).rules;
        if self
            .clients
            .get(conn)
            .is_some_and(|client| client.prefers_html || (client.is_traffic && rules.sends_html_errors))
        {
            OwnResponse::new(status, HTML, rules.error_page(status, message).into_bytes())
        } else {
            OwnResponse::new(status, JSON, control::error_body(message).into_bytes())
        }
    }

    /// Ends the current request with `response`. The connection can stay open only if the request was received completely.
    pub(super) fn send_own(&mut self, conn: ConnId, response: OwnResponse<'_>, cx: &mut impl Context) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        if matches!(client.phase, Phase::Responding | Phase::Tunnel) {
            return self.abort_client(conn, cx);
        }
        if !client.keep_alive || !client.body.is_done() || self.shutdown.is_some() {
            self.write_response(conn, response, false, cx);
            return self.close_client(conn, cx);
        }
        if let Some(index) = client.queued_for.take()
            && self.pools[client.pool].view.cancel_wait(index, client.ticket)
        {
            self.freed.push((client.pool, index));
        }
        if let Some(to) = client.upstream.take() {
            self.end_upstream(to, cx);
        }
        self.write_response(conn, response, true, cx);
        self.await_request(conn, cx);
    }

    fn write_response(
        &mut self,
        conn: ConnId,
        response: OwnResponse<'_>,
        keep_alive: bool,
        cx: &mut impl Context,
    ) {
        let Some(client) = self.clients.get_mut(conn) else { return };
        let OwnResponse { status, content_type, body, headers } = response;
        self.scratch.clear();
        let mut writer = HeadWriter::response(&mut self.scratch, Version::Http11, status, "");
        writer.known("Content-Type", content_type);
        writer.known("Date", self.date.at(cx.wall_time()));
        // Error pages for proxied requests get no security headers, because the content security policy in those headers
        // would block the pages' inline styles.
        if !client.is_traffic {
            page_headers(content_type).iter().for_each(|&(name, value)| writer.known(name, value));
        }
        for (name, value) in &headers {
            writer.field(name, value).expect("the header was validated or parsed");
        }
        match (headers.is_empty(), status, client.is_traffic) {
            (true, 307, false) => writer.known("Location", client.control_path),
            (true, 401, false) => writer.known("WWW-Authenticate", BASIC.1),
            (true, 405, _) => writer.known("Allow", client.allowed_methods),
            (true, 429, false) => writer.known("Retry-After", Login::RETRY_AFTER),
            (true, 503, _) => writer.known("Retry-After", "1"),
            _ => {}
        }
        let has_body = !matches!(status, 204 | 304);
        writer.framing(if has_body { Framing::Length(body.len() as u64) } else { Framing::None });
        writer.persistence(client.version, keep_alive);
        writer.end();
        if client.is_traffic {
            let app = &mut self.apps[client.app];
            app.metrics.count_status(status);
            let rules = app.config_for(client.plan.as_deref()).rules.all_response_headers();
            let mut head = HeadEditor::new(&mut self.scratch);
            client.plan.iter().for_each(|plan| plan.edit_response(&mut head));
            head.apply_to_response(rules.iter(), client.saved_values(), false);
            // Keep the error out of caches. A cache could otherwise serve the HTML page to clients that expect JSON, or store
            // the error because a header rule has set `Cache-Control`.
            if status >= 400 && (client.prefers_html || !rules.is_empty()) {
                head.set("Cache-Control", "no-store");
            }
        }
        let sent: &[u8] = if client.asked == Asked::Head || !has_body { &[] } else { &body };
        self.scratch.extend_from_slice(sent);
        cx.write(conn, &self.scratch);
        if let Some(mut entry) = client.log.take() {
            entry.status = status;
            entry.bytes = sent.len() as u64;
            self.access_log.write(entry, cx.clocks());
        }
    }
}
