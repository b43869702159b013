//! Requests to replicas that speak FastCGI, such as php-fpm.
//!
//! The head is translated last, after all rules have edited it. The response is translated to HTTP, and then takes the usual path. Each
//! request has its own connection, because an idle connection would occupy one of php-fpm's processes.

use super::client::Client;
use crate::config::response_limits;
use crate::message::Context;
use crate::rules::HeadEditor;
use machine::ConnId;
use wire::Outcome;
use wire::http::{HEAD_CEILING, Limits, RequestReader};

/// A script's error output is cut to this many characters in the log.
const ERROR_CHARS_MAX: usize = 1000;

impl Client {
    /// Replaces the head in the client's buffer with FastCGI records. Returns false if the request has no script that may run.
    pub(super) fn translate_to_fastcgi(&mut self, conn: ConnId, cx: &mut impl Context) -> bool {
        self.invite_body(conn, cx);
        let Some(plan) = self.plan.as_deref_mut() else { return false };
        // Without a directory, no lookup has refused a hidden script.
        let has_lookup = plan.config.handling.files.is_some();
        let Some(script) =
            plan.script.as_mut().filter(|script| has_lookup || !web::files::is_hidden(&script.name))
        else {
            return false;
        };
        let limits = Limits { target_max: HEAD_CEILING, ..response_limits() };
        let Outcome::Done { value: head, .. } = RequestReader::new(limits).next(&self.buffer) else {
            return false;
        };
        script.translate(&head, cx.local_address(conn)).map(|records| self.buffer = records).is_some()
    }

    /// Edits the head of a script's response as its web server must. Caches need the date to compute the age of a response.
    pub(super) fn complete_script_head(&self, head: &mut Vec<u8>, status: u16, date: &[u8]) {
        let mut head = HeadEditor::new(head);
        if head.values("date").next().is_none() {
            head.add("Date", date);
        }
        // An empty value is how a script turns off PHP's default type.
        if status == 204 || head.values("content-type").all(<[u8]>::is_empty) {
            head.remove("content-type");
        }
        // These are instructions for nginx, which may be the proxy in front of the balancer.
        if !self.address.is_trusted {
            ["x-accel-expires", "x-accel-limit-rate", "x-accel-charset"]
                .into_iter()
                .for_each(|name| head.remove(name));
        }
    }
}

/// Returns a script's error output as one line for the log.
pub(super) fn error_line(output: &[u8]) -> String {
    String::from_utf8_lossy(output)
        .trim()
        .replace(char::is_control, " ")
        .chars()
        .take(ERROR_CHARS_MAX)
        .collect()
}
