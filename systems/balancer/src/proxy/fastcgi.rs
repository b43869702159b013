//! Requests to replicas that speak FastCGI, such as php-fpm.
//!
//! The head is translated last, after all rules have edited it. The response is translated to HTTP, and then takes the usual path. Each
//! request has its own connection, because an idle connection would occupy one of php-fpm's processes.

use super::Proxy;
use crate::config::response_limits;
use crate::message::Context;
use machine::{ConnId, Input};
use wire::Outcome;
use wire::fastcgi::Decoded;
use wire::http::{HEAD_CEILING, Limits, RequestReader};

/// A script's error output is cut to this many characters in the log.
const ERROR_CHARS_MAX: usize = 1000;

impl Proxy {
    /// Replaces the head in the client's buffer with FastCGI records. Returns false if the request has no script that may run.
    pub(super) fn translate_to_fastcgi(&mut self, conn: ConnId, cx: &mut impl Context) -> bool {
        let Some(client) = self.clients.get_mut(conn) else { return false };
        client.invite_body(conn, cx);
        let Some(plan) = client.plan.as_deref_mut() else { return false };
        // Without a directory, no lookup has refused a hidden script.
        let has_lookup = plan.settings.handling.files.is_some();
        let Some(script) =
            plan.script.as_mut().filter(|script| has_lookup || !web::files::is_hidden(&script.name))
        else {
            return false;
        };
        let limits = Limits { target_max: HEAD_CEILING, ..response_limits() };
        let Outcome::Done { value: head, .. } = RequestReader::new(limits).next(&client.buffer) else {
            return false;
        };
        script.translate(&head).map(|records| client.buffer = records).is_some()
    }

    pub(super) fn on_fastcgi_bytes(
        &mut self,
        conn: ConnId,
        to: ConnId,
        input: &mut Input<'_>,
        cx: &mut impl Context,
    ) {
        let Some(decoder) = self.upstreams.get_mut(conn).and_then(|upstream| upstream.fastcgi.as_mut())
        else {
            return;
        };
        let mut decoded = Decoded::default();
        let outcome = decoder.decode(input.bytes(), &mut decoded);
        input.consume(input.bytes().len());
        if !decoded.errors.is_empty() {
            let text = String::from_utf8_lossy(&decoded.errors);
            let text: String =
                text.trim().replace(char::is_control, " ").chars().take(ERROR_CHARS_MAX).collect();
            self.log_failure(to, format_args!("a script has reported an error"), &text, cx);
        }
        if let Err(error) = outcome {
            return self.fail_upstream(
                conn,
                &format!("The replica's response cannot be forwarded: {error}"),
                cx,
            );
        }
        self.forward_response(conn, to, &mut Input::lent(&decoded.http, input.received_at, None), cx);
        if decoded.is_complete {
            self.end_response_body(conn, cx);
        }
    }
}
