//! Logs each request that changes the balancer, with its sender.
//!
//! A change is logged before it begins, because it continues even if the client disconnects or the response is never sent. All
//! text from the client is quoted and escaped, so that it cannot forge a line of the log.

use super::Proxy;
use super::caller::Operator;
use crate::control::{self, ReplicaSelection};
use machine::ConnId;
use wire::http::RequestHead;

/// Describes a change and its sender.
pub(super) fn describe(head: &RequestHead<'_>, operator: &Operator) -> Box<str> {
    format!("{:?} by {operator}", format!("{} {}", head.method.as_str(), head.target)).into()
}

impl Proxy {
    /// Logs the client's request if it is a change. `body` selects the replicas of `/add` and `/rm`.
    pub(super) fn log_change(&self, conn: ConnId, body: &[u8]) {
        let change = self.clients.get(conn).and_then(|client| client.change.as_deref());
        let (Some(change), Some(inform)) = (change, self.config.inform) else { return };
        match control::parse(true, body) {
            Ok(ReplicaSelection { count, hostnames }) => {
                inform(&format!(
                    "change requested: {change}, with n = {count} and hostnames = {hostnames:?}"
                ));
            }
            Err(_) => inform(&format!("change requested: {change}")),
        }
    }

    /// Logs that the client's request has failed, if it is a change and `status` is not a success.
    pub(super) fn log_failed_change(&self, conn: ConnId, status: u16) {
        let change = self.clients.get(conn).and_then(|client| client.change.as_deref());
        if let (Some(change), Some(inform), 300..) = (change, self.config.inform, status) {
            inform(&format!("change failed with status {status}: {change}"));
        }
    }
}
