//! Requests to replicas that speak FastCGI, such as php-fpm.
//!
//! The head is translated last, after all rules have edited it. The response is translated to HTTP, and then takes the usual path. Each
//! request has its own connection, because an idle connection would occupy one of php-fpm's processes.

use super::client::Client;
use crate::config::response_limits;
use crate::message::Context;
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
        let has_lookup = plan.settings.handling.files.is_some();
        let Some(script) =
            plan.script.as_mut().filter(|script| has_lookup || !web::files::is_hidden(&script.name))
        else {
            return false;
        };
        let limits = Limits { target_max: HEAD_CEILING, ..response_limits() };
        let Outcome::Done { value: head, .. } = RequestReader::new(limits).next(&self.buffer) else {
            return false;
        };
        script.translate(&head).map(|records| self.buffer = records).is_some()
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
