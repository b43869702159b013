//! Logs each request that changes the balancer, with its sender.
//!
//! A change is logged before it begins, because it continues even if the client disconnects or the response is never sent. All
//! text from the client is quoted and escaped, so that it cannot forge a line of the log.

use super::caller::Operator;
use crate::control::{self, ReplicaSelection};
use wire::http::RequestHead;

/// The description of a change and its sender.
#[derive(Debug)]
pub(super) struct Change(Box<str>);

impl Change {
    pub(super) fn new(head: &RequestHead<'_>, operator: &Operator) -> Self {
        Self(format!("{:?} by {operator}", format!("{} {}", head.method.as_str(), head.target)).into())
    }

    /// Logs the request. `body` selects the replicas of `/add` and `/rm`.
    pub(super) fn log_request(&self, body: &[u8], inform: Option<fn(&str)>) {
        let Some(inform) = inform else { return };
        match control::parse_selection(true, body) {
            Ok(ReplicaSelection { count, hostnames }) => {
                inform(&format!(
                    "change requested: {}, with n = {count} and hostnames = {hostnames:?}",
                    self.0
                ));
            }
            Err(_) => inform(&format!("change requested: {}", self.0)),
        }
    }

    /// Logs that the request has failed, unless `status` is a success.
    pub(super) fn log_outcome(&self, status: u16, inform: Option<fn(&str)>) {
        if let (Some(inform), 300..) = (inform, status) {
            inform(&format!("change failed with status {status}: {}", self.0));
        }
    }
}
