//! Access log entries. Each request on the traffic port, as opposed to the admin port, gets an entry, regardless of how the request ends.
//!
//! The entry is stored in the `Client` while the request is in progress. The entry is written when the response ends,
//! whether the response came from a replica or the balancer. If the connection closes before the response has ended, the
//! entry is written then and is marked as `cut`, which means incomplete.

use super::client::{Client, ClientPort, Phase};
use super::visitor::Visitor;
use crate::access_log::AccessLog;
use crate::config::Config;
use machine::{Instant, Now};
use wire::http::RequestHead;

impl Client {
    pub(super) fn begin_entry(&mut self, head: &RequestHead<'_>, config: &Config, log: &mut AccessLog) {
        if self.port == ClientPort::Traffic {
            let origin = Visitor::of(&self.address, &head.fields, &config.traffic).nearest;
            self.log = log.begin(head, origin, self.received_at);
            if let Some(entry) = &mut self.log
                && self.address.is_http2
            {
                entry.request.protocol = Some("HTTP/2.0");
            }
        }
    }

    /// Begins the entry of a request that could not be parsed.
    pub(super) fn begin_unparsed_entry(&mut self, log: &mut AccessLog, now: Instant) {
        if self.port == ClientPort::Traffic {
            self.log = log.begin_unparsed(&self.address.text, now);
        }
    }

    /// Records in the log entry that the request is being sent to a replica of the application `app`.
    pub(super) fn note_attempt(&mut self, app: &str, replica: Option<&str>, now: Instant) {
        let Some(entry) = &mut self.log else { return };
        entry.sent_at = Some(now);
        entry.retries = self.attempts.saturating_sub(1) as u32;
        entry.replica = replica.map(|name| match app {
            "" => name.into(),
            app => [app, "/", name].concat().into(),
        });
    }

    /// Logs the unfinished request of a closed connection. Closing is the normal end of a tunnel, so a tunnel's entry is
    /// marked as `cut` only if a stop has interrupted it.
    pub(super) fn end_entry(&mut self, log: &mut AccessLog, now: Now) {
        if let Some(mut entry) = self.log.take() {
            entry.is_cut |= self.phase != Phase::Tunnel;
            log.write(entry, now);
        }
    }
}
