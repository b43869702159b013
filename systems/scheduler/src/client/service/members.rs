//! The nodes to which the client page sends requests. When the cluster's membership changes, the page learns the new members from the
//! nodes. It therefore keeps working even if all of its configured nodes are replaced.

use super::{ClientPage, Purpose};
use crate::client::failover::OutgoingRequest;
use crate::members::NodeAddress;
use core::time::Duration;
use machine::{Address, Context, Instant};
use serde_json::Value;

/// How often the page requests the member list. It must poll, because nodes can join and leave without this page being involved.
pub(super) const REFRESH_EVERY: Duration = Duration::from_secs(5);

type NamedNode = (Box<str>, Address);

#[derive(Debug)]
pub(super) struct KnownNodes {
    configured: Vec<NamedNode>,
    /// The version of the last member list that was adopted.
    version: u64,
    asked_at: Instant,
    is_asking: bool,
}

impl KnownNodes {
    pub(super) fn new(configured: Vec<NamedNode>, now: Instant) -> Self {
        Self { configured, version: 0, asked_at: now, is_asking: false }
    }

    /// Returns whether the members should be requested now, and if so records the request.
    fn begin_refresh(&mut self, now: Instant, every: Duration) -> bool {
        let is_due = !self.is_asking && now.since(self.asked_at) >= every;
        if is_due {
            self.asked_at = now;
            self.is_asking = true;
        }
        is_due
    }

    /// Reads a response to `GET /api/v1/nodes`. If the members have changed, returns the nodes to use. The configured nodes are always
    /// included, because they may be alternative addresses of members. Configured nodes that the response does not list come last.
    fn update(&mut self, body: &[u8]) -> Option<Vec<NamedNode>> {
        let listing: Value = serde_json::from_slice(body).ok()?;
        self.version = listing["version"].as_u64().filter(|version| *version > self.version)?;
        let mut nodes: Vec<NamedNode> = Vec::new();
        for member in listing["nodes"].as_array()? {
            let name = member["id"].as_str()?;
            let announced = NodeAddress::from(member["address"].as_str()?.to_owned());
            let configured = self.configured.iter().find(|(known, _)| **known == *name).cloned();
            let is_usable = member["joined"] == true && announced.is_dialable();
            nodes.extend(configured.or_else(|| is_usable.then(|| (name.into(), announced.0))));
        }
        for node in &self.configured {
            if nodes.iter().all(|(_, address)| *address != node.1) {
                nodes.push(node.clone());
            }
        }
        Some(nodes)
    }
}

impl ClientPage {
    /// Requests the members, unless they were requested within the last `every`.
    pub(super) fn refresh_members(&mut self, every: Duration, cx: &mut impl Context) {
        if self.config.follows_members
            && !self.is_shutting_down
            && self.known_nodes.begin_refresh(cx.now(), every)
        {
            self.send_with_token(OutgoingRequest::new("GET", Purpose::RefreshMembers, "/api/v1/nodes"), cx);
        }
    }

    pub(super) fn on_members(&mut self, body: &[u8]) {
        self.known_nodes.is_asking = false;
        if let Some(nodes) = self.known_nodes.update(body) {
            self.failover.set_nodes(nodes.iter().map(|(_, address)| address.clone()).collect());
            self.config.nodes = nodes;
        }
    }
}
