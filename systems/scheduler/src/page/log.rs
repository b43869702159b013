//! Serves the log at `/logging`. Depending on the `Accept` header, the response is an HTML page (for browsers), an event stream (for that
//! page's script), or plain text.

use super::{HTML, escape, fill};
use crate::event_log::EventLog;
use core::time::Duration;
use machine::{ConnId, Context, Instant};
use web::{HttpServer, Request, RequestId, Response};

/// Unless the request has `?follow`, a plain-text response streams new lines for this long and then ends. The time is long enough to show
/// that the log is live, and short enough for clients that wait for the end of the response.
const FOLLOW_FOR: Duration = Duration::from_secs(3);

/// The maximum number of lines per write to a client that streams the log as text.
const LINES_MAX: usize = 500;

/// Identifies the event stream of log lines in `HttpServer`.
const LINES: u16 = 2;

/// A client that is streaming the log as text.
#[derive(Clone, Copy, Debug)]
struct Follower {
    request: RequestId,
    next: u64,
    until: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct LogPage {
    followers: Vec<Follower>,
    /// The number of the next line to publish as an event.
    next_event: u64,
}

impl LogPage {
    pub(crate) fn respond<R: Copy>(
        &mut self,
        request: &Request<'_, R>,
        name: &str,
        log: &EventLog,
        server: &mut HttpServer<R>,
        cx: &mut impl Context,
    ) {
        let accept = request.head.fields.get("accept").unwrap_or_default();
        let accept = String::from_utf8_lossy(accept).to_lowercase();
        if accept.contains("text/event-stream") {
            server.begin_events(request.id, LINES, cx);
            let (first, lines) = log.lines_from(0, usize::MAX);
            // Send only lines that were already published. The rest will arrive as regular events.
            self.next_event = self.next_event.max(first);
            let published = (self.next_event - first) as usize;
            for line in lines.iter().take(published) {
                server.send_event(request.id, "", line, cx);
            }
        } else if accept.contains("text/html") {
            let places =
                [("name", &*escape(name)), ("lines", &escape(&text(&log.lines_from(0, usize::MAX).1)))];
            let html = fill(include_str!("logging.html"), &places);
            server.respond(request.id, Response::new(200, HTML, html.as_bytes()), cx);
        } else {
            server.begin_response(request.id, Response::new(200, web::TEXT, b""), cx);
            let is_endless = request.query().get("follow").is_some();
            let until = (!is_endless).then(|| cx.now() + FOLLOW_FOR);
            self.followers.push(Follower { request: request.id, next: 0, until });
            self.send_new_lines(log, server, cx);
        }
    }

    pub(crate) fn send_new_lines<R: Copy>(
        &mut self,
        log: &EventLog,
        server: &mut HttpServer<R>,
        cx: &mut impl Context,
    ) {
        if self.next_event < log.next_number() {
            let (first, lines) = log.lines_from(self.next_event, usize::MAX);
            self.next_event = first + lines.len() as u64;
            for line in lines {
                server.publish(LINES, "", &line, cx);
            }
        }
        for follower in &mut self.followers {
            if follower.next < log.next_number() && cx.writable_bytes(follower.request.conn()) > 0 {
                let (first, lines) = log.lines_from(follower.next, LINES_MAX);
                follower.next = first + lines.len() as u64;
                server.write_part(follower.request, text(&lines).as_bytes(), cx);
            }
        }
    }

    /// Ends the text streams that have expired.
    pub(crate) fn end_expired<R: Copy>(&mut self, server: &mut HttpServer<R>, cx: &mut impl Context) {
        let now = cx.now();
        for follower in self.followers.extract_if(.., |it| it.until.is_some_and(|until| until <= now)) {
            server.end_response(follower.request, cx);
        }
    }

    pub(crate) fn end_all<R: Copy>(&mut self, server: &mut HttpServer<R>, cx: &mut impl Context) {
        for follower in core::mem::take(&mut self.followers) {
            server.end_response(follower.request, cx);
        }
    }

    pub(crate) fn on_close(&mut self, conn: ConnId) {
        self.followers.retain(|follower| follower.request.conn() != conn);
    }
}

fn text(lines: &[String]) -> String {
    lines.iter().fold(String::new(), |text, line| text + line + "\n")
}
